//! Flipped bits in the log directory of a real node: what `ottla dump --verify` finds, and what the node does.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use ottla_record::Batches;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::node::{Home, Node, replace};
use crate::{golden, ottla, stderr, stdout};

const METADATA_SEGMENT: &str = "__cluster_metadata-0/00000000000000000000.log";
const OFFSETS_SEGMENT: &str = "__consumer_offsets-0/00000000000000000000.log";
const OLDEST: &str = "orders-0/00000000000000000000";
const OVERRIDES: [&str; 2] = ["--override", "offsets.topic.num.partitions=1"];

/// The files of a cleanly stopped node, by relative path. Topic `orders` has 2,500 records in three segments and
/// starts at offset 100, group `readers` has committed offset 150, and three more topics were created afterwards.
static STOPPED: LazyLock<BTreeMap<PathBuf, Vec<u8>>> = LazyLock::new(|| {
    let home = Home::new();
    let mut node = home.start(&OVERRIDES);
    let lines = home.path().join("lines");
    fs::write(&lines, format!("{}\n", "x".repeat(1000)).repeat(500)).unwrap();
    run(&node, "topics create orders -p 1 --config segment.bytes=1048576");
    for _ in 0..5 {
        run(&node, &format!("produce orders -X batch.size=16384 --lines {}", lines.display()));
    }
    run(&node, "records delete orders --before 100 --yes");
    run(&node, "groups reset readers orders --to-offset 150 --yes");
    for topic in ["first", "second", "third"] {
        run(&node, &format!("topics create {topic} -p 1"));
    }
    assert!(node.stop(Signal::TERM).success());
    files(&home.data())
});

fn run(node: &Node, words: &str) {
    let output = ottla(words.split(' ').chain(["-b", node.address()]));
    assert!(output.status.success(), "{words}: {}", stderr(&output));
}

/// Returns the files in `dir` and below it, by relative path. Leaves out the reserve, which holds no data.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|(path, bytes)| (name.join(path), bytes)));
        } else if entry.file_name() != ottla_commit_log::names::RESERVE {
            found.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    found
}

fn with_files(files: &BTreeMap<PathBuf, Vec<u8>>) -> Home {
    let home = Home::new();
    for (path, bytes) in files {
        let path = home.data().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    home
}

fn edit(home: &Home, file: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(home.data().join(file)).unwrap();
    change(&mut bytes);
    fs::write(home.data().join(file), bytes).unwrap();
}

/// Returns a copy of the stopped node in which `bits` of one byte are flipped.
fn flipped(file: &str, position: impl FnOnce(&[u8]) -> usize, bits: u8) -> Home {
    let home = with_files(&STOPPED);
    edit(&home, file, |bytes| {
        let position = position(bytes);
        bytes[position] ^= bits;
    });
    home
}

fn find(bytes: &[u8], text: &[u8]) -> usize {
    bytes.windows(text.len()).rposition(|window| window == text).unwrap()
}

/// Returns the positions of the batches in a segment.
fn batch_positions(bytes: &[u8]) -> Vec<usize> {
    let sizes = Batches::new(bytes.to_vec().into()).map(|batch| batch.unwrap().bytes.len());
    sizes.scan(0, |end, size| Some(std::mem::replace(end, *end + size))).collect()
}

fn with_flipped_topic_record() -> Home {
    flipped(METADATA_SEGMENT, |bytes| find(bytes, b"first"), 1)
}

fn with_flipped_commit() -> Home {
    flipped(OFFSETS_SEGMENT, |bytes| find(bytes, &150i64.to_be_bytes()) + 6, 0x10)
}

/// Runs `ottla dump --verify --quiet`. Returns the lines before the summary, and the summary.
fn verify(path: &Path) -> (Vec<Value>, Value) {
    let output = ottla(["dump", "--verify", "--quiet", "--output", "json", path.to_str().unwrap()]);
    let mut lines: Vec<Value> =
        stdout(&output).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let summary = lines.pop().unwrap();
    assert_eq!((&summary["kind"], &summary["file"]), (&json!("summary"), &json!(path)));
    assert_eq!(output.status.code(), Some(i32::from(summary["faults"] != 0)), "{}", stderr(&output));
    (lines, summary)
}

/// Asserts that the check fails, and that a line about `file` contains `text`.
#[track_caller]
fn assert_fault(home: &Home, file: &str, text: &str) {
    let (lines, summary) = verify(&home.data());
    let is_expected = |line: &Value| {
        line["file"] == json!(home.data().join(file))
            && line["kind"] != "WARNING"
            && line.to_string().contains(text)
    };
    assert!(summary["faults"] != 0 && lines.iter().any(is_expected), "{file}, {text}: {lines:#?}");
}

#[test]
fn verify_counts_what_it_checked_and_names_what_it_skipped() {
    let home = with_files(&STOPPED);
    fs::create_dir(home.data().join("lost+found")).unwrap();
    for foreign in ["lost+found/00000000000000000000.log", "orders-0/notes.txt", "server.log"] {
        fs::write(home.data().join(foreign), "not a segment").unwrap();
    }
    let (lines, summary) = verify(&home.data());
    let skipped =
        |name| json!({"file": home.data().join(name), "kind": "skipped", "reason": "not part of a log"});
    assert_eq!(lines, ["lost+found", "orders-0/notes.txt", "server.log"].map(skipped));
    let ending = |suffix| STOPPED.iter().filter(move |(path, _)| path.to_str().unwrap().ends_with(suffix));
    for (field, count) in [
        ("logDirectories", 1),
        ("partitions", 6),
        ("segments", 8),
        (
            "batches",
            ending(".log").chain(ending(".checkpoint")).map(|(_, bytes)| batch_positions(bytes).len()).sum(),
        ),
        ("offsetIndexes", 8),
        ("timeIndexes", 8),
        ("producerSnapshots", ending(".snapshot").chain(ending(".snapshot.deleted")).count()),
        ("metadataSnapshots", 1),
        ("leaderEpochCheckpoints", ending("epoch-checkpoint").count()),
        ("partitionMetadataFiles", 6),
        ("offsetCheckpoints", ending("offset-checkpoint").count()),
        ("bytes", STOPPED.values().map(Vec::len).sum::<usize>() - STOPPED[Path::new(".ottla-checks")].len()),
        ("skipped", 3),
        ("warnings", 0),
        ("faults", 0),
    ] {
        assert_eq!(summary[field], count, "{field}");
    }
    let output = ottla(["dump".as_ref(), "--verify".as_ref(), home.data().as_os_str()]);
    let text = stdout(&output);
    assert!(text.contains("orders-0\n  partition segments=3 logStartOffset=100 logEndOffset=2500 gaps=0\n"));
    assert!(text.lines().last().unwrap().starts_with("  summary logDirectories=1 partitions=6 segments=8 "));
}

#[test]
fn verify_finds_no_fault_in_a_running_node() {
    let home = with_files(&STOPPED);
    let node = home.start(&OVERRIDES);
    run(&node, "groups reset readers orders --to-offset 200 --yes");
    let (lines, summary) = verify(&home.data());
    assert_eq!(summary["faults"], 0, "{lines:#?}");
}

#[test]
fn dump_fails_if_it_finds_nothing_to_read() {
    let home = Home::new();
    fs::write(home.path().join("notes.txt"), "").unwrap();
    let (lines, summary) = verify(home.path());
    assert_eq!(lines[0]["reason"], "the directory contains no log, so nothing was checked");
    assert_eq!((&summary["faults"], &summary["segments"]), (&json!(1), &json!(0)));
    for (path, cause) in [(home.path().to_owned(), "found no log"), (home.data(), "No such file")] {
        let output = ottla(["dump".as_ref(), path.as_os_str()]);
        assert!(output.status.code() == Some(1) && stderr(&output).contains(cause), "{output:?}");
    }
}

#[test]
fn verify_finds_flipped_bits_in_batches() {
    assert_fault(&with_flipped_topic_record(), METADATA_SEGMENT, "checksum mismatch");
    assert_fault(&with_flipped_commit(), OFFSETS_SEGMENT, "checksum mismatch");
    let oldest = format!("{OLDEST}.log");
    let last_batch = |field| move |bytes: &[u8]| batch_positions(bytes).pop().unwrap() + field;
    assert_fault(&flipped(&oldest, last_batch(6), 0x10), &oldest, "outside the segment's range");
    assert_fault(&flipped(METADATA_SEGMENT, last_batch(6), 0x10), METADATA_SEGMENT, "are missing");
    assert_fault(&flipped(OFFSETS_SEGMENT, last_batch(7), 0x10), "__consumer_offsets-0", "at shutdown");
    assert_fault(&flipped(&oldest, |_| 15, 1), &oldest, "leader epoch 0 is below 1");
    let home = flipped(OFFSETS_SEGMENT, last_batch(15), 1);
    assert_fault(&home, "__consumer_offsets-0/leader-epoch-checkpoint", "its batch has epoch 1");
}

#[test]
fn verify_finds_flipped_bits_and_missing_entries_in_indexes() {
    let (index, time_index) = (format!("{OLDEST}.index"), format!("{OLDEST}.timeindex"));
    assert_fault(&flipped(&index, |_| 8 + 3, 1), &index, "the batch at this position ends at");
    assert_fault(&flipped(&index, |_| 8 + 7, 1), &index, "no batch starts at position");
    assert_fault(&flipped(&time_index, |_| 7, 1), &time_index, "the batch at this offset has timestamp");
    assert_fault(&flipped(&time_index, |bytes| bytes.len() - 10, 1), &time_index, "largest timestamp");
    let home = with_files(&STOPPED);
    edit(&home, &time_index, |bytes| bytes.truncate(bytes.len() - 12));
    assert_fault(&home, &time_index, "below the segment's largest timestamp");

    let txn_index = "txn-0/00000000000000000007.txnindex";
    let home = with_files(&files(&golden().join("topics")));
    // The first offset of the first entry changes from 3 to 7.
    edit(&home, txn_index, |bytes| bytes[17] ^= 4);
    assert_fault(&home, txn_index, "no entry covers the aborted transaction at offsets 3 to 9");
}

#[test]
fn verify_compares_files_without_a_checksum_with_the_logs() {
    let with_log_start = |offset| {
        let home = with_files(&STOPPED);
        replace(&home.data().join("log-start-offset-checkpoint"), "orders 0 100", offset);
        home
    };
    let home = with_log_start("orders 0 2501");
    assert_fault(&home, "log-start-offset-checkpoint", "2501 of orders-0 is past its log end offset 2500");
    assert_eq!(verify(&home.data().join("orders-0")).1["faults"], 1);
    let (lines, summary) = verify(&with_log_start("orders 0 300").data());
    assert_eq!((&summary["warnings"], &summary["faults"]), (&json!(1), &json!(0)));
    assert!(lines[0].to_string().contains("hides the records before 300"), "{lines:?}");

    let home = with_files(&STOPPED);
    edit(&home, "first-0/partition.metadata", |text| text[30] = if text[30] == b'a' { b'c' } else { b'a' });
    assert_fault(&home, "first-0/partition.metadata", "the metadata log gives first the id");

    let home = with_files(&STOPPED);
    edit(&home, OFFSETS_SEGMENT, Vec::clear);
    assert_fault(&home, "recovery-point-offset-checkpoint", "past its log end offset 0");

    let bootstrap = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    let home = with_files(&STOPPED);
    edit(&home, bootstrap, |bytes| bytes.truncate(batch_positions(bytes).pop().unwrap()));
    assert_fault(&home, bootstrap, "the footer is missing");
}

#[test]
fn node_with_a_corrupt_metadata_log_does_not_start_and_changes_nothing() {
    let home = with_flipped_topic_record();
    let before = files(&home.data());
    let segment = &before[Path::new(METADATA_SEGMENT)];
    let position = batch_positions(segment).into_iter().rfind(|position| *position < find(segment, b"girst"));
    let error = home.startup_error(&OVERRIDES);
    let expected =
        format!("error: ./ottla-data/{METADATA_SEGMENT} is corrupt: at position {} ", position.unwrap());
    assert!(error.starts_with(&expected) && error.lines().count() == 1, "{error}");
    let mut after = files(&home.data());
    after.remove(Path::new(".lock"));
    assert!(after == before);
}

#[test]
fn controller_with_a_shortened_metadata_log_starts_only_after_its_listing_is_deleted() {
    let home = with_files(&STOPPED);
    edit(&home, METADATA_SEGMENT, |bytes| {
        let end = batch_positions(bytes).into_iter().find(|position| *position > find(bytes, b"first"));
        bytes.truncate(end.unwrap());
    });
    for _ in 0..2 {
        let error = home.startup_error(&OVERRIDES);
        assert!(
            error.contains("but it was synced up to offset") && error.contains(".ottla-checks"),
            "{error}"
        );
    }
    fs::remove_file(home.data().join(".ottla-checks")).unwrap();
    run(&home.start(&OVERRIDES), "topics describe first");
}

#[test]
fn coordinator_reports_a_corrupt_commit_and_does_not_serve_it() {
    let home = with_flipped_commit();
    let mut node = home.start(&OVERRIDES);
    let report = format!("{OFFSETS_SEGMENT} is corrupt: a batch has a wrong checksum at position 0");
    if !node.log.contains(&report) {
        node.wait_for(&report);
    }
    let words = "groups describe readers -X request.timeout.ms=2000 -X default.api.timeout.ms=2000 -b";
    let output = ottla(words.split(' ').chain([node.address()]));
    assert!(!output.status.success() && !stdout(&output).contains("4246"), "{}", stdout(&output));
}
