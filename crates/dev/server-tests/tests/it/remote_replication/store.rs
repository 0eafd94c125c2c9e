//! A store in memory whose reads and writes of replicated records can be held, failed or corrupted.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_store::{BoxFuture, MemoryStore, Parts, Store, StoreError, StoreErrorKind};
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Behaviour {
    #[default]
    Work,
    /// Calls wait until the behaviour changes.
    Hang,
    /// As `Hang`, but only for a write of more than this many bytes.
    HangAbove(usize),
    Fail,
    /// A read finds no object, or a write is acknowledged without storing one.
    Lose,
    /// A read returns its byte at this index with one bit changed.
    Flip(usize),
    /// A read lacks its last byte.
    Truncate,
}

/// The reads or the writes.
#[derive(Debug, Default)]
pub struct Calls {
    behaviour: watch::Sender<Behaviour>,
    /// The bytes that each call has carried to the store.
    sizes: Mutex<Vec<usize>>,
}

#[derive(Debug, Default)]
pub struct FaultyStore {
    pub objects: MemoryStore,
    pub reads: Calls,
    pub writes: Calls,
}

impl Calls {
    pub fn set(&self, behaviour: Behaviour) {
        self.behaviour.send_replace(behaviour);
    }

    pub fn started(&self) -> usize {
        self.sizes().len()
    }

    pub fn sizes(&self) -> Vec<usize> {
        self.sizes.lock().clone()
    }

    /// Returns the behaviour for a call that neither hangs nor fails.
    async fn begin(&self, action: &'static str, key: &str, size: usize) -> Result<Behaviour, StoreError> {
        if !key.contains("_wal/") {
            return Ok(Behaviour::Work);
        }
        self.sizes.lock().push(size);
        let hangs = |it| matches!(it, Behaviour::HangAbove(limit) if size > limit) || it == Behaviour::Hang;
        let behaviour = *self.behaviour.subscribe().wait_for(|it| !hangs(*it)).await.unwrap();
        let error =
            StoreError { kind: StoreErrorKind::Unavailable, action, key: key.into(), cause: "503".into() };
        if behaviour == Behaviour::Fail { Err(error) } else { Ok(behaviour) }
    }
}

impl FaultyStore {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Returns the keys of remote replication.
    pub fn keys(&self) -> Vec<String> {
        self.objects.keys().into_iter().filter(|key| key.contains("_wal/")).collect()
    }
}

impl Store for FaultyStore {
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        Box::pin(async move {
            let behaviour = self.reads.begin("read", key, 0).await?;
            let key = if behaviour == Behaviour::Lose { "missing" } else { key };
            let mut bytes = self.objects.get(key, range).await?.to_vec();
            match behaviour {
                Behaviour::Flip(index) => bytes[index] ^= 1,
                Behaviour::Truncate => _ = bytes.pop(),
                _ => {}
            }
            Ok(bytes.into())
        })
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            match self.writes.begin("write", key, bytes.len()).await? {
                Behaviour::Lose => Ok(()),
                _ => self.objects.put(key, bytes).await,
            }
        })
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.objects.put_parts(key, size, parts)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        self.objects.delete(key)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        self.objects.list(prefix)
    }
}
