//! Decides whether the keys or the values of a produced batch may be written to a validated topic.
//!
//! A [`Checker`] lives for one batch, and remembers the schemas that it has accepted. A further record with one of them
//! takes no lookup and no lock, and its id is checked without an allocation.

use std::sync::Arc;

use ottla_budget::Budget;

use crate::format::{Format, PayloadError, SchemaError};
use crate::frame::{self, Framed, Part, SchemaKey};
use crate::limits::PAYLOAD_STEPS_MAX;
use crate::schema::Schema;
use crate::store::{Catalog, DEFAULT_CONTEXT, StoredSchema, Subject, Version};

/// The most schemas that a checker remembers besides the last one.
const REMEMBERED_MAX: usize = 64;
/// The work of looking for an id in one context.
const CONTEXT_STEPS: u64 = 8;
/// The work of trying one schema, which formats a cause if it fails.
const ATTEMPT_STEPS: u64 = 100;
/// The versions of a subject that are compared with an id in one step.
const VERSIONS_PER_STEP: usize = 4;
/// The most characters of a cause, which can quote a payload.
const CAUSE_CHARS_MAX: usize = 500;

/// The start of the cause for the record at which the budget ends. It may be valid in a smaller batch.
pub const OVER_BUDGET: &str = "it, or its batch, is too large to validate";

/// The way in which the subject of a record is derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// `<topic>-key` or `<topic>-value`.
    TopicName,
    /// The [record name](Schema::record_name).
    RecordName,
    /// `<topic>-<record name>`.
    TopicRecordName,
}

/// The demands of a topic on the keys or on the values of its records.
#[derive(Clone, Copy, Debug)]
pub struct Rule<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The half of the records.
    pub part: Part,
    /// Gives the subject, of which a version that is not deleted must have the schema. It may be in any context.
    pub strategy: Strategy,
    /// Whether the payload must also decode with that schema.
    pub checks_payloads: bool,
}

/// The work that a checker may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// It parses no schema.
    Quick,
    /// Any.
    Full,
}

/// The reason why a key or value was not accepted. A text has no control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// It has no schema id, or does not fit its schema.
    Invalid(String),
    /// The catalog lacks the schema, a reference of it, or its version of the subject. A newer catalog may have them.
    Unknown(String),
    /// The decision needs [`Effort::Full`].
    Slow,
}

/// Checks one half of the records of one batch.
pub struct Checker<'a> {
    catalog: &'a Catalog,
    rule: Rule<'a>,
    effort: Effort,
    budget: &'a Budget,
    last: Option<Accepted>,
    /// The first bytes of a record with the last accepted id, if it needs nothing else.
    last_prefix: Option<[u8; 5]>,
    earlier: Vec<Accepted>,
    /// The catalog caches only successes, and a failure can take as long.
    unparsable: Vec<(&'a Arc<StoredSchema>, SchemaError)>,
    /// The schemas that the current record does not fit, so that none validates it twice.
    misfits: Vec<(Arc<Schema>, PayloadError)>,
}

/// A schema that is registered under the subject.
struct Accepted {
    key: SchemaKey,
    /// Set if a record needs more than the right id.
    content: Option<ContentRule>,
}

struct ContentRule {
    schema: Arc<Schema>,
    /// The Protobuf message from which the subject was derived. The schema's other messages have other subjects.
    message: Option<String>,
    checks_payloads: bool,
}

impl Accepted {
    #[inline]
    fn admits(
        &self,
        record: &Framed<'_>,
        budget: &Budget,
        misfits: &mut Vec<(Arc<Schema>, PayloadError)>,
    ) -> bool {
        self.key == record.key
            && self.content.as_ref().is_none_or(|ContentRule { schema, message, checks_payloads }| {
                message.as_deref().is_none_or(|name| schema.record_name(record) == Ok(name))
                    && (!checks_payloads
                        || validate(schema, record, budget)
                            .map_err(|it| misfits.push((schema.clone(), it)))
                            .is_ok())
            })
    }
}

impl<'a> Checker<'a> {
    /// Returns a checker for one batch. Once `budget` is used up, every record that needs work is invalid.
    #[inline]
    pub fn new(catalog: &'a Catalog, rule: Rule<'a>, effort: Effort, budget: &'a Budget) -> Self {
        let (last, last_prefix, earlier, unparsable, misfits) = Default::default();
        Self { catalog, rule, effort, budget, last, last_prefix, earlier, unparsable, misfits }
    }

    /// Checks a key or value that is not null. `header` is the value of the record's last [`Part::header`].
    #[inline(always)]
    pub fn check(&mut self, bytes: &[u8], header: Option<&[u8]>) -> Result<(), Rejection> {
        match (bytes.first_chunk(), &self.last_prefix, header) {
            (Some(prefix), Some(last), None) if prefix == last => Ok(()),
            _ => self.check_other(bytes, header),
        }
    }

    #[inline(never)]
    fn check_other(&mut self, bytes: &[u8], header: Option<&[u8]>) -> Result<(), Rejection> {
        let record = Framed::parse(bytes, header).ok_or_else(|| {
            let name = self.rule.part.header();
            Rejection::Invalid(match header {
                Some(_) => format!("it has no schema id: the header {name} is malformed"),
                None => {
                    format!("it has no schema id, neither in its first five bytes nor in the header {name}")
                }
            })
        })?;
        let (budget, misfits) = (self.budget, &mut self.misfits);
        misfits.clear();
        if self.last.as_ref().is_some_and(|it| it.admits(&record, budget, misfits)) {
            return Ok(());
        }
        let accepted = match self.earlier.iter().position(|it| it.admits(&record, budget, misfits)) {
            Some(at) => self.earlier.swap_remove(at),
            None => self.look_up(&record).map_err(|rejection| match budget.failure() {
                Some(cause) => {
                    Rejection::Invalid(format!("{OVER_BUDGET} with schema id {}: {cause}", record.key))
                }
                None => rejection,
            })?,
        };
        self.last_prefix = match accepted {
            Accepted { key: SchemaKey::Id(id), content: None } => Some(frame::prefix(id)),
            _ => None,
        };
        if self.earlier.len() == REMEMBERED_MAX {
            self.earlier.remove(0);
        }
        self.earlier.extend(self.last.replace(accepted));
        Ok(())
    }

    /// Tries the schema that the record names in each context. Nearly always that is the default one.
    fn look_up(&mut self, record: &Framed<'_>) -> Result<Accepted, Rejection> {
        let (catalog, budget, mut rejection) = (self.catalog, self.budget, None);
        let mut attempt = |stored| match self.accept(stored, record) {
            Ok(accepted) => Some(Ok(accepted)),
            // Any writer can put one guid into many contexts.
            Err(rejection) if budget.spend(ATTEMPT_STEPS).is_err() => Some(Err(rejection)),
            Err(Rejection::Slow) => Some(Err(Rejection::Slow)),
            Err(new) => {
                // The mismatch with a schema of the subject explains more than the schemas of other subjects do.
                if matches!(
                    (&rejection, &new),
                    (None, _) | (Some(Rejection::Unknown(_)), Rejection::Invalid(_))
                ) {
                    rejection = Some(new);
                }
                None
            }
        };
        let outcome = match record.key {
            SchemaKey::Guid(guid) => catalog.schemas_with_guid(guid).iter().find_map(attempt),
            SchemaKey::Id(id) => catalog.schema(DEFAULT_CONTEXT, id).and_then(&mut attempt).or_else(|| {
                // Each record of a batch can have another id, and any writer can add contexts.
                budget.spend(catalog.context_count() as u64 * CONTEXT_STEPS).ok()?;
                let others = catalog.contexts().into_iter().filter(|context| *context != DEFAULT_CONTEXT);
                others.filter_map(|context| catalog.schema(context, id)).find_map(attempt)
            }),
        };
        let unknown = || Rejection::Unknown(format!("schema id {} is unknown", record.key));
        outcome.unwrap_or_else(|| Err(rejection.unwrap_or_else(unknown)))
    }

    fn accept(&mut self, stored: &'a Arc<StoredSchema>, record: &Framed<'_>) -> Result<Accepted, Rejection> {
        let (Rule { topic, part, strategy, checks_payloads }, key) = (self.rule, record.key);
        let (mut schema, mut message) = (None, None);
        let subject = if strategy == Strategy::TopicName {
            [topic, "-", part.name()].concat()
        } else {
            let name = schema.insert(self.parse(stored)?).record_name(record);
            // An id of another context may be the intended one.
            let name = name.map_err(|error| {
                Rejection::Unknown(printable(format!("schema id {key} gives no subject: {error}")))
            })?;
            message = (stored.definition.format == Format::Protobuf).then(|| name.to_owned());
            if strategy == Strategy::RecordName { name.to_owned() } else { [topic, "-", name].concat() }
        };
        self.check_registered(stored, key, &subject)?;
        if !checks_payloads && message.is_none() {
            return Ok(Accepted { key, content: None });
        }
        let schema = schema.map_or_else(|| self.parse(stored), Ok)?;
        if checks_payloads {
            let known = self.misfits.iter().find(|(other, _)| Arc::ptr_eq(other, &schema));
            known
                .map_or_else(|| validate(&schema, record, self.budget), |(_, error)| Err(error.clone()))
                .map_err(|error| {
                    Rejection::Invalid(printable(format!(
                        "its payload does not fit schema id {key}: {error}"
                    )))
                })?;
        }
        Ok(Accepted { key, content: Some(ContentRule { schema, message, checks_payloads }) })
    }

    /// Searches the subject's versions and not the schema's, because a key schema can be in thousands of subjects.
    fn check_registered(&self, stored: &StoredSchema, key: SchemaKey, name: &str) -> Result<(), Rejection> {
        let versions = match &*stored.context {
            DEFAULT_CONTEXT if !name.starts_with(':') => self.catalog.versions(name),
            context => self.catalog.versions(Subject::in_context(context, name).as_str()),
        };
        let has_it = |versions: &[Version]| {
            let found = versions.iter().rev().position(|it| it.schema.id == stored.id && !it.is_deleted);
            let steps = found.unwrap_or(versions.len()) / VERSIONS_PER_STEP;
            self.budget.spend(steps as u64).is_ok() && found.is_some()
        };
        let is_in_target = |context: &str| {
            let target = self.catalog.resolve_alias(&Subject::in_context(context, name));
            target.context() == &*stored.context && has_it(self.catalog.versions(target.as_str()))
        };
        if has_it(versions) || [&*stored.context, DEFAULT_CONTEXT].into_iter().any(is_in_target) {
            return Ok(());
        }
        let cause = match versions.iter().rfind(|it| it.schema.id == stored.id) {
            Some(latest) => {
                format!("schema id {key} is version {} of subject '{name}', which is deleted", latest.number)
            }
            None => format!("schema id {key} is not registered under subject '{name}'"),
        };
        Err(Rejection::Unknown(printable(cause)))
    }

    fn parse(&mut self, stored: &'a Arc<StoredSchema>) -> Result<Arc<Schema>, Rejection> {
        if self.effort == Effort::Quick {
            return self.catalog.cached(stored).ok_or(Rejection::Slow);
        }
        let parsed = match self.unparsable.iter().find(|(known, _)| Arc::ptr_eq(known, stored)) {
            Some((_, error)) => Err(error.clone()),
            None => self
                .catalog
                .parse(stored, self.budget)
                .inspect_err(|it| self.unparsable.push((stored, it.clone()))),
        };
        let id = stored.id;
        parsed.map_err(|error| {
            Rejection::Unknown(printable(format!("schema id {id} cannot be parsed: {error}")))
        })
    }
}

#[inline]
fn validate(schema: &Schema, record: &Framed<'_>, budget: &Budget) -> Result<(), PayloadError> {
    budget.within(PAYLOAD_STEPS_MAX, || schema.validate(record, budget))
}

/// Shortens a cause and escapes its control characters, because clients log it.
fn printable(cause: String) -> String {
    let mut text = String::new();
    for char in cause.chars().take(CAUSE_CHARS_MAX) {
        if char.is_control() { text.extend(char.escape_default()) } else { text.push(char) }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ORDER: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"amount","type":"int"}]}"#;
    const MESSAGES: &str =
        "syntax = \"proto3\"; package shop; message A { int32 n = 1; } message B { string s = 1; }";

    /// Returns a catalog with a version for each subject, id, format and text. A negative id is soft-deleted.
    fn catalog(versions: &[(&str, i32, &str, &str)]) -> Catalog {
        let mut catalog = Catalog::default();
        for (version, (subject, id, format, text)) in (1..).zip(versions) {
            let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1 });
            let value = json!({ "id": id.abs(), "schemaType": format, "schema": text, "deleted": *id < 0 });
            catalog.replay(version, key.to_string().as_bytes(), Some(value.to_string().as_bytes())).unwrap();
        }
        catalog
    }

    fn checker(catalog: &Catalog, strategy: Strategy, checks_payloads: bool, effort: Effort) -> Checker<'_> {
        let rule = Rule { topic: "t", part: Part::Value, strategy, checks_payloads };
        Checker::new(catalog, rule, effort, Box::leak(Box::default()))
    }

    fn framed(id: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, 0, 0, id], payload].concat()
    }

    fn unknown(cause: &str) -> Result<(), Rejection> {
        Err(Rejection::Unknown(cause.to_owned()))
    }

    #[test]
    fn id_is_accepted_only_while_the_subject_of_the_topic_has_it() {
        let catalog = catalog(&[
            ("t-value", 1, "AVRO", "not parsed"),
            ("t-key", 2, "AVRO", "b"),
            ("t-value", -3, "AVRO", "c"),
            ("t-value", 4, "AVRO", "d"),
            ("t-value", -4, "AVRO", "d"),
            (":.eu:t-value", 5, "AVRO", "e"),
            ("other", 5, "AVRO", "f"),
        ]);
        let mut checker = checker(&catalog, Strategy::TopicName, false, Effort::Quick);
        let mut check = |id| checker.check(&framed(id, b"anything"), None);
        assert_eq!([1, 1, 4, 1, 5, 4].map(&mut check), [const { Ok(()) }; 6]);
        assert_eq!(check(2), unknown("schema id 2 is not registered under subject 't-value'"));
        assert_eq!(check(3), unknown("schema id 3 is version 3 of subject 't-value', which is deleted"));
        assert_eq!(check(9), unknown("schema id 9 is unknown"));
        for bytes in [&b""[..], b"plain", &[0, 0, 0, 1]] {
            assert!(
                matches!(checker.check(bytes, None), Err(Rejection::Invalid(it)) if it.contains("no schema id"))
            );
        }
    }

    #[test]
    fn id_of_the_subject_for_which_that_of_the_topic_is_an_alias_is_accepted() {
        for (target, accepted) in [("orders", [true, false, false]), (":.eu:orders", [false, true, false])] {
            let mut catalog = catalog(&[
                ("orders", 1, "AVRO", "a"),
                (":.eu:orders", 2, "AVRO", "b"),
                ("x", 3, "AVRO", "c"),
            ]);
            let (key, value) =
                (r#"{"keytype":"CONFIG","subject":"t-value","magic":0}"#, json!({ "alias": target }));
            catalog.replay(4, key.as_bytes(), Some(value.to_string().as_bytes())).unwrap();
            let mut checker = checker(&catalog, Strategy::TopicName, false, Effort::Quick);
            assert_eq!([1, 2, 3].map(|id| checker.check(&framed(id, b""), None).is_ok()), accepted);
        }
    }

    #[test]
    fn each_context_that_is_tried_for_a_guid_is_charged() {
        let others = Vec::from_iter((0..500).map(|n| format!(":.c{n}:other")));
        let mut versions = Vec::from_iter(others.iter().map(|it| (&**it, 1, "AVRO", "a")));
        versions.push(("t-value", 1, "AVRO", "a"));
        let catalog = catalog(&versions);
        let guid = [&[1][..], &catalog.schema(DEFAULT_CONTEXT, 1).unwrap().guid.0].concat();
        let rule =
            Rule { topic: "t", part: Part::Value, strategy: Strategy::TopicName, checks_payloads: false };
        let check = |steps| {
            Checker::new(&catalog, rule, Effort::Quick, &Budget::new(steps, 1 << 20)).check(b"", Some(&guid))
        };
        assert_eq!(check(501 * ATTEMPT_STEPS), Ok(()));
        assert!(matches!(check(10_000), Err(Rejection::Invalid(it)) if it.starts_with(OVER_BUDGET)));
    }

    #[test]
    fn id_or_guid_in_a_header_takes_precedence() {
        let catalog = catalog(&[("t-value", 1, "AVRO", "a")]);
        let guid = [&[1][..], &catalog.schema(DEFAULT_CONTEXT, 1).unwrap().guid.0].concat();
        let mut checker = checker(&catalog, Strategy::TopicName, false, Effort::Quick);
        assert_eq!(checker.check(b"", Some(&guid)), Ok(()));
        assert_eq!(checker.check(b"", Some(&framed(1, b""))), Ok(()));
        assert_eq!(checker.check(&framed(1, b""), Some(&framed(2, b""))), unknown("schema id 2 is unknown"));
        assert!(matches!(checker.check(&framed(1, b""), Some(&guid[..9])), Err(Rejection::Invalid(_))));
    }

    #[test]
    fn record_name_strategies_derive_the_subject_of_each_protobuf_message() {
        let catalog = catalog(&[
            ("shop.Order", 1, "AVRO", ORDER),
            ("t-shop.B", 2, "PROTOBUF", MESSAGES),
            ("shop.Order", 3, "AVRO", "{\n"),
        ]);
        let mut by_record = checker(&catalog, Strategy::RecordName, false, Effort::Full);
        assert_eq!(by_record.check(&framed(1, b""), None), Ok(()));
        assert!(
            matches!(by_record.check(&framed(3, b""), None), Err(Rejection::Unknown(it)) if it.contains("parsed"))
        );
        let mut by_both = checker(&catalog, Strategy::TopicRecordName, false, Effort::Full);
        let mut check = |id, path: &[u8]| by_both.check(&framed(id, path), None);
        assert_eq!(check(2, &[2, 2]), Ok(()));
        assert_eq!(check(2, &[0]), unknown("schema id 2 is not registered under subject 't-shop.A'"));
        assert_eq!(check(1, &[]), unknown("schema id 1 is not registered under subject 't-shop.Order'"));
    }

    #[test]
    fn every_payload_must_fit_the_schema_of_its_id_in_some_context() {
        let catalog = catalog(&[("t-value", 1, "AVRO", ORDER), (":.eu:t-value", 1, "AVRO", r#""double""#)]);
        let mut checker = checker(&catalog, Strategy::TopicName, true, Effort::Full);
        let mut check = |payload: &[u8]| checker.check(&framed(1, payload), None);
        assert_eq!([check(&[2]), check(&[0; 8]), check(&[4])], [const { Ok(()) }; 3]);
        assert!(matches!(check(&[0x80]), Err(Rejection::Invalid(it)) if it.contains("amount")));
    }

    #[test]
    fn quick_checker_uses_only_schemas_that_are_parsed_already() {
        let catalog =
            catalog(&[("t-value", 1, "AVRO", ORDER), ("t-value", 2, "JSON", r#"{"type":"integer"}"#)]);
        let check = |effort| {
            [1, 2]
                .map(|id| checker(&catalog, Strategy::TopicName, true, effort).check(&framed(id, b"2"), None))
        };
        assert_eq!(check(Effort::Quick), [Err(Rejection::Slow), Err(Rejection::Slow)]);
        assert_eq!(check(Effort::Full), [Ok(()), Ok(())]);
        assert_eq!(check(Effort::Quick), [Ok(()), Ok(())]);
    }

    #[test]
    fn records_of_a_batch_share_one_budget_and_an_invalid_one_is_validated_once() {
        let catalog = catalog(&[("t-value", 1, "AVRO", r#"{"type":"array","items":"int"}"#)]);
        let rule =
            Rule { topic: "t", part: Part::Value, strategy: Strategy::TopicName, checks_payloads: true };
        let (budget, valid) =
            (Budget::new(10_000, 1 << 20), framed(1, &[&[0x80, 0x40][..], &[0; 4097]].concat()));
        let mut checker = Checker::new(&catalog, rule, Effort::Full, &budget);
        let mut steps_of = |record: &[u8]| {
            let before = budget.steps_spent();
            (checker.check(record, None), budget.steps_spent() - before)
        };
        assert_eq!(steps_of(&valid).0, Ok(()));
        let (once, (result, steps)) = (steps_of(&valid).1, steps_of(&valid[..valid.len() - 1]));
        assert!(
            result.is_err() && steps <= once + ATTEMPT_STEPS + 20,
            "{steps} steps, and {once} for a valid record"
        );
        let rejection = (0..10).find_map(|_| steps_of(&valid).0.err());
        assert!(matches!(rejection, Some(Rejection::Invalid(it)) if it.contains("too large to validate")));
    }

    #[test]
    fn cause_is_short_and_has_no_control_characters() {
        assert_eq!(printable("a\n\u{1b}ü".to_owned()), "a\\n\\u{1b}ü");
        assert_eq!(printable("ü".repeat(9999)).chars().count(), CAUSE_CHARS_MAX);
    }
}
