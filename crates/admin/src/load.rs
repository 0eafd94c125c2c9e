//! The load of a cluster: its clients, its busiest brokers, topics and partitions, its history and its events.
//!
//! Ottla's brokers report counters through a private API. The caller takes two samples some time apart, and gets the
//! rates between them: see [`ClientSample`] and [`TopSample`]. Of other brokers, only what Kafka's protocol offers is
//! known. As in [`survey`](crate::survey), `None` is unknown, not zero. Replication is never included.

mod clients;
mod history;
mod top;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::metadata::Metadata;
use ottla_client::{Client, Error, Result, Target};
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::diagnose::{DiagnoseRequest, DiagnoseResponse};

pub use self::clients::{ClientRow, ClientSample, Grouping};
pub use self::history::{Event, History, HistoryRow, Totals, events};
pub use self::top::{BrokerRow, PartitionRow, Top, TopSample, TopicRow};

/// Amounts per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    /// The bytes that clients have sent.
    pub bytes_in: Option<f64>,
    /// The bytes that clients have received.
    pub bytes_out: Option<f64>,
    /// The records that have been written. Unknown for a client.
    pub records_in: Option<f64>,
    /// The requests. Unknown for a topic and a partition.
    pub requests: Option<f64>,
}

impl Rates {
    /// Returns whether any rate is known to be above zero.
    pub fn has_traffic(&self) -> bool {
        [self.bytes_in, self.bytes_out, self.records_in, self.requests].iter().any(|it| *it > Some(0.0))
    }

    /// Returns the sums of the parts that are known.
    fn plus(self, other: Self) -> Self {
        let sum = |a: Option<f64>, b: Option<f64>| a.into_iter().chain(b).reduce(|a, b| a + b);
        Self {
            bytes_in: sum(self.bytes_in, other.bytes_in),
            bytes_out: sum(self.bytes_out, other.bytes_out),
            records_in: sum(self.records_in, other.records_in),
            requests: sum(self.requests, other.requests),
        }
    }

    /// Returns a key that is greater for more bytes in plus out, and else for more records.
    fn rank(self) -> [u64; 2] {
        let bytes = self.bytes_in.unwrap_or(0.0) + self.bytes_out.unwrap_or(0.0);
        // The bits of numbers that are not negative have the order of the numbers.
        [bytes, self.records_in.unwrap_or(0.0)].map(f64::to_bits)
    }
}

/// The responses of all live brokers to one Diagnose request.
#[derive(Clone, Debug, Default)]
pub struct Reports {
    /// The successful responses.
    pub responses: BTreeMap<NodeId, DiagnoseResponse>,
    /// The brokers without the API: Apache Kafka, or an older Ottla.
    pub unsupported: BTreeSet<NodeId>,
    /// The brokers that failed or did not respond in time.
    pub failures: BTreeMap<NodeId, Error>,
}

impl Reports {
    /// Sends `request` to all brokers of `metadata` concurrently, without retries.
    ///
    /// # Errors
    ///
    /// CLUSTER_AUTHORIZATION_FAILED if any broker denies it. The first broker's error if all of them fail.
    pub async fn fetch(
        client: &Client,
        metadata: &Metadata,
        request: &DiagnoseRequest,
        timeout: Duration,
    ) -> Result<Self> {
        let calls: Vec<_> =
            metadata.brokers.keys().map(|id| diagnose(client, *id, request, timeout)).collect();
        let (results, mut reports) = (join_all(calls).await, Self::default());
        for (id, result) in metadata.brokers.keys().zip(results) {
            match result {
                Ok(response) => drop(reports.responses.insert(*id, response)),
                Err(error) if error.is_unsupported() => drop(reports.unsupported.insert(*id)),
                Err(error) if is_denied(&error) => return Err(error),
                Err(error) => drop(reports.failures.insert(*id, error)),
            }
        }
        match reports.failures.values().next() {
            Some(error) if reports.failures.len() == metadata.brokers.len() => Err(error.clone()),
            _ => Ok(reports),
        }
    }

    /// Returns the interval that ends with a broker's response `now`, if this earlier sample has its beginning.
    fn until(&self, broker: NodeId, now: &DiagnoseResponse) -> Option<Interval<'_>> {
        let earlier = self.responses.get(&broker)?;
        let start = Some(earlier).filter(|it| it.start_time_ms == now.start_time_ms);
        let micros = now.uptime_us - start.map_or(0, |it| it.uptime_us);
        (micros > 0).then_some(Interval { start, seconds: micros as f64 / 1e6 })
    }
}

/// The time between two responses of one broker.
#[derive(Clone, Copy)]
struct Interval<'a> {
    /// `None` if the broker has restarted. The interval then begins with its counters at zero.
    start: Option<&'a DiagnoseResponse>,
    seconds: f64,
}

impl Interval<'_> {
    fn rate(self, before: i64, after: i64) -> Option<f64> {
        Some(after.saturating_sub(before).max(0) as f64 / self.seconds)
    }
}

/// Sends one Diagnose request to a node. One that is not Ottla fails with UNSUPPORTED_VERSION.
pub async fn diagnose(
    client: &Client,
    node: NodeId,
    request: &DiagnoseRequest,
    timeout: Duration,
) -> Result<DiagnoseResponse> {
    let call = client.call_private(Target::Node(node), request.clone());
    let response = client.within(timeout, "Diagnose", call).await?;
    Error::check(response.error_code, None::<&str>).map(|()| response)
}

fn is_denied(error: &Error) -> bool {
    error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
}
