//! Transfers over a slow link, and to a store that throttles or hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ottla_store::{PART_BYTES, Store, StoreError, StoreErrorKind};
use tokio::time::Instant;

use crate::bucket::{open, try_open};
use crate::contract::{pattern, sequential_pattern};
use crate::imitation::{Imitation, Reaction, scale_clock};

const MIB: usize = 1 << 20;
/// The size of an object whose last part has one byte.
const fn size_of_parts(count: usize) -> usize {
    (count - 1) * PART_BYTES + 1
}

/// Uploads an object, and checks that each part is read once and that the server has the right bytes.
async fn upload(store: &dyn Store, server: &Imitation, key: usize, size: usize) -> Result<(), StoreError> {
    store.put_parts(&key.to_string(), size as u64, &sequential_pattern()).await?;
    let object = server.objects.lock().remove(&key.to_string()).unwrap();
    assert!(object == pattern(0..size as u64).await.unwrap());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn uploads_that_share_a_slow_link_send_each_part_once() {
    scale_clock();
    let server = Imitation::start(|_| Reaction::Serve);
    server.limit(3 * MIB);
    let store = open("s3", server.address);
    try_join_all((0..8).map(|key| upload(&*store, &server, key, 17 * MIB))).await.unwrap();
    assert_eq!(server.count(|head| head.method == "PUT"), 8 * 3);
}

#[tokio::test(start_paused = true)]
async fn download_over_a_slow_link_continues_while_bytes_arrive() {
    scale_clock();
    let server = Imitation::start(|_| Reaction::Serve);
    server.limit(MIB / 40);
    server.objects.lock().insert("a".to_owned(), vec![7; MIB]);
    assert!(open("s3", server.address).get("a", None).await.unwrap() == vec![7; MIB]);
    assert_eq!(server.count(|_| true), 1);
}

#[tokio::test(start_paused = true)]
async fn download_that_stalls_times_out() {
    scale_clock();
    let server = Imitation::start(|_| Reaction::Stall);
    server.objects.lock().insert("a".to_owned(), vec![7; MIB]);
    let store = try_open("s3", server.address, &[("timeout", "10s")]).unwrap();
    let error = store.get("a", None).await.unwrap_err();
    assert_eq!(error.cause, "the request timed out after 10s without progress");
}

#[tokio::test(start_paused = true)]
async fn part_that_is_throttled_for_a_minute_is_the_only_one_that_is_sent_again() {
    scale_clock();
    let end = Instant::now() + Duration::from_secs(60);
    let server = Imitation::start(move |head| match head.part {
        Some(4) if Instant::now() < end => Reaction::Reject(503, "SlowDown"),
        _ => Reaction::Serve,
    });
    upload(&*open("s3", server.address), &server, 0, size_of_parts(4)).await.unwrap();
    let attempts = [1, 2, 3, 4].map(|part| server.count(|head| head.part == Some(part)));
    assert!(matches!(attempts, [1, 1, 1, 2..40]), "{attempts:?}");
}

#[tokio::test(start_paused = true)]
async fn completion_that_is_throttled_keeps_the_parts() {
    scale_clock();
    let rejections = AtomicUsize::new(0);
    let server = Imitation::start(move |head| match head.is_completion() {
        true if rejections.fetch_add(1, SeqCst) < 7 => Reaction::Reject(503, "SlowDown"),
        _ => Reaction::Serve,
    });
    upload(&*open("s3", server.address), &server, 0, size_of_parts(2)).await.unwrap();
    assert_eq!(server.count(|head| head.method == "PUT"), 2);
}

#[tokio::test(start_paused = true)]
async fn object_that_may_be_written_only_once_a_second_is_written_again_later() {
    scale_clock();
    let rejections = AtomicUsize::new(0);
    // The client's own attempts all fall into that second.
    let server = Imitation::start(move |_| match rejections.fetch_add(1, SeqCst) {
        0..3 => Reaction::Reject(429, "SlowDown"),
        _ => Reaction::Serve,
    });
    upload(&*open("s3", server.address), &server, 0, 1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn upload_is_aborted_if_a_part_fails_for_minutes() {
    scale_clock();
    let server = Imitation::start(|head| match head.part {
        Some(2) => Reaction::Reject(503, "SlowDown"),
        _ => Reaction::Serve,
    });
    let error = upload(&*open("s3", server.address), &server, 0, size_of_parts(2)).await.unwrap_err();
    assert!(error.kind == StoreErrorKind::Unavailable && error.cause.ends_with("SlowDown"), "{error}");
    assert_eq!(server.count(|head| head.method == "DELETE"), 1);
}

#[tokio::test(start_paused = true)]
async fn upload_with_nothing_to_keep_fails_after_the_retries_of_one_request() {
    scale_clock();
    let server = Imitation::start(|_| Reaction::Reject(503, "SlowDown"));
    let store = open("s3", server.address);
    for (key, size) in [1, size_of_parts(2)].into_iter().enumerate() {
        upload(&*store, &server, key, size).await.unwrap_err();
        assert_eq!(server.count(|head| head.key == key.to_string()), 3);
    }
}

/// Starts a server at which the parts with an index in `hanging` hang, counted in the order of their arrival.
fn hang_parts(hanging: impl Fn(usize) -> bool + Send + Sync + 'static) -> Arc<Imitation> {
    let arrivals = AtomicUsize::new(0);
    Imitation::start(move |head| match head.part {
        Some(_) if hanging(arrivals.fetch_add(1, SeqCst)) => Reaction::Hang,
        _ => Reaction::Serve,
    })
}

#[tokio::test(start_paused = true)]
async fn parts_in_flight_are_halved_after_a_timeout_and_small_calls_do_not_wait_for_them() {
    scale_clock();
    let server = hang_parts(|_| true);
    let store = open("s3", server.address);
    let uploads = join_all((0..4).map(|key| upload(&*store, &server, key, size_of_parts(2))));
    let observe = async {
        server.await_parts(8 + 4).await;
        // Longer than the backoff of the other parts, and shorter than the next timeout.
        tokio::time::sleep(Duration::from_secs(10)).await;
        store.put("small", "x".into()).await.unwrap();
        assert_eq!(store.get("small", None).await.unwrap(), "x");
        store.delete("small").await.unwrap();
        assert_eq!(server.count(|head| head.part.is_some()), 8 + 4);
    };
    tokio::select! { _ = uploads => panic!("the uploads have ended"), () = observe => () }
}

#[tokio::test(start_paused = true)]
async fn parts_in_flight_rise_again_after_the_store_has_recovered() {
    scale_clock();
    // Two parts time out, which leaves one in flight. Then 2 + 6 parts succeed.
    let server = hang_parts(|index| !(2..10).contains(&index));
    let store = open("s3", server.address);
    upload(&*store, &server, 0, size_of_parts(8)).await.unwrap();
    let uploads = join_all((1..4).map(|key| upload(&*store, &server, key, size_of_parts(2))));
    tokio::select! { _ = uploads => panic!("the uploads have ended"), () = server.await_parts(10 + 6) => () }
    for key in ["1", "2", "3"] {
        assert_eq!([1, 2].map(|part| server.count(|it| it.key == key && it.part == Some(part))), [1, 1]);
    }
}
