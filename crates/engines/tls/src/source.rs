//! Where a store comes from, a file or the value of a config, and the errors that name it.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ottla_auth::Secret;
use zeroize::Zeroizing;

use crate::error::TlsError;
use crate::store::StoreError;

/// The largest store. Java's own `cacerts` has about 200 KiB.
const STORE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    File { config: &'static str, path: PathBuf },
    Inline { config: &'static str, pem: Secret },
}

/// The identity, size and times of a file, after following symbolic links.
pub type FileVersion = ([u64; 3], [i64; 4]);

/// A password, with the config that sets it or should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Password {
    pub config: &'static str,
    pub value: Option<Secret>,
}

impl Password {
    pub fn get(&self) -> Option<&str> {
        self.value.as_ref().map(Secret::expose)
    }
}

impl Source {
    pub fn config(&self) -> &'static str {
        let (Self::File { config, .. } | Self::Inline { config, .. }) = self;
        config
    }

    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::File { path, .. } => Some(path),
            Self::Inline { .. } => None,
        }
    }

    /// Returns `None` for a missing file and for an inline value.
    pub fn version(&self) -> Option<FileVersion> {
        let file = self.path()?.metadata().ok()?;
        Some((
            [file.dev(), file.ino(), file.len()],
            [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()],
        ))
    }

    pub fn read(&self) -> Result<Zeroizing<Vec<u8>>, TlsError> {
        let mut bytes = Zeroizing::new(Vec::new());
        match self {
            Self::File { path, .. } => {
                let read = File::open(path).and_then(|file| {
                    // Growing the buffer would leave copies of the key behind.
                    bytes.reserve(file.metadata()?.len().min(STORE_BYTES_MAX) as usize + 1);
                    file.take(STORE_BYTES_MAX + 1).read_to_end(&mut bytes)
                });
                read.map_err(|error| self.error(format!("cannot be read: {error}")))?;
            }
            Self::Inline { pem, .. } => bytes.extend_from_slice(pem.expose().as_bytes()),
        }
        if bytes.len() as u64 > STORE_BYTES_MAX {
            return Err(self.error(format!("is larger than {} MiB", STORE_BYTES_MAX >> 20)));
        }
        Ok(bytes)
    }

    /// Returns an error whose message is this source's name followed by `predicate`.
    pub fn error(&self, predicate: impl AsRef<str>) -> TlsError {
        let name = self.path().map_or_else(|| "the value".to_owned(), |path| path.display().to_string());
        TlsError::new(self.config(), format!("{name} {}", predicate.as_ref()))
    }

    /// Returns the source's name for a message about another config.
    pub fn name(&self) -> String {
        self.path().map_or_else(|| self.config().to_owned(), |path| path.display().to_string())
    }

    /// Converts an error from opening this source with `password`.
    pub fn explain(&self, error: StoreError, password: &Password) -> TlsError {
        let message = match (error, &password.value) {
            (StoreError::WrongPassword, None) => format!("is not set, but {} needs a password", self.name()),
            (StoreError::WrongPassword, _) => format!("wrong password for {}, or it is corrupt", self.name()),
            (other, _) => return self.error(other.to_string()),
        };
        TlsError::new(password.config, message)
    }
}
