//! What the groups have read and committed, and the offsets at which they have resumed.
//!
//! After a failover the same offset has other records in each cluster, so a group's progress is kept by the term in
//! which the records were written. A rewind does not take progress back, because a failover may precede its sync. Only
//! a planned switch must preserve it.

use std::collections::BTreeMap;

use crate::cluster::layout::Site;
use crate::cluster::session::Partition;

pub type Group = &'static str;

#[derive(Debug, Default)]
pub struct Positions {
    /// By term: the offset below which a group has read the records of that term.
    read_ends: BTreeMap<(Group, Partition), Vec<i64>>,
    /// The last acknowledged commit of a group's consumers, by term and site.
    commits: BTreeMap<(Group, Partition, usize, usize), i64>,
    pub resumptions: Vec<Resumption>,
}

/// An offset from which a group could have continued.
#[derive(Debug)]
pub struct Resumption {
    pub group: Group,
    pub partition: Partition,
    pub site: Site,
    pub offset: i64,
    /// The group's progress at that time, in each term whose records the site has or will get.
    pub read_ends: Vec<i64>,
}

impl Positions {
    /// Records that a group has read up to `end`, in a log that has the records of the terms up to `term`.
    pub fn read(&mut self, (group, partition): (Group, Partition), term: usize, end: i64) {
        let ends = self.read_ends.entry((group, partition)).or_default();
        ends.resize(ends.len().max(term + 1), 0);
        ends[..=term].iter_mut().for_each(|known| *known = end.max(*known));
    }

    pub fn read_end(&self, of: (Group, Partition), term: usize) -> i64 {
        self.read_ends.get(&of).and_then(|ends| ends.get(term)).copied().unwrap_or(0)
    }

    pub fn commit(
        &mut self,
        (group, partition): (Group, Partition),
        (term, site): (usize, Site),
        offset: i64,
    ) {
        self.commits.insert((group, partition, term, site as usize), offset);
    }

    pub fn committed(
        &self,
        (group, partition): (Group, Partition),
        (term, site): (usize, Site),
    ) -> Option<i64> {
        self.commits.get(&(group, partition, term, site as usize)).copied()
    }
}
