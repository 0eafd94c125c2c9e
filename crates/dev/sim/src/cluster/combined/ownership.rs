//! The checker of consumer groups: which member has held each partition when, and the offsets that it has committed.
//!
//! A *tenure* is one member's uninterrupted hold on a partition. The member is its *owner* until it revokes the
//! partition or its *lease* ends. The lease lasts from the last request that the current coordinator confirmed until
//! the earliest time at which any coordinator may remove the member. Two owners at once are a violation.
//!
//! The other checks need no timeouts. A tenure is *superseded* when the current coordinator assigns its partition to
//! another member, in response to a request that was sent after the tenure began. If the first member has not revoked
//! the partition by then, it must have been removed, so its next heartbeat must fail. Its later commits must fail in
//! any case, and its earlier ones must not replace those of its successor.
//!
//! Commits of a former owner and an operator's resets are ordered only by their times. During a pause, no member may
//! get the partition after its reset, and no commit may replace the reset.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::cluster::findings::Event;
use crate::cluster::history::History;
use crate::cluster::session::Partition;
use crate::cluster::topics::OFFSETS_TOPIC;

/// The topics whose losses explain a violation.
const STATE_TOPICS: [&str; 1] = [OFFSETS_TOPIC];

/// A group with one of its partitions.
pub type Place = (&'static str, Partition);
/// An index into the tenures.
pub type TenureNumber = usize;

/// One run of a member of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberName {
    pub group: &'static str,
    pub number: usize,
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} of {}", self.number, self.group)
    }
}

#[derive(Debug, Default)]
pub struct Ownership {
    tenures: Vec<Tenure>,
    partitions: BTreeMap<Place, PartitionHistory>,
    /// The members that must have been removed, with the first tenure that shows it.
    removed: BTreeMap<MemberName, TenureNumber>,
    /// The index is the committed offset.
    commits: Vec<Commit>,
}

/// A member of a consumer group, as of its last assignment.
#[derive(Debug)]
pub struct ConsumerStatus {
    pub topics: BTreeSet<&'static str>,
    pub held: BTreeSet<Partition>,
    pub lease_until: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committer {
    Owner(TenureNumber),
    /// A member that has revoked the partition, and commits with its present epoch.
    FormerOwner,
    Operator,
}

#[derive(Clone, Copy, Debug)]
struct Commit {
    place: Place,
    committer: Committer,
    sent_at: i64,
    acknowledged_at: Option<i64>,
}

#[derive(Debug, Default)]
struct PartitionHistory {
    /// The tenures that are not superseded.
    open: Vec<TenureNumber>,
    /// The offset of the last commit that was acknowledged.
    committed: Option<i64>,
    was_paused: bool,
    /// The offset of an acknowledged reset and its time, until the operator requests to resume.
    reset: Option<(i64, i64)>,
}

#[derive(Debug)]
struct Tenure {
    member: MemberName,
    partition: Partition,
    /// When the request was sent whose response began the tenure.
    requested_at: i64,
    since: i64,
    lease_until: i64,
    is_revoked: bool,
    /// When the tenure was superseded, and by which member.
    superseded: Option<(i64, MemberName)>,
}

/// A response of the current coordinator that assigns a partition to a member.
#[derive(Clone, Copy, Debug)]
pub struct Grant {
    pub member: MemberName,
    pub partition: Partition,
    pub sent_at: i64,
    pub received_at: i64,
    pub lease_until: i64,
}

impl Ownership {
    /// Continues the member's `previous` tenure of the partition, or begins one.
    pub fn grant(
        &mut self,
        grant: Grant,
        previous: Option<TenureNumber>,
        history: &mut History,
    ) -> TenureNumber {
        let Grant { member, partition, sent_at, received_at: now, lease_until } = grant;
        let PartitionHistory { open, reset, .. } =
            self.partitions.entry((member.group, partition)).or_default();
        if reset.is_some_and(|(_, at)| at < sent_at) {
            history.fail_unless_lost(&STATE_TOPICS, format!("{member} gets {partition} during its pause"));
        }
        let own = previous.filter(|number| open.contains(number)).unwrap_or_else(|| {
            let (requested_at, since, is_revoked, superseded) = (sent_at, now, false, None);
            self.tenures.push(Tenure {
                member,
                partition,
                requested_at,
                since,
                lease_until,
                is_revoked,
                superseded,
            });
            open.push(self.tenures.len() - 1);
            self.tenures.len() - 1
        });
        self.tenures[own].lease_until = lease_until;
        open.retain(|&number| {
            let other = &mut self.tenures[number];
            if other.member == member {
                return true;
            }
            if !other.is_revoked && now < other.lease_until.min(lease_until) {
                history.fail_unless_lost(
                    &STATE_TOPICS,
                    format!("{partition} has two owners: {} and {member}", other.member),
                );
            }
            if other.since >= sent_at {
                return true;
            }
            other.superseded = Some((now, member));
            history.count(if other.is_revoked { Event::Handover } else { Event::Takeover });
            if !other.is_revoked {
                self.removed.entry(other.member).or_insert(number);
            }
            false
        });
        own
    }

    pub fn revoke(&mut self, tenure: TenureNumber) {
        self.tenures[tenure].is_revoked = true;
    }

    pub fn is_superseded(&self, tenure: TenureNumber) -> bool {
        self.tenures[tenure].superseded.is_some()
    }

    /// Records that a member sends a request which may add it to the group again.
    pub fn join(&mut self, member: MemberName) {
        self.removed.remove(&member);
    }

    /// Checks a heartbeat that the current coordinator has accepted.
    pub fn check_heartbeat(&self, member: MemberName, sent_at: i64, history: &mut History) {
        if let Some(tenure) = self.removed.get(&member).map(|number| &self.tenures[*number])
            && let Some((_, successor)) = tenure.superseded.filter(|(at, _)| *at < sent_at)
        {
            history.fail_unless_lost(
                &STATE_TOPICS,
                format!(
                    "{} was granted to {successor}, but {member} had neither revoked it nor been removed",
                    tenure.partition
                ),
            );
        }
    }

    /// Records that an operator requests a pause, or its end.
    pub fn change_pause(&mut self, place: Place) {
        let known = self.partitions.entry(place).or_default();
        (known.was_paused, known.reset) = (true, None);
    }

    /// Returns a new offset for a commit.
    pub fn begin_commit(&mut self, place: Place, committer: Committer, sent_at: i64) -> i64 {
        self.commits.push(Commit { place, committer, sent_at, acknowledged_at: None });
        self.commits.len() as i64 - 1
    }

    /// Checks an acknowledged commit.
    pub fn check_commit(&mut self, offset: i64, now: i64, history: &mut History) {
        let commit = &mut self.commits[offset as usize];
        let known = self.partitions.entry(commit.place).or_default();
        commit.acknowledged_at = Some(now);
        match commit.committer {
            Committer::Owner(tenure) => {
                let Tenure { member, partition, superseded, .. } = self.tenures[tenure];
                if let Some((_, successor)) = superseded.filter(|(at, _)| *at < commit.sent_at) {
                    let violation = format!(
                        "a stale commit of {member} was accepted after {partition} went to {successor}"
                    );
                    history.fail_unless_lost(&STATE_TOPICS, violation);
                }
                history.count(Event::Commit);
            }
            // The coordinator drops such a commit to protect a reset.
            Committer::FormerOwner if known.was_paused => return,
            Committer::FormerOwner => history.count(Event::CommitAfterRevocation),
            Committer::Operator => {
                known.reset = Some((offset, now));
                history.count(Event::LiveReset);
            }
        }
        known.committed = Some(known.reset.map_or(offset, |(reset, _)| reset));
    }

    /// Returns the offset of the last commit that was acknowledged.
    pub fn committed(&self, group: &'static str, partition: Partition) -> Option<i64> {
        self.partitions.get(&(group, partition))?.committed
    }

    /// Checks an offset from the current coordinator. It had acknowledged `committed` before the request was sent.
    pub fn check_fetch(&self, fetched: i64, committed: i64, history: &mut History) {
        history.count(Event::OffsetFetched);
        let expected = self.commits[committed as usize];
        let is_held = self.partitions[&expected.place].reset.is_some_and(|(reset, _)| reset == committed);
        let is_outdated = |found: &Commit| match (found.committer, expected.committer) {
            _ if is_held => fetched != committed,
            (Committer::Owner(other), Committer::Owner(own)) => {
                other == own && fetched < committed
                    || self.tenures[other].since < self.tenures[own].requested_at
            }
            _ => found.acknowledged_at.is_some_and(|at| at < expected.sent_at),
        };
        let found = self.commits.get(fetched as usize).filter(|found| found.place == expected.place);
        if found.is_none_or(is_outdated) {
            let ((group, partition), committer) = (expected.place, expected.committer);
            let violation = format!(
                "{group} has the offset {fetched} for {partition}, after {committed} of {committer:?}"
            );
            history.fail_unless_lost(&STATE_TOPICS, violation);
        }
    }
}
