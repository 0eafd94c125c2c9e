//! The wait before a planned switch: for the source's last records, and then for equal group offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_admin::Result;
use ottla_admin::units::plural;
use ottla_client::Admin;
use ottla_metadata::configs::mirrors::MirrorState;
use ottla_mirroring::patterns::{self, Patterns};
use ottla_mirroring::status::{Finding, Verification, some_of};
use ottla_model::TopicPartition;
use ottla_protocol::api::mirrors::MirrorPartition;
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use crate::changes::verify;
use crate::rejected;
use crate::stop::active;
use crate::view::{Mirror, POLL_INTERVAL};

/// For how long the source's end offsets must not change before a planned switch.
const STILL_FOR: Duration = Duration::from_secs(5);
/// For how long a planned switch tolerates an unknown lag or a difference, as during a leader change.
const UNKNOWN_FOR_MAX: Duration = Duration::from_secs(30);
/// The pause before a difference is checked for the third time and later.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);

/// What a planned switch does about group offsets, configs and topics that differ or are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Differences {
    /// It waits for them to end, and then fails.
    Reject,
    /// It returns them as warnings.
    Accept,
}

/// The result of [`drain`].
#[derive(Clone, Debug)]
pub enum Drained {
    /// The topics can be stopped. It has the mirror after its last sync, and what the operator should know.
    Ready(Box<Mirror>, Vec<String>),
    /// The records are complete or can become so, but something else differs or is unknown, as this text says.
    Different(String),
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

/// Returns the selected topics that no command has stopped yet.
fn copying(mirror: &Mirror, arguments: &[String]) -> Result<BTreeSet<String>> {
    let topics =
        active(mirror, arguments)?.into_iter().filter(|(_, topic)| topic.state != MirrorState::Stopping);
    Ok(topics.map(|(name, _)| name.to_owned()).collect())
}

/// Returns whether the arguments can select a topic that is being copied, or that should be.
fn has_work(mirror: &Mirror, arguments: &[String]) -> Result<bool> {
    let may_be_missing = patterns::is_open(arguments) && !mirror.selection()?.started.is_empty();
    Ok(may_be_missing || !copying(mirror, arguments)?.is_empty())
}

/// Waits until the selected topics have all records of the source, its producers have stopped, and a round of the sync
/// loop has found the offsets of all selected groups equal. `report` receives what it is waiting for.
pub async fn drain(
    admin: &Admin,
    mut mirror: Mirror,
    (arguments, differences): (&[String], Differences),
    mut report: impl FnMut(Obstacle),
) -> Result<Drained> {
    if !has_work(&mirror, arguments)? {
        return Ok(Drained::Ready(Box::new(mirror), Vec::new()));
    }
    let (mut stillness, mut known_at, mut differs_since) =
        (Stillness::default(), Instant::now(), None::<Instant>);
    let (chosen, mut is_first, mut blocked) = (copying(&mirror, arguments)?, true, None);
    loop {
        let mut obstacle = stillness.obstacle(&mirror, arguments)?;
        if std::mem::take(&mut is_first) || obstacle.is_none() {
            let verification;
            (mirror, verification) = checked_sync(admin, &mirror, arguments).await?;
            let Verification { obstacles, differences: found, notes } = verification;
            if differences == Differences::Reject && !obstacles.is_empty() {
                return Ok(Drained::Different(obstacles.join("; ")));
            }
            // The sync can add partitions, and the source's producers can return meanwhile.
            obstacle = stillness.obstacle(&mirror, arguments)?;
            // The round that finds a difference usually removes it, which only the next one can show.
            let is_accepted = differences == Differences::Accept && differs_since.is_some();
            if obstacle.is_none() && (found.is_empty() || is_accepted) {
                let others = some_of(chosen.difference(&copying(&mirror, arguments)?));
                let others = (!others.is_empty()).then(|| {
                    format!("another command has stopped {others}, so this one has not verified that")
                });
                return Ok(Drained::Ready(
                    Box::new(mirror),
                    [obstacles, found, notes, Vec::from_iter(others)].concat(),
                ));
            } else if obstacle.is_none() {
                match differs_since {
                    Some(since) if since.elapsed() > Timer::MirrorObstacle.or(UNKNOWN_FOR_MAX) => {
                        return Ok(Drained::Different(found.join("; ")));
                    }
                    Some(_) => {
                        report(Obstacle::Different(found[0].clone()));
                        sleep(VERIFY_INTERVAL).await;
                    }
                    None => differs_since = Some(Instant::now()),
                }
            }
        }
        // A partition that is hindered may still advance, as under a quota.
        if let Some(Obstacle::Hindered(of, end, _)) = &obstacle
            && blocked.replace((of.clone(), *end)) != Some((of.clone(), *end))
        {
            known_at = Instant::now();
        }
        match obstacle {
            Some(obstacle @ (Obstacle::Unknown(..) | Obstacle::Hindered(..))) => {
                if known_at.elapsed() > Timer::MirrorObstacle.or(UNKNOWN_FOR_MAX) {
                    return rejected(obstacle.to_string());
                }
                report(obstacle);
            }
            Some(obstacle) => {
                (known_at, differs_since) = (Instant::now(), None);
                report(obstacle);
            }
            None => known_at = Instant::now(),
        }
        sleep(POLL_INTERVAL).await;
        mirror = Mirror::fetch(admin, &mirror.name).await?;
    }
}

/// Syncs and verifies the selected topics. Fails if they would lack records that the source has.
async fn checked_sync(
    admin: &Admin,
    mirror: &Mirror,
    arguments: &[String],
) -> Result<(Mirror, Verification)> {
    let expressions =
        if arguments.is_empty() { vec![".*".to_owned()] } else { patterns::of_arguments(arguments) };
    let (mirror, verification) = verify(admin, mirror, expressions.join(",")).await?;
    let chosen = active(&mirror, arguments)?;
    if !chosen.is_empty() {
        mirror.require_no(Finding::Source)?;
    }
    for finding in [Finding::TopicsMissing, Finding::TopicsShrunk] {
        let items = mirror.finding(finding).unwrap_or_default();
        if let Some((name, _)) = chosen.iter().find(|(name, _)| items.has(name)) {
            return rejected(finding.about([name]));
        }
    }
    let selected = Patterns::new(&expressions).map_err(ottla_admin::Error::Mirror)?;
    let failed = mirror.finding(Finding::TopicsFailed).unwrap_or_default().listed;
    if failed.iter().filter_map(|item| item.split(": ").next()).any(|name| selected.matches(name)) {
        mirror.require_no(Finding::TopicsFailed)?;
    }
    Ok((mirror, verification))
}

/// What a planned switch is waiting for, the most serious first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Obstacle {
    /// The leader or the source has not responded.
    #[error("the lag of {0} is unknown{cause}", cause = .1.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default())]
    Unknown(TopicPartition, Option<String>),
    /// The copy ends at this offset, before the source, and reports this cause.
    #[error("{0} is behind the source, at offset {1}: {2}")]
    Hindered(TopicPartition, i64, String),
    /// This many offsets have not been copied.
    #[error("{0} is {lag} behind the source", lag = plural(*.1 as usize, "offset"))]
    Lag(TopicPartition, i64),
    /// A transaction has been open since this offset.
    #[error("{0} has an open transaction at offset {1}")]
    Transaction(TopicPartition, i64),
    /// The source's end offset has not been observed to stand still for long enough.
    #[error("the source's end offset of {0} must stand still for 5 s")]
    Moving(TopicPartition),
    /// A group's offset or a topic's config differs or is unknown, as this text says.
    #[error("{0}")]
    Different(String),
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
        if let Some(cause) = report.error.as_ref().filter(|_| lag > 0) {
            Some(Obstacle::Hindered(of, report.high_watermark, cause.to_string()))
        } else if lag > 0 {
            Some(Obstacle::Lag(of, lag))
        } else if let Some(open) = report.open_transactions.first() {
            Some(Obstacle::Transaction(of, open.first_offset))
        } else {
            // The end offset of a source that throttles the mirror may be old.
            (now_ms - since_ms < Timer::MirrorStillness.or(STILL_FOR).as_millis() as i64 || report.lag_ms > 0)
                .then_some(Obstacle::Moving(of))
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::mirrors::MirrorTransaction;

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
