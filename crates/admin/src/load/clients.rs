//! The clients of a cluster, with their totals and rates.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::GroupMember;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, Result};
use ottla_model::NodeId;
use ottla_protocol::Str;
use ottla_protocol::api::diagnose::{ClientCounters, DiagnoseRequest, DiagnoseResponse};

use super::{Interval, Rates, Reports};
use crate::groups;

const TOPICS_MAX: usize = 8;
/// The most groups that are described concurrently.
const DESCRIPTIONS_MAX: usize = 16;

/// What a row stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// A principal, client id and host over all brokers, with its closed connections.
    ByClient,
    /// An open connection.
    ByConnection,
}

/// A client or a connection. Of a group member on Apache Kafka, only the client id, host and topics are known.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientRow {
    /// The `client.id`, which may be any text.
    pub client_id: String,
    /// Such as `User:alice`.
    pub principal: Option<String>,
    /// An IP address.
    pub host: String,
    /// The broker of a connection.
    pub broker: Option<NodeId>,
    /// The client's port of a connection.
    pub port: Option<i32>,
    /// The name of the client library.
    pub software: Option<String>,
    /// The version of the client library.
    pub software_version: Option<String>,
    /// The number of open connections.
    pub connections: Option<usize>,
    /// The last topics written or read.
    pub topics: Vec<String>,
    /// The bytes of all requests so far.
    pub bytes_in: Option<i64>,
    /// The bytes of all responses so far.
    pub bytes_out: Option<i64>,
    /// The time for which quotas have held the client back so far.
    pub throttled_ms: Option<i64>,
    /// The rates between the two samples.
    pub rates: Rates,
}

/// The counters of all clients at one moment.
#[derive(Clone, Debug, Default)]
pub struct ClientSample {
    /// What each broker has responded.
    pub reports: Reports,
}

/// The principal, the client id and the host.
type Identity<'a> = (&'a str, &'a str, &'a str);

impl ClientSample {
    /// Reads the counters of all brokers that respond within `timeout`. Errors: those of [`Reports::fetch`].
    pub async fn take(admin: &Admin, timeout: Duration) -> Result<Self> {
        Self::take_from(admin, &*admin.metadata().await?, timeout).await
    }

    /// Reads the counters of the brokers in `metadata`, like [`Self::take`].
    pub async fn take_from(admin: &Admin, metadata: &Metadata, timeout: Duration) -> Result<Self> {
        let request = DiagnoseRequest { clients: true, ..Default::default() };
        Ok(Self { reports: Reports::fetch(admin.client(), metadata, &request, timeout).await? })
    }

    /// Returns the rows with their rates since `earlier`, the busiest first. If any broker lacks the private API, they
    /// are followed by the members of groups that no other broker lists, which may take `timeout`.
    pub async fn since(
        &self,
        earlier: &Self,
        grouping: Grouping,
        admin: &Admin,
        timeout: Duration,
    ) -> Result<Vec<ClientRow>> {
        let mut rows = self.counted(earlier, grouping);
        if !self.reports.unsupported.is_empty() {
            let members = admin.client().within(timeout, "describing the groups", members(admin)).await?;
            add_members(&mut rows, &members, grouping);
        }
        Ok(rows)
    }

    /// Returns the rows of [`Self::since`] that the brokers have counted, without the members of groups.
    pub fn counted(&self, earlier: &Self, grouping: Grouping) -> Vec<ClientRow> {
        let mut rows = BTreeMap::<_, (ClientRow, Vec<&[Str]>)>::new();
        for (broker, response) in &self.reports.responses {
            let rates = earlier.reports.until(*broker, response).map(|interval| rates(interval, response));
            for (at, counters) in response.clients.iter().enumerate() {
                let connection = match grouping {
                    Grouping::ByClient => None,
                    Grouping::ByConnection if is_open(counters) => Some((*broker, counters.port, at)),
                    Grouping::ByConnection => continue,
                };
                let (row, topics) = rows.entry((identity(counters), connection)).or_default();
                (row.broker, row.port) = connection.map(|(broker, port, _)| (broker, port)).unzip();
                row.add(counters, rates.as_ref().map(|rates| rates[at]).unwrap_or_default());
                topics.push(&counters.topics);
            }
        }
        let with_topics =
            |(row, topics): (ClientRow, Vec<_>)| ClientRow { topics: most_recent(&topics), ..row };
        let mut rows: Vec<_> = rows.into_values().map(with_topics).collect();
        rows.sort_by_key(|row| {
            Reverse((row.rates.rank(), row.bytes_in.zip(row.bytes_out).map(|(a, b)| a + b)))
        });
        rows
    }
}

impl ClientRow {
    /// Returns whether the client calls itself a broker or one of Ottla's services. Any client could claim that.
    ///
    /// The HTTP proxy and another cluster's mirror do not count, because they carry users' records.
    pub fn is_internal(&self) -> bool {
        const SERVICES: [&str; 4] =
            ["ottla-balancer", "ottla-console", "ottla-mirror-sync", "ottla-registry"];
        const BEFORE_NODE_ID: [&str; 4] =
            ["broker-", "raft-client-", "AddPartitionsManager-client-", "Persister-client-"];
        let id = self.client_id.as_str();
        let of_node = BEFORE_NODE_ID.iter().find_map(|prefix| id.strip_prefix(prefix));
        let is_node = of_node.is_some_and(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));
        self.software.as_deref() == Some("ottla") && (is_node || SERVICES.contains(&id))
    }

    fn add(&mut self, counters: &ClientCounters, rates: Rates) {
        if self.principal.is_none() {
            (self.client_id, self.host) = (counters.client_id.to_string(), counters.host.to_string());
            self.principal = Some(counters.principal.to_string());
        }
        // An open connection shows the version that runs now.
        if counters.software.is_some() && (self.software.is_none() || is_open(counters)) {
            self.software = counters.software.as_ref().map(Str::to_string);
            self.software_version = counters.software_version.as_ref().map(Str::to_string);
        }
        *self.connections.get_or_insert(0) += usize::from(is_open(counters));
        *self.bytes_in.get_or_insert(0) += counters.bytes_in;
        *self.bytes_out.get_or_insert(0) += counters.bytes_out;
        *self.throttled_ms.get_or_insert(0) += counters.throttled_ms;
        self.rates = self.rates.plus(rates);
    }
}

fn is_open(counters: &ClientCounters) -> bool {
    counters.connection_id >= 0
}

fn identity(counters: &ClientCounters) -> Identity<'_> {
    (&counters.principal, &counters.client_id, &counters.host)
}

/// Returns the rates of each entry of a response. The earlier counts of a connection that has closed in the interval
/// are now part of its client's closed entry.
fn rates(interval: Interval<'_>, response: &DiagnoseResponse) -> Vec<Rates> {
    let open: BTreeSet<_> = response.clients.iter().map(|it| (it.connection_id, identity(it))).collect();
    let mut earlier = HashMap::<_, [i64; 3]>::new();
    for it in interval.start.iter().flat_map(|start| &start.clients) {
        let id = if open.contains(&(it.connection_id, identity(it))) { it.connection_id } else { -1 };
        let sums = earlier.entry((id, identity(it))).or_default();
        *sums = [sums[0] + it.bytes_in, sums[1] + it.bytes_out, sums[2] + it.requests];
    }
    let of_entry = |it: &ClientCounters| {
        let before = earlier.get(&(it.connection_id, identity(it))).copied().unwrap_or_default();
        Rates {
            bytes_in: interval.rate(before[0], it.bytes_in),
            bytes_out: interval.rate(before[1], it.bytes_out),
            records_in: None,
            requests: interval.rate(before[2], it.requests),
        }
    };
    response.clients.iter().map(of_entry).collect()
}

/// Merges lists that each begin with their most recent topic. They have no times, so they take turns, the newest
/// connection's first.
fn most_recent(lists: &[&[Str]]) -> Vec<String> {
    let mut topics = Vec::new();
    for at in 0..TOPICS_MAX {
        lists.iter().rev().filter_map(|list| list.get(at)).for_each(|topic| add_topic(&mut topics, topic));
    }
    topics
}

fn add_topic(topics: &mut Vec<String>, topic: &str) {
    if topics.len() < TOPICS_MAX && !topics.iter().any(|known| known == topic) {
        topics.push(topic.to_owned());
    }
}

/// Returns the members of all groups that can be described.
async fn members(admin: &Admin) -> Result<Vec<GroupMember>> {
    let (mut listed, mut members) = (admin.list_groups().await?, Vec::new());
    listed.retain(|group| group.state != "Empty");
    for chunk in listed.chunks(DESCRIPTIONS_MAX) {
        let calls: Vec<_> = chunk.iter().map(|group| groups::describe(admin, group)).collect();
        members.extend(join_all(calls).await.into_iter().flatten().flat_map(|group| group.members));
    }
    Ok(members)
}

/// Appends the members whose client id and host are in no row yet.
fn add_members(rows: &mut Vec<ClientRow>, members: &[GroupMember], grouping: Grouping) {
    let known: BTreeSet<_> = rows.iter().map(|row| (row.client_id.clone(), row.host.clone())).collect();
    let mut added = BTreeMap::<_, ClientRow>::new();
    for member in members {
        let host = member.host.rsplit('/').next().unwrap_or_default();
        let host =
            host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |ip| ip.to_canonical().to_string());
        let client = (member.client_id.clone(), host);
        if !known.contains(&client) {
            let (client_id, host) = client.clone();
            let key = (client, (grouping == Grouping::ByConnection).then_some(&member.id));
            let row = added.entry(key).or_insert(ClientRow { client_id, host, ..ClientRow::default() });
            member.partitions.iter().for_each(|of| add_topic(&mut row.topics, &of.topic));
        }
    }
    rows.extend(added.into_values());
}
