//! Damage to the metadata log. A torn write is truncated; any other damage stops a controller, which changes nothing.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_commit_log::disk::{CrashImage, SimFault, read_file};
use ottla_commit_log::{Disk, FileCache, LogConfig, LogContext, LogDir, OpenMode, SimDisk, TailBudget};
use ottla_model::{ErrorCode, Millis, NodeId, Now, Offset};
use ottla_raft::{
    Failure, Fetch, Identity, Leadership, LogPosition, Part, RaftConfig, ReplicaKey, Request, Response,
    ResponseBody, Token,
};
use ottla_record::Batches;
use ottla_server::quorum::{KRAFT_VERSIONS, QuorumError, open_log};
use ottla_server::storage::{self, FormatOptions, InitialController, Quorum};

use crate::quorum::{CLUSTER, config, id};
use crate::quorum_crash::{DIR, Failed, Node};

const SEGMENT_BYTES: u32 = 1600;
const TOPICS: usize = 36;

/// A batch in a segment file.
#[derive(Clone, Debug)]
struct Stored {
    path: PathBuf,
    bytes: Range<usize>,
    base_offset: Offset,
}

fn formatted(quorum: Quorum) -> SimDisk {
    let disk = SimDisk::new();
    let options = FormatOptions { cluster_id: CLUSTER.into(), quorum, ..FormatOptions::default() };
    storage::format(&disk, &config(Path::new(DIR), ""), &options, Millis(1000), || id(501)).unwrap();
    disk
}

fn start(disk: &SimDisk) -> Result<Node, Failed> {
    Node::start_with_segments_of(SEGMENT_BYTES, disk, Millis(1_000_000))
}

fn names(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("topic-{number}")).collect()
}

/// Commits `count` topics, one batch per second, in two epochs.
fn running(count: usize) -> (SimDisk, Node) {
    let disk = formatted(Quorum::Standalone);
    let commit = |numbers| {
        let mut node = start(&disk).unwrap();
        names(numbers).chunks(1).for_each(|name| node.commit(name).unwrap());
        node
    };
    drop(commit(0..5));
    let node = commit(5..count);
    (disk, node)
}

fn killed(count: usize) -> SimDisk {
    copy(&running(count).0)
}

fn stopped() -> SimDisk {
    let (disk, mut node) = running(TOPICS);
    node.driver.close(node.now).unwrap();
    copy(&disk)
}

fn copy(disk: &SimDisk) -> SimDisk {
    disk.crash(CrashImage::ProcessKilled)
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    let directory = Path::new(DIR).join("__cluster_metadata-0");
    let entries = disk.list(&directory).unwrap().into_iter().filter(|entry| entry.name.ends_with(".log"));
    entries.map(|entry| directory.join(entry.name)).collect()
}

fn batches(disk: &SimDisk) -> Vec<Stored> {
    let mut stored = Vec::new();
    for path in segments(disk) {
        let mut end = 0;
        for batch in Batches::new(read_file(disk, &path).unwrap().into()).map(Result::unwrap) {
            let bytes = end..end + batch.bytes.len();
            end = bytes.end;
            stored.push(Stored { path: path.clone(), bytes, base_offset: batch.header.base_offset });
        }
    }
    stored
}

fn edit(disk: &SimDisk, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = read_file(disk, path).unwrap();
    change(&mut bytes);
    disk.open(path, OpenMode::CreateEmpty).unwrap().write_all_at(&bytes, 0).unwrap();
}

/// Returns a copy of `disk` with a changed file.
fn damaged(disk: &SimDisk, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> SimDisk {
    let disk = copy(disk);
    edit(&disk, path, change);
    disk
}

/// Asserts that the start fails without writing, and names one of the `suspects`. Returns the error.
#[track_caller]
fn assert_rejected(disk: &SimDisk, suspects: &[Stored]) -> String {
    let operations = disk.operations();
    let error =
        start(disk).err().unwrap_or_else(|| panic!("started despite damage in {suspects:?}")).to_string();
    let is_named = |Stored { path, bytes, base_offset }: &Stored| {
        let place =
            format!("{} is corrupt: at position {} (offset {base_offset})", path.display(), bytes.start);
        error.starts_with(&place)
    };
    assert!(suspects.iter().any(is_named), "{suspects:?}: {error}");
    assert_eq!(disk.operations(), operations, "{error}");
    error
}

#[test]
fn controller_rejects_a_flipped_bit_in_any_byte_before_valid_batches() {
    let disk = killed(TOPICS);
    assert_eq!(segments(&disk).len(), 3);
    let all = batches(&disk);
    for (index, batch) in all[..all.len() - 1].iter().enumerate() {
        for byte in batch.bytes.clone() {
            let disk = damaged(&disk, &batch.path, |bytes| bytes[byte] ^= 1 << ((byte + index) % 8));
            // If two epochs conflict, either batch may be the damaged one.
            let is_epoch = (12..16).contains(&(byte - batch.bytes.start));
            let first = index.saturating_sub(usize::from(is_epoch));
            let error = assert_rejected(&disk, &all[first..=index]);
            assert!(error.contains("because valid batches follow it"), "{error}");
        }
    }
}

#[test]
fn damaged_last_batch_is_rejected_after_a_clean_stop_and_truncated_after_a_crash() {
    let (stopped, killed) = (stopped(), killed(TOPICS));
    let last = batches(&killed).pop().unwrap();
    for byte in last.bytes.clone() {
        type Change<'a> = &'a dyn Fn(&mut Vec<u8>);
        let changes: [Change<'_>; 2] = [&|bytes| bytes[byte] ^= 4, &|bytes| bytes.truncate(byte)];
        for change in &changes[..1 + usize::from(byte > last.bytes.start)] {
            let error = assert_rejected(&damaged(&stopped, &last.path, change), std::slice::from_ref(&last));
            assert!(error.contains("because the node stopped cleanly"), "{error}");
            assert_eq!(start(&damaged(&killed, &last.path, change)).unwrap().known, names(0..TOPICS - 1));
        }
    }
}

#[test]
fn zeroed_sector_is_a_torn_write_only_if_it_may_not_have_been_synced() {
    let zero_second_sector = |disk: &SimDisk| {
        let batch = batches(disk).into_iter().find(|batch| batch.bytes.end > 520).unwrap();
        (damaged(disk, &batch.path, |bytes| bytes[512..1024].fill(0)), batch)
    };
    let (disk, _) = zero_second_sector(&killed(TOPICS));
    assert!(start(&disk).unwrap().known.len() < 5);
    for (disk, evidence) in [(stopped(), "stopped cleanly"), (killed(80), "synced the log")] {
        let (disk, batch) = zero_second_sector(&disk);
        let error = assert_rejected(&disk, &[batch]);
        assert!(error.contains(evidence), "{error}");
    }
}

#[test]
fn missing_segment_is_rejected_after_a_clean_stop() {
    let disk = stopped();
    let [first, second, _] = &segments(&disk)[..] else { panic!("three segments") };
    let lost = batches(&disk).into_iter().find(|batch| batch.path == *second).unwrap();
    let end = read_file(&disk, first).unwrap().len();
    disk.remove_file(second).unwrap();
    assert_rejected(&disk, &[Stored { path: first.clone(), bytes: end..end, ..lost }]);
}

#[test]
fn controller_starts_after_the_truncation_that_the_error_describes() {
    let disk = stopped();
    let third = batches(&disk).remove(3);
    edit(&disk, &third.path, |bytes| bytes[third.bytes.end - 5] ^= 1);
    let error = assert_rejected(&disk, std::slice::from_ref(&third));
    assert!(error.contains(&format!("truncate the file to {} bytes", third.bytes.start)), "{error}");
    edit(&disk, &third.path, |bytes| bytes.truncate(third.bytes.start));
    segments(&disk)[1..].iter().for_each(|later| disk.remove_file(later).unwrap());
    assert_eq!(start(&disk).unwrap().known, names(0..2));
}

#[test]
fn broker_truncates_its_copy_at_the_damage() {
    let disk = stopped();
    let batch = batches(&disk).remove(20);
    edit(&disk, &batch.path, |bytes| bytes[batch.bytes.end - 5] ^= 1);
    let files = FileCache::new(Arc::new(disk.clone()), 100);
    let dir = LogDir::open(LogContext { files, tails: TailBudget::new(1 << 20) }, DIR).unwrap();
    let key = ReplicaKey::new(NodeId(7), id(507));
    let me = Identity { key, endpoints: Vec::new(), kraft_version: KRAFT_VERSIONS };
    let raft = RaftConfig { part: Part::Broker, ..RaftConfig::new(me) };
    let log = open_log(&dir, LogConfig::metadata_log(), &raft, Millis(1)).unwrap();
    assert_eq!(log.log_end_offset(), batch.base_offset);
    assert_eq!(batches(&disk).len(), 20);
}

/// The power fails at every step of a run with many unsynced batches, and again during the recovery.
#[test]
fn controller_recovers_from_unsynced_writes_that_are_lost_in_any_order() {
    let base = stopped();
    let unsynced = |disk: &SimDisk| -> Result<(), Failed> {
        let mut node = start(disk)?;
        for batch in names(TOPICS..TOPICS + 120).chunks(8) {
            node.append(batch)?;
        }
        Ok(node.driver.close(node.now)?)
    };
    let complete = copy(&base);
    unsynced(&complete).unwrap();
    let mut with_holes = 0;
    for stop_at in 0..complete.operations() {
        let disk = copy(&base);
        disk.inject(SimFault::StopAt(stop_at));
        assert!(unsynced(&disk).is_err());
        for seed in 10 * stop_at..10 * (stop_at + 1) {
            let torn = disk.crash(CrashImage::Torn(seed));
            let has_hole = |path: &PathBuf| {
                let bytes = read_file(&torn, path).unwrap();
                let zeros = bytes.windows(61).position(|window| window == [0; 61]);
                zeros.is_some_and(|at| bytes[at..].windows(6).any(|window| window == b"topic-"))
            };
            with_holes += usize::from(segments(&torn).iter().any(has_hole));
            torn.inject(SimFault::StopAt(seed % 20));
            drop(start(&torn));
            let node = start(&torn.crash(CrashImage::Torn(seed)));
            let known =
                node.unwrap_or_else(|error| panic!("stopped at {stop_at}, seed {seed}: {error}")).known;
            assert_eq!(known, names(0..known.len().max(TOPICS)), "stopped at {stop_at}, seed {seed}");
        }
    }
    assert!(with_holes > 100, "only {with_holes} crashes left batches after a lost write");
}

/// Sends the leader a fetch of its whole log.
fn fetch(node: &mut Node) -> Result<(ErrorCode, usize), QuorumError> {
    let fetch = Fetch {
        replica: ReplicaKey::new(NodeId(7), id(507)),
        epoch: node.driver.raft().epoch(),
        position: LogPosition::START,
        high_watermark: Offset::NONE,
        wait_ms_max: 0,
        bytes_max: 1 << 20,
    };
    node.driver.request(node.now, Token(1), Request::Fetch(fetch))?;
    let (_, reply) = node.driver.take_replies().remove(0);
    Ok((reply.response.error, reply.records.to_bytes().unwrap_or_default().len()))
}

#[test]
fn only_voter_fails_fetches_of_a_damaged_batch_and_keeps_running() {
    let disk = stopped();
    let mut node = start(&disk).unwrap();
    let all = batches(&disk);
    let intact = (ErrorCode::None, read_file(&disk, &all[0].path).unwrap().len());
    // The base offset, the epoch, the checksum and a record.
    for byte in [7, 15, 20, 70].map(|byte| all[2].bytes.start + byte) {
        assert_eq!(fetch(&mut node).unwrap(), intact);
        edit(&disk, &all[2].path, |bytes| bytes[byte] ^= 2);
        assert_eq!(fetch(&mut node).unwrap(), (ErrorCode::CorruptMessage, 0), "byte {byte}");
        edit(&disk, &all[2].path, |bytes| bytes[byte] ^= 2);
    }
    node.commit(&names(TOPICS..TOPICS + 1)).unwrap();
}

#[test]
fn leader_of_several_voters_stops_when_a_fetch_reads_a_damaged_batch() {
    let voter = |number: i32| {
        let directory = id(500 + number as u128);
        InitialController { id: NodeId(number), host: format!("node{number}"), port: 9093, directory }
    };
    let disk = formatted(Quorum::Initial(vec![voter(1), voter(2)]));
    let elected = || {
        let mut node = start(&disk).unwrap();
        while !node.driver.raft().is_leader() {
            node.now = Now::at(node.driver.deadline().max(node.now + 1).0);
            assert!(node.now.wall < Millis(1_060_000), "no election within a minute");
            node.driver.tick(node.now).unwrap();
            while let Some(outgoing) = node.driver.take_requests().pop() {
                let leadership =
                    Leadership { epoch: node.driver.raft().epoch(), leader: None, endpoints: Arc::new([]) };
                let body = ResponseBody::Vote { granted: true };
                let response = Response { error: ErrorCode::None, message: None, leadership, body };
                let is_vote = matches!(outgoing.request, Request::Vote(_));
                let result = if is_vote { Ok(response.into()) } else { Err(Failure::Unreachable) };
                node.driver.answered(node.now, outgoing.id, result).unwrap();
            }
        }
        node
    };
    // A restart, so that the first batch is read from the disk.
    drop(elected());
    let mut node = elected();
    assert_eq!(fetch(&mut node).unwrap().0, ErrorCode::None);
    let path = segments(&disk).remove(0);
    edit(&disk, &path, |bytes| bytes[70] ^= 1);
    let error = fetch(&mut node).unwrap_err().to_string();
    assert!(error.starts_with(&format!("{} is corrupt: at position 0 ", path.display())), "{error}");
}
