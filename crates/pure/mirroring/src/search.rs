//! The search for the last batch that a log shares with its source, and the cut that follows from it.
//!
//! Logs that have diverged stay different, so the search tries the last common offset and then bisects.
//!
//! The log is truncated after the last equal batch. The whole partition is copied again instead if:
//!
//! - no batch is equal, or the cut is inside the tier;
//! - the topic is compacted and any record is cut;
//! - the topic is compacted, was last caught up more than `delete.retention.ms` ago, and the source has a gap after the
//!   local end. A leader counts its own last catch-up too. Without `mirror.caught.up.timestamp`, the last record's
//!   timestamp counts.

use std::ops::Range;

use ottla_model::Offset;

use crate::compare::Findings;

/// What an alignment does to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Removes the records from this offset on.
    At(Offset),
    /// Removes all records, and starts the log at this offset.
    Restart(Offset),
}

/// The state of one search.
#[derive(Debug)]
pub struct Search {
    /// The end of the last equal batch so far.
    equal_end: Option<Offset>,
    /// The first local batch that has been found to differ.
    different: Option<Offset>,
    /// The offsets at which a later equal batch may be.
    open: Range<Offset>,
    /// The offset from which the current probe has found no evidence, up to `next`.
    probed: Offset,
    next: Offset,
}

impl Search {
    pub fn new(local: &Range<Offset>, source: &Range<Offset>) -> Self {
        let open = local.start.max(source.start)..local.end.min(source.end);
        Self { equal_end: None, different: None, probed: open.end + -1, next: open.end + -1, open }
    }

    /// Returns the offsets to compare next, of which a prefix suffices, or `None` when the search has ended.
    pub fn wanted(&self) -> Option<Range<Offset>> {
        (!self.open.is_empty()).then_some(self.next..self.open.end)
    }

    pub fn record(&mut self, findings: Findings) {
        self.different = self.different.into_iter().chain(findings.different).min();
        match (findings.equal_end, findings.different) {
            (Some(end), Some(_)) => (self.equal_end, self.open) = (Some(end), end..end),
            (Some(end), None) => (self.equal_end, self.open.start) = (Some(end), end),
            (None, Some(base)) => self.open.end = base.min(self.probed),
            (None, None) if findings.compared_end >= self.open.end => self.open.end = self.probed,
            (None, None) => return self.next = findings.compared_end,
        }
        self.probed = self.open.start + (self.open.end - self.open.start) / 2;
        self.next = self.probed;
    }

    pub fn equal_end(&self) -> Option<Offset> {
        self.equal_end
    }

    /// Returns the offset of a batch that differs. A search that has ended finds one if any follows the last equal one.
    pub fn different(&self) -> Option<Offset> {
        self.different
    }
}

/// What decides whether a log keeps its common prefix.
#[derive(Clone, Debug)]
pub struct Alignment {
    pub local: Range<Offset>,
    pub source: Range<Offset>,
    /// The result of the [`Search`].
    pub equal_end: Option<Offset>,
    /// The offset after the last record in the local tier.
    pub tiered_end: Offset,
    pub is_compacted: bool,
    /// Whether the source may have dropped tombstones or markers that the log has not received: the log has been behind
    /// for too long, and the source has a gap after it.
    pub is_stale: bool,
}

impl Alignment {
    pub fn cut(&self) -> Cut {
        let Some(end) = self.equal_end else { return Cut::Restart(self.source.start) };
        let keeps_prefix = match end < self.local.end {
            // A replica's cleaner may have removed records of the prefix in favour of those that are cut off.
            true => end >= self.tiered_end && !self.is_compacted,
            false => !self.is_stale || end >= self.source.end,
        };
        if keeps_prefix { Cut::At(end) } else { Cut::Restart(self.source.start) }
    }
}

#[cfg(test)]
mod tests {
    use ottla_record::Batch;

    use super::*;
    use crate::compare::{self, tests::batch};
    use crate::ids::IdMask;

    /// Returns a log with one batch for each word. A word of dots is a batch that compaction has removed.
    fn log(words: &str) -> (Vec<Batch>, Range<Offset>) {
        let (mut batches, mut end) = (Vec::new(), 0);
        for word in words.split_whitespace() {
            batches.extend(word.contains(|letter| letter != '.').then(|| batch(end, word)));
            end += word.len() as i64;
        }
        (batches, Offset::ZERO..Offset(end))
    }

    /// Returns the end of the common prefix and the number of probes, which read `count` batches of each log.
    fn search(local: &str, source: &str, count: usize) -> (Option<i64>, usize) {
        let (local, source) = (log(local), log(source));
        let (mut search, mut probes) = (Search::new(&local.1, &source.1), 0);
        while let Some(wanted) = search.wanted() {
            let read = |log: &[Batch]| -> Vec<Batch> {
                log.iter().filter(|it| it.header.last_offset() >= wanted.start).take(count).cloned().collect()
            };
            search.record(compare::runs(&read(&local.0), &read(&source.0), wanted.end, IdMask::NONE));
            probes += 1;
        }
        (search.equal_end().map(|end| end.0), probes)
    }

    #[test]
    fn search_finds_the_last_equal_batch_with_probes_of_any_size() {
        for (local, source, end) in [
            ("ab c de", "ab c de fg", Some(5)),
            ("ab c de fg", "ab c", Some(3)),
            ("ab c de fg", "ab c xy z", Some(3)),
            ("ab c def", "ab c d ef", Some(6)),
            ("ab c def", "ab c d ex", Some(3)),
            ("ab c def", "ab c de", Some(3)),
            ("ab c de fg h", "ab . .. .. x", Some(2)),
            ("a. . d. fg h", ".b c .e .g x", Some(7)),
            ("a . c . e .", ". b . d . f", None),
            ("ab c", "xy z", None),
            ("", "a", None),
            ("a", "", None),
        ] {
            for count in [1, 2, 100] {
                assert_eq!(search(local, source, count).0, end, "{local} / {source}, {count} at a time");
            }
        }
    }

    #[test]
    fn search_takes_one_probe_for_a_prefix_and_few_for_a_divergence() {
        assert_eq!(search(&"a ".repeat(500), &"a ".repeat(900), 1), (Some(500), 1));
        for common in [1, 2, 333, 999] {
            let (end, probes) = search(&"a ".repeat(1000), &("a ".repeat(common) + &"b ".repeat(1000)), 1);
            assert!(end == Some(common as i64) && probes <= 12, "{common}: {end:?} after {probes} probes");
        }
    }

    #[test]
    fn log_is_copied_again_unless_its_prefix_can_be_kept() {
        let plain = Alignment {
            local: Offset(0)..Offset(10),
            source: Offset(2)..Offset(20),
            equal_end: Some(Offset(6)),
            tiered_end: Offset(6),
            is_compacted: false,
            is_stale: false,
        };
        let whole = Alignment { equal_end: Some(Offset(10)), is_compacted: true, ..plain.clone() };
        let (restart, kept) = (Cut::Restart(Offset(2)), Cut::At(Offset(10)));
        assert_eq!(plain.cut(), Cut::At(Offset(6)));
        assert_eq!(Alignment { equal_end: None, ..plain.clone() }.cut(), restart);
        assert_eq!(Alignment { tiered_end: Offset(7), ..plain.clone() }.cut(), restart);
        assert_eq!(Alignment { is_compacted: true, ..plain }.cut(), restart);
        assert_eq!(whole.cut(), kept);
        assert_eq!(Alignment { is_stale: true, ..whole.clone() }.cut(), restart);
        assert_eq!(Alignment { is_stale: true, source: Offset(2)..Offset(10), ..whole }.cut(), kept);
    }
}
