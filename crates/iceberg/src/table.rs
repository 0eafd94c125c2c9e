//! One table's uncommitted rows and files, and their commit.
//!
//! Schema changes are committed separately, before the rows that need them. A commit of rows has these steps:
//!
//! 1. Store the data files and their manifests.
//! 2. Check that those files exist, and reload the table. If `ottla.offsets` has changed, continue from its offsets. If
//!    a file or one of its columns is gone, or the partition spec has changed, read the records again.
//! 3. Store a manifest list on the current snapshot. Commit the snapshot and the property together, provided that the
//!    table's UUID, the branch `main`, the schema and the default spec are unchanged. The `directory` catalog creates
//!    the next version if it does not exist, and then checks that there is no higher one.
//! 4. After any failure, repeat from step 2.
//!
//! Invariant: the records between the committed offsets and [`Table::offsets`] are each in exactly one place of
//! [`Pending`]. A call that fails leaves them there, or discards all of them and returns to the table's offsets.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_schemas::shape::Shape;
use ottla_tables::{
    Append, Buffers, Commit, DataFile, History, Layout, ManifestWriter, Offsets, Outcome, Plan, RowEncoder,
    Rows, table_name,
};
use tracing::{info, warn};

use crate::catalog::{Catalog, Version};
use crate::error::{Error, Result};
use crate::memory::Share;
use crate::system::{Warned, now_ms, snapshot_id, uuid};
use crate::{data_file, position, snapshots};

pub struct Table {
    /// The positions after the rows that have been pushed. They must not move while [`Self::is_committing`].
    pub offsets: Offsets,
    pub committed: Offsets,
    pub layout: Arc<Layout>,
    pub encoder: RowEncoder,
    /// When [`Self::reload`] was last called.
    pub reloaded: Instant,
    /// The cause of an [`Error::Diverged`]. It stays set until another process, such as an adoption, commits new
    /// offsets.
    pub divergence: Option<String>,
    name: String,
    catalog: Arc<Catalog>,
    version: Version,
    history: History,
    pending: Pending,
    share: Share,
    superseded: Warned,
}

/// The stages through which a row passes.
struct Pending {
    buffers: Buffers,
    /// A partition's rows that did not fit into the last file.
    rest: Option<Rows>,
    upload: Option<(DataFile, Bytes)>,
    manifest: ManifestWriter,
    append: Append,
    /// The URLs of the data files and manifests.
    stored: Vec<String>,
    /// The offsets of a commit that may have been sent.
    sent: Option<Offsets>,
}

impl Pending {
    fn new(layout: &Arc<Layout>) -> Self {
        let append = Append { snapshot_id: snapshot_id(), ..Append::default() };
        let manifest = ManifestWriter::new(Arc::clone(layout), append.snapshot_id);
        let stored = Vec::new();
        Self { buffers: Buffers::default(), rest: None, upload: None, manifest, append, stored, sent: None }
    }

    #[inline]
    fn bytes(&self) -> usize {
        self.buffers.bytes()
            + self.rest.as_ref().map_or(0, Rows::bytes)
            + self.upload.as_ref().map_or(0, |it| it.1.len())
    }
}

impl Table {
    /// Opens a table whose rows end at `offsets`.
    pub fn new(
        catalog: Arc<Catalog>,
        (version, history): (Version, History),
        offsets: Offsets,
        share: Share,
    ) -> Result<Self> {
        catalog.files.locate(&format!("{}/data", version.metadata.location))?;
        let layout = Arc::new(Layout::of(&version.metadata)?);
        let name = table_name(&offsets.source.topic);
        warn_of_ignored(&name, &layout);
        Ok(Self {
            name,
            divergence: version.metadata.divergence(),
            committed: offsets.clone(),
            offsets,
            encoder: RowEncoder::new(Arc::clone(&layout)),
            pending: Pending::new(&layout),
            layout,
            catalog,
            version,
            history,
            share,
            reloaded: Instant::now(),
            superseded: Warned::default(),
        })
    }

    /// Buffers the encoder's row. The caller moves the offsets past it before any other call.
    #[inline]
    pub fn push(&mut self) {
        assert!(!self.is_committing(), "invariant: a commit with an unknown result is not changed");
        self.pending.buffers.push(&mut self.encoder);
        self.share.set(self.pending.bytes());
    }

    pub fn has_changes(&self) -> bool {
        self.offsets != self.committed
    }

    /// Returns whether [`Self::commit`] has failed, and must be repeated before more is read.
    pub fn is_committing(&self) -> bool {
        self.pending.sent.is_some()
    }

    /// Returns whether [`Self::relieve`] has work.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.share.is_excessive() || self.pending.upload.is_some() || self.pending.rest.is_some()
    }

    /// Writes the largest buffers, until the memory suffices.
    pub async fn relieve(&mut self) -> Result<()> {
        while self.is_full() && self.write_file().await? {}
        Ok(())
    }

    /// Stores all rows in data files, and lists those in manifests.
    async fn flush(&mut self) -> Result<()> {
        while self.write_file().await? {}
        if self.pending.manifest.is_empty() { Ok(()) } else { self.write_manifest().await }
    }

    /// Builds and uploads one data file, or repeats a failed upload. Returns false if there are no rows to write.
    async fn write_file(&mut self) -> Result<bool> {
        if self.pending.manifest.is_full() {
            self.write_manifest().await?;
        }
        let memory = Arc::clone(&self.share.memory);
        let _places;
        if self.pending.upload.is_none()
            && let Some(rows) = self.pending.rest.take().or_else(|| self.pending.buffers.take_largest())
        {
            _places = memory.reserve_file(rows.bytes()).await;
            self.build_file(rows).await?;
        }
        let Some((file, bytes)) = &self.pending.upload else { return Ok(false) };
        self.catalog.files.put(&file.path, bytes.clone()).await?;
        self.pending.manifest.add(file);
        self.pending.stored.push(file.path.clone());
        self.pending.append.bytes += file.bytes;
        self.pending.upload = None;
        self.share.set(self.pending.bytes());
        Ok(true)
    }

    async fn build_file(&mut self, mut rows: Rows) -> Result<()> {
        let (memory, layout) = (Arc::clone(&self.share.memory), Arc::clone(&self.layout));
        let (path, limit) =
            (format!("{}/data/{}.parquet", self.version.metadata.location, uuid()), memory.limit);
        let build = move || data_file::build(&mut rows, &layout, path, limit).map(|file| (file, rows));
        match memory.builder.run(build).await {
            Ok((file, rest)) => {
                (self.pending.upload, self.pending.rest) =
                    (Some(file), Some(rest).filter(|it| it.bytes() > 0));
                self.share.set(self.pending.bytes());
                Ok(())
            }
            Err(error) => {
                self.restart_at(self.committed.clone());
                Err(Error::Permanent(format!("cannot build a data file: {error}")))
            }
        }
    }

    async fn write_manifest(&mut self) -> Result<()> {
        let Pending { manifest, append, stored, .. } = &mut self.pending;
        let listed = snapshots::store_manifest(&self.catalog.files, &self.version.metadata, manifest).await?;
        stored.push(listed.path.clone());
        append.manifests.push(listed);
        *manifest = ManifestWriter::new(Arc::clone(&self.layout), append.snapshot_id);
        Ok(())
    }

    /// Forgets all pending rows and files. The files stay in the store, because a commit may have added them.
    fn restart_at(&mut self, offsets: Offsets) {
        (self.committed, self.offsets) = (offsets.clone(), offsets);
        self.pending = Pending::new(&self.layout);
        self.share.set(0);
    }

    /// Takes a newer version as the base. Fails with [`Error::Changed`] if the pending rows must be read again.
    async fn rebase(&mut self, version: Version) -> Result<()> {
        let (base, current) = (&self.version.metadata, &version.metadata);
        if base.uuid != current.uuid {
            return Err(Error::Replaced);
        }
        let is_same = base.current_snapshot() == current.current_snapshot()
            && base.json()["properties"] == current.json()["properties"];
        let history = if is_same {
            self.history.clone()
        } else {
            position::history(&self.catalog.files, current).await?
        };
        let outcome =
            Outcome::decide((base, &self.history), (current, &history), self.pending.sent.as_ref())?;
        if history == History::Unknown && self.history != history {
            warn!(table = self.name, "{}", position::UNVERIFIED);
        }
        self.divergence = self.divergence.take().or(version.metadata.divergence());
        (self.version, self.history) = (version, history);
        match outcome {
            Outcome::Pending => {}
            Outcome::Committed => {
                let (files, records) = self.pending.append.counts();
                info!(table = self.name, records, files, "committed");
                let sent = self.pending.sent.take().expect("invariant: only a sent commit is found");
                self.restart_at(sent);
            }
            Outcome::Superseded(offsets) => {
                let cause = "another writer has committed to the table";
                if self.superseded.is_due() {
                    warn!(
                        table = self.name,
                        "{cause}; continuing from its offsets. One writer per table is enough"
                    );
                }
                self.divergence = self.version.metadata.divergence();
                self.restart_at(offsets);
                return Err(Error::Changed(cause.into()));
            }
        }
        let layout = Layout::of(&self.version.metadata)?;
        let forgotten = match self.layout.is_extended_by(&layout) {
            false if self.has_changes() => {
                Err(self.forget("another tool has changed the columns or the partition spec"))
            }
            _ => Ok(()),
        };
        if layout != *self.layout {
            self.flush().await?;
            if layout.ignored != self.layout.ignored {
                warn_of_ignored(&self.name, &layout);
            }
            self.layout = Arc::new(layout);
            self.encoder = RowEncoder::new(Arc::clone(&self.layout));
            self.pending.manifest =
                ManifestWriter::new(Arc::clone(&self.layout), self.pending.append.snapshot_id);
        }
        forgotten
    }

    /// Discards the pending rows and goes back to the committed offsets. Returns the error that makes the caller read
    /// again from there.
    fn forget(&mut self, cause: &str) -> Error {
        info!(table = self.name, "{cause}; reading the uncommitted records again");
        self.restart_at(self.committed.clone());
        Error::Changed(cause.into())
    }

    /// Reloads the table's metadata from the catalog, and makes it the base of the next commit.
    ///
    /// Fails with `Error::Changed` if the pending rows had to be discarded, because another writer has committed or the
    /// layout has changed incompatibly. The caller must then read the uncommitted records again.
    pub async fn reload(&mut self) -> Result<()> {
        self.reloaded = Instant::now();
        let version = self.catalog.reload(&self.name).await?;
        self.rebase(version).await
    }

    /// Commits all rows together with the offsets.
    pub async fn commit(&mut self) -> Result<()> {
        self.flush().await?;
        self.pending.sent.get_or_insert_with(|| self.offsets.stamped(now_ms()));
        match self.attempt().await {
            // A conflict with another tool's commit or expiry can look permanent: as a rejection, or as a missing
            // manifest list. So try once more on the reloaded table.
            Err(error) if error.is_permanent() && self.is_committing() => self.attempt().await,
            result => result,
        }
    }

    async fn attempt(&mut self) -> Result<()> {
        // Another tool's removal of orphan files may have deleted the uncommitted files, because they look like the
        // leftovers of a crash.
        let mut missing = None;
        for url in &self.pending.stored {
            if !self.catalog.files.exists(url).await? {
                missing = Some(format!("{url} has been deleted before its commit"));
                break;
            }
        }
        self.reload().await?;
        let Pending { append, sent: Some(offsets), .. } = &self.pending else { return Ok(()) };
        if let Some(cause) = missing {
            return Err(self.forget(&cause));
        }
        let version =
            snapshots::append(&self.catalog, &self.name, &self.version, &self.layout, append, offsets)
                .await?;
        self.rebase(version).await?;
        if self.is_committing() {
            // The snapshot may be there without the offsets, so a repetition could add the files twice.
            self.restart_at(self.committed.clone());
            return Err(Error::Permanent(
                "the catalog has accepted a commit, but not stored the property ottla.offsets".into(),
            ));
        }
        Ok(())
    }

    /// Returns the plan for values of a shape. If the shape needs new or wider columns, it commits that schema first,
    /// which changes the layout. The inner error means that records of this shape are invalid.
    pub async fn plan(&mut self, shape: Shape) -> Result<ottla_tables::Result<Plan>> {
        if self.layout.schema.evolved(&shape) != Ok(None) {
            self.reload().await?;
        }
        match self.layout.schema.evolved(&shape) {
            Err(cause) => return Ok(Err(cause)),
            Ok(None) => {}
            Ok(Some(schema)) => {
                let version =
                    self.catalog.commit(&self.name, &self.version, &Commit::Schema(&schema)).await?;
                info!(table = self.name, "added, widened or began to use columns");
                if schema.time_columns() > self.layout.schema.time_columns() {
                    warn_of_time(&self.name);
                }
                self.rebase(version).await?;
            }
        }
        Plan::new(shape, &self.layout).map(Ok).map_err(|cause| Error::Changed(cause.0))
    }

    /// Returns whether the table has a divergence that its properties lack.
    pub fn has_unrecorded_divergence(&self) -> bool {
        self.divergence.is_some() && self.version.metadata.divergence().is_none()
    }

    /// Records a divergence in the table, after the last rows before it have been committed.
    pub async fn record_divergence(&mut self) -> Result<()> {
        if !self.has_unrecorded_divergence() {
            return Ok(());
        }
        self.reload().await?;
        let Some(cause) = &self.divergence else { return Ok(()) };
        let version = self.catalog.commit(&self.name, &self.version, &Commit::Divergence(cause)).await?;
        self.rebase(version).await
    }

    /// Returns whether the metadata is so large that snapshots must expire early.
    pub fn is_oversized(&self) -> bool {
        self.version.excess_bytes() > 0
    }

    pub async fn expire(&self, retention_ms: i64) -> Result<()> {
        snapshots::expire(&self.catalog, &self.name, &self.version, retention_ms).await
    }
}

fn warn_of_ignored(table: &str, layout: &Layout) {
    if !layout.ignored.is_empty() {
        warn!(table, "new files do not follow these settings of the table: {}", layout.ignored.join(", "));
    }
}

pub fn warn_of_time(table: &str) {
    warn!(
        table,
        "added a column of the type time, with which Spark cannot read the table; for Spark, drop it and set \
         iceberg.time.type=long"
    );
}
