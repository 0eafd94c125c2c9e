//! Parses arbitrary bytes as each small file of a log directory: offset and leader epoch checkpoints,
//! `partition.metadata`, `meta.properties`, the clean shutdown marker and producer snapshots.
//!
//! Whatever parses must survive being written and parsed again. A checkpoint that lacks a line must be rejected.

use ottla_commit_log::EpochCache;
use ottla_commit_log::checkpoint::{
    MetaProperties, format_clean_shutdown, format_epochs, format_offsets, format_partition_metadata,
    parse_clean_shutdown, parse_epochs, parse_offsets, parse_partition_metadata,
};
use ottla_commit_log::producer_state::{decode_snapshot, encode_snapshot};
use ottla_record::crc::crc32c;

pub fn check(input: &[u8]) {
    check_producer_snapshot(input.to_vec());
    let text = String::from_utf8_lossy(input);
    if let Ok(offsets) = parse_offsets(&text) {
        let written = format_offsets(offsets.iter().map(|(partition, offset)| (partition, *offset)));
        assert!(parse_offsets(without_last_line(&written)).is_err(), "{written}");
        assert_eq!(parse_offsets(&written), Ok(offsets));
    }
    if let Ok(epochs) = parse_epochs(&text) {
        let written = format_epochs(&epochs);
        assert!(parse_epochs(without_last_line(&written)).is_err(), "{written}");
        assert_eq!(parse_epochs(&written).as_ref(), Ok(&epochs));
        let cache = EpochCache::new(epochs);
        assert!(cache.entries().is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset));
    }
    if let Ok(topic_id) = parse_partition_metadata(&text) {
        assert_eq!(parse_partition_metadata(&format_partition_metadata(topic_id)), Ok(topic_id));
    }
    if let Ok(meta) = MetaProperties::parse(&text) {
        assert_eq!(MetaProperties::parse(&meta.format()), Ok(meta));
    }
    let broker_epoch = parse_clean_shutdown(&text);
    assert_eq!(parse_clean_shutdown(&format_clean_shutdown(broker_epoch)), broker_epoch);
}

fn without_last_line(text: &str) -> &str {
    text.trim_end_matches('\n').rsplit_once('\n').map_or("", |(before, _)| before)
}

/// Decodes a snapshot as it is, and again with a correct checksum, which a fuzzer cannot guess.
fn check_producer_snapshot(mut bytes: Vec<u8>) {
    let is_valid = decode_snapshot(&bytes).is_ok();
    let Some((head, covered)) = bytes.split_at_mut_checked(6) else { return assert!(!is_valid) };
    let crc = crc32c(covered).to_be_bytes();
    assert!(!is_valid || head[2..] == crc, "a snapshot with a wrong checksum was accepted");
    head[2..].copy_from_slice(&crc);
    if let Ok(entries) = decode_snapshot(&bytes) {
        assert_eq!(encode_snapshot(&entries), bytes);
    }
}
