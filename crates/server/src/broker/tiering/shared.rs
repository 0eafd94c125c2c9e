//! What the tasks of tiering have in common.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ottla_commit_log::StorageError;
use ottla_metadata::configs::ownership::Receipts;
use ottla_metadata::configs::{AlterOperation, BrokerKey, TopicKey};
use ottla_metadata::{MetadataImage, broker_key};
use ottla_model::{ConfigResourceType, ErrorCode, Offset, TopicPartition, Uuid};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_remote_log::{RemoteConfig, RemoteError, RemoteStorage};
use ottla_rpc::RpcNetwork;
use ottla_runtime::workers::Workers;
use ottla_store::{PART_BYTES, Store, StoreError, StoreErrorKind};
use ottla_tier::{METADATA_TOPIC, PartitionId, RemoteSegment};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::metadata_topic::{MetadataError, MetadataTopic};
use super::ownership::{Doubt, Ownership};
use crate::broker::context::BrokerContext;
use crate::broker::context::auto_topics::AutoTopics;
use crate::broker::partition::{PartitionHandle, Partitions};
use crate::broker::peers::PeerClient;
use crate::broker::producer::checked;
use crate::config::TieringConfig;
use crate::metadata::MetadataHandle;

/// The most deletions of objects in flight. It leaves half of a directory store's threads to copies and reads.
const DELETION_REQUESTS_MAX: usize = 16;
/// The most folders that new leaders list at once.
const COMPARISONS_MAX: usize = 8;
/// The most folders that are searched for missing segments at once. No new leader waits for those.
const LISTINGS_MAX: usize = 4;
/// The time between two checks of the store, unless `remote.log.manager.task.interval.ms` is shorter.
const STORE_TICK: Duration = Duration::from_secs(5);
/// How long a broker waits for its image to reach an offset that another broker has written into the store.
const IMAGE_LAG_MAX: Duration = Duration::from_secs(1);
const IMAGE_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Shared {
    pub broker: Arc<BrokerContext>,
    pub config: TieringConfig,
    pub partitions: Arc<Partitions>,
    pub peers: Arc<PeerClient>,
    pub storage: Arc<RemoteStorage>,
    pub ownership: Ownership,
    /// Whether the first check of the store has ended.
    pub is_store_checked: AtomicBool,
    pub metadata: MetadataTopic,
    pub tasks: Arc<Workers>,
    /// The uploads that may run at once.
    pub copies: Semaphore,
    /// The copies that leaders have given up before trying to record them as finished.
    pub abandoned: Mutex<Vec<Arc<RemoteSegment>>>,
    pub deletion_batches: Semaphore,
    pub deletion_requests: Semaphore,
    pub comparisons: Semaphore,
    pub listings: Semaphore,
    pub images: MetadataHandle,
    /// Held while this broker changes its receipts.
    receipts: tokio::sync::Mutex<()>,
}

/// A proof that the image was current at some moment: it had every change that was committed before then.
#[derive(Clone, Copy)]
pub struct CurrentImage(());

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
    #[error("cannot use the store: {0}")]
    Unconfirmed(#[from] Doubt),
    #[error("the store is unavailable")]
    Outage,
    #[error("{0}")]
    Damaged(String),
    #[error(
        "the offsets {first} to {last} are neither on this broker nor listed in {METADATA_TOPIC}, {cause}. The replica \
         keeps all its records. Run `ottla tier rebuild` to list the store's segments again, or delete the records \
         below offset {} to give them up",
        *last + 1
    )]
    Hole { first: Offset, last: Offset, cause: &'static str },
    #[error(
        "its log conflicts with the store's, so it accepts no writes and keeps both. Run `ottla tier rebuild {topic}:\
         {index}` to see the two, and to decide"
    )]
    Conflict { topic: Arc<str>, index: i32 },
    #[error("the follower needs the segment before offset {offset} to start there, but {cause}. {remedy}")]
    FollowerBlocked { offset: Offset, cause: Arc<str>, remedy: String },
    #[error(
        "the leader must continue after the tier's last segment, but {cause}. Put the objects back, or run `ottla tier \
         rebuild {topic}:{index} --keep tier` to continue without them"
    )]
    LeaderBlocked { topic: Arc<str>, index: i32, cause: Arc<str> },
    #[error("its log is lost, and only the store can show where it ended")]
    LostLog,
    #[error("its log cannot be compared with the tier until the store and {METADATA_TOPIC} can be read")]
    Uncompared,
    #[error("{0}")]
    Refused(String),
    #[error(
        "this broker's store lacks an object of the segment {0}, so its local records are kept. Check that all \
         brokers have the same store, and that nothing else deletes objects there"
    )]
    NotInStore(String),
    #[error("{0} is running with this store. Stop it, or give this cluster a copy of the store")]
    InUse(String),
    #[error("cannot record the store's owner in the cluster metadata: {0}")]
    Unrecorded(String),
    #[error("the partition's leader returned {0}")]
    Partition(ErrorCode),
    #[error("cannot confirm with the controller that the cluster metadata is current")]
    StaleImage,
    #[error("no remote segment of the leader's log has offset {0}")]
    NoSegment(Offset),
}

impl TierError {
    /// Returns whether the store denies a listing. Tiering works without that right.
    pub fn is_denied_listing(&self) -> bool {
        matches!(self, Self::Store(error) if error.kind == StoreErrorKind::Denied && error.action == "list")
    }

    /// Returns the code for an operator's request.
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Partition(error) => *error,
            Self::InUse(_) | Self::Refused(_) => ErrorCode::PolicyViolation,
            Self::Metadata(_) | Self::StaleImage => ErrorCode::ReplicaNotAvailable,
            _ => ErrorCode::KafkaStorageError,
        }
    }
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
        let pool = |key: BrokerKey<i32>| layers.get(key) as usize;
        // Each upload holds two parts in memory. Limit the uploads so that together they need no more memory than the
        // cache.
        let copies = pool(broker_key!("remote.log.manager.copier.thread.pool.size"))
            .min(cache_bytes / (2 * PART_BYTES));
        let deletions = pool(broker_key!("remote.log.manager.expiration.thread.pool.size"));
        let storage = RemoteStorage::new(store, remote, tasks.handle());
        let shared = Self {
            ownership: Ownership::new(broker.clone(), storage.clone()),
            storage,
            is_store_checked: AtomicBool::default(),
            receipts: Default::default(),
            metadata: MetadataTopic::new(
                broker.clone(),
                partitions.clone(),
                peers.clone(),
                auto_topics,
                images.clone(),
            ),
            copies: Semaphore::new(copies.max(1)),
            abandoned: Mutex::default(),
            deletion_batches: Semaphore::new(deletions),
            deletion_requests: Semaphore::new(DELETION_REQUESTS_MAX),
            comparisons: Semaphore::new(COMPARISONS_MAX),
            listings: Semaphore::new(LISTINGS_MAX),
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
        let rate = |key: BrokerKey<i64>| layers.get(key) as u64;
        self.storage.set_rates(
            rate(broker_key!("remote.log.manager.copy.max.bytes.per.second")),
            rate(broker_key!("remote.log.manager.fetch.max.bytes.per.second")),
        );
    }

    pub fn store_tick(&self) -> Duration {
        self.config.task_interval.min(STORE_TICK)
    }

    /// Returns the value of a boolean config of a topic.
    pub fn topic_flag(&self, topic: &str, key: TopicKey<bool>) -> bool {
        let image = self.broker.image();
        self.broker.layers_of(&image).of_topic(&image.configs.topic(topic)).get(key)
    }

    /// Sets or deletes one of the [configs that name the store's owner](ottla_metadata::configs::ownership). Returns
    /// when the image has the outcome, also that of another broker's attempt.
    pub async fn set_hidden_config(&self, name: &str, value: Option<String>) -> Result<(), TierError> {
        let operation = if value.is_some() { AlterOperation::Set } else { AlterOperation::Delete };
        let config = AlterableConfig {
            name: name.into(),
            config_operation: operation as i8,
            value: value.map(Into::into),
        };
        let resource = AlterConfigsResource {
            resource_type: ConfigResourceType::Broker as i8,
            configs: vec![config],
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let response = self.broker.controller.incremental_alter_configs(request).await;
        let response = response.map_err(|error| TierError::Unrecorded(error.to_string()))?;
        // This wait fails without the right to describe the quorum. That is harmless, because the caller's next attempt
        // finds the new image.
        let _ = self.await_committed().await;
        match response.responses.first().map(|it| checked(it.error_code)) {
            Some(Ok(())) => Ok(()),
            Some(Err(ErrorCode::ClusterAuthorizationFailed)) => Err(TierError::Unrecorded(
                "the brokers' principal needs ALTER_CONFIGS on the cluster while the controller is Apache Kafka or \
                 an earlier version"
                    .to_owned(),
            )),
            Some(Err(error)) => Err(TierError::Unrecorded(error.to_string())),
            None => Err(TierError::Unrecorded("the controller returned no result".to_owned())),
        }
    }

    /// Records a receipt of this broker with the metadata offset `offset`, unless the image has it.
    pub async fn record_receipt(&self, id: Uuid, offset: Offset) -> Result<(), TierError> {
        let (_turn, broker) = (self.receipts.lock().await, self.broker.node_id);
        let receipts = self.broker.image().configs.receipts(broker);
        if receipts.has(offset, id) == Some(true) {
            return Ok(());
        }
        self.set_hidden_config(&Receipts::name(broker), Some(receipts.with(offset, id))).await
    }

    /// Waits until the image has reached `offset`, or is known to be current without that.
    pub async fn await_image(&self, offset: Offset) -> Result<(), TierError> {
        match timeout(IMAGE_LAG_MAX, self.images.wait_for(offset)).await {
            Ok(()) => Ok(()),
            Err(_) => self.await_current_image().await.map(drop),
        }
    }

    /// Waits until the image has every change that was committed before the call. An older one may lack a new topic or
    /// its tiering, whose segments would then look like garbage.
    pub async fn await_current_image(&self) -> Result<CurrentImage, TierError> {
        // First wait until a replaced controller must have stepped down, which takes one and a half fetch timeouts. The
        // response below then comes from a current controller.
        sleep(Duration::from_millis(self.broker.config.quorum.fetch_timeout_ms.max(0) as u64 * 3 / 2)).await;
        self.await_committed().await.map(CurrentImage)
    }

    /// Waits until the image has everything that the controller reports as committed. That controller may just have
    /// been replaced, so the image can still lack its successor's changes.
    pub async fn await_committed(&self) -> Result<(), TierError> {
        let last = self.broker.controller.last_offset().await.ok_or(TierError::StaleImage)?;
        let _ = timeout(IMAGE_TIMEOUT, self.images.wait_for(last)).await;
        if self.images.offset() >= last { Ok(()) } else { Err(TierError::StaleImage) }
    }
}

/// Returns the remedy for objects that are lost, whose last offset precedes `end`.
pub fn remedy_for_lost_objects(partition: &TopicPartition, end: Offset) -> String {
    let TopicPartition { topic, partition: index } = partition;
    format!(
        "Put the objects back, or give up those and all earlier records with `ottla records delete {topic}:{index} \
         --before {end}`"
    )
}

pub fn partition_id(handle: &PartitionHandle) -> PartitionId {
    PartitionId { topic_id: handle.topic_id, index: handle.name.partition }
}
