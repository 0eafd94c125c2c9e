//! Journal entries that replay cannot append to their segment, because the segment's file is missing or too short. Such
//! entries are *stranded*.
//!
//! They are complete batches with their offsets, so each run of them becomes a segment after a gap. A
//! [marker](Change::Stranded) tells recovery that the gap is a loss, and that the file may have had later batches too.
//!
//! Two harmless events also leave entries without a place, and those are skipped: retention has deleted the segment, or
//! the crash has lost an earlier write that was not journalled, so that nothing after it was acknowledged.

use std::path::Path;

use ottla_model::{Offset, TopicPartition};
use ottla_record::BatchHeader;

use crate::checkpoint::{REPLICATION_CHECKPOINT, parse_offsets};
use crate::dir_shared::DirShared;
use crate::error::{IoContext, StorageError};
use crate::listing::changes::Change;
use crate::names::{self, offset_file, parse_offset_file};
use crate::scan::{BatchScan, Walk};
use crate::text_file::read_lossy;

/// The evidence for deciding why a segment could not take an entry: through damage, or for a harmless reason.
#[derive(Clone, Copy, Debug)]
struct Evidence {
    /// The length of the segment's file, if it exists.
    len: Option<u64>,
    /// Whether retention may have deleted the segment.
    may_be_expired: bool,
    /// Whether the listing or the high watermark has reached the entry.
    was_reached: bool,
}

impl Evidence {
    fn proves_damage(self) -> bool {
        match self.len {
            None => !self.may_be_expired,
            // An empty file is damage, because a segment's entries are journalled only after a batch has been synced in
            // its file.
            Some(0) => true,
            Some(_) => self.was_reached,
        }
    }
}

/// Returns whether the entries from the batch `first` on are stranded, and so must be kept. The segment at
/// `base_offset` of the log in `dir` could not take them. `shared` is the log directory of the journal.
pub(super) fn is_stranded(
    shared: &DirShared,
    (partition, dir): (&TopicPartition, &Path),
    base_offset: Offset,
    first: &BatchHeader,
) -> Result<bool, StorageError> {
    let disk = shared.context.files.disk();
    let files = disk.list(dir).during("list", || dir.to_owned())?;
    let changes = Vec::from_iter(files.iter().filter_map(|it| Change::parse(&it.name)));
    if changes.contains(&Change::Stranded(first.base_offset)) {
        // An earlier replay, which was interrupted, has already decided that these entries are stranded.
        return Ok(true);
    }
    let segments = files.iter().filter_map(|it| Some((parse_offset_file(&it.name, names::LOG)?, it.len)));
    let segments = Vec::from_iter(segments);
    let (is_listed, synced_end, follows_loss) = shared.with_stored_checks(|file| {
        let log = file.logs.get(partition);
        let has_segment =
            log.and_then(|it| it.segments.first()).is_some_and(|it| it.base_offset <= base_offset);
        let follows_loss =
            log.is_some_and(|it| it.damage.iter().any(|damage| damage.offsets.end == first.base_offset));
        (has_segment && file.run.is_some(), log.map(|it| it.synced_end), follows_loss)
    });
    let checkpoint = read_lossy(disk, &shared.path.join(REPLICATION_CHECKPOINT))?.unwrap_or_default();
    let high_watermark = parse_offsets(&checkpoint).unwrap_or_default().get(partition).copied();
    let is_deleted = |change: &Change| matches!(change, Change::Start(start) if *start > base_offset);
    let evidence = Evidence {
        len: segments.iter().find(|(base, _)| *base == base_offset).map(|(_, len)| *len),
        may_be_expired: segments.first().is_some_and(|(base, _)| *base > base_offset)
            && (!is_listed || changes.iter().any(is_deleted)),
        was_reached: synced_end.max(high_watermark) >= Some(first.base_offset),
    };
    // The empty segment after a loss was created only to end that loss, so it can take the entries.
    let is_placeholder = |segment: &(Offset, u64)| follows_loss && *segment == (first.base_offset, 0);
    let before = segments.iter().rfind(|it| it.0 <= first.base_offset && !is_placeholder(it));
    Ok(evidence.proves_damage()
        && before.map_or(Ok(true), |segment| precedes(shared, dir, *segment, first))?)
}

/// Returns whether `next` can follow the batches of a segment. If not, the directory is another replica's.
fn precedes(
    shared: &DirShared,
    dir: &Path,
    (base_offset, len): (Offset, u64),
    next: &BatchHeader,
) -> Result<bool, StorageError> {
    let file = shared.context.files.handle(dir.join(offset_file(base_offset, names::LOG)));
    let mut scan = BatchScan::new(&file, 0, len, Walk::Headers)?.until_damage();
    while let Some(batch) = scan.next()? {
        if batch.header.last_offset() >= next.base_offset || batch.header.leader_epoch > next.leader_epoch {
            return Ok(false);
        }
    }
    Ok(base_offset < next.base_offset)
}
