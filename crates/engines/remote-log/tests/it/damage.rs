//! A missing or damaged object is an error that names it, and never wrong or skipped records.

use ottla_record::HEADER_BYTES;

use super::*;

/// Returns a segment of two blocks, and the batches of the whole log.
async fn fixture() -> (Fixture, Vec<Batch>) {
    let written: Vec<_> = (0..6).map(|n| batch(4 * n, 4, 1500)).collect();
    (Fixture::new(&written, 32_000, 4096).await, written)
}

fn key_of(fixture: &Fixture, suffix: &str) -> String {
    fixture.store.keys().into_iter().find(|key| key.ends_with(suffix)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn missing_or_short_object_is_named_and_read_again_after_its_repair() {
    let (fixture, written) = fixture().await;
    for suffix in [".log", ".indexes", ".rsm-manifest"] {
        let key = key_of(&fixture, suffix);
        for is_short in [false, true] {
            let (reader, object) = (fixture.reader(1 << 19), fixture.store.remove(&key).unwrap());
            if is_short {
                fixture.store.insert(&key, object.slice(..object.len() - 1));
            }
            let (read, error) = reader.consume(Offset(0), 1).await;
            assert!(is_same(&read, &written[..read.len()]) && error.unwrap().to_string().contains(&key));
            assert!(reader.remote.damages()[0].contains(&key));
            fixture.store.insert(&key, object);
            tokio::time::advance(Duration::from_secs(5)).await;
            assert!(is_same(&reader.consume(Offset(0), 1).await.0, fixture.tiered(&written)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failed_comparison_is_not_reported_as_a_failed_read() {
    let (fixture, _) = fixture().await;
    let (reader, key) = (fixture.reader(1 << 19), key_of(&fixture, ".rsm-manifest"));
    fixture.store.remove(&key).unwrap();
    let segment = fixture.tier.find(Offset::ZERO).unwrap();
    let compared = reader.remote.local_and_stored_header(&fixture.tier, segment, Offset::ZERO).await;
    assert!(compared.unwrap_err().to_string().contains(&key));
    assert!(reader.remote.damages().is_empty());
}

/// Flips bits in every header of the log, in its records, and everywhere in the indexes. A reader starts at each batch.
#[tokio::test(start_paused = true)]
async fn flipped_bit_never_changes_or_skips_records() {
    let (fixture, written) = fixture().await;
    let (tiered, size) = (fixture.tiered(&written), written[0].bytes.len());
    for suffix in [".log", ".indexes"] {
        let key = key_of(&fixture, suffix);
        let object = fixture.store.object(&key).unwrap();
        let positions = (0..object.len()).filter(|at| suffix != ".log" || at % size <= HEADER_BYTES);
        for (position, bit) in positions.flat_map(|at| [(at, 1), (at, 4), (at, 128)]) {
            let mut damaged = object.to_vec();
            damaged[position] ^= bit;
            fixture.store.insert(&key, damaged);
            for first in 0..tiered.len() {
                let (read, error) =
                    fixture.reader(1 << 19).consume(tiered[first].header.base_offset, 1).await;
                let end = if error.is_some() { first + read.len() } else { tiered.len() };
                assert!(
                    is_same(&read, &tiered[first..end]),
                    "{suffix} at {position}, bit {bit}, from batch {first}"
                );
                assert!(error.is_none_or(|error| error.to_string().contains("p/t-")));
            }
        }
        fixture.store.insert(&key, object);
    }
}
