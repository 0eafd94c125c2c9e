//! Tests of a coordinator whose partition changes leaders.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::{
    Disk, Disposition, FileCache, LogConfig, LogContext, LogDir, OpenMode, SimDisk, TailBudget,
};
use ottla_coordinator::group::{CoordinatorConfig, GroupCoordinator, Request, Response};
use ottla_coordinator::{
    Actions, ClientContext, DecodeRecordError, Event, ImageUpdate, Replayed, StateMachine, TransactionResult,
};
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance};
use ottla_model::{
    ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, Now, Offset, PartitionEpoch, ProducerId,
    TopicPartition, Uuid,
};
use ottla_protocol::Str;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::records::metadata::{MetadataRecord, PartitionRecord, TopicRecord};
use ottla_record::Compression;
use ottla_record::validate::ProduceRules;
use ottla_replication::Registration;
use ottla_server::broker::context::SharedImage;
use ottla_server::broker::coordinators::coordinator_runtime::{CoordinatorRuntime, RuntimeConfig};
use ottla_server::broker::leadership::{LeadershipListener, ReplicaRole};
use ottla_server::broker::partition::{DirSync, Partition, PartitionHandle, Shard};
use ottla_server::internals::replay_log;
use tokio::time::timeout;

use crate::internals::broker::partition::replica::{handle_of, replica_context};

const SELF: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// A write timeout for tests in which no write should time out.
const LONG_TIMEOUT_MS: i64 = 600_000;

fn runtime<M: StateMachine>(
    machine: M::Config,
    write_timeout_ms: i64,
    image: SharedImage,
) -> CoordinatorRuntime<M> {
    let config = RuntimeConfig {
        topic: "__consumer_offsets",
        partitions: 1,
        compression: Compression::NONE,
        load_buffer_bytes: 1 << 20,
        commit_timeout: Duration::from_millis(write_timeout_ms as u64),
    };
    CoordinatorRuntime::new(config, machine, image, None)
}

struct Host {
    groups: Arc<CoordinatorRuntime<GroupCoordinator>>,
    partition: Arc<PartitionHandle>,
    image: SharedImage,
}

impl Host {
    async fn new(write_timeout_ms: i64) -> Self {
        let files = FileCache::new(Arc::new(SimDisk::new()), 16);
        let dir = LogDir::open(LogContext { files, tails: TailBudget::new(1 << 20) }, "/data").unwrap();
        let name = TopicPartition::new("__consumer_offsets", 0);
        let log = dir.create_log(&name, Uuid::ONE, LogConfig::default(), Millis(1)).unwrap();
        let shard = Shard::new();
        let owner = Arc::clone(&shard);
        let context = replica_context();
        let place = (Uuid::ONE, DirSync::new(None));
        let rules = ProduceRules::default();
        let make = move |slot| Partition::new(log, Uuid::ONE, true, rules, (owner, slot), place, context);
        let partition = shard.run(move |state| {
            let slot = state.add(make);
            Arc::clone(&state.partition(slot).unwrap().handle)
        });
        let machine = CoordinatorConfig { write_timeout_ms, ..Default::default() };
        let image = SharedImage::default();
        let groups = Arc::new(runtime(machine, write_timeout_ms, Arc::clone(&image)));
        Self { groups, partition: partition.await, image }
    }

    /// Shows clients an image in which `leader` leads the partition, without telling the coordinators.
    fn publish(&self, leader: NodeId, offset: i64) -> Arc<MetadataImage> {
        let (topic_id, replicas, leader) = (Uuid::from_u128(77), vec![SELF.0, OTHER.0], leader.0);
        let directories = vec![Uuid::from_u128(1001), Uuid::from_u128(1002)];
        let records: [MetadataRecord; 2] = [
            TopicRecord { name: Str::from("__consumer_offsets"), topic_id }.into(),
            PartitionRecord {
                partition_id: 0,
                topic_id,
                replicas,
                isr: vec![leader],
                leader,
                directories,
                ..Default::default()
            }
            .into(),
        ];
        let mut delta = MetadataDelta::new(&MetadataImage::default());
        records.iter().for_each(|record| delta.replay(record).unwrap());
        self.image.store(Arc::new(delta.apply(Provenance { offset: Offset(offset), ..Provenance::NONE })));
        self.image.load_full()
    }

    /// Returns the number of coordinators that respond to ListGroups.
    async fn listing_count(&self) -> Result<usize, ErrorCode> {
        let request = || Request::ListGroups(Default::default());
        Ok(self.groups.request_all(SELF, &ClientContext::default(), request).await?.len())
    }

    /// Applies a registration with `leader` to the partition in its shard.
    async fn apply(&self, leader: NodeId, epoch: i32, partition_epoch: i32, isr: &[NodeId]) {
        let registration = Registration {
            replicas: vec![SELF, OTHER],
            isr: isr.to_vec(),
            leader,
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: PartitionEpoch(partition_epoch),
        };
        let slot = self.partition.slot;
        let apply = move |state: &mut ottla_server::broker::partition::ShardState| {
            state.partition(slot).unwrap().apply(&registration, Monotonic(1));
        };
        self.partition.shard.run(apply).await;
    }

    async fn send(&self, request: Request) -> Result<Response, ErrorCode> {
        self.groups.request("g", ClientContext::default(), request).await
    }

    async fn commit(&self, committed_offset: i64) -> Result<i16, ErrorCode> {
        let partition = OffsetCommitRequestPartition { committed_offset, ..Default::default() };
        let name = Str::from("t");
        let topics =
            vec![OffsetCommitRequestTopic { name, partitions: vec![partition], ..Default::default() }];
        let group_id = Str::from("g");
        let request =
            OffsetCommitRequest { group_id, generation_id_or_member_epoch: -1, topics, ..Default::default() };
        match self.send(Request::OffsetCommit(request)).await? {
            Response::OffsetCommit(response) => Ok(response.topics[0].partitions[0].error_code),
            other => panic!("{other:?}"),
        }
    }

    async fn committed(&self) -> Result<i64, ErrorCode> {
        let group = OffsetFetchRequestGroup { group_id: Str::from("g"), ..Default::default() };
        match self.send(Request::OffsetFetch { group, require_stable: false }).await? {
            Response::OffsetFetch(group) => {
                Ok(group.topics.first().map_or(-1, |topic| topic.partitions[0].committed_offset))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Returns the committed offset once the coordinator has loaded.
    async fn committed_when_loaded(&self) -> i64 {
        when_loaded(async || self.committed().await).await
    }

    /// Returns the ids of all groups.
    async fn list(&self) -> Result<Vec<Str>, ErrorCode> {
        let request = || Request::ListGroups(Default::default());
        let mut responses = self.groups.request_all(SELF, &ClientContext::default(), request).await?;
        match responses.remove(0) {
            Response::ListGroups(groups) => Ok(groups.into_iter().map(|group| group.group_id).collect()),
            other => panic!("{other:?}"),
        }
    }
}

/// Retries `request` until it returns something other than COORDINATOR_LOAD_IN_PROGRESS.
async fn when_loaded<T>(request: impl AsyncFn() -> Result<T, ErrorCode>) -> T {
    let result = async {
        loop {
            match request().await {
                Err(ErrorCode::CoordinatorLoadInProgress) => tokio::task::yield_now().await,
                result => return result.unwrap(),
            }
        }
    };
    timeout(Duration::from_secs(10), result).await.expect("the coordinator is loaded")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_does_not_expose_uncommitted_state() {
    let host = Arc::new(Host::new(LONG_TIMEOUT_MS).await);
    assert_eq!(host.committed().await, Err(ErrorCode::NotCoordinator));
    host.apply(SELF, 0, 0, &[SELF]).await;
    host.groups.lead(&host.partition, LeaderEpoch(0));
    assert_eq!(host.commit(10).await, Ok(0));

    // The ISR has a second replica that never fetches, so the commit stays pending.
    host.apply(SELF, 1, 1, &[SELF, OTHER]).await;
    assert_eq!(
        host.commit(11).await,
        Ok(ErrorCode::NotCoordinator.code()),
        "the append uses the previous epoch"
    );
    host.groups.lead(&host.partition, LeaderEpoch(1));
    assert_eq!(host.committed().await, Ok(10), "the coordinator survives an epoch bump");
    let client = Arc::clone(&host);
    let waiting = tokio::spawn(async move { client.commit(20).await });
    while host.partition.view().log_end_offset() == host.partition.view().high_watermark() {
        tokio::task::yield_now().await;
    }

    // After another broker was the leader, the coordinator reloads and finds the commit, which may still be truncated.
    host.apply(SELF, 3, 2, &[SELF, OTHER]).await;
    host.groups.lead(&host.partition, LeaderEpoch(3));
    assert_eq!(waiting.await.unwrap(), Ok(ErrorCode::NotCoordinator.code()));
    for _ in 0..100 {
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        assert_eq!(host.committed().await, Err(ErrorCode::CoordinatorLoadInProgress));
    }
    // The other replica leaves the ISR, so the whole local log is committed.
    host.apply(SELF, 3, 3, &[SELF]).await;
    assert_eq!(host.committed_when_loaded().await, 20);

    host.apply(OTHER, 4, 4, &[SELF, OTHER]).await;
    host.groups.clone().on_role(&host.partition, ReplicaRole::Follower(OTHER, LeaderEpoch(4)));
    assert_eq!(host.committed().await, Err(ErrorCode::NotCoordinator));
}

#[tokio::test]
async fn list_waits_while_the_metadata_names_a_coordinator_that_is_about_to_load_or_to_move() {
    let host = Host::new(LONG_TIMEOUT_MS).await;
    let image = &host.publish(SELF, 10);
    assert_eq!(host.listing_count().await, Err(ErrorCode::CoordinatorLoadInProgress));
    host.apply(SELF, 0, 0, &[SELF]).await;
    host.groups.lead(&host.partition, LeaderEpoch(0));
    host.groups.on_image(&ImageUpdate { image, changes: &Default::default(), deleted_topics: &[] });
    assert_eq!(when_loaded(async || host.listing_count().await).await, 1);
    host.publish(SELF, 11);
    assert_eq!(host.listing_count().await, Ok(1), "another change does not matter");

    host.groups.stop();
    assert_eq!(host.listing_count().await, Err(ErrorCode::CoordinatorLoadInProgress));
    host.publish(OTHER, 12);
    assert_eq!(host.listing_count().await, Ok(0));
}

#[tokio::test]
async fn list_does_not_wait_for_a_coordinator_that_cannot_load() {
    let host = Host::new(LONG_TIMEOUT_MS).await;
    let image = &host.publish(SELF, 10);
    host.groups.clone().on_role(&host.partition, ReplicaRole::Unavailable);
    host.groups.on_image(&ImageUpdate { image, changes: &Default::default(), deleted_topics: &[] });
    assert_eq!(host.listing_count().await, Ok(0));
}

/// This happens when a single image both moves the coordinator to this broker and deletes the topic.
#[tokio::test]
async fn a_topic_that_is_deleted_while_a_coordinator_loads_leaves_no_offsets() {
    let host = Host::new(LONG_TIMEOUT_MS).await;
    host.apply(SELF, 0, 0, &[SELF]).await;
    host.groups.lead(&host.partition, LeaderEpoch(0));
    assert_eq!(host.commit(10).await, Ok(0));
    host.apply(SELF, 2, 1, &[SELF]).await;
    host.groups.lead(&host.partition, LeaderEpoch(2));
    let (image, changes) = (&Arc::default(), &Default::default());
    host.groups.on_image(&ImageUpdate { image, changes, deleted_topics: &[("t".into(), Uuid::ZERO)] });
    assert_eq!(host.committed_when_loaded().await, -1);
}

/// With too few in-sync replicas, the log's tail may stay uncommitted for hours.
#[tokio::test]
async fn groups_are_listed_though_the_last_records_are_not_committed() {
    let host = Host::new(1).await;
    host.apply(SELF, 0, 0, &[SELF]).await;
    host.groups.lead(&host.partition, LeaderEpoch(0));
    assert_eq!(host.commit(10).await, Ok(0));
    host.apply(SELF, 1, 1, &[SELF, OTHER]).await;
    host.groups.lead(&host.partition, LeaderEpoch(1));
    host.send(Request::DeleteGroups(vec!["g".into()]))
        .await
        .expect("a response, although the deletion is uncommitted");

    host.apply(SELF, 3, 2, &[SELF, OTHER]).await;
    host.groups.lead(&host.partition, LeaderEpoch(3));
    assert_eq!(when_loaded(async || host.list().await).await, ["g"], "the deletion may still be truncated");
    assert_eq!(host.committed().await, Err(ErrorCode::CoordinatorLoadInProgress));
    host.apply(SELF, 3, 3, &[SELF]).await;
    assert_eq!(host.committed_when_loaded().await, -1);
    assert_eq!(host.list().await, Ok(vec![]));
}

/// The record uses message format 1, like an offset that was committed in 2016 and never updated.
#[tokio::test]
async fn legacy_message_format_is_loaded() {
    let string = |text: &str| [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat();
    let key = [&1i16.to_be_bytes()[..], &string("g"), &string("t"), &0i32.to_be_bytes()].concat();
    let times = [1i64.to_be_bytes(), i64::MAX.to_be_bytes()].concat();
    let value = [&1i16.to_be_bytes()[..], &77i64.to_be_bytes(), &string(""), &times].concat();
    let sized = |bytes: &[u8]| [&(bytes.len() as i32).to_be_bytes(), bytes].concat();
    let body = [&[1, 0][..], &5i64.to_be_bytes(), &sized(&key), &sized(&value)].concat();
    let crc = crc32fast::hash(&body).to_be_bytes();
    let message = [&0i64.to_be_bytes()[..], &sized(&[&crc[..], &body].concat())].concat();

    let disk = SimDisk::new();
    let open = || {
        let files = FileCache::new(Arc::new(disk.clone()), 16);
        LogDir::open(LogContext { files, tails: TailBudget::new(1 << 20) }, "/data").unwrap()
    };
    let dir = open();
    let name = TopicPartition::new("__consumer_offsets", 0);
    dir.create_log(&name, Uuid::ONE, LogConfig::default(), Millis(1)).unwrap().close().unwrap();
    dir.unlock().unwrap();
    let path = "/data/__consumer_offsets-0/00000000000000000000.log";
    disk.open(path.as_ref(), OpenMode::ReadWrite).unwrap().write_all_at(&message, 0).unwrap();
    let mut loaded = open().load_all(1, &|_, _| Disposition::Load(LogConfig::default()), Millis(1)).unwrap();
    let partition = handle_of(loaded.logs.remove(0)).await;

    let mut coordinator = GroupCoordinator::new(CoordinatorConfig::default(), 0);
    let end = partition.view().log_end_offset();
    replay_log(&partition, end, 1000, &mut coordinator, || true).unwrap();
    assert_eq!((end, coordinator.counts().offsets), (Offset(1), 1));
}

/// A machine whose requests are closures, each with its prediction. It responds with their results.
struct Closures;

type Closure = Box<dyn FnOnce() -> bool + Send>;

impl StateMachine for Closures {
    const NAME: &'static str = "test coordinator";

    type Config = ();
    type Request = (bool, Closure);
    type Response = bool;

    fn empty((): &(), _: u64) -> Self {
        Self
    }

    fn replay(
        &mut self,
        _: Offset,
        _: Option<ProducerId>,
        _: &Bytes,
        _: Option<&Bytes>,
    ) -> Result<Replayed, DecodeRecordError> {
        Ok(Replayed::Applied)
    }

    fn replay_marker(&mut self, _: ProducerId, _: TransactionResult) {}

    fn on_loaded(&mut self, _: Now, _: &Arc<MetadataImage>) -> Actions<bool> {
        Actions::default()
    }

    fn on_image(&mut self, _: Now, _: &ImageUpdate<'_>) -> Actions<bool> {
        Actions::default()
    }

    fn may_take_long(&self, _: Now, event: &Event<Self::Request>) -> bool {
        matches!(event, Event::Request { request: (true, _), .. })
    }

    fn step(&mut self, _: Now, event: Event<Self::Request>) -> Actions<bool> {
        let Event::Request { ticket, request: (_, closure), .. } = event else { return Actions::default() };
        Actions { replies: vec![(ticket, closure())], ..Default::default() }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        None
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_during_a_long_step_and_while_a_request_waits_for_it() {
    let partition = Host::new(LONG_TIMEOUT_MS).await.partition;
    let coordinators = Arc::new(runtime::<Closures>((), LONG_TIMEOUT_MS, Arc::default()));
    coordinators.lead(&partition, LeaderEpoch(0));
    let (same, (sender, received)) = (Arc::clone(&coordinators), mpsc::channel());
    // The step ends when a third task has run on the only worker, after a second one has sent a request.
    let long: Closure = Box::new(move || {
        tokio::spawn(async move {
            tokio::spawn(async move { sender.send(()) });
            same.request("g", ClientContext::default(), (false, Box::new(|| true))).await
        });
        received.recv_timeout(Duration::from_secs(60)).is_ok()
    });
    let request =
        tokio::spawn(async move { coordinators.request("g", ClientContext::default(), (true, long)).await });
    assert_eq!(request.await.unwrap(), Ok(true));
}
