//! Adds and expires the snapshots of a table.
//!
//! Expiry removes snapshots in a commit of its own, reloads the table, and reads the manifest lists of all remaining
//! snapshots. Only then does it delete files.

use std::sync::Arc;

use ottla_tables::{
    Append, Commit, Expiry, Layout, Manifest, ManifestWriter, OWN_MANIFEST_PREFIX, Offsets, Snapshot,
    TableMetadata, excess_snapshots, expired_snapshots, unused_schemas,
};
use tracing::{debug, warn};

use crate::catalog::{Catalog, METADATA_BYTES_MAX, Version};
use crate::error::{Error, Result};
use crate::files::Files;
use crate::system::{now_ms, uuid};

/// Stores a manifest under a new name.
pub async fn store_manifest(
    files: &Files,
    table: &TableMetadata,
    writer: &ManifestWriter,
) -> Result<Manifest> {
    let (manifest, file) =
        writer.finish(format!("{}/metadata/{OWN_MANIFEST_PREFIX}{}-m0.avro", table.location, uuid()));
    files.put(&manifest.path, file.into()).await.map(|()| manifest)
}

pub async fn read_list(files: &Files, snapshot: &Snapshot) -> Result<Vec<Manifest>> {
    let url = &snapshot.manifest_list;
    Manifest::read_list(&files.get(url).await?, snapshot).map_err(|cause| Error::damaged(url, cause))
}

/// Writes a manifest list on the current snapshot of `base`, and sends one commit with it and the offsets.
pub async fn append(
    catalog: &Catalog,
    table: &str,
    base: &Version,
    layout: &Arc<Layout>,
    append: &Append,
    offsets: &Offsets,
) -> Result<Version> {
    let (files, metadata, id) = (&catalog.files, &base.metadata, append.snapshot_id);
    let mut manifests = append.manifests.clone();
    if let Some(parent) = metadata.current_snapshot() {
        // A manifest that has only deleted entries is needed only by the snapshot that deleted them.
        manifests.extend(read_list(files, parent).await?.into_iter().filter(|it| it.files[..2] != [0, 0]));
    }
    let mut merged = ManifestWriter::new(Arc::clone(layout), id);
    for small in Manifest::take_mergeable(&mut manifests, layout) {
        let file = files.get(&small.path).await?;
        while !merged.merge(&small, &file).map_err(|cause| Error::damaged(&small.path, cause))? {
            manifests.push(store_manifest(files, metadata, &merged).await?);
            merged = ManifestWriter::new(Arc::clone(layout), id);
        }
    }
    if !merged.is_empty() {
        manifests.push(store_manifest(files, metadata, &merged).await?);
    }
    let manifest_list = &format!("{}/metadata/snap-{id}-1-{}.avro", metadata.location, uuid());
    files.put(manifest_list, Manifest::write_list(&manifests, metadata, id).into()).await?;
    catalog.commit(table, base, &Commit::Append { append, manifest_list, listed: &manifests, offsets }).await
}

/// Removes the snapshots that are too old or too many, and then deletes the manifests and lists that only they have
/// used.
pub async fn expire(catalog: &Catalog, table: &str, base: &Version, retention_ms: i64) -> Result<()> {
    let (now_ms, files) = (now_ms(), &catalog.files);
    let by_age = |table: &TableMetadata| expired_snapshots(table, now_ms, retention_ms);
    let removable = |table: &TableMetadata| &by_age(table) | &excess_snapshots(table, base.excess_bytes());
    let expired = removable(&base.metadata);
    if let early @ 1.. = expired.len() - by_age(&base.metadata).len() {
        warn!(
            table,
            "expiring {early} snapshots before their retention ends, because the table's metadata exceeds {} MiB; raise \
             iceberg.target.lag.ms, or keep snapshots for a shorter time",
            METADATA_BYTES_MAX >> 20
        );
    }
    if expired.is_empty() {
        remove_schemas(catalog, table, base).await;
        return Ok(());
    }
    let mut expiry = Expiry::default();
    for id in &expired {
        let snapshot = &base.metadata.snapshots[id];
        match read_list(files, snapshot).await {
            Err(error) if error.is_permanent() => debug!(table, "{error}; its files are kept"),
            manifests => expiry.add_expired(snapshot, &manifests?),
        }
    }
    // A REST commit cannot require that no tag has been added. So reload and check again just before the commit, which
    // keeps the window for that race short.
    let latest = catalog.reload(table).await?;
    if !expired.is_subset(&removable(&latest.metadata)) {
        return Err(Error::Changed("another tool has changed the snapshots".into()));
    }
    let committed = catalog.commit(table, &latest, &Commit::Expire(&expired)).await.map(drop);
    // Whatever the response was, only the table shows which snapshots are left.
    let version = catalog.reload(table).await?;
    let current = &version.metadata;
    if current.uuid == base.metadata.uuid {
        remove_schemas(catalog, table, &version).await;
        for snapshot in current.snapshots.values() {
            expiry.add_retained(snapshot, &read_list(files, snapshot).await?);
        }
        for url in expiry.unused(current)? {
            files.delete(&url).await?;
        }
    }
    committed
}

/// Removes the schemas that no snapshot needs. It is a commit of its own, because older catalogs reject it.
async fn remove_schemas(catalog: &Catalog, table: &str, base: &Version) {
    let unused = unused_schemas(&base.metadata);
    if !unused.is_empty()
        && let Err(error) = catalog.commit(table, base, &Commit::RemoveSchemas(&unused)).await
    {
        debug!(table, "cannot remove unused schemas: {error}");
    }
}
