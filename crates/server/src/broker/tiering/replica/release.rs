//! Lets local retention delete the segments that are in the tier.
//!
//! The catalog alone is not enough: it does not say which store a leader has copied to. A replica releases a segment
//! only if its tier has no hole, its store is confirmed, and it has just found the copy there itself.

use std::collections::BTreeSet;

use ottla_model::{Offset, Uuid};
use ottla_runtime::clock;
use ottla_tier::{ObjectKeys, SegmentObject};
use parking_lot::Mutex;

use super::copier::make_durable;
use crate::broker::partition::PartitionHandle;
use crate::broker::tiering::shared::{Shared, TierError};
use crate::broker::tiering::snapshot::Snapshot;

/// The copies of a replica's local segments that it has found in its store since retention needs them.
#[derive(Default)]
pub struct Release(Mutex<BTreeSet<Uuid>>);

impl Release {
    /// Records a copy that this broker has just uploaded, so that the next update need not look it up.
    pub fn add(&self, segment: Uuid) {
        self.0.lock().insert(segment);
    }

    /// Makes the next update look up every copy again.
    pub fn forget(&self) {
        self.0.lock().clear();
    }

    /// Tells the log up to which offset its segments may be deleted. The readers must have the tier of `snapshot`.
    pub async fn update(
        &self,
        shared: &Shared,
        handle: &PartitionHandle,
        snapshot: &Snapshot,
    ) -> Result<(), TierError> {
        let mut released = Offset::ZERO;
        let outcome = match snapshot.tier.hole().is_none()
            && !snapshot.local.is_in_conflict
            && shared.ownership.is_confirmed()
        {
            true => self.find_copies(shared, handle, snapshot, &mut released).await,
            false => Ok(()),
        };
        assert!(released <= snapshot.tier.pending_offset(), "invariant: only tiered offsets are released");
        if snapshot.local.log.segments.get(1).is_some_and(|(next_base, _)| *next_base <= released) {
            make_durable(handle, released)?;
        }
        let generation = snapshot.local.generation;
        let applied = handle.run(move |partition| {
            if partition.log.generation() == generation {
                partition.log.set_tiered_offset(released);
            }
            Ok(())
        });
        applied.await?;
        outcome
    }

    /// Advances `end` past each consecutive segment whose copy is in the store. It looks up only the copies of segments
    /// that local retention will soon delete.
    async fn find_copies(
        &self,
        shared: &Shared,
        handle: &PartitionHandle,
        Snapshot { tier, local, .. }: &Snapshot,
        end: &mut Offset,
    ) -> Result<(), TierError> {
        let copies = tier.segments_from(local.log.local_start());
        let copies = &copies[..copies.partition_point(|it| it.end <= tier.pending_offset())];
        let mut found = std::mem::take(&mut *self.0.lock());
        let next_round = clock::now() + shared.config.task_interval.as_millis() as i64;
        let needed = handle
            .run(move |it| it.log.locally_expired_offset(next_round).map_err(|error| error.error_code()));
        let needed = if copies.is_empty() { Offset::ZERO } else { needed.await? };
        *end = local.log.local_start();
        if *end < needed {
            shared.ownership.confirm().await?;
        }
        for copy in copies {
            if *end >= needed {
                break;
            } else if !found.remove(&copy.id) && !shared.storage.has(copy).await? {
                let key = ObjectKeys::new(shared.storage.prefix(), copy).of(SegmentObject::Manifest);
                return Err(TierError::NotInStore(key));
            }
            self.add(copy.id);
            *end = copy.end;
        }
        Ok(())
    }
}
