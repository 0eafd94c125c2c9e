//! Stops mirroring topics, so that they accept writes: as a planned switch, or as a failover without the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_admin::units::plural;
use ottla_admin::{Error, Result};
use ottla_client::Admin;
use ottla_metadata::mirrors::{MirrorState, SOURCE_TOPIC_ID};
use ottla_mirroring::patterns::{self, Patterns, TOPICS_INCLUDE};
use ottla_mirroring::status::{Finding, HELD};
use ottla_model::TopicPartition;
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorTransaction};
use tokio::time::{Instant, sleep};

use crate::changes::{change_state, list_edit, set_configs, sync};
use crate::rejected;
use crate::view::{Mirror, POLL_INTERVAL, Topic};

/// For how long the source's end offsets must not change before a planned switch.
const STILL_FOR: Duration = Duration::from_secs(5);
/// For how long a planned switch tolerates an unknown lag, as during a leader change.
const UNKNOWN_FOR_MAX: Duration = Duration::from_secs(30);

/// A partition that has been stopped.
#[derive(Clone, Debug, PartialEq)]
pub struct Stopped {
    /// The partition.
    pub of: TopicPartition,
    /// The offsets that had not been copied when the source last responded, if it has responded to this leader.
    pub lag: Option<i64>,
    /// When that was, in milliseconds since the epoch.
    pub lag_time_ms: Option<i64>,
    /// The transactions that were open, and are aborted now.
    pub aborted: Vec<MirrorTransaction>,
}

/// Returns the topics that `arguments` select and that are not stopped.
pub fn active<'a>(mirror: &'a Mirror, arguments: &[String]) -> Result<Vec<(&'a str, &'a Topic)>> {
    Ok(mirror.choose(arguments)?.into_iter().filter(|(_, topic)| topic.state.is_read_only()).collect())
}

/// Fails if a planned switch cannot succeed, because a selected topic is paused or has failed.
pub fn require_copying(mirror: &Mirror, arguments: &[String]) -> Result<()> {
    for (name, topic) in active(mirror, arguments)? {
        if topic.state == MirrorState::Paused {
            return rejected(format!("topic {name} is PAUSED, so its lag is unknown; resume it first"));
        } else if let Some(failed) =
            topic.rows(name).find(|it| it.is_failed && it.topic_state != MirrorState::Stopping)
        {
            return rejected(format!("{} is FAILED: {}", failed.of, failed.error.unwrap_or_default()));
        }
    }
    Ok(())
}

/// Waits until the selected topics have all records of the source, and its producers have stopped. `report` receives
/// what it is waiting for. Returns the mirror after a last sync of partitions, configs and offsets.
pub async fn drain(
    admin: &Admin,
    mirror: Mirror,
    arguments: &[String],
    mut report: impl FnMut(Obstacle),
) -> Result<Mirror> {
    let (mut mirror, mut stillness, mut known_at) = (mirror, Stillness::default(), Instant::now());
    if active(&mirror, arguments)?.iter().all(|(_, topic)| topic.state == MirrorState::Stopping) {
        return Ok(mirror);
    }
    mirror = checked_sync(admin, &mirror, arguments).await?;
    loop {
        match stillness.obstacle(&mirror, arguments)? {
            // The sync can add partitions, and the source's producers can return meanwhile.
            None => {
                mirror = checked_sync(admin, &mirror, arguments).await?;
                if stillness.obstacle(&mirror, arguments)?.is_none() {
                    return Ok(mirror);
                }
            }
            Some(obstacle @ Obstacle::Unknown(..)) if known_at.elapsed() > UNKNOWN_FOR_MAX => {
                return rejected(obstacle.to_string());
            }
            Some(obstacle) => {
                if !matches!(obstacle, Obstacle::Unknown(..)) {
                    known_at = Instant::now();
                }
                report(obstacle);
            }
        }
        sleep(POLL_INTERVAL).await;
        mirror = Mirror::fetch(admin, &mirror.name).await?;
    }
}

/// Syncs, and fails if the selected topics would lack something that the source has.
async fn checked_sync(admin: &Admin, mirror: &Mirror, arguments: &[String]) -> Result<Mirror> {
    let mirror = sync(admin, mirror).await?;
    let chosen = active(&mirror, arguments)?;
    if !chosen.is_empty() {
        mirror.require_no(Finding::Source)?;
    }
    let missing = mirror.finding(Finding::TopicsMissing).unwrap_or_default();
    if let Some((name, _)) = chosen.iter().find(|(name, _)| missing.has(name)) {
        return rejected(Finding::TopicsMissing.about([name]));
    }
    let failed = mirror.finding(Finding::TopicsFailed).unwrap_or_default().listed;
    let is_failed = |name: &str| failed.iter().any(|item| item.split(": ").next() == Some(name));
    if arguments.is_empty() || chosen.iter().any(|(name, _)| is_failed(name)) {
        mirror.require_no(Finding::TopicsFailed)?;
    }
    Ok(mirror)
}

/// What a planned switch is waiting for, the most serious first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Obstacle {
    /// The leader or the source has not responded.
    #[error("the lag of {0} is unknown{cause}", cause = .1.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default())]
    Unknown(TopicPartition, Option<String>),
    /// This many offsets have not been copied.
    #[error("{0} is {lag} behind the source", lag = plural(*.1 as usize, "offset"))]
    Lag(TopicPartition, i64),
    /// A transaction has been open since this offset.
    #[error("{0} has an open transaction at offset {1}")]
    Transaction(TopicPartition, i64),
    /// The source's end offset has not been observed to stand still for long enough.
    #[error("the source's end offset of {0} must stand still for 5 s")]
    Moving(TopicPartition),
}

/// Since when each partition's end offset in the source has been the same.
#[derive(Default)]
struct Stillness(BTreeMap<TopicPartition, Sighting>);

struct Sighting {
    leader_epoch: i32,
    end: i64,
    /// The time of the source's first response with this offset, by the leader's clock.
    since_ms: i64,
}

impl Stillness {
    fn obstacle(&mut self, mirror: &Mirror, arguments: &[String]) -> Result<Option<Obstacle>> {
        require_copying(mirror, arguments)?;
        let mut obstacles = Vec::new();
        for (name, topic) in active(mirror, arguments)? {
            for (row, report) in topic.rows(name).zip(&topic.partitions) {
                obstacles.extend(match row.lag.zip(report.as_ref()) {
                    _ if topic.state == MirrorState::Stopping => None,
                    Some((lag, report)) => self.observe(row.of, lag, report),
                    None => Some(Obstacle::Unknown(row.of, row.error)),
                });
            }
        }
        Ok(obstacles.into_iter().min())
    }

    /// Counts only the time between two responses of the source, because a silent source also seems to stand still.
    fn observe(&mut self, of: TopicPartition, lag: i64, report: &MirrorPartition) -> Option<Obstacle> {
        let (leader_epoch, end, now_ms) =
            (report.leader_epoch, report.source_end_offset, report.last_response_time_ms);
        let known = self.0.get(&of).filter(|it| (it.leader_epoch, it.end) == (leader_epoch, end));
        let since_ms = known.map_or(now_ms, |it| it.since_ms.min(now_ms));
        self.0.insert(of.clone(), Sighting { leader_epoch, end, since_ms });
        if lag > 0 {
            Some(Obstacle::Lag(of, lag))
        } else if let Some(open) = report.open_transactions.first() {
            Some(Obstacle::Transaction(of, open.first_offset))
        } else {
            (now_ms - since_ms < STILL_FOR.as_millis() as i64).then_some(Obstacle::Moving(of))
        }
    }
}

/// Stops the selected topics now, and returns their partitions when they are `STOPPED`. It needs no source. The
/// expressions that `arguments` name, or else all, find no new topics until the next `start`.
pub async fn stop(admin: &Admin, name: &str, arguments: &[String]) -> Result<Vec<Stopped>> {
    let mut mirror = Mirror::fetch(admin, name).await?;
    let (named, known) = (patterns::of_arguments(arguments), mirror.expressions(HELD));
    let mut held = mirror.expressions(TOPICS_INCLUDE);
    let chosen = Patterns::new(&named).map_err(Error::Mirror)?;
    let is_chosen =
        |it: &String| named.contains(it) || patterns::literal(it).is_some_and(|it| chosen.matches(&it));
    held.retain(|it| arguments.is_empty() || known.contains(it) || is_chosen(it));
    set_configs(admin, name, vec![list_edit(HELD, &held)]).await?;

    let (mut stopped, mut requested) = (BTreeMap::<TopicPartition, Stopped>::new(), BTreeSet::new());
    let waiting = admin.client().waiting("the topics to be STOPPED");
    loop {
        let mut is_done = mirror.is_settled && mirror.expressions(HELD).len() >= held.len();
        for (name, topic) in mirror.choose(arguments)? {
            if topic.state.is_read_only() || requested.contains(name) {
                for (row, report) in topic.rows(name).zip(&topic.partitions) {
                    let blank =
                        || Stopped { of: row.of.clone(), lag: None, lag_time_ms: None, aborted: Vec::new() };
                    stopped.entry(row.of.clone()).or_insert_with(blank).update(topic.state, report.as_ref());
                    if let Some(cause) = row.error.filter(|_| topic.state == MirrorState::Stopping) {
                        waiting.failed(&ottla_client::Error::invalid(format!("{}: {cause}", row.of)));
                    }
                }
                is_done &= topic.state == MirrorState::Stopped && topic.is_reported();
            }
            if topic.state.is_read_only() && !requested.contains(name) {
                let is_stopping = topic.state == MirrorState::Stopping;
                if is_stopping || request_stop(admin, &mirror.name, name, topic).await? {
                    requested.insert(name.to_owned());
                }
            }
        }
        if is_done {
            return Ok(stopped.into_values().collect());
        }
        sleep(POLL_INTERVAL).await;
        match Mirror::fetch(admin, name).await {
            Err(Error::Client(error)) if error.is_retriable() => waiting.failed(&error),
            fetched => mirror = fetched?,
        }
    }
}

/// Changes a topic to `STOPPING`. Returns `false` if the topic has left its state meanwhile.
async fn request_stop(admin: &Admin, mirror: &str, topic: &str, known: &Topic) -> Result<bool> {
    // The source's group offsets may refer to other records. Without the topic's id, the sync loop leaves them out.
    let (from, edits) = (known.state, known.has_failed().then(|| (SOURCE_TOPIC_ID.to_owned(), None)));
    let Err(error) =
        change_state(admin, topic, (Some(from), MirrorState::Stopping), Vec::from_iter(edits)).await
    else {
        return Ok(true);
    };
    let has_moved = |mirror: &Mirror| mirror.topics.get(topic).is_none_or(|topic| topic.state != from);
    let moved =
        Mirror::wait(admin, mirror, "the brokers' metadata", Duration::from_secs(2), has_moved).await?;
    moved.map(|_| false).ok_or(error.into())
}

impl Stopped {
    fn update(&mut self, state: MirrorState, report: Option<&MirrorPartition>) {
        let Some(report) = report else { return };
        // From `STOPPING` on, the log also has the abort markers.
        let has_markers = matches!(state, MirrorState::Stopping | MirrorState::Stopped);
        if report.last_known_source_end_offset >= 0 && !has_markers {
            self.lag = Some((report.last_known_source_end_offset - report.log_end_offset).max(0));
            self.lag_time_ms = Some(report.last_response_time_ms).filter(|time| *time >= 0);
        }
        let open = report.open_transactions.iter().filter(|_| state == MirrorState::Stopping);
        for transaction in open.chain(report.aborted_transactions.iter().filter(|_| has_markers)) {
            if !self.aborted.contains(transaction) {
                self.aborted.push(transaction.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_switch_needs_five_seconds_of_responses_without_new_records_or_open_transactions() {
        let (mut stillness, of) = (Stillness::default(), TopicPartition::new("t", 0));
        let mut observe = |last_response_time_ms, source_end_offset, lag, open: &[i64]| {
            let open_transactions = open
                .iter()
                .map(|offset| MirrorTransaction { producer_id: 1, first_offset: *offset })
                .collect();
            let report = MirrorPartition {
                last_response_time_ms,
                source_end_offset,
                open_transactions,
                ..Default::default()
            };
            stillness.observe(of.clone(), lag, &report).map(|obstacle| obstacle.to_string())
        };
        let moving = Some("the source's end offset of t-0 must stand still for 5 s".to_owned());
        assert_eq!(observe(0, 10, 2, &[]).unwrap(), "t-0 is 2 offsets behind the source");
        assert_eq!(observe(4999, 10, 0, &[]), moving);
        assert_eq!(observe(5000, 10, 0, &[7]).unwrap(), "t-0 has an open transaction at offset 7");
        assert_eq!(observe(6000, 11, 0, &[]), moving);
        assert_eq!(observe(11_000, 11, 0, &[]), None);
    }
}
