//! Collects the batches of a range from several sources, in offset order. Each batch may come from another source.

use std::fmt;
use std::ops::Range;

use ottla_model::{NodeId, Offset};

/// A place that may have a copy of a batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    InSync(NodeId),
    /// A replica outside the ISR. Its log may have diverged.
    OutOfSync(NodeId),
    Tier,
}

/// The batches that a [`Fill`] accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Those with a record for each offset.
    Splice,
    /// Those that were stored in the damaged bytes.
    Same,
    /// All of one source. The fill ends at the first offsets that the source should have, but lacks.
    Copy,
    /// Any that a source has, except aborted ones. Deleted keys can return.
    Salvage,
}

/// A source's response to a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// Its first batch that ends after the offset.
    Batch(Offered),
    /// Its own copy is damaged up to this offset.
    Damaged { until: Offset },
    /// It has an unconfirmed gap up to this offset.
    Gap { until: Offset },
    /// The offsets up to this one are outside its log.
    Outside { until: Offset },
    /// It has not responded, or its high watermark is too low.
    Silent,
}

/// A batch with the right checksum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Offered {
    pub offsets: Range<Offset>,
    pub content: Content,
    /// Whether its leader epoch is the one that the local log has for its offsets, or the next one.
    pub has_local_epoch: bool,
    /// For [`Rule::Same`], whether it is the next batch of the damaged bytes.
    pub is_stored_next: bool,
}

/// The records of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content {
    Complete,
    Compacted,
    /// Known to be aborted. Only [`Rule::Salvage`] needs to know.
    Aborted,
    /// The empty batch for offsets that an operator has given up on that replica.
    GivenUp,
}

/// The reads for one range.
#[derive(Debug)]
pub struct Fill {
    /// The sources in order of preference, each with the offset from which it may have an acceptable batch.
    sources: Vec<(Source, Offset)>,
    /// From the end of the last accepted batch, or the start of the range, to the end of the range.
    unfilled: Range<Offset>,
    /// Earlier offsets are not needed.
    log_start: Offset,
    /// The offsets that the local log is known to lack.
    confirmed: Vec<Range<Offset>>,
    outcome: FillOutcome,
}

/// The result of a [`Fill`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FillOutcome {
    pub rule: Rule,
    /// The offsets without an accepted batch. Except for [`Rule::Splice`], one range spans them all.
    pub missing: Vec<Range<Offset>>,
    /// The sources of the accepted batches.
    pub used: Vec<Source>,
    pub silent: Vec<Source>,
    /// The sources that lack a part of the range for another reason than compaction, with its first offset.
    pub incomplete: Vec<(Source, Offset)>,
    pub saw_gap: bool,
    pub saw_compacted_batch: bool,
}

impl Source {
    pub fn replica(self) -> Option<NodeId> {
        match self {
            Self::InSync(id) | Self::OutOfSync(id) => Some(id),
            Self::Tier => None,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.replica() {
            Some(id) => write!(f, "broker {id}"),
            None => f.write_str("the tier"),
        }
    }
}

impl Fill {
    pub fn new(
        rule: Rule,
        offsets: Range<Offset>,
        sources: &[Source],
        log_start: Offset,
        confirmed: Vec<Range<Offset>>,
    ) -> Self {
        let mut sources: Vec<_> = sources.iter().map(|source| (*source, log_start)).collect();
        sources.sort();
        let outcome = FillOutcome {
            rule,
            missing: Vec::new(),
            used: Vec::new(),
            silent: Vec::new(),
            incomplete: Vec::new(),
            saw_gap: false,
            saw_compacted_batch: false,
        };
        Self { sources, unfilled: offsets, log_start, confirmed, outcome }
    }

    /// Returns the source and the offset of the next read, or `None` at the end. [`Self::apply`] must follow.
    pub fn next_read(&self) -> Option<(Source, Offset)> {
        let reads = self.sources.iter().map(|(source, from)| (*source, self.unfilled.start.max(*from)));
        reads.min_by_key(|(_, offset)| *offset).filter(|(_, offset)| *offset < self.unfilled.end)
    }

    /// Applies the reply to [`Self::next_read`]. Returns whether its batch is accepted.
    pub fn apply(&mut self, reply: Reply) -> bool {
        let (source, offset) = self.next_read().expect("invariant: a reply follows a read");
        let resumes_at = match reply {
            Reply::Batch(batch) if batch.offsets.start > offset => {
                self.outcome.saw_gap = true;
                batch.offsets.start
            }
            Reply::Batch(batch) if !self.belongs(source, &batch) => {
                self.lacks(source, offset..batch.offsets.end)
            }
            Reply::Batch(batch) if self.accepts(&batch) => {
                self.skip_to(batch.offsets.start);
                self.unfilled.start = batch.offsets.end;
                if !self.outcome.used.contains(&source) {
                    self.outcome.used.push(source);
                }
                return true;
            }
            Reply::Batch(batch) => {
                self.outcome.saw_compacted_batch |= batch.content == Content::Compacted;
                batch.offsets.end
            }
            Reply::Gap { until } | Reply::Damaged { until } | Reply::Outside { until } => {
                self.lacks(source, offset..until)
            }
            Reply::Silent => {
                self.outcome.silent.push(source);
                Offset::MAX
            }
        };
        self.sources.iter_mut().filter(|it| it.0 == source).for_each(|it| it.1 = resumes_at.max(offset + 1));
        false
    }

    /// Returns whether a batch is a part of the local log's history, and fits into what is left of the range.
    fn belongs(&self, source: Source, batch: &Offered) -> bool {
        (matches!(source, Source::InSync(_)) || batch.has_local_epoch)
            && (batch.content != Content::GivenUp
                || batch.is_stored_next
                || self.is_confirmed(&batch.offsets))
            && self.unfilled.start <= batch.offsets.start
            && batch.offsets.end <= self.unfilled.end
    }

    fn accepts(&self, batch: &Offered) -> bool {
        match self.outcome.rule {
            Rule::Splice => batch.content != Content::Compacted,
            Rule::Same => batch.is_stored_next,
            Rule::Copy => true,
            Rule::Salvage => batch.content != Content::Aborted,
        }
    }

    /// Records that a source lacks `offsets`, and returns the offset from which it is read again.
    fn lacks(&mut self, source: Source, offsets: Range<Offset>) -> Offset {
        if self.outcome.incomplete.iter().all(|(known, _)| *known != source) {
            self.outcome.incomplete.push((source, offsets.start));
        }
        if self.outcome.rule == Rule::Copy { Offset::MAX } else { offsets.end }
    }

    fn is_confirmed(&self, offsets: &Range<Offset>) -> bool {
        includes(&self.confirmed, offsets)
    }

    fn skip_to(&mut self, end: Offset) {
        let hole = self.unfilled.start.max(self.log_start)..end;
        if hole.is_empty() || self.is_confirmed(&hole) {
            return;
        }
        match self.outcome.missing.last_mut().filter(|_| self.outcome.rule != Rule::Splice) {
            Some(span) => span.end = end,
            None => self.outcome.missing.push(hole),
        }
    }

    pub fn finish(mut self) -> FillOutcome {
        self.skip_to(self.unfilled.end);
        self.outcome
    }
}

impl FillOutcome {
    /// Returns whether a source has responded to every read, and has lacked only what compaction may have removed.
    pub fn is_intact(&self, source: Source) -> bool {
        !self.silent.contains(&source) && self.incomplete.iter().all(|(known, _)| *known != source)
    }
}

/// Returns whether one of `ranges` has all of `offsets`.
pub(super) fn includes(ranges: &[Range<Offset>], offsets: &Range<Offset>) -> bool {
    ranges.iter().any(|it| it.start <= offsets.start && offsets.end <= it.end)
}
