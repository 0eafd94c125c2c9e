//! The choices in the repair of a damaged range: which batches to accept, and when to wait or to give up.
//!
//! A range that nobody has compacted is spliced from any sources. A compacted one is not: a source that has dropped a
//! tombstone or a marker, or that still has a record whose tombstone is gone here, would bring back deleted keys or
//! aborted records. It gets the very batches that it had, or ones of the same total size with a record for each offset.
//! Otherwise one in-sync replica replaces everything up to the end of the compacted part. A copy that takes longer than
//! half of `delete.retention.ms` is read twice, and counts only if the source has not changed.
//!
//! Offsets are lost only if every source has responded, and are given up only with an operator's [`Consent`].

mod fill;
pub mod outcome;
mod prefix;

use std::ops::Range;

use ottla_model::Offset;

pub use fill::{Content, Fill, FillOutcome, Offered, Reply, Rule, Source};
pub use prefix::{DroppedPrefix, RetentionLimits};

/// One attempt at one range.
#[derive(Debug)]
pub struct RangeRepair {
    range: DamagedRange,
    sources: Vec<Source>,
    consent: Option<Consent>,
    /// The in-sync replicas from which the prefix has yet to be tried, the next one last.
    copy_sources: Vec<Source>,
    waiting_for: Vec<Source>,
}

/// What the local log knows of a range.
#[derive(Clone, Debug)]
pub struct DamagedRange {
    pub offsets: Range<Offset>,
    pub kind: RangeKind,
    /// Whether the local log may be compacted in or after the range.
    pub is_compacted: bool,
    /// Whether a gap in a source's log may come from compaction.
    pub is_compacted_topic: bool,
}

/// What is wrong with a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RangeKind {
    /// Its bytes are wrong or unreadable, or are known to be lost.
    Batches,
    /// It has no bytes, and may never have had records.
    Gap,
    /// It is one intact batch with an unexpected leader epoch.
    Epoch,
}

/// An operator's permission to give up offsets.
#[derive(Clone, Debug)]
pub struct Consent {
    pub offsets: Vec<Range<Offset>>,
    /// Whether it also applies while a source has not responded.
    pub is_forced: bool,
}

/// The next step of a [`RangeRepair`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Choice {
    /// Discard the batches so far, fill the range from all sources, and pass the outcome to [`RangeRepair::filled`].
    /// After [`Rule::Same`], the repair has succeeded instead if the batches have the size of the damaged bytes.
    Fill(Rule),
    /// Replace the log's prefix with this source's. If that fails, pass the outcome to [`RangeRepair::filled`].
    CopyPrefix(Source),
    /// Use the batches of the last fill, which lack nothing.
    Splice,
    /// Use the batches of the last fill, and serve the rest as a gap.
    ConfirmGap,
    /// Keep the local batch, with the leader epoch that the log has recorded.
    RestoreEpoch,
    /// Use the batches of the last fill, and give up these offsets.
    GiveUp(Vec<Range<Offset>>),
    Wait {
        missing: Vec<Range<Offset>>,
        sources: Vec<Source>,
    },
    Lost(Vec<Range<Offset>>),
}

impl RangeRepair {
    pub fn new(range: DamagedRange, sources: &[Source], consent: Option<Consent>) -> (Self, Choice) {
        let first = Choice::Fill(if range.is_compacted { Rule::Same } else { Rule::Splice });
        (
            Self {
                range,
                sources: sources.to_vec(),
                consent,
                copy_sources: Vec::new(),
                waiting_for: Vec::new(),
            },
            first,
        )
    }

    /// Returns whether the local log or a source has compacted the range.
    pub fn is_compacted(&self) -> bool {
        self.range.is_compacted
    }

    pub fn filled(&mut self, outcome: &FillOutcome) -> Choice {
        self.waiting_for.extend(&outcome.silent);
        match outcome.rule {
            Rule::Splice if outcome.missing.is_empty() => Choice::Splice,
            Rule::Splice
                if outcome.saw_compacted_batch || outcome.saw_gap && self.range.is_compacted_topic =>
            {
                self.range.is_compacted = true;
                Choice::Fill(Rule::Same)
            }
            // The records are intact, so they need no other copy.
            Rule::Same if self.range.kind == RangeKind::Epoch => self.conclude(outcome),
            Rule::Same => {
                for source in self.sources.iter().rev().filter(|source| outcome.is_intact(**source)) {
                    match source {
                        Source::InSync(_) => self.copy_sources.push(*source),
                        Source::OutOfSync(_) => self.waiting_for.push(*source),
                        Source::Tier => {}
                    }
                }
                self.next_copy()
            }
            Rule::Copy => self.next_copy(),
            Rule::Splice | Rule::Salvage => self.conclude(outcome),
        }
    }

    fn next_copy(&mut self) -> Choice {
        self.copy_sources.pop().map_or(Choice::Fill(Rule::Salvage), Choice::CopyPrefix)
    }

    /// Decides after no source could repair the range.
    fn conclude(&mut self, outcome: &FillOutcome) -> Choice {
        self.waiting_for.sort();
        self.waiting_for.dedup();
        let DamagedRange { offsets, kind, is_compacted, .. } = &self.range;
        let missing =
            if outcome.missing.is_empty() { vec![offsets.clone()] } else { outcome.missing.clone() };
        let have_all_responded = self.waiting_for.is_empty();
        let consent =
            self.consent.as_ref().filter(|it| it.is_forced || have_all_responded && *kind != RangeKind::Gap);
        let is_given_up =
            consent.is_some_and(|consent| missing.iter().all(|hole| fill::includes(&consent.offsets, hole)));
        let is_gap_confirmed = have_all_responded && (!is_compacted || outcome.used.is_empty());
        match kind {
            RangeKind::Epoch if have_all_responded || is_given_up => Choice::RestoreEpoch,
            RangeKind::Gap if is_gap_confirmed => Choice::ConfirmGap,
            _ if is_given_up => Choice::GiveUp(missing),
            RangeKind::Batches if have_all_responded => Choice::Lost(missing),
            _ => Choice::Wait { missing, sources: self.waiting_for.clone() },
        }
    }
}
