//! Recovers a table's expired snapshots from the earlier versions of its metadata, which its metadata log names.

use crate::error::{Result, items};
use crate::history::History;
use crate::metadata::TableMetadata;
use crate::offsets::PROPERTY;

/// A table with the expired snapshots of the earlier versions that have been added, newest first.
#[derive(Debug)]
pub struct Past<'a> {
    table: &'a TableMetadata,
    whole: TableMetadata,
    /// The property `ottla.offsets` of the last version that was added, and the ids of its snapshots.
    later: (Option<String>, Vec<i64>),
}

impl<'a> Past<'a> {
    /// Returns `None` if the table's own snapshots show where its rows end.
    pub fn of(table: &'a TableMetadata) -> Option<Self> {
        (!shows_end(table)).then(|| Self { table, whole: table.clone(), later: state(table) })
    }

    /// Returns the URLs of the earlier versions, newest first.
    pub fn urls(&self) -> Vec<&'a str> {
        items(&self.table.json["metadata-log"])
            .iter()
            .rev()
            .map_while(|it| it["metadata-file"].as_str())
            .collect()
    }

    /// Adds the snapshots of the next older version. Returns whether a still older version is needed to find where the
    /// rows end.
    pub fn add(&mut self, earlier: &TableMetadata) -> bool {
        if earlier.uuid != self.table.uuid {
            return false;
        }
        let (property, ids) = std::mem::replace(&mut self.later, state(earlier));
        // Version 0.4.0 has stored a snapshot's offsets only in the property of the version that added it.
        if let [id] = Vec::from_iter(ids.into_iter().filter(|id| !earlier.snapshots.contains_key(id)))[..]
            && let Some(added) = self.whole.snapshots.get_mut(&id).filter(|it| it.is_own)
        {
            added.offsets = added.offsets.take().or(property);
        }
        for (id, snapshot) in &earlier.snapshots {
            let known = self.whole.snapshots.entry(*id).or_insert_with(|| snapshot.clone());
            // Some catalogs clear the parent of a snapshot when that expires.
            known.parent_id = known.parent_id.or(snapshot.parent_id);
        }
        !shows_end(&self.whole)
    }

    /// Compares the current and the recovered snapshots with the table's property `ottla.offsets`.
    pub fn history(&self) -> Result<History> {
        History::of(&self.whole)
    }
}

fn shows_end(table: &TableMetadata) -> bool {
    let is_anchor = |id| table.anchor().is_some_and(|it| it.0 == id);
    let newest = table.ancestors().find(|it| it.is_own || is_anchor(it.id));
    table.current_snapshot().is_none() || newest.is_some_and(|it| it.offsets.is_some() || is_anchor(it.id))
}

fn state(table: &TableMetadata) -> (Option<String>, Vec<i64>) {
    (table.json["properties"][PROPERTY].as_str().map(String::from), table.snapshots.keys().copied().collect())
}
