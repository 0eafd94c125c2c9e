//! Parses arbitrary bytes as `quorum-state`, as a metadata snapshot and as the metadata log, and replays the records.
//!
//! The state must survive a round trip. A snapshot that lacks a byte must be rejected. A rejected record must not
//! change the image, and the final image must survive a snapshot.

use std::iter;
use std::path::Path;

use bytes::Bytes;
use ottla_commit_log::{Disk, SimDisk};
use ottla_metadata::{MetadataDelta, MetadataImage};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_quorum::batches::{BatchData, read_batch};
use ottla_quorum::{snapshot, state_file};
use ottla_record::crc::crc32c;
use ottla_record::{Batches, HEADER_BYTES, LOG_OVERHEAD_BYTES};

use crate::log_dir;

pub fn check(input: &[u8]) {
    if let Ok(state) = state_file::parse(&String::from_utf8_lossy(input)) {
        assert_eq!(state_file::parse(&state_file::format(&state, 1, iter::empty())).ok(), Some(state));
    }
    let mut file = input.to_vec();
    repair_batches(&mut file);
    assert!(!is_snapshot(&file) || !is_snapshot(&file[..file.len() - 1]), "a truncated snapshot loads");

    let mut delta = MetadataDelta::new(&MetadataImage::default());
    for batch in Batches::new(file.into()).flatten() {
        let Ok(BatchData::Metadata(records)) = read_batch(&batch) else { continue };
        for (_, record) in records {
            let before = delta.image().clone();
            if delta.replay(&record).is_err() {
                assert_eq!(encode(delta.image()), encode(&before), "the rejected {record:?} has an effect");
            }
        }
    }
    assert_survives_snapshot(delta.image());
}

/// Asserts that the snapshot of `image` loads, and that the loaded image has the same snapshot.
pub fn assert_survives_snapshot(image: &MetadataImage) {
    let (values, mut loaded) = (encode(image), MetadataDelta::from_snapshot(&MetadataImage::default()));
    for value in &values {
        let (_, record) = MetadataRecord::decode(value.clone()).expect("a snapshot's record decodes");
        loaded.replay(&record).expect("a snapshot's record replays");
    }
    loaded.finish_snapshot().expect("a snapshot is complete");
    assert_eq!(encode(loaded.image()), values);
}

/// Returns the records of a snapshot. Unlike images, they can be compared even if a quota is NaN.
fn encode(image: &MetadataImage) -> Vec<Bytes> {
    let version = image.metadata_version();
    let records = image.write(version).into_iter();
    records.map(|it| it.encode(version.record_version(&it)).expect("a snapshot's record encodes")).collect()
}

fn is_snapshot(file: &[u8]) -> bool {
    let (disk, path) = (SimDisk::new(), Path::new("/data/snapshot"));
    disk.create_dir(Path::new("/data")).expect("a simulated directory is created");
    log_dir::write(&disk, path, file);
    snapshot::read(&disk, path).is_ok()
}

/// Gives each batch a correct checksum, and no compression, which the `record_batch` target covers.
fn repair_batches(mut rest: &mut [u8]) {
    while let Some(&length) = rest.get(8..).and_then(<[u8]>::first_chunk) {
        let size = LOG_OVERHEAD_BYTES + u32::from_be_bytes(length) as usize;
        let Some((batch, after)) = rest.split_at_mut_checked(size.max(HEADER_BYTES)) else { return };
        let (head, from_attributes) = batch.split_at_mut(21);
        from_attributes[1] &= !0b111;
        head[17..].copy_from_slice(&crc32c(from_attributes).to_be_bytes());
        rest = after;
    }
}
