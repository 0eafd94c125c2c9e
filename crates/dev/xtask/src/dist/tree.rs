//! A tree of files in memory. Its archive depends on neither the clock, nor the user or umask of the build.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use tar::{EntryType, Header};

/// The modification time of all files: 2026-01-01. Some tools take 0 for a missing or corrupt time.
pub const MODIFIED_SECONDS: u64 = 1_767_225_600;

/// Entries by relative path. A directory sorts before its contents.
#[derive(Default)]
pub struct Tree(BTreeMap<String, Entry>);

enum Entry {
    Directory { mode: u32, owner: u64 },
    File { mode: u32, bytes: Vec<u8> },
    Link { target: String },
}

impl Tree {
    pub fn file(&mut self, path: &str, bytes: impl Into<Vec<u8>>) {
        self.insert(path, Entry::File { mode: 0o644, bytes: bytes.into() });
    }

    pub fn program(&mut self, path: &str, bytes: Vec<u8>) {
        self.insert(path, Entry::File { mode: 0o755, bytes });
    }

    pub fn link(&mut self, path: &str, target: &str) {
        self.insert(path, Entry::Link { target: target.to_owned() });
    }

    /// Adds a directory of the user `owner`. The group of every entry is root.
    pub fn directory(&mut self, path: &str, mode: u32, owner: u64) {
        self.insert(path, Entry::Directory { mode, owner });
    }

    fn insert(&mut self, path: &str, entry: Entry) {
        for (at, _) in path.match_indices('/') {
            self.0.entry(path[..at].to_owned()).or_insert(Entry::Directory { mode: 0o755, owner: 0 });
        }
        self.0.insert(path.to_owned(), entry);
    }

    /// Returns the size of all regular files.
    pub fn size_bytes(&self) -> usize {
        self.0.values().map(|entry| if let Entry::File { bytes, .. } = entry { bytes.len() } else { 0 }).sum()
    }

    /// Returns the path, the mode and the bytes of each regular file.
    pub fn files(&self) -> impl Iterator<Item = (&str, u32, &[u8])> {
        self.0.iter().filter_map(|(path, entry)| match entry {
            Entry::File { mode, bytes } => Some((path.as_str(), *mode, &bytes[..])),
            Entry::Directory { .. } | Entry::Link { .. } => None,
        })
    }

    pub fn to_tar(&self) -> Result<Vec<u8>> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, entry) in &self.0 {
            let (kind, mode, owner, bytes) = match entry {
                Entry::Directory { mode, owner } => (EntryType::Directory, *mode, *owner, &[][..]),
                Entry::File { mode, bytes } => (EntryType::Regular, *mode, 0, &bytes[..]),
                Entry::Link { .. } => (EntryType::Symlink, 0o777, 0, &[][..]),
            };
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(mode);
            header.set_uid(owner);
            header.set_gid(0);
            header.set_mtime(MODIFIED_SECONDS);
            header.set_size(bytes.len() as u64);
            match entry {
                Entry::Link { target } => archive.append_link(&mut header, path, target),
                _ => archive.append_data(&mut header, path, bytes),
            }
            .with_context(|| format!("archive {path}"))?;
        }
        Ok(archive.into_inner()?)
    }
}

pub fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

pub fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

/// Returns the SHA-256 digest in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
