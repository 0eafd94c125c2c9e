//! The snapshots that have expired, and the evidence that their manifests and lists are no longer used.

use std::collections::BTreeSet;

use crate::error::{Error, Result};
use crate::manifest_list::Manifest;
use crate::metadata::{Snapshot, TableMetadata};

/// Returns the snapshots from before a time that no branch or tag names. A table with `gc.enabled=false` has none,
/// because it shares its files with another.
pub fn expired_snapshots(table: &TableMetadata, before_ms: i64) -> BTreeSet<i64> {
    let is_enabled =
        table.json["properties"]["gc.enabled"].as_str().is_none_or(|it| it.eq_ignore_ascii_case("true"));
    let named = BTreeSet::from_iter(table.refs.values());
    let is_expired = |it: &&Snapshot| is_enabled && it.timestamp_ms < before_ms && !named.contains(&it.id);
    table.snapshots.values().filter(is_expired).map(|it| it.id).collect()
}

/// The files of expired snapshots, and those that other snapshots use.
#[derive(Debug, Default)]
pub struct Expiry {
    candidates: BTreeSet<String>,
    /// Only file names, because tools spell one location in several ways.
    used: BTreeSet<String>,
    /// The snapshots whose files are in `used`.
    read: BTreeSet<i64>,
}

impl Expiry {
    /// Records the files of an expired snapshot.
    pub fn add_expired(&mut self, snapshot: &Snapshot, manifests: &[Manifest]) {
        self.candidates.extend(files(snapshot, manifests).cloned());
    }

    /// Records the files of a snapshot that the table still has.
    pub fn add_retained(&mut self, snapshot: &Snapshot, manifests: &[Manifest]) {
        self.read.insert(snapshot.id);
        self.used.extend(files(snapshot, manifests).map(|it| name(it).to_owned()));
    }

    /// Returns the manifests and lists in the table's own metadata folder that none of its snapshots uses. Fails unless
    /// each of those has been recorded as retained.
    pub fn unused(self, table: &TableMetadata) -> Result<Vec<String>> {
        if let Some(id) = table.snapshots.keys().find(|id| !self.read.contains(id)) {
            return Err(Error(format!("the manifests of snapshot {id} are unknown")));
        }
        let folder = format!("{}/metadata/", without_scheme(&table.location));
        let is_unused = |url: &String| {
            without_scheme(url).strip_prefix(&folder) == Some(name(url))
                && url.ends_with(".avro")
                && !self.used.contains(name(url))
        };
        Ok(self.candidates.into_iter().filter(is_unused).collect())
    }
}

fn files<'a>(snapshot: &'a Snapshot, manifests: &'a [Manifest]) -> impl Iterator<Item = &'a String> {
    manifests.iter().map(|it| &it.path).chain([&snapshot.manifest_list])
}

fn name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

fn without_scheme(url: &str) -> &str {
    url.split_once(":/").map_or(url, |it| it.1).trim_start_matches('/')
}
