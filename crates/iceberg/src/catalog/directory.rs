//! A catalog without a server, in the layout of Iceberg's `hadoop` catalog. A commit creates `v<N>.metadata.json`.
//!
//! The current version is the highest in a listing. `version-hint.text` is written only for readers.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_tables::{Commit, NewTable, TableMetadata};
use tracing::warn;

use super::Version;
use crate::error::{Error, Result};
use crate::files::Files;
use crate::system::{now_ms, uuid};

const VERSIONS_KEPT: u64 = 100;
const SUFFIX: &str = ".metadata.json";
const HINT: &str = "version-hint.text";

pub struct Directory {
    files: Arc<Files>,
    /// The URL of the namespace.
    url: String,
}

impl Directory {
    pub fn new(files: Arc<Files>, namespace: &str) -> Self {
        Self { url: format!("{}/{namespace}", files.root), files }
    }

    /// Checks that the store does not overwrite an object in a conditional write.
    pub async fn probe(&self) -> Result<()> {
        let url = format!("{}/.ottla-probe-{}", self.url, uuid());
        self.files.put_new(&url, "1".into()).await?;
        let second = self.files.put_new(&url, "2".into()).await;
        if let Err(error) = self.files.delete(&url).await {
            warn!("{error}");
        }
        match second {
            Err(Error::Changed(_)) => Ok(()),
            Err(error) => Err(error),
            Ok(()) => Err(Error::Permanent(format!(
                "the store {} ignores conditional writes (If-None-Match), so commits could overwrite each other; use \
                 another store, or iceberg.catalog.type=rest",
                self.files.root
            ))),
        }
    }

    fn file(&self, table: &str, name: &str) -> String {
        format!("{}/{table}/metadata/{name}", self.url)
    }

    fn version_file(&self, table: &str, number: u64) -> String {
        self.file(table, &format!("v{number}{SUFFIX}"))
    }

    async fn versions(&self, table: &str) -> Result<BTreeSet<u64>> {
        let prefix = self.file(table, "v");
        let names = self.files.list(&prefix).await?;
        if let Some(name) = names.iter().find(|it| it.ends_with(".gz.metadata.json")) {
            return Err(Error::damaged(&format!("{prefix}{name}"), "compressed metadata is not supported"));
        }
        let numbers =
            names.iter().filter(|it| !it.starts_with(['0', '+'])).filter_map(|it| it.strip_suffix(SUFFIX));
        Ok(numbers.filter_map(|it| it.parse::<u32>().ok()).map(u64::from).collect())
    }

    pub async fn load(&self, table: &str) -> Result<Option<Version>> {
        let Some(number) = self.versions(table).await?.pop_last() else {
            // Manifest lists are written only after a table's first version. If some exist without any version, the
            // table has lost its metadata files.
            let is_used = !self.files.list(&self.file(table, "snap-")).await?.is_empty();
            if is_used && self.versions(table).await?.is_empty() {
                let cause = "it has snapshots, but no v<N>.metadata.json; restore that, or move the table's folder away";
                return Err(Error::damaged(&self.file(table, ""), cause));
            }
            return Ok(None);
        };
        let url = self.version_file(table, number);
        let file =
            self.files.find(&url).await?.ok_or_else(|| Error::Changed(format!("{url} has been deleted")))?;
        let json = serde_json::from_slice(&file).map_err(|cause| Error::damaged(&url, cause))?;
        let metadata = TableMetadata::parse(json).map_err(|cause| Error::damaged(&url, cause))?;
        // A table that was copied to this folder still names the files of the original. Expiring its snapshots would
        // delete those files.
        let folder = format!("{}/{table}", self.url);
        let (stated, actual) = (self.files.locate(&metadata.location)?, self.files.locate(&folder)?);
        if !Arc::ptr_eq(&stated.0, &actual.0) || stated.1 != actual.1 {
            return Err(Error::damaged(
                &url,
                format_args!("the table was moved or copied from {}", metadata.location),
            ));
        }
        Ok(Some(Version { metadata, number, bytes: file.len() }))
    }

    pub async fn create(&self, table: &str, new: &NewTable) -> Result<Version> {
        self.publish(table, new.metadata(&uuid(), &format!("{}/{table}", self.url), now_ms())?, 1).await
    }

    pub async fn commit(&self, table: &str, base: &Version, commit: &Commit<'_>) -> Result<Version> {
        let base_url = self.version_file(table, base.number);
        let next = commit.apply(&base.metadata, &base_url, VERSIONS_KEPT as usize - 1, now_ms())?;
        self.publish(table, next, base.number + 1).await
    }

    async fn publish(&self, table: &str, metadata: TableMetadata, number: u64) -> Result<Version> {
        let file = metadata.json().to_string();
        let bytes = file.len();
        self.files.put_new(&self.version_file(table, number), file.into()).await?;
        // After a long stall, a writer can create a version whose number was already used and then deleted. The commit
        // counts only if that version is the newest.
        let versions = self.versions(table).await?;
        if versions.last() != Some(&number) {
            return Err(Error::Changed(format!("version {number} of the table is not its newest")));
        }
        self.update_hint(table, number).await?;
        for old in versions.range(..=number.saturating_sub(VERSIONS_KEPT)) {
            if let Err(error) = self.files.delete(&self.version_file(table, *old)).await {
                warn!(table, "{error}");
                break;
            }
        }
        Ok(Version { metadata, number, bytes })
    }

    /// Writes a version's number to `version-hint.text`. DuckDB and PyIceberg read only the version that this file
    /// names, so it must not lag behind.
    pub async fn update_hint(&self, table: &str, mut number: u64) -> Result<()> {
        let (hint, checksum) = (self.file(table, HINT), self.file(table, &format!(".{HINT}.crc")));
        while self.files.find(&hint).await?.is_none_or(|text| text != number.to_string()) {
            // Hadoop keeps a checksum beside each local file that it has written, and would reject the new content.
            if self.url.starts_with("file:") && self.files.find(&checksum).await?.is_some() {
                self.files.delete(&checksum).await?;
            }
            self.files.put(&hint, number.to_string().into()).await?;
            // This write may have overwritten the hint of a concurrent, later commit. If so, write the newer number
            // again.
            match self.versions(table).await?.pop_last() {
                Some(newest) if newest > number => number = newest,
                _ => break,
            }
        }
        Ok(())
    }
}
