//! The records that producers have sent, the responses that they received, and the progress that mirrors reported.

use std::collections::BTreeMap;

use super::counts::Counts;
use super::positions::Positions;
use crate::cluster::allowances::Allowance;
use crate::cluster::journal;
use crate::cluster::layout::Site;
use crate::cluster::session::Partition;

#[derive(Debug, Default)]
pub struct History {
    /// A record's value is its index.
    pub records: Vec<Record>,
    /// The east is the primary in the even terms, and the west in the odd ones.
    pub terms: Vec<Term>,
    pub positions: Positions,
    /// The partition that has diverged and been recovered.
    pub diverged: Option<Partition>,
    /// What the operator is waiting to end.
    pub step: String,
    pub is_finished: bool,
    pub counts: Counts,
    pub allowances: journal::Counts<Allowance>,
}

#[derive(Debug)]
pub struct Record {
    pub term: usize,
    pub partition: Partition,
    pub key: u8,
    /// The offset in the acknowledgement.
    pub offset: Option<i64>,
    pub commit: Commit,
}

/// How far the commit of a record's transaction has come. A record outside a transaction counts as `Acknowledged`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commit {
    NotRequested,
    Requested,
    Acknowledged,
}

/// The time in which one cluster accepts writes, and the mirror that copies them.
#[derive(Debug, Default)]
pub struct Term {
    /// Whether the producers must end their transactions and exit.
    pub is_closed: bool,
    /// Whether the primary's topics are about to become mirror topics, so that the producers must give up.
    pub is_fenced: bool,
    pub acknowledgements: usize,
    pub commits: usize,
    /// Whether DeleteRecords requests are being sent.
    pub is_deleting: bool,
    /// The highest offset in a DeleteRecords request.
    pub trimmed_offset: i64,
    pub mirror: Mirror,
    /// The highest offsets that the mirror's leaders reported before the switch.
    pub progress: BTreeMap<Partition, Progress>,
}

/// The state of a term's mirror. It changes just before the operator sends the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mirror {
    #[default]
    None,
    Running,
    /// Stopped after it had copied everything.
    Stopped,
    /// Stopped by a failover.
    Forced,
}

/// Offsets of a mirror partition below which consumers may have read, so that no switch may change a record there.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    pub high_watermark: i64,
    pub last_stable_offset: i64,
}

impl Term {
    pub fn progress(&self, partition: Partition) -> Progress {
        self.progress.get(&partition).copied().unwrap_or_default()
    }
}

pub fn primary(term: usize) -> Site {
    Site::ALL[term % 2]
}

impl History {
    /// Adds a record that is about to be sent, and returns its number.
    pub fn add(&mut self, term: usize, partition: Partition, key: u8, commit: Commit) -> usize {
        self.records.push(Record { term, partition, key, offset: None, commit });
        self.records.len() - 1
    }

    /// Records an acknowledgement. Its offset must be past everything that the previous term's mirror has copied.
    pub fn acknowledge(&mut self, number: usize, offset: i64) -> Result<(), String> {
        let record = &mut self.records[number];
        let (term, partition) = (record.term, record.partition);
        record.offset = Some(offset);
        self.terms[term].acknowledgements += 1;
        if self.terms[..term]
            .last()
            .is_some_and(|earlier| offset < earlier.progress(partition).high_watermark)
        {
            return Err(format!(
                "record {number} is acknowledged at offset {offset} of {partition}, which holds a mirrored record"
            ));
        }
        Ok(())
    }

    /// Returns the offset after the last acknowledged record of a partition in a term, or 0.
    pub fn acknowledged_end(&self, term: usize, partition: Partition) -> i64 {
        let records = self.records.iter().filter(|it| it.term == term && it.partition == partition);
        records.filter_map(|record| record.offset).max().map_or(0, |offset| offset + 1)
    }

    /// Returns the last term whose records a site has.
    pub fn last_term(&self, site: Site) -> usize {
        let last = self.terms.len() - 1;
        if site == primary(last) || self.terms[last].mirror == Mirror::Running { last } else { last - 1 }
    }
}
