//! Reads and writes the offset checkpoints, with a checksum for each.
//!
//! Apache Kafka reads the checkpoints, so their format cannot change. Each checksum is therefore stored in the name of
//! a separate, empty file. Renaming that file needs no sync beyond the checkpoint's own.

use std::io::ErrorKind;
use std::path::PathBuf;

use ottla_record::crc::crc32c;

use crate::checkpoint::{self, OffsetCheckpoint};
use crate::dir_shared::DirShared;
use crate::disk::{DirEntry, OpenMode, replace_file};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::names::CHECKSUM;
use crate::text_file::read_lossy;

/// The result of comparing a checkpoint with its checksum.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum Checksum {
    #[default]
    Missing,
    Right,
    /// The checksum differs. The checkpoint is damaged, another program has written it, or a crash came between the
    /// rename of the checkpoint and that of its checksum file.
    Wrong,
}

impl DirShared {
    /// Reads a checkpoint of the directory that has `entries`. An invalid one is treated as empty, as in Kafka.
    pub(crate) fn read_offsets(
        &self,
        name: &'static str,
        entries: &[DirEntry],
    ) -> Result<(OffsetCheckpoint, Checksum), StorageError> {
        let (path, prefix) = (self.path.join(name), format!("{CHECKSUM}{name}."));
        let text = read_lossy(self.context.files.disk(), &path)?;
        let right = text.as_ref().map(|text| self.checksum_path(name, text));
        let found =
            entries.iter().filter(|it| it.name.starts_with(&prefix)).map(|it| self.path.join(&it.name));
        let found = found.max_by_key(|it| Some(it) == right.as_ref());
        let checksum = match &found {
            None => Checksum::Missing,
            Some(_) if found == right => Checksum::Right,
            Some(_) => Checksum::Wrong,
        };
        self.checksums.lock().extend(found.map(|it| (name, it)));
        let offsets = text.map(|text| checkpoint::parse_offsets(&text)).transpose().unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "ignoring a damaged checkpoint");
            None
        });
        Ok((offsets.unwrap_or_default(), checksum))
    }

    /// Replaces a checkpoint durably. The caller holds the lock of its offsets.
    pub(crate) fn write_offsets(
        &self,
        name: &'static str,
        offsets: &OffsetCheckpoint,
    ) -> Result<(), StorageError> {
        let text = checkpoint::format_offsets(offsets.iter().map(|(partition, offset)| (partition, *offset)));
        let (disk, path, new) =
            (self.context.files.disk(), self.path.join(name), self.checksum_path(name, &text));
        replace_file(disk, &path, text.as_bytes()).during("write", || path.clone())?;
        let old = self.checksums.lock().get(name).cloned();
        if self.run.get().is_some() && old.as_ref() != Some(&new) {
            let named = match old.map_or(Err(ErrorKind::NotFound.into()), |old| disk.rename(&old, &new)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    disk.open(&new, OpenMode::Create).map(drop)
                }
                renamed => renamed,
            };
            unless_disk_full(
                named.during("create", || new.clone()).map(|()| _ = self.checksums.lock().insert(name, new)),
            )?;
        }
        disk.sync_dir(&self.path).during("write", || path)
    }

    fn checksum_path(&self, name: &str, text: &str) -> PathBuf {
        self.path.join(format!("{CHECKSUM}{name}.{}", crc32c(text.as_bytes())))
    }
}
