//! Checks whether a table's rows still end at the offsets in its property `ottla.offsets`.
//!
//! Other tools can change the rows or the property alone. A rollback or a replacement of the table removes rows, and
//! restoring older properties sets the offsets back.

use serde_json::json;

use crate::error::{Error, Result};
use crate::metadata::{Snapshot, TableMetadata};
use crate::offsets::Offsets;

/// The table property in which a writer records a *finding*: that the rows do not end at the offsets. It preserves that
/// knowledge after the snapshots that prove it have expired.
pub(crate) const FINDING: &str = "ottla.finding";

/// The result of comparing the snapshots of the branch `main` with the property `ottla.offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum History {
    /// The rows end at the offsets: this writer's newest snapshot on `main` is the one that was committed with the
    /// property.
    Agrees,
    /// The snapshots that would decide the comparison have expired. Only rows past the offsets would prove a
    /// difference.
    Unknown,
    /// The rows on `main` end at these offsets, which differ from the property.
    EndsAt(Offsets),
    /// `main` does not include the snapshot that was committed with the property. Only the rows themselves show where
    /// they end.
    Behind,
}

impl History {
    /// Compares a table's snapshots with its property.
    pub fn of(table: &TableMetadata) -> Result<Self> {
        let (committed_ms, anchor) = (table.offsets()?.and_then(|it| it.committed_ms), table.anchor());
        // Version 0.4.0 stored neither the snapshot's id in the property, nor the offsets in the snapshot's summary.
        // For such a table, the writer's newest snapshot stands in for the anchor.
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
            _ => Self::noted(table, committed_ms).unwrap_or(Self::Unknown),
        })
    }

    /// Returns the value of the property `ottla.finding` that records this result. It is an empty object if there is no
    /// difference.
    pub(crate) fn note(&self, table: &TableMetadata) -> String {
        if !self.differs() {
            return json!({}).to_string();
        }
        let ends_at = if let Self::EndsAt(offsets) = self { Some(offsets.to_json()) } else { None };
        json!({"committed_ms": table.committed_ms(), "ends_at": ends_at}).to_string()
    }

    /// Returns whether the table's property `ottla.finding` is up to date. If this result is a difference, the property
    /// must record exactly that difference. Otherwise it must record no finding that still applies.
    pub fn is_noted_in(&self, table: &TableMetadata) -> bool {
        match self.differs() {
            true => table.json()["properties"][FINDING] == self.note(table),
            false => Self::noted(table, table.committed_ms()).is_none(),
        }
    }

    /// Returns the finding that the table's property records. A finding applies only until the next commit of offsets,
    /// so it must have the same `committed_ms`.
    fn noted(table: &TableMetadata, committed_ms: Option<i64>) -> Option<Self> {
        let note = table.json_property(FINDING);
        (*note.get("committed_ms")? == json!(committed_ms))
            .then(|| Offsets::parse(&note["ends_at"].to_string()).map_or(Self::Behind, Self::EndsAt))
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

/// Returns whether it is certain that `oldest` does not descend from the snapshot with this id and sequence number.
/// `oldest` is the earliest ancestor of `main` that has not expired.
fn bypasses(table: &TableMetadata, oldest: &Snapshot, (id, sequence_number): (i64, i64)) -> bool {
    if oldest.sequence_number <= sequence_number {
        return true;
    }
    let distance = oldest.sequence_number.abs_diff(sequence_number);
    let numbers = table.snapshots.values().map(|it| it.sequence_number);
    let retained = numbers.filter(|it| (sequence_number..oldest.sequence_number).contains(it)).count();
    // Some catalogs clear the parent of a snapshot when that expires.
    let follows_another =
        distance == 1 && oldest.parent_id.map_or(oldest.has_only_own_files, |parent| parent != id);
    !oldest.is_own && (follows_another || retained as u64 == distance)
}
