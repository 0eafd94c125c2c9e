//! What the clients of an ensemble have seen, and the checks that need all of it.
//!
//! Every write has a unique value, and its response has the zxid and the version that it produced. The order of all
//! writes is therefore known, and linearizability needs no search.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_zk_protocol::Stat;

/// The totals of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub writes: usize,
    pub reads: usize,
    pub events: usize,
    pub resumed_sessions: usize,
    pub expired_sessions: usize,
    pub crashes: usize,
    /// A hash of all bytes on the network.
    pub trace: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Faults,
    Recovery,
    /// Clients only read, and must keep their connections.
    Calm,
}

/// The events that one connection received for the zxids in which it had a watch on everything.
pub struct Watched {
    pub zxids: RangeInclusive<i64>,
    pub events: BTreeSet<(String, i64)>,
}

#[derive(Default)]
pub struct History {
    pub now_ms: u64,
    pub phase: Phase,
    pub report: Report,
    /// The highest zxid that any client has seen.
    pub zxid_max: i64,
    /// The number of creates that a majority of ZooKeeper's directories had.
    pub imported_min: usize,
    /// The zxid and the value of each known version of a register.
    versions: BTreeMap<(String, i32), (i64, Vec<u8>)>,
    /// The highest zxid at which each version was read.
    read_at: BTreeMap<(String, i32), i64>,
    /// The acknowledged sequential znodes.
    pub queued: BTreeSet<String>,
    /// The sessions in use whose ephemeral znode was acknowledged.
    pub live_sessions: BTreeSet<String>,
    pub watched: Vec<Watched>,
    /// The names that each member listed at the end.
    audits: Vec<[Vec<String>; 3]>,
    failure: Option<String>,
    event_log: Vec<String>,
}

pub type Shared = Arc<Mutex<History>>;

pub fn lock(history: &Shared) -> MutexGuard<'_, History> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}

impl History {
    pub fn log(&mut self, event: String) {
        self.event_log.push(format!("{:>7} {event}", self.now_ms));
    }

    pub fn fail(&mut self, what: String) {
        self.log(what.clone());
        self.failure.get_or_insert(what);
    }

    pub fn check(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.fail(what());
        }
    }

    pub fn is_over(&self, members: i32) -> bool {
        self.failure.is_some() || self.audits.len() == members as usize
    }

    /// Records that a register had this value when the server was at `zxid`.
    pub fn observe(&mut self, path: &str, stat: Stat, value: &[u8], zxid: i64) {
        let (key, seen) = ((path.to_owned(), stat.version), (stat.mzxid, value.to_vec()));
        let known = self.versions.entry(key.clone()).or_insert_with(|| seen.clone()).clone();
        self.check(known == seen, || {
            format!("lost write: version {} of {path} was {known:?}, and is {seen:?}", stat.version)
        });
        self.read_at.entry(key).and_modify(|at| *at = zxid.max(*at)).or_insert(zxid);
    }

    /// Checks the children of `/`, `/queue` and `/sessions` on one member at the end.
    pub fn audit(&mut self, member: i32, mut lists: [Vec<String>; 3]) {
        lists.iter_mut().for_each(|names| names.sort());
        let [root, queue, sessions] = &lists;
        let imported = root.iter().filter(|name| name.starts_with("imported")).count();
        let committed = self.imported_min;
        self.check(imported >= committed, || format!("lost import: {imported} of {committed} znodes"));
        let lost = self.queued.iter().find(|name| queue.binary_search(name).is_err()).cloned();
        self.check(lost.is_none(), || format!("lost write: member {member} lacks {lost:?}"));
        // A name is the session, the number of the request, and the sequence number.
        for pair in queue.windows(2) {
            let [first, second] = [&pair[0], &pair[1]].map(|name| name.split('-').collect::<Vec<_>>());
            let is_ordered = first[0] != second[0] || first[1] < second[1] && first[2] < second[2];
            self.check(is_ordered, || format!("session order: {pair:?} were repeated or reordered"));
        }
        let live = self.live_sessions.clone();
        self.check(sessions.iter().eq(&live), || {
            format!("ephemerals: {sessions:?}, but the sessions are {live:?}")
        });
        let is_same = self.audits.first().is_none_or(|first| *first == lists);
        self.check(is_same, || format!("member {member} differs from the others"));
        self.audits.push(lists);
    }

    /// Runs the checks of the whole history. An error comes with the log of faults.
    pub fn finish(&mut self, members: i32, trace: u64) -> Result<Report, (String, Vec<String>)> {
        let audited = self.audits.len();
        self.check(audited == members as usize, || format!("only {audited} members serve after the faults"));
        let (versions, mut values) = (std::mem::take(&mut self.versions), BTreeSet::new());
        for ((path, version), (zxid, value)) in &versions {
            self.check(*version == 0 || values.insert(value), || {
                format!("repeated write: {value:?} in {path}")
            });
            let read_at = self.read_at.get(&(path.clone(), version - 1)).copied().unwrap_or(0);
            self.check(read_at < *zxid, || {
                format!("stale read: {path} changed at {zxid}, but was old at {read_at}")
            });
            let key = (path.clone(), *zxid);
            let is_missed =
                self.watched.iter().any(|watch| watch.zxids.contains(zxid) && !watch.events.contains(&key));
            self.check(!is_missed, || format!("watch order: no event for {path} at {zxid}"));
        }
        match self.failure.take() {
            Some(what) => Err((what, std::mem::take(&mut self.event_log))),
            None => Ok(Report { trace, ..self.report }),
        }
    }
}
