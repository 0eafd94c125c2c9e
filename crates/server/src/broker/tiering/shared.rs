//! What the tasks of tiering have in common, and the deletion of segments, which several of them do.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::StorageError;
use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Offset};
use ottla_remote_log::{RemoteConfig, RemoteError, RemoteStorage};
use ottla_rpc::RpcNetwork;
use ottla_runtime::workers::Workers;
use ottla_store::{PART_BYTES, Store, StoreError};
use ottla_tier::{PartitionId, RemoteSegment, SegmentState};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::metadata_topic::{MetadataError, MetadataTopic};
use crate::broker::auto_topics::AutoTopics;
use crate::broker::context::BrokerContext;
use crate::broker::partition::{PartitionHandle, Partitions};
use crate::broker::peers::PeerClient;
use crate::config::TieringConfig;
use crate::metadata::MetadataHandle;

/// The most segments whose deletion shares a batch of records.
const DELETIONS_PER_BATCH: usize = 64;
const IMAGE_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Shared {
    pub broker: Arc<BrokerContext>,
    pub config: TieringConfig,
    pub partitions: Arc<Partitions>,
    pub peers: Arc<PeerClient>,
    pub storage: Arc<RemoteStorage>,
    pub metadata: MetadataTopic,
    pub tasks: Arc<Workers>,
    /// The uploads that may run at once.
    pub copies: Semaphore,
    /// The copies that leaders have given up, each with whether its objects are complete.
    pub abandoned: Mutex<Vec<(Arc<RemoteSegment>, bool)>>,
    deletions: Semaphore,
    images: MetadataHandle,
}

/// Why a step of tiering failed. All steps are retried.
#[derive(Debug, thiserror::Error)]
pub enum TierError {
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the partition's leader returned {0}")]
    Partition(ErrorCode),
    #[error("cannot confirm with the controller that the cluster metadata is current")]
    StaleImage,
    #[error("no remote segment of the leader's log has offset {0}")]
    NoSegment(Offset),
}

impl From<ErrorCode> for TierError {
    fn from(error: ErrorCode) -> Self {
        Self::Partition(error)
    }
}

impl Shared {
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        network: Arc<RpcNetwork>,
        auto_topics: AutoTopics,
        (store, tasks, images): (Arc<dyn Store>, Arc<Workers>, MetadataHandle),
    ) -> Arc<Self> {
        let configs = broker.config.tiering.clone().zip(broker.config.store.as_ref());
        let (config, location) = configs.expect("invariant: a broker that tiers has a store");
        let cache_bytes = broker.config.resources.budgets().remote_cache as usize;
        let remote = RemoteConfig {
            prefix: location.prefix().to_owned(),
            chunk_bytes: location.chunk_bytes(),
            cache_bytes,
        };
        let peers = Arc::new(PeerClient::for_purpose(&broker, network, "tiering"));
        let layers = broker.layers();
        let pool = |name| layers.broker(name).and_then(|it| it.as_i64()).unwrap_or(1).max(1) as usize;
        // An upload holds two parts, and all of them together no more memory than the cache.
        let copies = pool("remote.log.manager.copier.thread.pool.size").min(cache_bytes / (2 * PART_BYTES));
        let shared = Self {
            storage: RemoteStorage::new(store, remote, tasks.handle()),
            metadata: MetadataTopic::new(broker.clone(), partitions.clone(), peers.clone(), auto_topics),
            copies: Semaphore::new(copies.max(1)),
            abandoned: Mutex::default(),
            deletions: Semaphore::new(pool("remote.log.manager.expiration.thread.pool.size")),
            broker,
            config,
            partitions,
            peers,
            tasks,
            images,
        };
        shared.apply_configs(&shared.broker.image());
        Arc::new(shared)
    }

    pub fn apply_configs(&self, image: &MetadataImage) {
        let layers = self.broker.layers_of(image);
        let rate = |name| layers.broker(name).and_then(|it| it.as_i64()).unwrap_or(i64::MAX) as u64;
        self.storage.set_rates(
            rate("remote.log.manager.copy.max.bytes.per.second"),
            rate("remote.log.manager.fetch.max.bytes.per.second"),
        );
    }

    /// Deletes segments of one partition, in order, and records each step.
    pub async fn delete(&self, segments: &[Arc<RemoteSegment>]) -> Result<(), TierError> {
        for segments in segments.chunks(DELETIONS_PER_BATCH) {
            // The semaphore is never closed.
            let _permit = self.deletions.acquire().await;
            self.metadata.advance(segments, SegmentState::DeleteStarted).await?;
            for segment in segments {
                self.storage.delete(segment).await?;
            }
            self.metadata.advance(segments, SegmentState::DeleteFinished).await?;
        }
        Ok(())
    }

    /// Waits until the image has every change that was committed before the call. An older one may lack a new topic or
    /// its tiering, whose segments would then look like garbage.
    pub async fn await_current_image(&self) -> Result<(), TierError> {
        // A replaced controller notices that within one and a half fetch timeouts.
        sleep(Duration::from_millis(self.broker.config.quorum.fetch_timeout_ms.max(0) as u64 * 3 / 2)).await;
        let last = self.broker.controller.last_offset().await.ok_or(TierError::StaleImage)?;
        let _ = timeout(IMAGE_TIMEOUT, self.images.wait_for(last)).await;
        if self.images.offset() >= last { Ok(()) } else { Err(TierError::StaleImage) }
    }
}

pub fn partition_id(handle: &PartitionHandle) -> PartitionId {
    PartitionId { topic_id: handle.topic_id, index: handle.name.partition }
}
