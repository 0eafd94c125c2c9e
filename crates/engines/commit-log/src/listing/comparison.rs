//! What the listing and the markers of a log prove together.

use ottla_model::Offset;

use super::changes::Change;
use super::format::{ListedLog, ListedSegment};
use crate::segment::Segment;

/// The conclusions that a load draws from a log's listed entry, its markers and its files.
#[derive(Default)]
pub(crate) struct Comparison {
    /// Whether the entry and `changes` account for all offsets that were removed on purpose.
    pub is_exact: bool,
    pub changes: Vec<Change>,
    /// An offset that the log is known to have reached. The last shutdown or crash cannot have removed the records
    /// below it.
    pub reached: Offset,
    /// The end of the committed records that the log lacks, if other replicas may have them.
    pub lost_end: Offset,
    /// The base offset of the empty segment that was created in place of the log's missing first segments.
    pub lost_start: Option<Offset>,
    /// The end offsets of the open-ended gaps. Each such gap is a lost file that may also have had records past the
    /// log's present end. A gap's end offset is the base offset of the next segment.
    pub open_ends: Vec<Offset>,
    /// The base offsets of the recovered segments at whose end a transaction is open.
    pub in_transaction: Vec<Offset>,
}

impl Comparison {
    /// Returns the lowest offset to which the log has been truncated since its listing.
    pub fn truncated_to(&self) -> Offset {
        self.changes
            .iter()
            .filter_map(|it| if let Change::End(end) = it { Some(*end) } else { None })
            .min()
            .unwrap_or(Offset::MAX)
    }

    /// Returns the base offsets of the segments that the journal's replay has created for stranded batches.
    pub fn stranded(&self) -> impl Iterator<Item = Offset> {
        self.changes.iter().filter_map(|it| if let Change::Stranded(base) = it { Some(*base) } else { None })
    }

    /// Returns the entry of a segment that a cleaning or a repair has written, and that nothing has changed since.
    pub fn rewritten<'a>(&self, listed: &'a ListedLog, base: Offset) -> Option<&'a ListedSegment> {
        let is_changed = self
            .changes
            .iter()
            .any(|it| matches!(it, Change::Gaps { start, end, .. } if (*start..*end).contains(&base)));
        listed.segment(base).filter(|it| {
            self.is_exact
                && it.rewritten_end > Offset::ZERO
                && !is_changed
                && self.truncated_to() == Offset::MAX
        })
    }

    /// Returns whether a gap between `segment` and the next segment, at `next`, would prove a new loss. That needs an
    /// exact entry, and neither the entry nor a marker may explain the gap.
    pub fn proves_loss(&self, listed: Option<&ListedLog>, segment: &Segment, next: Offset) -> bool {
        let (base, bytes) = (segment.base_offset, segment.size_bytes());
        let is_listed = matches!(listed.map(|it| it.segments_in(base..Offset::MAX)), Some([own, after, ..]) if (own.base_offset, after.base_offset) == (base, next) && own.size <= bytes);
        let explains = |change: &Change| match *change {
            Change::Start(start) => next <= start,
            Change::End(end) => next == end,
            Change::Gaps { start, end, size } => (start, size) <= (base, bytes) && next <= end,
            Change::Journal(_) | Change::Stranded(_) => false,
        };
        self.is_exact && !is_listed && !self.changes.iter().any(explains)
    }
}
