//! The behaviour that every store must have. The black-box tests include this file too.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ottla_store::{BoxFuture, PART_BYTES, Store, StoreError, StoreErrorKind};

/// Checks a store that is empty, and leaves it empty.
pub async fn check(store: &dyn Store) {
    reads_return_the_last_write(store).await;
    missing_objects_and_ranges_are_missing(store).await;
    lists_match_any_prefix_in_order(store).await;
    uploads_in_parts_are_complete(store).await;
    parts_are_read_once_and_one_after_the_other(store).await;
    failed_upload_changes_nothing(store).await;
    only_one_of_two_conditional_writes_succeeds(store).await;
    for (key, _) in store.list("").await.unwrap() {
        store.delete(&key).await.unwrap();
    }
    assert_eq!(store.list("").await.unwrap(), []);
}

/// Checks that each kind of call fails with an error of `kind`, and returns the errors.
pub async fn check_failing(store: &dyn Store, kind: StoreErrorKind) -> Vec<StoreError> {
    let errors = vec![
        store.get("a/b", None).await.unwrap_err(),
        store.get("a/b", Some(0..1)).await.unwrap_err(),
        store.put("a/b", "x".into()).await.unwrap_err(),
        store.put_parts("a/b", PART_BYTES as u64 + 1, &pattern).await.unwrap_err(),
        store.delete("a/b").await.unwrap_err(),
        store.list("a/").await.unwrap_err(),
    ];
    for error in &errors {
        assert_eq!(error.kind, kind, "{error}");
    }
    errors
}

/// Returns a range of an endless object. Its period is a prime, so that no two parts are equal.
pub fn pattern(range: Range<u64>) -> BoxFuture<'static, Result<Bytes, String>> {
    let (start, length) = ((range.start % 251) as usize, (range.end - range.start) as usize);
    let periods = Vec::from_iter(0..251).repeat(length / 251 + 2);
    Box::pin(std::future::ready(Ok(Bytes::from(periods).slice(start..start + length))))
}

async fn only_one_of_two_conditional_writes_succeeds(store: &dyn Store) {
    let (winner, error) =
        match tokio::join!(store.put_new("new/v1", "a".into()), store.put_new("new/v1", "b".into())) {
            (Ok(()), Err(error)) => ("a", error),
            (Err(error), Ok(())) => ("b", error),
            both => panic!("{both:?}"),
        };
    assert_eq!(error.kind, StoreErrorKind::Exists, "{error}");
    assert_eq!(store.get("new/v1", None).await.unwrap(), winner);
}

async fn reads_return_the_last_write(store: &dyn Store) {
    for key in ["top", "read/my.topic-Ab_c/0/00000000000000000000-x-Y.rsm-manifest", "read/~ +%41=&#é"] {
        for content in ["first", "", "0123456789"] {
            store.put(key, content.into()).await.unwrap();
            assert_eq!(store.get(key, None).await.unwrap(), content);
        }
        for (range, content) in [(0..1, "0"), (3..6, "345"), (9..10, "9"), (0..10, "0123456789")] {
            assert_eq!(store.get(key, Some(range)).await.unwrap(), content);
        }
        assert_eq!(store.list(key).await.unwrap(), [(key.to_owned(), 10)]);
    }
}

async fn missing_objects_and_ranges_are_missing(store: &dyn Store) {
    for (key, content) in [("missing/short", "0123"), ("missing/empty", ""), ("missing/deleted", "x")] {
        store.put(key, content.into()).await.unwrap();
    }
    for key in ["missing/deleted", "missing/deleted", "never/written"] {
        store.delete(key).await.unwrap();
    }
    for (key, range) in [
        ("missing/deleted", None),
        ("never/written", Some(0..1)),
        ("missing", None),
        ("missing/short/below", None),
        ("missing/short", Some(2..5)),
        ("missing/short", Some(4..5)),
        ("missing/short", Some(100..200)),
        ("missing/empty", Some(0..1)),
    ] {
        let error = store.get(key, range.clone()).await.unwrap_err();
        assert_eq!((error.kind, &*error.key), (StoreErrorKind::Missing, key), "{range:?}: {error}");
    }
}

async fn lists_match_any_prefix_in_order(store: &dyn Store) {
    let keys = ["list/a-1", "list/a/1", "list/a/2/x", "list/ab", "list/b", "listed"];
    for key in keys.iter().rev() {
        store.put(key, (*key).into()).await.unwrap();
    }
    for prefix in ["list", "list/", "list/a", "list/a/", "list/a/2/x", "list/b/", "list/c", "none/"] {
        let matching = keys.iter().filter(|key| key.starts_with(prefix));
        let expected: Vec<_> = matching.map(|key| (key.to_string(), key.len() as u64)).collect();
        assert_eq!(store.list(prefix).await.unwrap(), expected, "{prefix}");
    }
}

async fn uploads_in_parts_are_complete(store: &dyn Store) {
    let part = PART_BYTES as u64;
    for size in [0, 1, part, 2 * part + 1] {
        store.put_parts("parts", size, &pattern).await.unwrap();
        assert!(store.get("parts", None).await.unwrap() == pattern(0..size).await.unwrap(), "{size}");
    }
    let (large, across) = (pattern(0..part + 2).await.unwrap(), part - 2..part + 2);
    store.put("parts", large).await.unwrap();
    assert_eq!(store.get("parts", Some(across.clone())).await.unwrap(), pattern(across).await.unwrap());
}

/// Returns the parts of [`pattern`], and panics unless each starts where the last completed read has ended.
pub fn sequential_pattern() -> impl Fn(Range<u64>) -> BoxFuture<'static, Result<Bytes, String>> {
    let position = Arc::new(AtomicU64::new(0));
    move |range| {
        assert_eq!(range.start, position.load(Ordering::SeqCst));
        let position = Arc::clone(&position);
        Box::pin(async move {
            tokio::task::yield_now().await;
            position.store(range.end, Ordering::SeqCst);
            pattern(range).await
        })
    }
}

async fn parts_are_read_once_and_one_after_the_other(store: &dyn Store) {
    store.put_parts("parts", 2 * PART_BYTES as u64 + 1, &sequential_pattern()).await.unwrap();
}

async fn failed_upload_changes_nothing(store: &dyn Store) {
    let failing = |range: Range<u64>| match range.start {
        0 => pattern(range),
        _ => Box::pin(std::future::ready(Err("the segment was deleted".to_owned()))),
    };
    let short = |range: Range<u64>| pattern(range.start..range.end - 1);
    store.put("failed/old", "old".into()).await.unwrap();
    for error in [
        store.put_parts("failed/new", PART_BYTES as u64 + 1, &failing).await.unwrap_err(),
        store.put_parts("failed/old", 10, &short).await.unwrap_err(),
    ] {
        assert_eq!(error.kind, StoreErrorKind::Source, "{error}");
    }
    assert_eq!(store.list("failed/").await.unwrap(), [("failed/old".to_owned(), 3)]);
}
