//! The place of schema validation in the pass over the records. This crate knows no schemas: the caller checks them.

use crate::record::Headers;

/// The topic configs of schema validation. At least one of `key` and `value` is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SchemaRules {
    /// Set if keys are validated.
    pub key: Option<SubjectStrategy>,
    /// Set if values are validated.
    pub value: Option<SubjectStrategy>,
    /// `schema.validation.payload`: whether these must also decode with their schemas.
    pub checks_payloads: bool,
}

/// The value of `confluent.{key,value}.subject.name.strategy`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubjectStrategy {
    TopicName,
    RecordName,
    TopicRecordName,
}

/// Checks the records of one batch against their schemas. It gets them in order, and each at most once.
pub trait SchemaCheck {
    /// Whether the check reads the records, which must then be decompressed at once.
    const IS_ACTIVE: bool = true;

    fn check(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: Headers<&[u8]>,
    ) -> Result<(), SchemaFailure>;
}

/// The reason why a [`SchemaCheck`] has not accepted a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SchemaFailure {
    /// The record fails its batch. `part` is `key` or `value`.
    Invalid { part: &'static str, cause: String },
    /// The check cannot decide now. The pass ends with an error that the caller must discard.
    Postponed,
}

/// Keeps the verdicts of the quick pass for the full one. A check has a budget, so it could decide differently again.
pub(super) struct Screened<'a, C> {
    pub schemas: &'a mut C,
    /// The number of accepted records.
    pub passed: i32,
    /// The verdict on the record after those, at which the quick pass has ended.
    pub failure: Option<SchemaFailure>,
}

impl<C: SchemaCheck> SchemaCheck for Screened<'_, C> {
    const IS_ACTIVE: bool = C::IS_ACTIVE;

    #[inline(always)]
    fn check(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: Headers<&[u8]>,
    ) -> Result<(), SchemaFailure> {
        if let Err(failure) = self.schemas.check(key, value, headers) {
            self.failure = Some(failure);
            return Err(SchemaFailure::Postponed);
        }
        self.passed += i32::from(C::IS_ACTIVE);
        Ok(())
    }
}

/// Accepts every record, and compiles to nothing.
pub(super) struct Unchecked;

impl SchemaCheck for Unchecked {
    const IS_ACTIVE: bool = false;

    #[inline(always)]
    fn check(&mut self, _: Option<&[u8]>, _: Option<&[u8]>, _: Headers<&[u8]>) -> Result<(), SchemaFailure> {
        Ok(())
    }
}
