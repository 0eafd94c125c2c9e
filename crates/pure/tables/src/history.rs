//! Whether a table's rows still end at its offsets. Other tools can change either alone: a rollback or a replacement
//! takes rows away, and restored properties set the offsets back.

use crate::error::{Error, Result};
use crate::metadata::{Snapshot, TableMetadata};
use crate::offsets::Offsets;

/// What the branch `main` says about the property `ottla.offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum History {
    /// It descends from the property's commit, and from no later one.
    Agrees,
    /// The snapshots that could tell have expired. Only rows past the offsets would prove a difference.
    Unknown,
    /// Its rows end at these other offsets.
    EndsAt(Offsets),
    /// It lacks the property's commit. Only its rows show where it ends.
    Behind,
}

impl History {
    /// Compares a table's snapshots with its property.
    pub fn of(table: &TableMetadata) -> Result<Self> {
        let (committed_ms, anchor) = (table.offsets()?.and_then(|it| it.committed_ms), table.anchor());
        // Version 0.4.0 has stored neither an anchor nor offsets in a summary.
        let newest_own = table.snapshots.values().filter(|it| it.is_own).max_by_key(|it| it.sequence_number);
        let anchor = anchor.or(newest_own.map(|it| (it.id, it.sequence_number)));
        let own = table.ancestors().find(|it| it.is_own);
        if let Some(offsets) = own.and_then(|it| Offsets::parse(it.offsets.as_ref()?).ok()) {
            return Ok(if offsets.committed_ms == committed_ms {
                Self::Agrees
            } else {
                Self::EndsAt(offsets)
            });
        }
        Ok(match (own.or(table.ancestors().last()), anchor) {
            (None, _) if committed_ms.is_some() => Self::Behind,
            (None, _) => Self::Agrees,
            (Some(oldest), Some((id, _))) if oldest.id == id => Self::Agrees,
            (Some(oldest), Some(anchor)) if bypasses(table, oldest, anchor) => Self::Behind,
            _ => Self::Unknown,
        })
    }

    /// Returns whether records would be missing or be copied twice.
    pub fn differs(&self) -> bool {
        matches!(self, Self::EndsAt(_) | Self::Behind)
    }

    /// Returns the error that stops such a table.
    pub fn error(topic: &str) -> Error {
        Error(format!(
            "the table's rows do not end at its offsets, as after a rollback, a replacement or restored properties. To \
             copy each missing record once, run `ottla iceberg repair FILE {topic}`"
        ))
    }
}

/// Returns whether it is certain that `oldest`, whose parent is gone, does not descend from a snapshot.
fn bypasses(table: &TableMetadata, oldest: &Snapshot, (id, sequence_number): (i64, i64)) -> bool {
    if oldest.sequence_number <= sequence_number {
        return true;
    }
    let distance = oldest.sequence_number.abs_diff(sequence_number);
    if !table.snapshots.contains_key(&id) {
        // Some catalogs clear the parent of a snapshot when that expires.
        return distance == 1 && oldest.parent_id.is_some_and(|parent| parent != id);
    }
    let later = table.snapshots.values().map(|it| it.sequence_number);
    let between = later.filter(|it| (sequence_number..oldest.sequence_number).contains(it)).count();
    !oldest.is_own
        && (between as u64 == distance || (oldest.parent_id.is_none() && oldest.has_only_own_files))
}
