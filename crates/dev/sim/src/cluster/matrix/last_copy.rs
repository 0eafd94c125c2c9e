//! A killed leader without a checkpoint of its high watermarks returns, after a shorter log has been elected.

use std::path::Path;

use ottla_commit_log::Disk;
use ottla_commit_log::checkpoint::REPLICATION_CHECKPOINT;
use ottla_protocol::api::elect_leaders::ElectLeadersRequest;
use ottla_protocol::api::scrub::ACTION_LIST_KEPT;
use ottla_runtime::{clock, random};

use super::history::{Stopped, Written, produce};
use super::site::{DAMAGED, DIR, PLAIN};
use super::{Replicas, Setting, Stop};

/// The replica that leads next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// It lacks only a record that was not committed.
    Eligible,
    /// Its disk has been replaced.
    Empty,
}

/// Returns the offsets of the plain topic that the old leader keeps aside.
pub fn run_return_of_leader(successor: Successor) -> Result<Vec<i64>, String> {
    random::set_for_thread(Some(0));
    let setting = Setting { replicas: Replicas::LeadsNext, has_elr: true, stop: Stop::Killed };
    let kept = Stopped::prepare(setting).and_then(|stopped| rejoin(&stopped, successor));
    random::set_for_thread(None);
    clock::set_for_thread(None);
    kept
}

fn rejoin(stopped: &Stopped, successor: Successor) -> Result<Vec<i64>, String> {
    let mut site = stopped.site();
    site.start(|_| true);
    site.elect_damaged()?;
    [2, 3].into_iter().try_for_each(|id| site.stop(id, Stop::Clean))?;
    let record = Written { key: "key".into(), value: None, is_aborted: false };
    let uncommitted = produce(&mut site, PLAIN, &record, None, 1)?.ok_or("the leader rejects a write")?;
    site.stop(DAMAGED, Stop::Killed)?;
    site.await_partitions("the old leader is fenced", |it| !it.has_leader())?;
    let checkpoint = Path::new(DIR).join(REPLICATION_CHECKPOINT);
    site.host(DAMAGED).disk.remove_file(&checkpoint).map_err(|error| error.to_string())?;
    if successor == Successor::Empty {
        [2, 3].into_iter().for_each(|id| site.host(id).replace_disk(1));
    }
    site.start(|id| id != DAMAGED);
    site.wait("the other brokers run", |site| site.hosts[1..].iter().all(|host| host.node().is_some()))?;
    if successor == Successor::Empty {
        site.call(2, ElectLeadersRequest { election_type: 1, topic_partitions: None, timeout_ms: 1000 }, 2)?;
    }
    site.await_partitions("another broker leads", |it| it.has_leader())?;
    site.start(|_| true);
    site.elect_damaged()?;
    if produce(&mut site, PLAIN, &record, None, -1)?.is_none_or(|offset| offset > uncommitted) {
        return Err("the old leader has not truncated its log".to_owned());
    }
    let kept = site.scrub_action(DAMAGED, ACTION_LIST_KEPT)?.damage;
    let mut offsets = Vec::from_iter(
        kept.iter().filter(|it| *it.topic == *PLAIN).flat_map(|it| it.first_offset..=it.last_offset),
    );
    offsets.sort_unstable();
    Ok(offsets)
}
