//! The snapshots that have expired, and the evidence that their manifests and lists are no longer used.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use crate::error::{Error, Result, items};
use crate::manifest_list::Manifest;
use crate::metadata::{Snapshot, TableMetadata};

const AGE: &str = "max-snapshot-age-ms";
const COUNT: &str = "min-snapshots-to-keep";

/// Returns the snapshots that are older than `retention_ms`. It keeps the heads of branches and tags, and the snapshots
/// within a retention that a user has set on the table or on a branch. Nothing expires in a table with
/// `gc.enabled=false`, because such a table shares its files.
///
/// Only ancestors of a branch or a tag expire. Any other snapshot may have been rolled back, and may have the last copy
/// of its rows.
pub fn expired_snapshots(table: &TableMetadata, now_ms: i64, retention_ms: i64) -> BTreeSet<i64> {
    let property = |name: &str| table.json["properties"][name].as_str();
    if shares_files(table) {
        return BTreeSet::new();
    }
    // A retention that cannot be read keeps everything.
    let of_table =
        |name| property(&format!("history.expire.{name}")).map(|it| it.trim().parse().unwrap_or(i64::MAX));
    let is_older = |snapshot: &Snapshot, age_ms| now_ms.saturating_sub(snapshot.timestamp_ms) > age_ms;
    let age_ms = retention_ms.max(of_table(AGE).unwrap_or(0));
    let reachable = table.refs.values().flat_map(|head| ancestors(table, *head));
    let mut expired = BTreeSet::from_iter(reachable.filter(|it| is_older(it, age_ms)).map(|it| it.id));
    for (name, head) in &table.refs {
        let own = &table.json["refs"][name];
        let count =
            own[COUNT].as_i64().or(of_table(COUNT)).filter(|_| own["type"] != "tag").unwrap_or(1).max(1);
        for (index, snapshot) in (0..).zip(ancestors(table, *head)) {
            if index >= count && is_older(snapshot, own[AGE].as_i64().unwrap_or(age_ms)) {
                break;
            }
            expired.remove(&snapshot.id);
        }
    }
    expired
}

/// Returns the oldest snapshots of this writer that together take `bytes` of the metadata, whatever their retention.
///
/// As in [`expired_snapshots`], only ancestors of a branch or a tag are returned, and never its head. This writer's
/// newest snapshot on `main` stays too, because it shows where the table's rows end.
pub fn excess_snapshots(table: &TableMetadata, bytes: usize) -> BTreeSet<i64> {
    if bytes == 0 || shares_files(table) {
        return BTreeSet::new();
    }
    let newest = table.ancestors().find(|it| it.is_own).map(|it| it.id);
    let kept = BTreeSet::from_iter(table.refs.values().copied().chain(newest));
    let reachable = table.refs.values().flat_map(|head| ancestors(table, *head));
    let own = reachable.filter(|it| it.is_own && !kept.contains(&it.id));
    let by_id = items(&table.json["snapshots"]).iter().map(|it| (it["snapshot-id"].as_i64(), it));
    let (by_id, mut excess, mut freed) = (BTreeMap::from_iter(by_id), BTreeSet::new(), 0);
    for (_, id) in BTreeSet::from_iter(own.map(|it| (it.sequence_number, it.id))) {
        if freed >= bytes {
            break;
        }
        freed += by_id.get(&Some(id)).map_or(0, |it| it.to_string().len());
        excess.insert(id);
    }
    excess
}

fn shares_files(table: &TableMetadata) -> bool {
    table.json["properties"]["gc.enabled"].as_str().is_some_and(|it| !it.eq_ignore_ascii_case("true"))
}

/// Returns a snapshot and its ancestors, as far as they have not expired.
fn ancestors(table: &TableMetadata, head: i64) -> impl Iterator<Item = &Snapshot> {
    successors(table.snapshots.get(&head), |it| table.snapshots.get(&it.parent_id?))
        .take(table.snapshots.len())
}

/// Returns the schemas that are neither current nor that of a snapshot.
pub fn unused_schemas(table: &TableMetadata) -> BTreeSet<i64> {
    let used: Option<BTreeSet<_>> = table.snapshots.values().map(|it| it.schema_id).collect();
    let all = items(&table.json["schemas"]).iter().filter_map(|it| it["schema-id"].as_i64());
    all.filter(|id| *id != table.schema_id && used.as_ref().is_some_and(|it| !it.contains(id))).collect()
}

/// The files of expired snapshots, and those that other snapshots use.
#[derive(Debug, Default)]
pub struct Expiry {
    candidates: BTreeSet<String>,
    /// The names of the files that retained snapshots use. Whole URLs are not compared, because tools spell one
    /// location in several ways.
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

    /// Returns the files of expired snapshots that can be deleted: the manifests and manifest lists in the table's own
    /// metadata folder that no remaining snapshot uses. Fails unless every snapshot of `table` was passed to
    /// [`Self::add_retained`].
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
