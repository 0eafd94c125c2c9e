use std::sync::Arc;

use ottla_model::{ErrorCode, Millis, Offset};
use ottla_record::{Batch, BatchBuilder, Codec, Compression};
use ottla_server::internals::{BatchCache, CachedBatches, Decoded, Effort};

fn batch(codec: Codec, base: i64, count: i64, value: &[u8]) -> Batch {
    let mut builder = BatchBuilder::new(Compression::of(codec)).base_offset(Offset(base));
    for at in 0..count {
        let key = [None, Some(&b""[..]), Some(&[7; 5_000][..]), Some(&b"a"[..])][(at % 4) as usize];
        builder.append(Millis(100 - at % 50), key.filter(|_| at < 8), Some(value));
    }
    Batch::parse(&builder.build()).unwrap()
}

fn decode(holder: &CachedBatches, batch: &Batch, from: i64) -> Arc<Decoded> {
    holder.decode(batch.clone(), Offset(from), &mut Effort::costly()).unwrap().unwrap()
}

#[test]
fn thinned_batch_has_exactly_the_chosen_records_and_equal_keys_have_equal_hashes() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let whole = batch(codec, 10, 8, b"value");
        let decoded = decode(&BatchCache::new(0).holder(), &whole, 12);
        let keys = Vec::from_iter(decoded.entries.iter().map(|entry| entry.key));
        assert!(keys[..4] == keys[4..] && keys[0].is_none() && keys[1].is_some() && keys[2] != keys[3]);
        let thinned = Batch::parse(&decoded.thinned(&[Offset(12), Offset(17)])).unwrap();
        thinned.verify_crc().unwrap();
        let [all, kept] =
            [&whole, &thinned].map(|it| Vec::from_iter(it.records().unwrap().map(Result::unwrap)));
        assert_eq!(kept, [all[2].clone(), all[7].clone()]);
        assert_eq!(decoded.thinned(&Vec::from_iter((10..18).map(Offset))), whole.bytes);
    }
}

#[test]
fn huge_batch_needs_the_costly_thread_and_is_sent_whole() {
    let (holder, huge) = (BatchCache::new(1 << 20).holder(), batch(Codec::Zstd, 0, 3, &vec![0; 6 << 20]));
    for mut effort in [Effort::inline(), Effort::offloaded()] {
        assert!(
            holder.decode(huge.clone(), Offset(0), &mut effort).unwrap().is_none() && effort.needs_thread()
        );
    }
    let decoded = decode(&holder, &huge, 0);
    assert_eq!((decoded.entries.len(), decoded.thinned(&[Offset(1)])), (3, huge.bytes));
    assert!(decoded.size_bytes() < 1 << 16);
}

#[test]
fn batch_with_very_many_records_is_decoded_in_parts() {
    let (holder, many) = (BatchCache::new(64 << 20).holder(), batch(Codec::None, 0, 70_000, b""));
    assert_eq!(decode(&holder, &many, 5).offsets, Offset(5)..Offset(65_541));
    assert!(
        holder.get(&many.header, Offset(65_541)).is_none() && holder.get(&many.header, Offset(4)).is_none()
    );
    assert_eq!(decode(&holder, &many, 65_541).entries.len(), 4_459);
}

#[test]
fn cache_drops_the_least_recently_used_batch_and_all_of_a_dropped_holder() {
    let cache = BatchCache::new(25_000);
    let (holder, batches) = (cache.holder(), [0, 1, 2].map(|base| batch(Codec::None, base, 1, &[0; 10_000])));
    let is_cached = |at: usize| holder.get(&batches[at].header, Offset(at as i64)).is_some();
    for (at, batch) in (0..).zip(&batches) {
        decode(&holder, batch, at);
        assert!(is_cached(0));
    }
    assert_eq!([1, 2].map(is_cached), [false, true]);
    assert!(holder.get(&batch(Codec::None, 2, 1, b"cleaned").header, Offset(2)).is_none());
    drop(holder);
    assert_eq!(cache.inner.lock().bytes, 0);
}

#[test]
fn damaged_batch_is_not_thinned() {
    let mut bytes = batch(Codec::None, 0, 2, b"value").bytes.to_vec();
    *bytes.iter_mut().nth_back(1).unwrap() ^= 1;
    let damaged = Batch::parse(&bytes.into()).unwrap();
    let result = BatchCache::new(0).holder().decode(damaged, Offset(0), &mut Effort::costly());
    assert_eq!(result.err(), Some(ErrorCode::CorruptMessage));
}
