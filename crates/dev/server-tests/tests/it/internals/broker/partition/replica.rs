//! Tests of a partition on a disk that fails or loses unsynced data.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{
    AppendOrigin, Disk, Disposition, FileCache, Log, LogConfig, LogContext, LogDir, OpenMode, ReadLimit,
    SimDisk, SyncKind, TailBudget, Tiering,
};
use ottla_metadata::configs::mirrors::{MirrorState, PartitionSet, TopicMirror};
use ottla_metadata::configs::ownership::given_up_name;
use ottla_metadata::{LeaderRecoveryState, MetadataDelta, MetadataImage, Provenance};
use ottla_model::{
    ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, Offset, PartitionEpoch, ProducerEpoch, ProducerId,
    TopicPartition, Uuid,
};
use ottla_protocol::records::metadata::ConfigRecord;
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::validate::{ProduceRules, ValidBatch};
use ottla_record::{Batch, BatchBuilder, Compression, StampedBatch, validate};
use ottla_replication::{AlterIsr, EpochEnd, Registration};
use ottla_server::broker::log_dirs::moves;
use ottla_server::broker::partition::{
    Acks, AppendOutcome, Completion, Correction, DirSync, Durability, IsrChangeSink, Partition,
    PartitionHandle, ProduceTicket, ReadBudget, ReplicaContext, Replicated, Shard, ShardState, Slot,
    StagedAppend, Subscription,
};
use tokio::sync::oneshot;

struct NoController;

impl IsrChangeSink for NoController {
    fn submit(&self, _: &Arc<PartitionHandle>, _: AlterIsr) {}
}

/// Returns the context of broker 1, whose ISR changes never get a response.
pub fn replica_context() -> Arc<ReplicaContext> {
    Arc::new(ReplicaContext {
        node_id: NodeId(1),
        lag_ms_max: 30_000,
        followers_are_read: false,
        isr_changes: Box::new(NoController),
        image: Arc::default(),
        counters: None,
        traffic: Arc::default(),
    })
}

fn built() -> Bytes {
    let mut builder = BatchBuilder::new(Compression::NONE);
    builder.append(Millis(1), None, Some(b"value"));
    builder.build()
}

/// Returns a batch with one record, as a leader would send it.
pub fn stamped(offset: i64, epoch: i32) -> Batch {
    let batch = Batch::parse(&built()).unwrap();
    let stamped = StampedBatch::restamp(batch, Offset(offset), LeaderEpoch(epoch));
    Batch::parse(&stamped.to_bytes()).unwrap()
}

fn batch() -> ValidBatch {
    let batch = validate::request_batch(&built(), 13).unwrap();
    validate::produce_batch(batch, &ProduceRules::default(), &name(), Millis(1)).unwrap()
}

/// Creates a partition of topic `t` on `disk` with `acks.durability=fsync`. Returns its shard and slot.
pub async fn durable_partition(disk: &SimDisk) -> (Arc<Shard>, Slot) {
    let log = log_dir(disk).create_log(&name(), Uuid::ONE, LogConfig::default(), Millis(1)).unwrap();
    partition_of(log).await
}

/// Returns the handle of a partition with `log`.
pub async fn handle_of(log: Log) -> Arc<PartitionHandle> {
    let (shard, slot) = partition_of(log).await;
    shard.run(move |state| state.partition(slot).unwrap().handle.clone()).await
}

async fn partition_of(log: Log) -> (Arc<Shard>, Slot) {
    let shard = Shard::new();
    let owner = Arc::clone(&shard);
    let add = move |state: &mut ShardState| {
        let slot = state.add(|slot| {
            let context = replica_context();
            let (rules, place) = (ProduceRules::default(), (Uuid::ONE, DirSync::new(None)));
            Partition::new(log, Uuid::ONE, false, rules, (owner, slot), place, context)
        });
        state.partition(slot).unwrap().set_durability(Durability::Fsync);
        slot
    };
    let slot = shard.run(add).await;
    (shard, slot)
}

pub fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

pub fn log_dir(disk: &SimDisk) -> LogDir {
    let context =
        LogContext { files: FileCache::new(Arc::new(disk.clone()), 16), tails: TailBudget::new(1 << 20) };
    LogDir::open(context, "/data").unwrap()
}

/// Returns the log end offset that recovery would find after a power loss at this point.
fn end_after_power_loss(disk: &SimDisk) -> Offset {
    let choose = |_: &TopicPartition, _: Option<Uuid>| Disposition::Load(LogConfig::default());
    let after = disk.crash(CrashImage::LoseUnsynced);
    let loaded = log_dir(&after).load_all(1, &choose, Millis(2)).unwrap();
    loaded.logs.first().map_or(Offset::ZERO, |log| log.log_end_offset())
}

pub fn registration(leader: NodeId) -> Registration {
    Registration {
        replicas: vec![NodeId(1), leader],
        isr: vec![leader],
        leader,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
    }
}

fn append(partition: &mut Partition, acks: Acks, callback: impl FnOnce(AppendOutcome) + Send + 'static) {
    let origin = AppendOrigin::Coordinator { verification: None };
    let completion =
        Completion::Coordinator { epoch: Some(LeaderEpoch(0)), origin, on_complete: Box::new(callback) };
    let append = StagedAppend { batch: batch(), acks, deadline: Monotonic::MAX, completion };
    partition.stage(append, Millis(1));
    partition.write_staged(Monotonic(1));
}

/// Appends one record at `now`.
pub fn append_at(partition: &mut Partition, now: Monotonic) {
    let completion = Completion::Produce { ticket: ProduceTicket::new(1, None, Arc::default()), index: 0 };
    partition.stage(
        StagedAppend { batch: batch(), acks: Acks::None, deadline: Monotonic::MAX, completion },
        Millis(now.0),
    );
    partition.write_staged(now);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_keep_their_order_whether_they_skip_the_shards_queue_or_not() {
    const APPENDS: u32 = 2_000;
    let log = log_dir(&SimDisk::new()).create_log(&name(), Uuid::ONE, LogConfig::default(), Millis(1));
    let handle = handle_of(log.unwrap()).await;
    handle.submit(|partition| {
        partition.set_durability(Durability::PageCache);
        partition.apply(&registration(NodeId(1)), Monotonic(1));
    });
    let produce = || {
        let ticket = ProduceTicket::new(APPENDS as usize, None, Arc::default());
        ticket.seal();
        for index in 0..APPENDS {
            let completion = Completion::Produce { ticket: ticket.clone(), index };
            let shard = match index % 5 {
                1 => handle.append(batch(), Acks::Leader, Monotonic::MAX, completion),
                _ => handle.stage(
                    StagedAppend { batch: batch(), acks: Acks::Leader, deadline: Monotonic::MAX, completion },
                    Millis(1),
                ),
            };
            if index % 3 == 0 || index == APPENDS - 1 {
                shard.enter();
            }
        }
        ticket
    };
    let tickets =
        std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(produce)).map(|it| it.join().unwrap()));
    // A task may have taken over a long drain.
    handle.shard.run(|_| ()).await;
    for ticket in tickets {
        assert!(ticket.is_complete() && !ticket.has_failure());
        assert!(ticket.appended(0..APPENDS as usize).is_sorted_by_key(|it| it.base_offset));
    }
}

async fn receive_with_timeout<T>(callback: oneshot::Receiver<T>) -> T {
    tokio::time::timeout(Duration::from_secs(10), callback).await.expect("callback runs in time").unwrap()
}

/// A failed write takes the log offline. Earlier appends that are waiting for a sync must then fail: the log is never
/// synced again, so their producers would wait forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsynced_appends_fail_when_the_log_goes_offline() {
    let disk = SimDisk::new();
    let (shard, slot) = durable_partition(&disk).await;
    let (sender, receiver) = oneshot::channel();
    shard
        .run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.apply(&registration(NodeId(1)), Monotonic(1));
            append(partition, Acks::All, |outcome| sender.send(outcome.error).unwrap());
            disk.inject(SimFault::FailWrite(0));
            append(partition, Acks::All, |outcome| assert_eq!(outcome.error, ErrorCode::KafkaStorageError));
        })
        .await;
    assert_eq!(receive_with_timeout(receiver).await, ErrorCode::KafkaStorageError);
}

/// Records below the leader's high watermark survive a power loss, even if no producer waits for an acknowledgement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_syncs_records_before_committing_them() {
    let disk = SimDisk::new();
    let (shard, slot) = durable_partition(&disk).await;
    let committed = shard
        .run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.apply(&registration(NodeId(1)), Monotonic(1));
            let committed = Subscription::single(&partition.handle);
            append(partition, Acks::None, |_| ());
            // The syncer cannot make progress while this task holds the shard.
            assert_eq!(partition.log.high_watermark(), Offset::ZERO);
            committed
        })
        .await;
    tokio::time::timeout(Duration::from_secs(10), committed.changed()).await.expect("committed");
    assert_eq!(committed.handle().view().high_watermark(), Offset(1));
    assert_eq!(end_after_power_loss(&disk), Offset(1));
}

/// A follower's fetch offset reports its position to the leader, so it must cover only records that survive a power
/// loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_position_is_reportable_only_after_sync() {
    let disk = SimDisk::new();
    let (shard, slot) = durable_partition(&disk).await;
    let (callback, synced) = oneshot::channel();
    let after = disk.clone();
    shard
        .run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.apply(&registration(NodeId(2)), Monotonic(1));
            let replicated = Replicated {
                epoch: LeaderEpoch(0),
                batches: vec![stamped(0, 0)].into(),
                high_watermark: Offset(0),
                log_start: Offset(0),
            };
            let log = partition.replicate(replicated, Millis(1)).unwrap();
            assert_eq!((log.end, log.is_durable), (Offset(1), false));
            assert_eq!(end_after_power_loss(&disk), Offset::ZERO);
            partition.on_synced(Box::new(|end| callback.send(end).unwrap()));
        })
        .await;
    assert_eq!(receive_with_timeout(synced).await, Offset(1));
    assert_eq!(end_after_power_loss(&after), Offset(1));
    let log = shard
        .run(move |state| state.partition(slot).unwrap().follower_position(LeaderEpoch(0)).unwrap())
        .await;
    assert!(log.is_durable);
}

/// A new leader makes the follower truncate records that are being synced. The sync callback must not wait for the
/// truncated records or trigger syncs endlessly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_callback_does_not_wait_for_truncated_records() {
    let (shard, slot) = durable_partition(&SimDisk::new()).await;
    let (callback, synced) = oneshot::channel();
    shard
        .run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.apply(&registration(NodeId(2)), Monotonic(1));
            let replicated = Replicated {
                epoch: LeaderEpoch(0),
                batches: vec![stamped(0, 0), stamped(1, 0)].into(),
                high_watermark: Offset(0),
                log_start: Offset(0),
            };
            partition.replicate(replicated, Millis(1)).unwrap();
            partition.on_synced(Box::new(|end| callback.send(end).unwrap()));
            partition.correct(LeaderEpoch(0), Correction::EndsAt(Offset(1)), Millis(1)).unwrap();
        })
        .await;
    assert_eq!(receive_with_timeout(synced).await, Offset(1));
}

/// DeleteRecords moved the log start offset into the middle of a batch. Only an empty log can accept that batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_truncated_inside_a_batch_restarts_with_that_batch() {
    let (shard, slot) = durable_partition(&SimDisk::new()).await;
    let end = shard.run(move |state| {
        let partition = state.partition(slot).unwrap();
        partition.apply(&registration(NodeId(2)), Monotonic(1));
        let replicated = |batches| Replicated {
            epoch: LeaderEpoch(0),
            batches,
            high_watermark: Offset(0),
            log_start: Offset(0),
        };
        partition.replicate(replicated((0..8).map(|n| stamped(n, 0)).collect()), Millis(1)).unwrap();
        let end = EpochEnd { epoch: LeaderEpoch(0), end: Offset(5) };
        partition.correct(LeaderEpoch(0), Correction::Diverged(end, Offset(5)), Millis(1)).unwrap();
        let mut builder = BatchBuilder::default().base_offset(Offset(3)).leader_epoch(LeaderEpoch(0));
        (0..5).for_each(|_| builder.append(Millis(1), None, Some(b"v")));
        let batch = Batch::parse(&builder.build()).unwrap();
        partition.replicate(replicated([batch].into()), Millis(1)).map(|log| log.end)
    });
    assert_eq!(end.await.unwrap(), Offset(8));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_that_ends_inside_a_range_that_the_leader_has_given_up_keeps_its_part_aside() {
    let disk = SimDisk::new();
    let (shard, slot) = durable_partition(&disk).await;
    let ends = shard.run(move |state| {
        let (partition, epoch) = (state.partition(slot).unwrap(), LeaderEpoch(0));
        follow_eight(partition, epoch);
        let mut builder = BatchBuilder::default().base_offset(Offset(5)).leader_epoch(epoch);
        (0..10).for_each(|_| builder.append(Millis(1), None, Some(b"v")));
        let full = Batch::parse(&builder.build()).unwrap();
        let empty = Batch::parse(&BatchBuilder::like(&full.header).build()).unwrap();
        [full, empty.clone(), empty].map(|batch| {
            let (high_watermark, log_start) = (Offset(15), Offset(0));
            let replicated = Replicated { epoch, batches: [batch].into(), high_watermark, log_start };
            partition.replicate(replicated, Millis(1)).ok().map(|log| log.end.0)
        })
    });
    // The base offset of a batch with records may be damaged, so that batch truncates nothing.
    assert_eq!(ends.await, [None, Some(5), Some(15)]);
    assert!(disk.files().iter().any(|(path, ..)| path.extension().is_some_and(|it| it == "damaged")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_and_moves_get_an_empty_batch_for_a_gap_at_the_end_of_the_log() {
    let config = LogConfig { segment_bytes: built().len() as u32, ..LogConfig::default() };
    let mut log = log_dir(&SimDisk::new()).create_log(&name(), Uuid::ONE, config, Millis(1)).unwrap();
    for offset in [0, 5] {
        log.append_as_follower(vec![stamped(offset, 0)], Millis(1)).unwrap();
    }
    log.truncate_to(Offset(5), Millis(1)).unwrap();
    assert_eq!(log.log_end_offset(), Offset(5));
    let (handle, budget) = (handle_of(log).await, &mut ReadBudget::new(1, 1 << 20));
    let direct = handle.read_for_follower(NodeId(2), Offset(1), 1 << 20, budget);
    let with_remote_replication = handle.read_below((Offset(1), Offset(5)), 1 << 20, budget);
    for read in [direct, with_remote_replication] {
        let header = Batch::parse(&read.unwrap().records.to_bytes().unwrap()).unwrap().header;
        assert_eq!(
            (header.base_offset..header.next_offset(), header.record_count),
            (Offset(1)..Offset(5), 0)
        );
    }
    assert_eq!(end_of_a_move(&handle), Offset(5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_waits_at_a_gap_that_the_replica_has_yet_to_fetch() {
    assert_eq!(end_of_a_move(&*handle_of(log_with_a_lost_tail()).await), Offset(1));
}

/// Returns the offset up to which a move to another log directory copies a log.
fn end_of_a_move(handle: &PartitionHandle) -> Offset {
    let target = log_dir(&SimDisk::new());
    let mut future = target.create_log(&name(), Uuid::ONE, LogConfig::default(), Millis(1)).unwrap();
    tokio::task::block_in_place(|| while moves::copy(handle, &mut future).unwrap() > 0 {});
    future.log_end_offset()
}

/// Makes the partition follow broker 2 in `epoch`, outside the ISR, and appends eight records to an empty log.
fn follow_eight(partition: &mut Partition, epoch: LeaderEpoch) {
    let registration = Registration { leader_epoch: epoch, ..registration(NodeId(2)) };
    partition.apply_or_await_tier(registration, LeaderRecoveryState::Recovered, Monotonic(1));
    if epoch == LeaderEpoch(0) {
        let batches = (0..8).map(|n| stamped(n, 0)).collect();
        let replicated = Replicated { epoch, batches, high_watermark: Offset(8), log_start: Offset(0) };
        partition.replicate(replicated, Millis(1)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_fetches_the_whole_log_again_if_lost_records_may_have_replaced_earlier_values() {
    for (cleaned_to, end) in [(4, 4), (5, 0)] {
        let dir = log_dir(&SimDisk::new());
        let log = dir.create_log(&name(), Uuid::ONE, LogConfig::default(), Millis(1)).unwrap();
        let truncated = handle_of(log)
            .await
            .run(move |partition| {
                follow_eight(partition, LeaderEpoch(0));
                dir.set_cleaner_offset(&name(), Offset(cleaned_to)).unwrap();
                let leader = EpochEnd { epoch: LeaderEpoch(0), end: Offset(4) };
                Ok(partition
                    .correct(LeaderEpoch(0), Correction::Diverged(leader, Offset(0)), Millis(1))
                    .unwrap()
                    .end)
            })
            .await;
        assert_eq!(truncated, Ok(Offset(end)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_replica_sets_aside_what_an_operator_has_given_up_for_the_tier() {
    let config = LogConfig { tiering: Some(Tiering::ReadOnly), ..LogConfig::default() };
    let log = log_dir(&SimDisk::new()).create_log(&name(), Uuid::ONE, config, Millis(1)).unwrap();
    let end = handle_of(log)
        .await
        .run(|partition| {
            follow_eight(partition, LeaderEpoch(0));
            let (name, value) = (given_up_name(Uuid::ONE, 0).into(), Some("1:5".into()));
            let before = MetadataImage::default();
            let mut delta = MetadataDelta::new(&before);
            delta
                .replay(&ConfigRecord { resource_type: 4, resource_name: "".into(), name, value }.into())
                .unwrap();
            partition.context.image.store(Arc::new(delta.apply(Provenance::NONE)));
            follow_eight(partition, LeaderEpoch(2));
            Ok(partition.log.log_end_offset())
        })
        .await;
    assert_eq!(end, Ok(Offset(5)));
}

/// Returns a log with one record per segment at the offsets 0, 2 and 3. A power failure has lost offset 1.
fn log_with_a_lost_tail() -> Log {
    let config = LogConfig { segment_bytes: built().len() as u32, ..LogConfig::default() };
    let disk = SimDisk::new();
    let mut log = log_dir(&disk).create_log(&name(), Uuid::ONE, config.clone(), Millis(1)).unwrap();
    log.append_as_follower([0, 1, 2, 3].map(|offset| stamped(offset, 0)), Millis(1)).unwrap();
    disk.open(&log.path().join("00000000000000000001.log"), OpenMode::CreateEmpty).unwrap();
    let after = log_dir(&disk.crash(CrashImage::ProcessKilled));
    after.load_all(1, &|_, _| Disposition::Load(config.clone()), Millis(2)).unwrap().logs.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_truncates_at_a_gap_only_when_the_leader_responds() {
    let (shard, slot) = durable_partition(&SimDisk::new()).await;
    let ends = shard.run(move |state| {
        let partition = state.partition(slot).unwrap();
        partition.log = log_with_a_lost_tail();
        partition.apply(&registration(NodeId(2)), Monotonic(1));
        let position = partition.follower_position(LeaderEpoch(0)).unwrap().end;
        let before = partition.log.log_end_offset();
        let (batches, high_watermark, log_start) = (vec![stamped(1, 0)], Offset(4), Offset(0));
        let replicated =
            Replicated { epoch: LeaderEpoch(0), batches: batches.into(), high_watermark, log_start };
        [position, before, partition.replicate(replicated, Millis(1)).unwrap().end]
    });
    assert_eq!(ends.await, [Offset(1), Offset(4), Offset(2)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_truncates_a_lost_tail_unless_it_has_the_only_copy_of_acknowledged_records() {
    for (replica_count, durability, end) in
        [(2, Durability::PageCache, 1), (1, Durability::Fsync, 1), (1, Durability::PageCache, 4)]
    {
        let (shard, slot) = durable_partition(&SimDisk::new()).await;
        let found = shard.run(move |state| {
            let partition = state.partition(slot).unwrap();
            (partition.log, partition.durability) = (log_with_a_lost_tail(), durability);
            let replicas = (1..=replica_count).map(NodeId).collect();
            partition.apply(&Registration { replicas, ..registration(NodeId(1)) }, Monotonic(1));
            (partition.log.log_end_offset(), partition.log.unconfirmed_gap())
        });
        assert_eq!(found.await, (Offset(end), None), "{replica_count} replicas, {durability:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacement_of_an_only_log_reports_its_loss_although_a_reassignment_has_begun() {
    for (adding_count, is_lost) in [(1, true), (0, false)] {
        let (shard, slot) = durable_partition(&SimDisk::new()).await;
        let found = shard.run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.log.mark_as_replacement(Offset::ZERO).unwrap();
            partition.adding_count = adding_count;
            let (replicas, isr) = (vec![NodeId(2), NodeId(1)], vec![NodeId(1)]);
            partition.apply(&Registration { replicas, isr, ..registration(NodeId(1)) }, Monotonic(1));
            partition.handle.view().needs_repair()
        });
        assert_eq!(found.await, is_lost);
    }
}

#[tokio::test]
async fn read_is_cut_at_the_end_of_any_segment_but_the_last() {
    let config = LogConfig { segment_bytes: built().len() as u32, ..LogConfig::default() };
    let mut log = log_dir(&SimDisk::new()).create_log(&name(), Uuid::ONE, config, Millis(1)).unwrap();
    log.append_as_follower([stamped(0, 0), stamped(1, 0)], Millis(1)).unwrap();
    let handle = handle_of(log).await;
    for (offset, is_cut) in [(0, true), (1, false)] {
        let mut budget = ReadBudget::new(1, 1 << 20);
        handle.read(Offset(offset), ReadLimit::LogEnd, 1 << 20, &mut budget).unwrap();
        assert_eq!((budget.found_bytes, budget.is_cut), (built().len(), is_cut));
    }
}

/// Stages a marker of producer 1, and passes the log end that a power failure would leave at its acknowledgement.
fn append_marker(
    partition: &mut Partition,
    disk: &SimDisk,
    result: TransactionResult,
) -> oneshot::Receiver<Offset> {
    let marker =
        EndTxnMarker { result, coordinator_epoch: 0 }.to_batch(ProducerId(1), ProducerEpoch(0), Millis(1));
    let (batch, disk) = (ValidBatch::trusted(Batch::parse(&marker).unwrap()), disk.clone());
    let (sender, receiver) = oneshot::channel();
    let on_complete = Box::new(move |outcome: AppendOutcome| {
        assert_eq!(outcome.error, ErrorCode::None);
        sender.send(end_after_power_loss(&disk)).unwrap();
    });
    let origin = AppendOrigin::Marker { bumped_epoch: false };
    let completion = Completion::Coordinator { epoch: Some(LeaderEpoch(0)), origin, on_complete };
    partition.stage(StagedAppend { batch, acks: Acks::All, deadline: Monotonic::MAX, completion }, Millis(1));
    partition.write_staged(Monotonic(1));
    receiver
}

/// The coordinator does not repeat an acknowledged marker, so the producer's next commit would take its place.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_abort_marker_waits_for_a_sync_without_fsync() {
    for (result, durable_end) in [(TransactionResult::Commit, 0), (TransactionResult::Abort, 1)] {
        let disk = SimDisk::new();
        let (shard, slot) = durable_partition(&disk).await;
        let acknowledged = shard.run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.durability = Durability::PageCache;
            partition.apply(&registration(NodeId(1)), Monotonic(1));
            append_marker(partition, &disk, result)
        });
        assert_eq!(receive_with_timeout(acknowledged.await).await, Offset(durable_end));
    }
}

/// A follower can become the leader after a power failure, and the former leader then truncates its own marker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_syncs_only_an_abort_marker_before_it_reports_its_position_without_fsync() {
    for (result, is_durable) in [(TransactionResult::Commit, true), (TransactionResult::Abort, false)] {
        let (shard, slot) = durable_partition(&SimDisk::new()).await;
        let (producer, epoch) = (ProducerId(1), ProducerEpoch(0));
        let mut records = BatchBuilder::default().producer(producer, epoch, 0).transactional();
        records.append(Millis(1), None, Some(b"value"));
        let marker = EndTxnMarker { result, coordinator_epoch: 0 }.to_batch(producer, epoch, Millis(1));
        let at = |offset, bytes: &Bytes| {
            let stamped = StampedBatch::restamp(Batch::parse(bytes).unwrap(), Offset(offset), LeaderEpoch(0));
            Batch::parse(&stamped.to_bytes()).unwrap()
        };
        let batches = vec![at(0, &records.build()), at(1, &marker)];
        shard
            .run(move |state| {
                let partition = state.partition(slot).unwrap();
                partition.durability = Durability::PageCache;
                partition.apply(&registration(NodeId(2)), Monotonic(1));
                let replicate = |partition: &mut Partition, batches: Vec<Batch>| {
                    let (epoch, batches) = (LeaderEpoch(0), batches.into());
                    let replicated =
                        Replicated { epoch, batches, high_watermark: Offset(0), log_start: Offset(0) };
                    partition.replicate(replicated, Millis(1)).unwrap().is_durable
                };
                assert_eq!(replicate(partition, batches), is_durable);
                let outcome = partition.log.sync_job(SyncKind::Commit).unwrap().run();
                partition.log.complete_sync(outcome).unwrap();
                assert!(replicate(partition, vec![stamped(2, 0)]), "later records need no sync");
            })
            .await;
    }
}

/// Otherwise one abort would make a busy coordinator wait for syncs from then on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn append_behind_an_abort_marker_waits_for_that_marker_but_for_no_sync_of_its_own() {
    let disk = SimDisk::new();
    let (shard, slot) = durable_partition(&disk).await;
    shard
        .run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.durability = Durability::PageCache;
            partition.apply(&registration(NodeId(1)), Monotonic(1));
            let mut abort = append_marker(partition, &disk, TransactionResult::Abort);
            let job = partition.log.sync_job(SyncKind::Commit).unwrap();
            let outcome = job.run();
            let mut commit = append_marker(partition, &disk, TransactionResult::Commit);
            assert!(abort.try_recv().is_err() && commit.try_recv().is_err());
            let result = partition.log.complete_sync(outcome);
            partition.synced(result, Monotonic(1));
            assert_eq!((abort.try_recv(), commit.try_recv()), (Ok(Offset(1)), Ok(Offset(1))));
        })
        .await;
}

/// Returns the lowest log end offset that a kill at any step of `change` leaves. The partition follows broker 2 with
/// eight records, and has the given ISR and ELR. `prepare` runs before the first step.
async fn lowest_end_after_kill(
    (isr, elr): (&'static [NodeId], &'static [NodeId]),
    prepare: fn(&mut Partition),
    change: fn(&mut Partition) -> bool,
) -> Offset {
    let (mut lowest, mut step) = (Offset::MAX, 0);
    loop {
        let disk = SimDisk::new();
        let log = log_dir(&disk).create_log(&name(), Uuid::ONE, LogConfig::default(), Millis(1)).unwrap();
        let handle = handle_of(log).await;
        let changed = handle.run(move |partition| {
            partition.set_durability(Durability::PageCache);
            follow_eight(partition, LeaderEpoch(0));
            partition.set_mirror(None, elr);
            partition.apply(&Registration { isr: isr.to_vec(), ..registration(NodeId(2)) }, Monotonic(1));
            prepare(partition);
            disk.inject(SimFault::StopAt(disk.operations() + step));
            Ok((change(partition), disk.crash(CrashImage::ProcessKilled)))
        });
        let (is_complete, killed) = changed.await.unwrap();
        let choose = |_: &TopicPartition, _: Option<Uuid>| Disposition::Load(LogConfig::default());
        let loaded = log_dir(&killed).load_all(1, &choose, Millis(2)).unwrap();
        lowest = lowest.min(loaded.logs[0].log_end_offset());
        if is_complete {
            return lowest;
        }
        step += 1;
        assert!(step < 500, "the change fails without a fault");
    }
}

/// The ISR and the ELR in which broker 1 is in sync, is eligible, or is neither.
const IN_SYNC: (&[NodeId], &[NodeId]) = (&[NodeId(1), NodeId(2)], &[]);
const ELIGIBLE: (&[NodeId], &[NodeId]) = (&[NodeId(2)], &[NodeId(1)]);
const OUT_OF_SYNC: (&[NodeId], &[NodeId]) = (&[NodeId(2)], &[]);

fn restart_at_20(partition: &mut Partition) -> bool {
    partition.correct(LeaderEpoch(0), Correction::BeginsAt(Offset(20)), Millis(1)).is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_follower_that_may_be_elected_restarts_its_log_durably() {
    for (sets, end) in [(IN_SYNC, 8), (ELIGIBLE, 8), (OUT_OF_SYNC, 0)] {
        assert_eq!(lowest_end_after_kill(sets, |_| (), restart_at_20).await, Offset(end), "{sets:?}");
    }
}

/// Returns a batch with the offsets 18 to 22.
fn batch_around_20(epoch: LeaderEpoch) -> Batch {
    let mut builder = BatchBuilder::default().base_offset(Offset(18)).leader_epoch(epoch);
    (0..5).for_each(|_| builder.append(Millis(1), None, Some(b"v")));
    Batch::parse(&builder.build()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn electable_follower_keeps_its_log_end_if_it_is_killed_while_it_restarts_inside_a_batch() {
    let prepare: fn(&mut Partition) = |partition| assert!(restart_at_20(partition));
    let append: fn(&mut Partition) -> bool = |partition| {
        let replicated = Replicated {
            epoch: LeaderEpoch(0),
            batches: vec![batch_around_20(LeaderEpoch(0))].into(),
            high_watermark: Offset(23),
            log_start: Offset(20),
        };
        partition.replicate(replicated, Millis(1)).is_ok_and(|log| log.end == Offset(23))
    };
    for sets in [IN_SYNC, ELIGIBLE] {
        assert_eq!(lowest_end_after_kill(sets, prepare, append).await, Offset(20), "{sets:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_leader_keeps_its_log_end_if_it_is_killed_while_it_restarts_inside_a_batch() {
    let prepare: fn(&mut Partition) = |partition| {
        let mirror = TopicMirror {
            name: "m".into(),
            state: MirrorState::Mirroring,
            source_topic_id: None,
            writable: PartitionSet::default(),
        };
        partition.set_mirror(Some(Arc::new(mirror)), &[]);
        let (replicas, leader_epoch) = (vec![NodeId(1)], LeaderEpoch(1));
        partition.apply(&Registration { replicas, leader_epoch, ..registration(NodeId(1)) }, Monotonic(1));
        assert!(partition.skip_mirrored((leader_epoch, Offset(8)), Offset(20)).is_ok());
    };
    let append: fn(&mut Partition) -> bool = |partition| {
        let epoch = LeaderEpoch(1);
        partition.append_mirrored((epoch, Offset(20)), vec![batch_around_20(epoch)], Offset(20)).is_ok()
    };
    assert_eq!(lowest_end_after_kill(IN_SYNC, prepare, append).await, Offset(20));
}
