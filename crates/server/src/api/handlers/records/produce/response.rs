//! The response to a produce request. One without errors is encoded straight from the ticket.

use std::ops::Range;

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::produce::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
use ottla_protocol::{Acknowledgement, Encoder, Str, encode_acknowledgements};
use ottla_record::validate::InvalidBatch;

use super::PendingProduce;
use crate::api::handlers::shared::leaders;
use crate::api::mistakes::{self, Object};
use crate::api::response::{ENTRY_BYTES, EncodedResponse, IntoReply, Rejected};
use crate::broker::partition::{Acks, AppendOutcome, Appended, PartitionHandle, TopicRef};

/// The first version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_VERSION: i16 = 4;

/// A topic of a request.
pub struct NamedTopic {
    pub name: Str,
    pub id: Uuid,
    /// The positions of its partitions in [`PendingProduce::partitions`], and of their outcomes in the ticket.
    pub positions: Range<usize>,
}

impl PendingProduce<'_> {
    /// Returns the response of a complete request. A request with `acks=0` has none; its failure closes the connection,
    /// so that the client refreshes its metadata.
    pub fn response(&self) -> Result<Option<EncodedResponse>, Rejected> {
        if self.ticket.has_failure() {
            let response = self.response_with_errors();
            return match self.acks {
                Acks::None => Err(Rejected::UnacknowledgedFailure),
                Acks::Leader | Acks::All => {
                    EncodedResponse::new(&self.context, response.into_reply()).map(Some)
                }
            };
        } else if self.acks == Acks::None {
            return Ok(None);
        }
        let names: usize = self.topics.iter().map(|topic| topic.name.len()).sum();
        let capacity = names + (1 + self.topics.len() + self.partitions.len()) * ENTRY_BYTES;
        let mut e = EncodedResponse::with_header(Encoder::sized_frame(capacity, 0), &self.context)?;
        let acknowledge = |(index, appended): (&i32, Appended)| Acknowledgement {
            index: *index,
            base_offset: appended.base_offset.0,
            log_append_time_ms: appended.log_append_time.0,
            log_start_offset: appended.log_start_offset.0,
        };
        let topics = self.topics.iter().map(|NamedTopic { name, id, positions }| {
            let partitions =
                self.partitions[positions.clone()].iter().zip(self.ticket.appended(positions.clone()));
            (name, *id, partitions.map(acknowledge))
        });
        encode_acknowledgements(&mut e, self.context.api_version, topics, self.throttle_time_ms)?;
        EncodedResponse::finish(e).map(Some)
    }

    /// Builds the response of a request in which a partition has failed, and counts the errors.
    #[cold]
    fn response_with_errors(&self) -> ProduceResponse {
        let mut outcomes = self.ticket.take_outcomes();

        let responses = self.topics.iter().map(|NamedTopic { name, id, positions }| {
            let partitions =
                self.partitions[positions.clone()].iter().zip(&mut outcomes).map(|(index, outcome)| {
                    if !outcome.error.is_ok() {
                        self.count_error(self.topic_ref(*id, name), *index, outcome.error);
                    }
                    // Report only the errors that do not come from a batch's validation. `report_invalid` reports
                    // those, with more details.
                    if matches!(
                        outcome.error,
                        ErrorCode::RecordListTooLarge
                            | ErrorCode::InvalidRequiredAcks
                            | ErrorCode::InvalidTopicException
                    ) && let Ok(handle) = self.broker.partitions.find(self.topic_ref(*id, name), *index)
                    {
                        self.report_mistake(
                            &handle,
                            outcome.error,
                            outcome.message.as_deref().unwrap_or(outcome.error.name()),
                        );
                    }
                    partition_response(*index, outcome, self.context.api_version)
                });
            TopicProduceResponse {
                name: name.clone(),
                topic_id: *id,
                partition_responses: partitions.collect(),
            }
        });
        let (responses, throttle_time_ms) = (responses.collect(), self.throttle_time_ms);
        let mut response = ProduceResponse { responses, throttle_time_ms, ..Default::default() };
        leaders::add_to_produce_response(&self.broker.image(), &self.context, &mut response);
        response
    }

    /// Logs why a batch is invalid. The client gets the same message as from Apache Kafka, which often says less.
    pub(super) fn report_invalid(&self, handle: &PartitionHandle, invalid: &InvalidBatch) {
        let reason = match invalid.record_errors.first() {
            // Why a payload does not match its schema may reveal its content.
            _ if invalid.error == ErrorCode::InvalidRecord && handle.rules.load().schemas.is_some() => {
                "a record is invalid, or does not match its schema"
            }
            Some(first) => first.message.as_ref().unwrap_or(&invalid.reason),
            None => &invalid.reason,
        };
        self.report_mistake(handle, invalid.error, reason);
    }

    fn report_mistake(&self, handle: &PartitionHandle, error: ErrorCode, reason: &str) {
        let details = format_args!("partition {}: {reason}", handle.name.partition);
        mistakes::report(self.broker, &self.context, error, Object::Topic(&handle.name.topic), details);
    }

    fn count_error(&self, topic: TopicRef<'_>, partition: i32, error: ErrorCode) {
        if let Some(counters) = &self.broker.context.counters {
            let handle = self.broker.partitions.find(topic, partition).ok();
            counters.produce_failed(error, handle.as_ref().map(|it| &*it.traffic));
        }
    }
}

fn partition_response(index: i32, outcome: AppendOutcome, version: i16) -> PartitionProduceResponse {
    let error = match outcome.error {
        ErrorCode::KafkaStorageError if version < STORAGE_ERROR_VERSION => ErrorCode::NotLeaderOrFollower,
        error => error,
    };
    PartitionProduceResponse {
        index,
        error_code: error.code(),
        base_offset: outcome.base_offset.0,
        log_append_time_ms: outcome.log_append_time.0,
        log_start_offset: outcome.log_start_offset.0,
        record_errors: outcome.record_errors,
        error_message: outcome.message,
        ..Default::default()
    }
}
