//! What happened earlier: the samples of each broker's load, and the cluster's events.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::metadata::Metadata;
use ottla_client::{Admin, Result};
use ottla_model::NodeId;
use ottla_protocol::api::diagnose::{ClusterEvent, DiagnoseRequest, DiagnoseResponse, LoadSample};

use super::{Rates, Reports, diagnose, is_denied};
use crate::utc::Timestamp;

/// The samples that the live brokers have taken since they started.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Oldest first.
    pub rows: Vec<HistoryRow>,
    /// What each broker has responded.
    pub reports: Reports,
}

/// A broker's mean load in one `diagnosis.sample.interval.ms`.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryRow {
    /// The end of the interval.
    pub time: Timestamp,
    /// The broker's id.
    pub broker: NodeId,
    /// The bytes are those of record batches.
    pub rates: Rates,
}

/// The load of all brokers that have responded, over time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Totals {
    /// The end of each interval with its sums, oldest first.
    pub rows: Vec<(Timestamp, Rates)>,
    /// The time after which the rows include each broker. A restart resets it.
    pub beginnings: BTreeMap<NodeId, Timestamp>,
}

/// A change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// When the active controller wrote it to the metadata log.
    pub time: Timestamp,
    /// Such as `broker_fenced`.
    pub kind: String,
    /// The node that the event is about, if it is about one.
    pub broker: Option<NodeId>,
    /// The topic that the event is about, if it is about one.
    pub topic: Option<String>,
    /// A sentence, which may contain names that users have chosen.
    pub message: String,
}

impl History {
    /// Fetches the samples from `since` on. Errors: those of [`Reports::fetch`].
    pub async fn fetch(admin: &Admin, since: Option<Timestamp>, timeout: Duration) -> Result<Self> {
        Self::fetch_from(admin, &*admin.metadata().await?, since, timeout).await
    }

    /// Fetches the samples of the brokers in `metadata`, like [`Self::fetch`].
    pub async fn fetch_from(
        admin: &Admin,
        metadata: &Metadata,
        since: Option<Timestamp>,
        timeout: Duration,
    ) -> Result<Self> {
        let request =
            DiagnoseRequest { history: true, since_ms: since.map_or(0, |it| it.0), ..Default::default() };
        let (reports, mut rows) =
            (Reports::fetch(admin.client(), metadata, &request, timeout).await?, Vec::new());
        for (broker, response) in &reports.responses {
            rows.extend(response.history.iter().map(|sample| HistoryRow {
                time: Timestamp(sample.time_ms),
                broker: *broker,
                rates: rates(sample),
            }));
        }
        rows.sort_by_key(|row| row.time.0);
        Ok(Self { rows, reports })
    }

    /// Adds up the brokers. Each samples at its own times, so the sums are taken at those of the longest history.
    pub fn totals(&self) -> Totals {
        let brokers = self.reports.responses.iter().map(|(id, it)| (*id, beginning(it), &it.history));
        let brokers: Vec<_> = brokers.collect();
        let sampled = brokers.iter().filter(|(_, _, samples)| !samples.is_empty());
        let Some((_, _, longest)) = sampled.min_by_key(|(_, from, _)| *from) else {
            return Totals::default();
        };
        let sum = |time: i64| {
            let covering =
                brokers.iter().filter(|(_, from, _)| *from < time).filter_map(|(_, _, samples)| {
                    samples.get(samples.partition_point(|it| it.time_ms < time)).or(samples.last())
                });
            (Timestamp(time), covering.map(rates).fold(Rates::default(), Rates::plus))
        };
        Totals {
            rows: longest.iter().map(|sample| sum(sample.time_ms)).collect(),
            beginnings: brokers.iter().map(|(id, from, _)| (*id, Timestamp(*from))).collect(),
        }
    }
}

fn rates(sample: &LoadSample) -> Rates {
    Rates {
        bytes_in: Some(sample.bytes_in_per_second),
        bytes_out: Some(sample.bytes_out_per_second),
        records_in: Some(sample.records_in_per_second),
        requests: Some(sample.requests_per_second),
    }
}

/// Returns the time at which the interval of a broker's oldest sample began.
fn beginning(response: &DiagnoseResponse) -> i64 {
    match &response.history[..] {
        [first, second, ..] => first.time_ms.saturating_sub(second.time_ms.saturating_sub(first.time_ms)),
        _ => response.start_time_ms,
    }
}

/// Returns the events from `since` on, oldest first, from the first node that responds within `timeout`. Returns `None`
/// if no node has the private API.
///
/// Errors: CLUSTER_AUTHORIZATION_FAILED, or the last error if all nodes that may have the API fail.
pub async fn events(
    admin: &Admin,
    since: Option<Timestamp>,
    timeout: Duration,
) -> Result<Option<Vec<Event>>> {
    let request =
        DiagnoseRequest { events: true, since_ms: since.map_or(0, |it| it.0), ..Default::default() };
    let (metadata, mut outcome) = (admin.metadata().await?, Ok(None));
    for node in metadata.brokers.keys() {
        match diagnose(admin.client(), *node, &request, timeout).await {
            Ok(response) => return Ok(Some(response.events.into_iter().map(Event::from).collect())),
            Err(error) if error.is_unsupported() => {}
            Err(error) if is_denied(&error) => return Err(error),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

impl From<ClusterEvent> for Event {
    fn from(event: ClusterEvent) -> Self {
        Self {
            time: Timestamp(event.time_ms),
            kind: event.kind.into(),
            broker: (event.broker_id >= 0).then_some(NodeId(event.broker_id)),
            topic: event.topic.map(String::from),
            message: event.message.into(),
        }
    }
}
