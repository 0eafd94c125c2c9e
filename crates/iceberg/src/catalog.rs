//! The catalog, which knows the current version of each table.
//!
//! A commit succeeds only if the table has not changed since the writer loaded it. Nothing else fences concurrent
//! writers.

mod directory;
mod http;
mod rest;

use std::sync::Arc;

use ottla_tables::{Commit, NewTable, TableMetadata};

use self::directory::Directory;
use self::rest::Rest;
use crate::config::Config;
use crate::error::{Error, Result};
use crate::files::Files;

/// The size of a table's metadata beyond which snapshots expire early.
pub const METADATA_BYTES_MAX: usize = http::RESPONSE_BYTES_MAX as usize / 4;

/// The tables of one namespace, and their files.
pub struct Catalog {
    pub files: Arc<Files>,
    kind: Kind,
}

enum Kind {
    Directory(Directory),
    Rest(Box<Rest>),
}

/// A table as a catalog has returned it.
pub struct Version {
    pub metadata: TableMetadata,
    /// The N of the file `v<N>.metadata.json`, in a directory catalog.
    number: u64,
    /// The size of the metadata file, or of the REST catalog's response.
    bytes: usize,
}

impl Version {
    /// Returns how many bytes of snapshots must expire early, so that the table's metadata stays small enough to load.
    ///
    /// The result shrinks the metadata to three quarters of its limit. That keeps early expiries rare, which matters
    /// because each one reads the manifest lists of all snapshots.
    pub fn excess_bytes(&self) -> usize {
        if self.bytes > METADATA_BYTES_MAX { self.bytes - METADATA_BYTES_MAX / 4 * 3 } else { 0 }
    }
}

impl Catalog {
    /// Prepares the clients, without sending a request.
    pub fn new(config: &Config, files: Files) -> Result<Self> {
        let files = Arc::new(files);
        let kind = match &config.rest {
            None => Kind::Directory(Directory::new(Arc::clone(&files), &config.namespace)),
            Some(rest) => Kind::Rest(Rest::new(rest, config)?.into()),
        };
        Ok(Self { files, kind })
    }

    /// Creates a missing local directory, and checks that the catalog can be used for commits.
    pub async fn prepare(&self) -> Result<()> {
        self.files.store.create().await?;
        match &self.kind {
            Kind::Directory(it) => it.probe().await,
            Kind::Rest(it) => it.namespaces_url().await.map(drop),
        }
    }

    /// Returns the current version, or `None` if the catalog states that it has no such table. Changes nothing.
    ///
    /// [`Error::NotFound`] usually also means that the table does not exist, but the response does not prove it.
    pub async fn load(&self, table: &str) -> Result<Option<Version>> {
        match &self.kind {
            Kind::Directory(it) => it.load(table).await,
            Kind::Rest(it) => it.load(table).await,
        }
    }

    /// Returns the current version of a table that is known to have existed. In a directory catalog it also updates the
    /// version hint, which an interrupted commit may have left behind.
    pub async fn reload(&self, table: &str) -> Result<Version> {
        let version = self.load(table).await?.ok_or_else(|| Error::Dropped(table.to_owned()))?;
        if let Kind::Directory(it) = &self.kind {
            it.update_hint(table, version.number).await?;
        }
        Ok(version)
    }

    /// Creates a table, or fails with [`Error::Changed`] if it exists.
    pub async fn create(&self, table: &str, new: &NewTable) -> Result<Version> {
        match &self.kind {
            Kind::Directory(it) => it.create(table, new).await,
            Kind::Rest(it) => it.create(table, new).await,
        }
    }

    /// Commits a change, and returns the new version. After any error, the change may have been committed.
    pub async fn commit(&self, table: &str, base: &Version, commit: &Commit<'_>) -> Result<Version> {
        match &self.kind {
            Kind::Directory(it) => it.commit(table, base, commit).await,
            Kind::Rest(it) => it.commit(table, base, commit).await,
        }
    }
}
