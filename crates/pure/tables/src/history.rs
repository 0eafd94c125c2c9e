//! Whether a table's rows still end at its offsets. Other tools can change either alone: a rollback or a replacement
//! takes rows away, and restored properties set the offsets back.

use serde_json::json;

use crate::error::{Error, Result};
use crate::metadata::{Snapshot, TableMetadata};
use crate::offsets::Offsets;

/// The table property with the difference that a writer has found.
pub(crate) const FINDING: &str = "ottla.finding";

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
            _ => Self::noted(table, committed_ms).unwrap_or(Self::Unknown),
        })
    }

    /// Returns the value of the property that keeps this finding when its snapshots expire.
    pub(crate) fn note(&self, table: &TableMetadata) -> String {
        if !self.differs() {
            return json!({}).to_string();
        }
        let ends_at = if let Self::EndsAt(offsets) = self { Some(offsets.to_json()) } else { None };
        json!({"committed_ms": table.committed_ms(), "ends_at": ends_at}).to_string()
    }

    /// Returns whether a table has that property already, or has none that contradicts an agreement.
    pub fn is_noted_in(&self, table: &TableMetadata) -> bool {
        match self.differs() {
            true => table.json()["properties"][FINDING] == self.note(table),
            false => Self::noted(table, table.committed_ms()).is_none(),
        }
    }

    /// A finding holds until the next commit of offsets.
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

/// Returns whether it is certain that `oldest`, whose parent is gone, does not descend from a snapshot.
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
