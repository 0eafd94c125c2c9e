//! A directory as a store, usually on a shared file system.
//!
//! The work is done by [`files`] on tokio's blocking threads. A step that misses its deadline keeps its thread until
//! the file system returns, so the number of those threads is limited.

mod files;

use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_transport::Blocking;

use self::files::{Root, Staged};
use crate::call::{Call, part_ranges, parts_of};
use crate::location::{check_prefix, parse_key};
use crate::store::{BoxFuture, Parts, Store, StoreError, StoreErrorKind};

/// The time for one step, such as a read or the write of one part.
const DEADLINE: Duration = Duration::from_secs(30);
/// The most threads that a hanging file system can block.
const STEPS_IN_FLIGHT_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct DirectoryStore {
    root: Arc<Root>,
    threads: Blocking,
}

impl DirectoryStore {
    /// Opens the store. Its root may be missing, but neither the root nor one of its ancestors may be a file.
    pub fn open(root: &Path) -> Result<Self, String> {
        if let Some(file) = root.ancestors().find(|path| path.exists()).filter(|path| !path.is_dir()) {
            return Err(format!("{} is not a directory", file.display()));
        }
        Ok(Self { root: Arc::new(Root::new(root)), threads: Blocking::new(STEPS_IN_FLIGHT_MAX) })
    }

    /// Runs `work` with the root and the call's key on a blocking thread.
    async fn step<T: Send + 'static>(
        &self,
        call: Call<'_>,
        work: impl FnOnce(&Root, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (root, key) = (Arc::clone(&self.root), call.key.to_owned());
        let run = async { self.threads.run(move || work(&root, &key)).await.map_err(io::Error::other)? };
        match tokio::time::timeout(DEADLINE, run).await {
            Ok(outcome) => outcome.map_err(|error| match error.kind() {
                io::ErrorKind::PermissionDenied => call.error(StoreErrorKind::Denied, error),
                _ => call.unavailable(error),
            }),
            Err(_) => {
                Err(call.unavailable(format_args!("the file system did not respond within {DEADLINE:?}")))
            }
        }
    }

    async fn write(&self, call: Call<'_>, size: u64, parts: &Parts<'_>) -> Result<(), StoreError> {
        check_key(call)?;
        let mut staged = self.step(call, Root::stage).await?;
        for range in part_ranges(size) {
            let is_last = range.end == size;
            let part = match call.read_part(parts, range).await {
                Ok(part) => part,
                Err(error) => {
                    let _ = self.step(call, |root, _| root.discard(staged)).await;
                    return Err(error);
                }
            };
            staged = self.step(call, move |root, _| append(root, staged, &part, is_last)).await?;
        }
        self.step(call, |root, key| root.publish(staged, key)).await
    }
}

/// Writes one part. All but the last are synced at once, so that the final sync fits into one deadline too.
fn append(root: &Root, mut staged: Staged, part: &[u8], is_last: bool) -> io::Result<Staged> {
    let written =
        staged.file.write_all(part).and_then(|()| if is_last { Ok(()) } else { staged.file.sync_data() });
    if let Err(error) = written {
        let _ = root.discard(staged);
        return Err(error);
    }
    Ok(staged)
}

impl Store for DirectoryStore {
    fn create(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let name = self.root.path().display().to_string();
            self.step(Call::write(&name), |root, _| root.create()).await
        })
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        let call = Call::read(key);
        Box::pin(async move {
            check_key(call)?;
            let wanted = range.clone();
            let found = self.step(call, move |root, key| root.read(key, wanted)).await?;
            let (size, bytes) = found.ok_or_else(|| call.no_object())?;
            range.map_or(Ok(()), |range| call.check_range(&range, size))?;
            Ok(bytes.into())
        })
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.write(Call::write(key), bytes.len() as u64, &parts_of(bytes)).await })
    }

    fn put_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        let call = Call::write(key);
        Box::pin(async move {
            check_key(call)?;
            let write = move |root: &Root, key: &str| {
                root.publish_new(append(root, root.stage(key)?, &bytes, true)?, key)
            };
            if self.step(call, write).await? { Ok(()) } else { Err(call.exists()) }
        })
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.write(Call::write(key), size, parts))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        let call = Call::delete(key);
        Box::pin(async move {
            check_key(call)?;
            self.step(call, Root::delete).await
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        let call = Call::list(prefix);
        Box::pin(async move {
            check_prefix(prefix).map_err(|cause| call.unavailable(cause))?;
            // One step for each directory, because a large tree takes longer than one deadline.
            let mut pending = vec![prefix.rfind('/').map_or("", |slash| &prefix[..=slash]).to_owned()];
            let mut objects = Vec::new();
            while let Some(directory) = pending.pop() {
                let listing = self.step(call, move |root, prefix| root.list(&directory, prefix)).await?;
                objects.extend(listing.objects.into_iter().filter(|(key, _)| parse_key(key).is_ok()));
                pending.extend(listing.directories);
            }
            objects.sort_unstable();
            Ok(objects)
        })
    }
}

fn check_key(call: Call<'_>) -> Result<(), StoreError> {
    parse_key(call.key).map_err(|cause| call.unavailable(cause))?;
    match files::staged_object(call.key) {
        Some(_) => {
            Err(call.unavailable("a key that ends in # and digits is reserved for uploads in progress"))
        }
        None => Ok(()),
    }
}
