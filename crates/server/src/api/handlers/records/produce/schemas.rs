//! The steps that only a batch for a topic with schema validation takes.
//!
//! The checker of schemas is a type parameter of the pass over the records, so other topics run no code of it. The
//! broker reads the registry's topic as a client, on other connections than the one that waits.

use std::time::Duration;

use ottla_model::{ErrorCode, Millis, TopicPartition};
use ottla_record::{Batch, InvalidBatch, ProduceRules, ValidBatch};
use tokio::time::timeout;

use crate::broker::Broker;
use crate::broker::context::schemas::{Attempt, NotValid};

/// The longest wait for the registry's topic. The connection is blocked meanwhile.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

#[inline(never)]
pub fn validate(
    broker: &Broker,
    batch: Batch,
    rules: &ProduceRules,
    partition: &TopicPartition,
    now: Millis,
    attempt: Attempt,
) -> Result<ValidBatch, NotValid> {
    let Some(validator) = &broker.schemas else {
        let reason = format!(
            "topic {} demands schema validation, which an embedded broker cannot do; use the ottla binary, or remove \
             the topic's confluent.*.schema.validation and schema.validation.payload",
            partition.topic
        );
        let invalid = InvalidBatch::new(ErrorCode::InvalidRecord, reason.as_str());
        return Err(NotValid::Invalid(InvalidBatch { message: Some(reason), ..invalid }));
    };
    let outcome = validator.validate(batch, rules, partition, now, attempt);
    if let (Err(NotValid::Mismatch(_)), Some(counters)) = (&outcome, &broker.context.counters) {
        counters.schema_rejections.add(1);
    }
    outcome
}

/// Waits until the validator has read the schemas that are registered by now.
pub async fn catch_up(broker: &Broker) -> Result<(), String> {
    let Some(validator) = &broker.schemas else { return Ok(()) };
    let late = |_| Err(format!("its end was not reached within {} s", CATCH_UP_TIMEOUT.as_secs()));
    timeout(CATCH_UP_TIMEOUT, validator.catch_up()).await.unwrap_or_else(late)
}

/// Returns the message for batches that could not be validated.
pub fn unreadable(broker: &Broker, cause: Option<String>) -> String {
    let (topic, cause) =
        (&broker.context.config.registry.topic, cause.as_deref().unwrap_or("it is being loaded"));
    format!("records cannot be validated, because the schemas in topic {topic} cannot be read: {cause}")
}
