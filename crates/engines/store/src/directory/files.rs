//! The blocking file operations of a directory store.
//!
//! An object is the file at its key. It is written as `name#N`, synced and renamed. Several brokers share the tree. A
//! writer locks its staging file, which tells it from one that a crash left, and starts again if a deletion removes the
//! file or its directory first. Only [`Root::create`] creates the root, because a missing root may be a missing mount.

use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// How often a writer tries to create its staging file. Only a concurrent deletion makes it try again.
const STAGING_ATTEMPTS_MAX: u32 = 1000;
/// How many entries of its directory the deletion of an existing object searches for staging files.
const SEARCHED_ENTRIES_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Root(PathBuf);

/// An upload in progress. If it is dropped, the file stays until the object is deleted, as after a crash.
pub(super) struct Staged {
    pub file: File,
    path: PathBuf,
}

/// The entries of one directory.
#[derive(Default)]
pub(super) struct Listing {
    pub objects: Vec<(String, u64)>,
    /// As key prefixes that end in a slash.
    pub directories: Vec<String>,
}

impl Root {
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Creates the root and its parents, durably.
    pub fn create(&self) -> io::Result<()> {
        let missing = self.0.ancestors().take_while(|directory| !directory.exists()).count();
        fs::create_dir_all(&self.0)?;
        self.0.ancestors().skip(1).take(missing).try_for_each(sync_directory)
    }

    /// Returns the size of an object and its bytes in `range`, or no bytes if it does not contain the whole range.
    pub fn read(&self, key: &str, range: Option<Range<u64>>) -> io::Result<Option<(u64, Vec<u8>)>> {
        let Some(mut file) = self.if_present(File::open(self.0.join(key)))? else { return Ok(None) };
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Ok(None);
        }
        let (range, mut bytes) = (range.unwrap_or(0..metadata.len()), Vec::new());
        if !range.is_empty() && range.end <= metadata.len() {
            bytes = vec![0; (range.end - range.start) as usize];
            file.seek(SeekFrom::Start(range.start))?;
            file.read_exact(&mut bytes)?;
        }
        Ok(Some((metadata.len(), bytes)))
    }

    /// Creates the staging file of an object, and the directories above it.
    pub fn stage(&self, key: &str) -> io::Result<Staged> {
        for attempt in 0..STAGING_ATTEMPTS_MAX {
            // A name is never used twice, or a writer whose file was deleted could publish the file of another.
            let path = self.0.join(format!("{key}#{}", RandomState::new().hash_one(attempt)));
            match File::create_new(&path) {
                Ok(file) if try_lock(&file) && path.exists() => return Ok(Staged { file, path }),
                Ok(_) => (),
                Err(error) if error.kind() == ErrorKind::NotFound => self.create_directories(key)?,
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other("the staging file or its directory is deleted again and again"))
    }

    /// Creates the directories between the root and an object. A concurrent deletion may remove them again.
    fn create_directories(&self, key: &str) -> io::Result<()> {
        self.check()?;
        for (slash, _) in key.match_indices('/') {
            match fs::create_dir(self.0.join(&key[..slash])) {
                Err(error) if ![ErrorKind::AlreadyExists, ErrorKind::NotFound].contains(&error.kind()) => {
                    return Err(error);
                }
                _ => (),
            }
        }
        Ok(())
    }

    /// Makes a staged object visible and durable.
    pub fn publish(&self, staged: Staged, key: &str) -> io::Result<()> {
        let path = self.0.join(key);
        if let Err(error) = staged.file.sync_all().and_then(|()| fs::rename(&staged.path, &path)) {
            let _ = self.discard(staged);
            return self.check().and(Err(error));
        }
        self.sync_ancestors(&path)
    }

    /// Like [`Self::publish`], but returns false if the object exists. Unlike a rename, a link replaces nothing.
    pub fn publish_new(&self, staged: Staged, key: &str) -> io::Result<bool> {
        let path = self.0.join(key);
        let linked = staged.file.sync_all().and_then(|()| fs::hard_link(&staged.path, &path));
        let _ = self.discard(staged);
        match linked {
            Ok(()) => self.sync_ancestors(&path).map(|()| true),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            Err(error) => self.check().and(Err(error)),
        }
    }

    /// Any directory up to the root may be new, also one that another writer has created and not synced yet.
    fn sync_ancestors(&self, path: &Path) -> io::Result<()> {
        for directory in path.ancestors().skip(1).take_while(|directory| directory.starts_with(&self.0)) {
            self.if_present(sync_directory(directory))?;
        }
        Ok(())
    }

    /// Removes the staging file of a failed upload.
    pub fn discard(&self, staged: Staged) -> io::Result<()> {
        drop(staged.file);
        fs::remove_file(&staged.path)?;
        self.remove_empty_directories(&staged.path)
    }

    /// Removes an object, its abandoned staging files, and the directories that this leaves empty.
    ///
    /// An upload that a crash has interrupted leaves no object, so only then is the whole directory searched. A key
    /// that is written repeatedly, such as that of a heartbeat, may have both, but its directory is small.
    pub fn delete(&self, key: &str) -> io::Result<()> {
        let path = self.0.join(key);
        let name = key.rsplit('/').next();
        let directory = path.parent().unwrap_or(&self.0);
        let searched = if path.is_file() { SEARCHED_ENTRIES_MAX } else { usize::MAX };
        for entry in self.if_present(fs::read_dir(directory))?.into_iter().flatten().take(searched) {
            let Some(entry) = self.if_present(entry)? else { break };
            if entry.file_name().to_str().and_then(staged_object) == name
                && let Some(file) = self.if_present(File::options().write(true).open(entry.path()))?
                && try_lock(&file)
            {
                self.if_present(fs::remove_file(entry.path()))?;
            }
        }
        if !path.is_dir() {
            self.if_present(fs::remove_file(&path))?;
        }
        self.remove_empty_directories(&path)
    }

    /// Removes the empty directories between a removed file and the root, and makes the removal durable.
    fn remove_empty_directories(&self, file: &Path) -> io::Result<()> {
        for directory in file.ancestors().skip(1).take_while(|directory| directory.starts_with(&self.0)) {
            let remains = directory == self.0 || fs::remove_dir(directory).is_err();
            if remains && self.if_present(sync_directory(directory))?.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the entries of `directory`, which is empty or ends in a slash, whose keys start with `prefix`.
    pub fn list(&self, directory: &str, prefix: &str) -> io::Result<Listing> {
        let mut listing = Listing::default();
        for entry in self.if_present(fs::read_dir(self.0.join(directory)))?.into_iter().flatten() {
            let Some(entry) = self.if_present(entry)? else { break };
            let Some(key) = entry.file_name().to_str().map(|name| format!("{directory}{name}")) else {
                continue;
            };
            // A file system has `lost+found` at its root, which only the superuser can read.
            if !key.starts_with(prefix) || key == "lost+found" {
                continue;
            }
            match self.if_present(fs::metadata(entry.path()))? {
                Some(metadata) if metadata.is_dir() => listing.directories.push(key + "/"),
                Some(metadata) if staged_object(&key).is_none() => {
                    listing.objects.push((key, metadata.len()))
                }
                _ => (),
            }
        }
        Ok(listing)
    }

    /// Converts the error for a missing file to `None`, unless the root itself is missing.
    fn if_present<T>(&self, outcome: io::Result<T>) -> io::Result<Option<T>> {
        match outcome {
            Err(error) if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) => {
                self.check().map(|()| None)
            }
            outcome => outcome.map(Some),
        }
    }

    fn check(&self) -> io::Result<()> {
        match self.0.is_dir() {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "the directory {} does not exist; is its file system mounted?",
                self.0.display()
            ))),
        }
    }
}

/// Returns the name of the object if `name` is that of a staging file.
pub(super) fn staged_object(name: &str) -> Option<&str> {
    let (object, number) = name.rsplit_once('#')?;
    (!number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())).then_some(object)
}

/// Locks a staging file until it is closed, and returns false if it is in use. A file system may have no locks.
fn try_lock(file: &File) -> bool {
    !matches!(file.try_lock(), Err(TryLockError::WouldBlock))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network and FUSE file systems cannot sync a directory.
        Err(error) if [ErrorKind::InvalidInput, ErrorKind::Unsupported].contains(&error.kind()) => Ok(()),
        outcome => outcome,
    }
}
