//! Mirrors as all brokers together describe them. A figure that is missing is unknown, not zero.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_admin::mirror_topics::{call, everything};
use ottla_admin::{Error, Result};
use ottla_client::{Admin, Target};
use ottla_metadata::configs::mirrors::{MirrorState, PartitionSet};
use ottla_mirroring::configs::DELETING;
use ottla_mirroring::patterns::{self, Patterns, Selection};
use ottla_mirroring::status::{
    Finding, HAS_HIDDEN_TOPICS, Items, LATE_WRITES, OFFSETS_PENDING_PREFIX, WRITABLE_PREFIX, some_of,
};
use ottla_model::TopicPartition;
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorsRequest, MirrorsResponse};
use tokio::time::{Instant, sleep};

use crate::configs::BOOTSTRAP_SERVERS;
use crate::rejected;

/// How long a broker may take to describe its partitions.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two descriptions while a command waits.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A mirror with its topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mirror {
    /// The name.
    pub name: String,
    /// The configs by key. A value that may be a credential is `None`.
    pub configs: BTreeMap<String, Option<String>>,
    /// The topics that this client may describe, including the stopped ones.
    pub topics: BTreeMap<String, Topic>,
    /// Whether all brokers that have responded report these configs and states.
    pub is_settled: bool,
}

/// A topic of a mirror.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    /// Its `mirror.state`.
    pub state: MirrorState,
    /// What each partition's leader reports about this state, if it has responded.
    pub partitions: Vec<Option<MirrorPartition>>,
    /// The partitions that are `STOPPED` already while the topic is `STOPPING`.
    pub writable: PartitionSet,
}

/// A partition as operators see it. `None` is unknown.
#[derive(Clone, Debug, PartialEq)]
pub struct Partition {
    /// The topic and the partition number.
    pub of: TopicPartition,
    /// The source's high watermark.
    pub source_offset: Option<i64>,
    /// The local high watermark.
    pub destination_offset: Option<i64>,
    /// The offsets that have not been copied and committed yet.
    pub lag: Option<i64>,
    /// How long ago the copy last had all of the source's records.
    pub lag_ms: Option<i64>,
    /// The topic's `mirror.state`, or `STOPPED` if only other partitions are still `STOPPING`.
    pub topic_state: MirrorState,
    /// Whether the partition waits for an operator.
    pub is_failed: bool,
    /// Why it has failed or does not advance.
    pub error: Option<String>,
}

impl Partition {
    /// Returns the topic's state, or `FAILED`.
    pub fn state(&self) -> &'static str {
        if self.is_failed { "FAILED" } else { self.topic_state.name() }
    }
}

impl Topic {
    /// Returns whether the sync loop can end `LOG_ALIGNMENT`, or let a partition in `STOPPING` accept writes.
    pub(crate) fn can_advance(&self) -> bool {
        let mut waiting = (0..).zip(&self.partitions).filter(|(index, _)| !self.writable.contains(*index));
        let is_done =
            |(_, report): (_, &Option<MirrorPartition>)| report.as_ref().is_some_and(|it| it.is_step_done);
        if self.state == MirrorState::Stopping { waiting.any(is_done) } else { waiting.all(is_done) }
    }

    /// Returns whether a partition is `FAILED`.
    pub fn has_failed(&self) -> bool {
        self.partitions.iter().flatten().any(|report| report.is_failed)
    }

    /// Returns whether the leaders of all partitions have responded.
    pub fn is_reported(&self) -> bool {
        self.partitions.iter().all(Option::is_some)
    }

    /// Returns the partitions of this topic, which has the given name.
    pub fn rows<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Partition> + 'a {
        (0..).zip(&self.partitions).map(move |(index, report)| {
            let known =
                |figure: fn(&MirrorPartition) -> i64| report.as_ref().map(figure).filter(|it| *it >= 0);
            let is_failed = report.as_ref().is_some_and(|it| it.is_failed);
            let is_copying = self.state == MirrorState::Mirroring && !is_failed;
            let state = if self.writable.contains(index) { MirrorState::Stopped } else { self.state };
            let source_offset = known(|it| it.source_end_offset).filter(|_| state.is_read_only());
            let destination_offset = known(|it| it.high_watermark);
            let lag = source_offset.zip(destination_offset).filter(|_| is_copying);
            let error = match report {
                Some(report) => report.error.as_deref().map(str::to_owned),
                None => Some("no leader has reported this partition".to_owned()),
            };
            Partition {
                of: TopicPartition::new(name, index),
                source_offset,
                destination_offset,
                lag: lag.map(|(source, destination)| (source - destination).max(0)),
                lag_ms: lag.and(known(|it| it.lag_ms)),
                topic_state: state,
                is_failed,
                error,
            }
        })
    }
}

impl Mirror {
    /// Describes all mirrors, sorted by name. Apache Kafka has none.
    pub async fn list(admin: &Admin) -> Result<Vec<Self>> {
        Ok(Self::merge(&describe(admin, &MirrorsRequest { mirror: None, ..everything() }, TIMEOUT).await?))
    }

    /// Describes one mirror, or fails with [`Error::UnknownMirror`].
    pub async fn fetch(admin: &Admin, name: &str) -> Result<Self> {
        let request = MirrorsRequest { mirror: Some(name.into()), ..everything() };
        let found =
            Self::merge(&describe(admin, &request, TIMEOUT).await?).into_iter().find(|it| it.name == name);
        let mirror = found.ok_or_else(|| Error::UnknownMirror(name.into()))?;
        if !mirror.topics.values().all(Topic::is_reported) {
            // The leader may be a broker that this client does not know yet.
            admin.client().refresh_metadata();
        }
        Ok(mirror)
    }

    /// Describes a mirror until all brokers agree and `is_reached`. Returns `None` at the timeout.
    pub(crate) async fn wait(
        admin: &Admin,
        name: &str,
        what: &str,
        timeout: Duration,
        mut is_reached: impl FnMut(&Self) -> bool,
    ) -> Result<Option<Self>> {
        let (began, _waiting) = (Instant::now(), admin.client().waiting(what));
        while began.elapsed() < timeout {
            match Self::fetch(admin, name).await {
                Ok(mirror) if is_reached(&mirror) && mirror.is_settled => return Ok(Some(mirror)),
                Ok(_) => {}
                // The brokers may not have a new mirror's configs yet.
                Err(Error::UnknownMirror(_)) if began.elapsed() < TIMEOUT => {}
                Err(Error::Client(error)) if error.is_retriable() => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Takes the configs and states from the first broker that has a mirror, and the partitions from all that agree.
    fn merge(responses: &[MirrorsResponse]) -> Vec<Self> {
        let mut merged = BTreeMap::<String, Self>::new();
        let views: Vec<_> = responses.iter().map(Self::of_broker).collect();
        for view in views.iter().flatten() {
            let mirror = merged.entry(view.name.clone()).or_insert_with(|| view.clone());
            let is_everywhere = views.iter().all(|other| other.iter().any(|it| it.name == view.name));
            mirror.is_settled &=
                is_everywhere && mirror.configs == view.configs && mirror.states() == view.states();
            for (name, topic) in &mut mirror.topics {
                let other = view.topics.get(name).filter(|other| other.state == topic.state);
                if let Some(other) = other.filter(|other| other.writable != topic.writable) {
                    let is_writable =
                        |index: &i32| topic.writable.contains(*index) || other.writable.contains(*index);
                    topic.writable = (0..topic.partitions.len() as i32).filter(is_writable).collect();
                }
                for (known, report) in
                    topic.partitions.iter_mut().zip(other.iter().flat_map(|it| &it.partitions))
                {
                    if report.as_ref().map(|it| it.leader_epoch) > known.as_ref().map(|it| it.leader_epoch) {
                        known.clone_from(report);
                    }
                }
            }
        }
        merged.into_values().collect()
    }

    fn states(&self) -> Vec<(&str, MirrorState, usize)> {
        self.topics.iter().map(|(name, topic)| (&**name, topic.state, topic.partitions.len())).collect()
    }

    fn of_broker(response: &MirrorsResponse) -> Vec<Self> {
        let mirrors = response.mirrors.iter().map(|mirror| {
            let configs =
                mirror.configs.iter().map(|it| (it.key.to_string(), it.value.as_deref().map(str::to_owned)));
            let configs: BTreeMap<_, _> = configs.collect();
            let own = response.topics.iter().filter(|topic| topic.mirror.as_ref() == Some(&mirror.name));
            let topics = own.filter_map(|topic| {
                let mut partitions = vec![None; usize::try_from(topic.partition_count).ok()?];
                for report in &topic.partitions {
                    *partitions.get_mut(usize::try_from(report.partition_index).ok()?)? =
                        Some(report.clone());
                }
                let state = MirrorState::parse(topic.state.as_deref()?)?;
                let writable = configs.get(&format!("{WRITABLE_PREFIX}{}", topic.name));
                let writable =
                    writable.and_then(|it| PartitionSet::parse(it.as_deref()?)).unwrap_or_default();
                Some((topic.name.as_str().to_owned(), Topic { state, partitions, writable }))
            });
            let (name, topics) = (mirror.name.as_str().to_owned(), topics.collect());
            Self { name, configs, topics, is_settled: true }
        });
        mirrors.filter(|mirror| mirror.configs.contains_key(BOOTSTRAP_SERVERS)).collect()
    }

    /// Returns the value of a key that may be shown.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.configs.get(key)?.as_deref()
    }

    /// Returns the expressions in the value of a key.
    pub fn expressions(&self, key: &str) -> Vec<String> {
        patterns::split(self.get(key).unwrap_or_default()).into_iter().map(str::to_owned).collect()
    }

    pub(crate) fn selection(&self) -> Result<Selection> {
        Selection::new(|key| self.get(key)).map_err(Error::Mirror)
    }

    /// Returns what the sync loop has published for a finding.
    pub fn finding(&self, finding: Finding) -> Option<Items> {
        self.get(finding.key()).map(Items::parse)
    }

    /// Fails with the finding's text if the sync loop has published it.
    pub(crate) fn require_no(&self, finding: Finding) -> Result<()> {
        self.finding(finding).map_or(Ok(()), |items| rejected(finding.describe(&items)))
    }

    /// Returns a line for each finding of the sync loop, and for what else an operator should know.
    pub fn findings(&self) -> Vec<String> {
        let found =
            Finding::ALL.iter().filter_map(|finding| Some(finding.describe(&self.finding(*finding)?)));
        found
            .chain(self.hidden_topics())
            .chain(self.skipped_offsets())
            .chain(self.late_writes())
            .chain(self.pending_offsets(self.topics.keys()))
            .collect()
    }

    /// Returns a line about the records that the source has got in stopped topics.
    pub fn late_writes(&self) -> Option<String> {
        let Items { listed, omitted } = Items::parse(self.get(LATE_WRITES)?);
        let items =
            some_of(listed.into_iter().chain(std::iter::repeat_n("another topic".to_owned(), omitted)));
        Some(format!(
            "the source has been written to since the stop, and those records are not copied: {items}"
        ))
    }

    /// Returns a line about the offsets that the source deleted before they were copied, in read-only topics.
    fn skipped_offsets(&self) -> Option<String> {
        let topics = self.topics.iter().filter(|(_, topic)| topic.state.is_read_only());
        let reports =
            topics.flat_map(|(name, topic)| topic.partitions.iter().flatten().map(move |it| (name, it)));
        let skipped = reports.filter(|(_, it)| it.skipped_offsets > 0);
        let skipped = some_of(
            skipped.map(|(name, it)| format!("{} of {name}-{}", it.skipped_offsets, it.partition_index)),
        );
        (!skipped.is_empty())
            .then(|| format!("the source deleted offsets before they were copied: {skipped}"))
    }

    fn hidden_topics(&self) -> Option<String> {
        self.get(HAS_HIDDEN_TOPICS)
            .map(|_| format!("mirror {} has topics that this user may not describe", self.name))
    }

    /// Returns a line about the configs whose local values decide what a stopped topic deletes.
    pub fn uncopied_retention(&self) -> Option<String> {
        let selection = self.selection().ok()?;
        let names = some_of(DELETING.iter().filter(|name| selection.excludes_config(name)));
        (!names.is_empty()).then(|| {
            format!("topic.properties.exclude has {names}, so this cluster's values may delete records that the source keeps")
        })
    }

    /// Returns a line about those of `topics` in which a group's offset still needs a correction.
    pub fn pending_offsets<'a>(&self, topics: impl IntoIterator<Item = &'a String>) -> Option<String> {
        let names = some_of(topics.into_iter().filter(|topic| self.has_pending_offsets(topic)));
        (!names.is_empty()).then(|| {
            format!(
                "a group's offset may be outside the log in {names}; the mirror corrects it once the group is \
                 available and has no members"
            )
        })
    }

    /// Returns whether a group's offset may still be outside the log of a stopped topic.
    fn has_pending_offsets(&self, topic: &str) -> bool {
        self.configs.contains_key(&format!("{OFFSETS_PENDING_PREFIX}{topic}"))
    }

    /// Returns the number of topics in each state that has any.
    pub fn state_counts(&self) -> BTreeMap<MirrorState, usize> {
        let mut counts = BTreeMap::new();
        self.topics.values().for_each(|topic| *counts.entry(topic.state).or_default() += 1);
        counts
    }

    /// Returns all partitions, sorted.
    pub fn partitions(&self) -> impl Iterator<Item = Partition> + '_ {
        self.topics.iter().flat_map(|(name, topic)| topic.rows(name))
    }

    /// Returns the sum of the lags and the longest lag in time, of the topics that are not stopped. Each is `None`
    /// unless there are such topics and it is known for all their partitions.
    pub fn lag(&self) -> (Option<i64>, Option<i64>) {
        let active: Vec<_> = self.partitions().filter(|it| it.topic_state.is_read_only()).collect();
        let records: Option<i64> = active.iter().map(|it| it.lag).sum();
        let times: Option<Vec<_>> = active.iter().map(|it| it.lag_ms).collect();
        (records.filter(|_| !active.is_empty()), times.and_then(|times| times.into_iter().max()))
    }

    /// Returns the topics that a command's arguments select, or all without arguments. Each argument must match one.
    pub fn choose(&self, arguments: &[String]) -> Result<Vec<(&str, &Topic)>> {
        let expressions = patterns::of_arguments(arguments);
        if let Some(line) = self.hidden_topics().filter(|_| patterns::is_open(arguments)) {
            return rejected(line + "; name the topics, or get DESCRIBE on all of them");
        }
        for expression in &expressions {
            let pattern = Patterns::new([expression]).map_err(Error::Mirror)?;
            if !self.topics.keys().any(|name| pattern.matches(name)) {
                let shown =
                    patterns::literal(expression).unwrap_or_else(|| format!("that matches {expression}"));
                return rejected(format!("mirror {} has no topic {shown}", self.name));
            }
        }
        let patterns = Patterns::new(&expressions).map_err(Error::Mirror)?;
        let chosen = self.topics.iter().filter(|(name, _)| arguments.is_empty() || patterns.matches(name));
        Ok(chosen.map(|(name, topic)| (&**name, topic)).collect())
    }
}

/// Sends a request to all brokers, and returns the responses in the order of their ids. That of a broker without
/// mirrors is empty. Fails if no broker responds, or one rejects the request.
pub(crate) async fn describe(
    admin: &Admin,
    request: &MirrorsRequest,
    timeout: Duration,
) -> Result<Vec<MirrorsResponse>> {
    let (client, mut metadata) = (admin.client(), admin.client().metadata());
    if metadata.brokers.is_empty() {
        metadata = admin.metadata().await?;
    }
    let mut calls = Vec::new();
    for id in metadata.brokers.keys() {
        calls.push(client.within(
            timeout,
            "describing mirrors",
            call(client, Target::Node(*id), request.clone()),
        ));
    }
    let (mut responses, mut failure) = (Vec::new(), None);
    for response in join_all(calls).await {
        match response {
            Ok(response) => responses.push(response),
            Err(error) if error.is_retriable() => failure = Some(error),
            Err(error) => return Err(error.into()),
        }
    }
    if let Some(error) = failure {
        client.refresh_metadata();
        if responses.is_empty() {
            return Err(error.into());
        }
    }
    Ok(responses)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::mirrors::{MirrorConfigEntry, MirrorDescription, MirrorTopic};

    use super::*;

    fn response(state: &str, partitions: Vec<MirrorPartition>) -> MirrorsResponse {
        let configs = vec![MirrorConfigEntry { key: BOOTSTRAP_SERVERS.into(), value: Some("a:1".into()) }];
        let (mirror, state) = (Some("m".into()), Some(state.into()));
        MirrorsResponse {
            mirrors: vec![MirrorDescription { name: "m".into(), configs }],
            topics: vec![MirrorTopic { name: "t".into(), mirror, state, partition_count: 2, partitions }],
            ..Default::default()
        }
    }

    fn report(partition_index: i32, leader_epoch: i32, source_end_offset: i64) -> MirrorPartition {
        let (high_watermark, lag_ms) = (5, 0);
        MirrorPartition {
            partition_index,
            leader_epoch,
            source_end_offset,
            high_watermark,
            lag_ms,
            ..Default::default()
        }
    }

    #[test]
    fn lag_is_unknown_without_the_sources_offset_or_a_leader() {
        let mirror = Mirror::merge(&[response("MIRRORING", vec![report(0, 1, -1)])]).remove(0);
        let rows: Vec<_> = mirror.partitions().map(|it| (it.destination_offset, it.lag, it.lag_ms)).collect();
        assert_eq!(rows, [(Some(5), None, None), (None, None, None)]);
        assert_eq!(mirror.lag(), (None, None));
    }

    #[test]
    fn newest_leader_counts_unless_it_reports_another_state() {
        let mut responses = vec![
            response("MIRRORING", vec![report(0, 1, 6), report(1, 1, 7)]),
            response("MIRRORING", vec![report(0, 2, 9)]),
        ];
        let mirror = Mirror::merge(&responses).remove(0);
        assert_eq!((mirror.lag(), mirror.is_settled), ((Some(6), Some(0)), true));
        responses.push(response("PAUSED", vec![report(1, 3, 100)]));
        let mirror = Mirror::merge(&responses).remove(0);
        assert_eq!((mirror.lag().0, mirror.is_settled), (Some(6), false));
    }
}
