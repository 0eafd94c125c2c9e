//! What the tasks of remote replication have in common: the store, the configs, the limits, and whether to upload.
//!
//! The memory limits derive from the tier's budget, and the client is the tier's. The calls have their own counters,
//! because a failed listing of `_wal/` must not report the tier as unavailable.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use ottla_metadata::MetadataImage;
use ottla_model::NodeId;
use ottla_record::crc::crc32c;
use ottla_remote_log::Monitor;
use ottla_replication::{DirectCause, ObjectName};
use ottla_runtime::workers::Workers;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use super::counters::Transfers;
use super::settings::Settings;
use crate::broker::context::BrokerContext;
use crate::broker::tiering::StoreAccess;
use crate::counters::Usage;

/// The most uploads of a broker in flight. Stores throttle a client that sends too many requests.
pub(super) const UPLOADS_MAX: usize = 32;
/// The most reads of a broker in flight.
const READS_MAX: usize = 128;

pub struct Shared {
    pub(super) broker: Arc<BrokerContext>,
    /// The tier's client. These calls are counted apart from the tier's.
    pub store: Arc<Monitor>,
    /// The value of Fetch's tag 10000, which is never 0.
    pub store_hash: i64,
    /// The start of the keys of the cluster's objects. It ends in a slash.
    pub(super) prefix: String,
    pub(super) workers: Arc<Workers>,
    settings: ArcSwap<Settings>,
    pub(super) settings_changed: Notify,
    /// Why records are released without an upload, if they are.
    bypass: Mutex<Option<DirectCause>>,
    bypass_changed: Notify,
    /// Whether this process may have written an object.
    pub(super) has_written: AtomicBool,
    upload_slots: Semaphore,
    /// One permit for each byte.
    upload_memory: Semaphore,
    pub(super) read_slots: Semaphore,
    /// The bytes of the downloads that have not been appended yet.
    pub(super) download_bytes: AtomicUsize,
    pub uploads: Mutex<Transfers>,
    pub downloads: Mutex<Transfers>,
}

impl Shared {
    pub(super) fn new(broker: Arc<BrokerContext>, StoreAccess { store, workers }: StoreAccess) -> Self {
        let location = broker.config.store.as_ref().expect("invariant: an open store has a location");
        let settings = Settings::of(&broker, &broker.image());
        Self {
            store: Monitor::new(store),
            // Without the endpoint, which may differ between zones.
            store_hash: 1 << 32 | i64::from(crc32c(location.to_string().as_bytes())),
            prefix: format!("{}_wal/{}/", location.prefix(), broker.cluster_id),
            workers,
            settings: ArcSwap::from_pointee(settings),
            settings_changed: Notify::new(),
            bypass: Mutex::default(),
            bypass_changed: Notify::new(),
            has_written: AtomicBool::default(),
            upload_slots: Semaphore::new(UPLOADS_MAX),
            upload_memory: Semaphore::new(settings.memory_bytes),
            read_slots: Semaphore::new(READS_MAX),
            download_bytes: AtomicUsize::default(),
            uploads: Mutex::default(),
            downloads: Mutex::default(),
            broker,
        }
    }

    pub fn settings(&self) -> Settings {
        **self.settings.load()
    }

    pub(super) fn apply_configs(&self, image: &MetadataImage) {
        let settings = Settings::of(&self.broker, image);
        if *self.settings.swap(Arc::new(settings)) != settings {
            self.settings_changed.notify_one();
        }
    }

    pub(super) fn key(&self, broker: NodeId, object: ObjectName) -> String {
        format!("{}{broker}/{object}", self.prefix)
    }

    /// Waits until an upload of `bytes` fits into the limits, and returns its permits.
    pub(super) async fn admit_upload(&self, bytes: usize) -> impl Sized + '_ {
        // The semaphores are never closed. A single batch may exceed the limit, and then takes all of it.
        let slot = self.upload_slots.acquire().await;
        (slot, self.upload_memory.acquire_many(bytes.min(self.settings().memory_bytes) as u32).await)
    }

    /// Returns false from an upload that has failed or timed out until the store has passed a trial.
    pub fn is_store_available(&self) -> bool {
        self.bypass() != Some(DirectCause::StoreUnavailable)
    }

    /// Returns the memory of the uploads in flight, and its limit.
    pub fn upload_usage(&self) -> Usage {
        let limit = self.settings().memory_bytes;
        (limit - self.upload_memory.available_permits(), limit)
    }

    /// Returns the memory of the downloads that have not been appended, and its limit.
    pub fn download_usage(&self) -> Usage {
        (self.download_bytes.load(Ordering::Relaxed), self.settings().memory_bytes)
    }

    pub(super) fn bypass(&self) -> Option<DirectCause> {
        *self.bypass.lock()
    }

    /// Starts or ends the bypass of the store. That of a shutdown never ends.
    pub(super) fn set_bypass(&self, cause: Option<DirectCause>) {
        let mut bypass = self.bypass.lock();
        if *bypass != Some(DirectCause::Shutdown) {
            *bypass = cause;
        }
        drop(bypass);
        self.bypass_changed.notify_waiters();
    }

    /// Waits until the store is bypassed, and returns the cause.
    pub(super) async fn bypassed(&self) -> DirectCause {
        loop {
            let changed = pin!(self.bypass_changed.notified());
            match self.bypass() {
                Some(cause) => return cause,
                None => changed.await,
            }
        }
    }
}
