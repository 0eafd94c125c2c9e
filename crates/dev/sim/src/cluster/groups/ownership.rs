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

use std::collections::BTreeMap;
use std::fmt;

use super::findings::{Event, Findings};
use crate::cluster::session::Partition;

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
    partitions: BTreeMap<(&'static str, Partition), PartitionHistory>,
    /// The members that must have been removed, with the first tenure that shows it.
    removed: BTreeMap<MemberName, TenureNumber>,
    /// The tenure of each commit. The index is the committed offset.
    commits: Vec<TenureNumber>,
}

#[derive(Debug, Default)]
struct PartitionHistory {
    /// The tenures that are not superseded.
    open: Vec<TenureNumber>,
    /// The offset of the last commit that was acknowledged.
    committed: Option<i64>,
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
        findings: &mut Findings,
    ) -> TenureNumber {
        let Grant { member, partition, sent_at, received_at: now, lease_until } = grant;
        let open = &mut self.partitions.entry((member.group, partition)).or_default().open;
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
                findings.fail(format!("{partition} has two owners: {} and {member}", other.member));
            }
            if other.since >= sent_at {
                return true;
            }
            other.superseded = Some((now, member));
            findings.count(if other.is_revoked { Event::Handover } else { Event::Takeover });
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
    pub fn check_heartbeat(&self, member: MemberName, sent_at: i64, findings: &mut Findings) {
        if let Some(tenure) = self.removed.get(&member).map(|number| &self.tenures[*number])
            && let Some((_, successor)) = tenure.superseded.filter(|(at, _)| *at < sent_at)
        {
            findings.fail(format!(
                "{} was granted to {successor}, but {member} had neither revoked it nor been removed",
                tenure.partition
            ));
        }
    }

    /// Returns a new offset for a commit in a tenure.
    pub fn begin_commit(&mut self, tenure: TenureNumber) -> i64 {
        self.commits.push(tenure);
        self.commits.len() as i64 - 1
    }

    /// Checks an acknowledged commit.
    pub fn check_commit(&mut self, offset: i64, sent_at: i64, findings: &mut Findings) {
        let Tenure { member, partition, superseded, .. } = self.tenures[self.commits[offset as usize]];
        if let Some((_, successor)) = superseded.filter(|(at, _)| *at < sent_at) {
            findings.fail(format!(
                "a stale commit of {member} was accepted after {partition} went to {successor}"
            ));
        }
        self.partitions.entry((member.group, partition)).or_default().committed = Some(offset);
        findings.count(Event::Commit);
    }

    /// Returns the offset of the last commit that was acknowledged.
    pub fn committed(&self, group: &'static str, partition: Partition) -> Option<i64> {
        self.partitions.get(&(group, partition))?.committed
    }

    /// Checks an offset from the current coordinator. It had acknowledged `committed` before the request was sent.
    pub fn check_fetch(&self, fetched: i64, committed: i64, findings: &mut Findings) {
        let number = self.commits[committed as usize];
        let Tenure { member, partition, requested_at, .. } = self.tenures[number];
        match self.commits.get(fetched as usize).map(|number| (*number, &self.tenures[*number])) {
            Some((other, tenure)) if (tenure.member.group, tenure.partition) == (member.group, partition) => {
                if other == number && fetched < committed || tenure.since < requested_at {
                    findings.fail(format!(
                        "the stale commit {fetched} of {} has replaced {committed} of {member} in {partition}",
                        tenure.member
                    ));
                }
            }
            _ => findings
                .fail(format!("the offset of {partition} is {fetched}, but {member} committed {committed}")),
        }
        findings.count(Event::OffsetFetched);
    }
}
