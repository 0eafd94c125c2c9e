//! `POST /topics/{topic}`: divides the records of a request among the partitions, and reports the result of each.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_http::Party;
use ottla_model::TopicPartition;
use ottla_model::hash::murmur2;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::append::{Allowance, Appender, Outcome};
use super::metadata::Topic;
use super::records::Record;
use super::terms::{failed, is_denied};
use crate::access::Session;
use crate::call::json_body;
use crate::error::ApiError;

/// The time after which the records that have not been written fail.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The most partitions of one request that are written at the same time.
const PARTITIONS_IN_FLIGHT_MAX: usize = 32;

/// The `error_code` of a record that would fail again, and of one that may be sent again.
const NOT_RETRIABLE: u32 = 1;
const RETRIABLE: u32 = 2;

/// The records of a request by partition, each with its position in the request.
pub type Plan = BTreeMap<i32, (Vec<usize>, Vec<Record>)>;
/// The partition and the outcome of each record, in the order of the request.
pub type Outcomes = Vec<(i32, Outcome)>;

/// Returns the partition for a request's records without a key: any one that has a leader.
pub fn any_partition(topic: &Topic<'_>) -> i32 {
    let led: Vec<_> = topic.partitions.iter().filter(|it| it.leader_id >= 0).collect();
    let random = RandomState::new().hash_one(()) as usize;
    random.checked_rem(led.len()).map_or(0, |index| led[index].partition_index)
}

/// Chooses the partitions among `count` as Kafka's Java producer does.
pub fn plan(records: Vec<Record>, count: usize, without_key: i32) -> Plan {
    let mut plan = Plan::new();
    for (position, record) in records.into_iter().enumerate() {
        let of_key = |key: &[u8]| ((murmur2(key) & 0x7fff_ffff) as usize % count.max(1)) as i32;
        let partition = record.partition.or_else(|| record.key.as_deref().map(of_key));
        let (positions, records) = plan.entry(partition.unwrap_or(without_key)).or_default();
        positions.push(position);
        records.push(record);
    }
    plan
}

/// Writes the records.
pub async fn send(
    session: &Session,
    party: &Party,
    topic: &Topic<'_>,
    plan: Plan,
) -> Result<Outcomes, ApiError> {
    let (client, deadline) = (&session.client, Instant::now() + DELIVERY_TIMEOUT);
    if client.metadata().brokers.is_empty() {
        client.updated_metadata().await.map_err(|error| failed("find the brokers", &error))?;
    }
    let lease = session.producers.lease().await.map_err(|error| failed("produce", &error))?;
    let (producer, allowance) = (&lease, &Allowance::until(deadline));
    let append = |(index, (positions, records)): (i32, (Vec<usize>, Vec<Record>))| async move {
        let leader = topic.partitions.get(index as usize).map_or(-1, |it| it.leader_id);
        let partition = TopicPartition::new(topic.name, index);
        let outcomes = Appender::new(client, producer, partition, leader, allowance).run(&records).await;
        Vec::from_iter(positions.into_iter().zip(outcomes.into_iter().map(|outcome| (index, outcome))))
    };
    let mut outcomes =
        stream::iter(plan).map(append).buffer_unordered(PARTITIONS_IN_FLIGHT_MAX).concat().await;
    outcomes.sort_unstable_by_key(|(position, _)| *position);
    // After a timeout, a request may still be in flight.
    if Instant::now() < deadline {
        lease.finish(party);
    }
    Ok(outcomes.into_iter().map(|(_, outcome)| outcome).collect())
}

/// Returns the body of the response, or an error if the caller may write none of the records.
pub fn response(outcomes: &Outcomes) -> Result<Bytes, ApiError> {
    if outcomes.iter().all(|(_, outcome)| outcome.as_ref().is_err_and(is_denied))
        && let Some((_, Err(error))) = outcomes.first()
    {
        return Err(failed("produce", error));
    }
    let offsets = outcomes.iter().map(|(partition, outcome)| match outcome {
        Ok(offset) => {
            json!({ "partition": partition, "offset": offset.0, "error_code": null, "error": null })
        }
        Err(error) => {
            let code = if error.is_retriable() { RETRIABLE } else { NOT_RETRIABLE };
            json!({ "partition": null, "offset": null, "error_code": code, "error": error.to_string() })
        }
    });
    let offsets = Value::from_iter(offsets);
    Ok(json_body(&json!({ "offsets": offsets, "key_schema_id": null, "value_schema_id": null })))
}
