//! The interface through which the binary validates the records of a topic against their schemas.
//!
//! This crate knows neither the formats nor the registry. A broker without a [`SchemaValidator`] rejects every batch
//! for a validated topic.

use std::fmt::Debug;
use std::pin::Pin;

use ottla_model::{Millis, TopicPartition};
use ottla_record::{Batch, InvalidBatch, ProduceRules, ValidBatch};

/// Validates produced batches against the schemas in the registry's topic.
pub trait SchemaValidator: Debug + Send + Sync {
    /// Does what [`ottla_record::validate::produce_batch`] does, and also applies `rules.schemas`.
    fn validate(
        &self,
        batch: Batch,
        rules: &ProduceRules,
        partition: &TopicPartition,
        now: Millis,
        attempt: Attempt,
    ) -> Result<ValidBatch, NotValid>;

    /// Reads the schemas that were registered before this call. The caller bounds the wait.
    fn catch_up(&self) -> CatchUp<'_>;
}

/// The result of [`SchemaValidator::catch_up`]. An error is the reason why the topic cannot be read.
pub type CatchUp<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>>;

/// The attempts to validate a batch, in their order. Each follows only if the previous one has postponed the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// On a network thread, which must not be occupied for long.
    Inline,
    /// On an offloaded thread.
    Offloaded(Allowance),
    /// On an offloaded thread, after a catch-up. A schema that is still unknown fails the batch.
    CaughtUp(Allowance),
}

/// The work and the memory that an offloaded attempt may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowance {
    /// As much as all threads can use at once. A batch that needs more is [`NotValid::Costly`].
    Shared,
    /// The limit for one batch. Only one such attempt runs at a time.
    Full,
}

/// The reason why an attempt has not accepted a batch.
#[derive(Debug)]
pub enum NotValid {
    /// A record has failed schema validation.
    Mismatch(InvalidBatch),
    /// The batch is invalid on any topic.
    Invalid(InvalidBatch),
    /// The next attempt must decide.
    Postponed,
    /// The attempt must be repeated with [`Allowance::Full`].
    Costly,
}
