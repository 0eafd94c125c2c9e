//! The client against a broker that throttles it (KIP-219).

use std::net::TcpListener;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use ottla_client::blocking::{Consumer, Producer, block_on};
use ottla_client::model::{Offset, TopicPartition};
use ottla_client::protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_client::protocol::api::fetch::FetchRequest;
use ottla_client::protocol::api::produce::ProduceRequest;
use ottla_client::{Client, ClientConfig, Record, Target};
use ottla_testing::{ApiKey, Fault};

use crate::proxy::{self, Response, start_behind_proxy};
use crate::start;

const REQUEST_TIMEOUT_MS: i32 = 1500;
/// A throttle time that exceeds the request timeout.
const LONG_MS: i32 = 2 * REQUEST_TIMEOUT_MS;

fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms as u64)
}

fn set_throttle_time(response: &mut Response, ms: i32) {
    response.edit::<ProduceRequest>(|body| body.throttle_time_ms = ms);
    response.edit::<DescribeClusterRequest>(|body| body.throttle_time_ms = ms);
}

/// Returns a rewrite that throttles and mutes the connection once, after this many responses of `key`.
fn throttle_once(key: ApiKey, after: usize) -> impl Fn(&mut Response) + Send + Sync {
    let seen = AtomicUsize::new(0);
    move |response| {
        if response.key == key && seen.fetch_add(1, Ordering::Relaxed) == after {
            set_throttle_time(response, LONG_MS);
            response.mute = millis(LONG_MS);
        }
    }
}

#[test]
fn pipelined_request_outlasts_a_throttle_and_times_out_only_after_it() {
    let (broker, config) = start_behind_proxy(throttle_once(ApiKey::DescribeCluster, 0));
    broker.inject(Fault::on(ApiKey::DescribeCluster).after(2).delay(Duration::from_secs(3600)));
    let client = Client::new(&config.with("request.timeout.ms", REQUEST_TIMEOUT_MS).unwrap()).unwrap();
    let call = || client.call(Target::Any, DescribeClusterRequest::default());
    let (mut first, mut second, mut ignored) = (pin!(call()), pin!(call()), pin!(call()));
    // All three are queued before the connection is open, and are written together.
    for call in [&mut first, &mut second, &mut ignored] {
        assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
    assert_eq!(block_on(first).unwrap().throttle_time_ms, LONG_MS);
    assert_eq!(block_on(second).unwrap().throttle_time_ms, 0);
    let error = block_on(ignored).unwrap_err().to_string();
    assert!(error.contains(&format!("no response within {REQUEST_TIMEOUT_MS} ms")), "{error}");
}

#[test]
fn producer_without_idempotence_writes_no_duplicates_when_throttled_beyond_its_timeout() {
    let (_broker, mut config) = start_behind_proxy(throttle_once(ApiKey::Produce, 1));
    config.set("request.timeout.ms", REQUEST_TIMEOUT_MS).unwrap();
    config.set("enable.idempotence", false).unwrap().set("batch.size", 100).unwrap();
    let producer = Producer::new(&config).unwrap();
    let send = || producer.send(Record::to("t").value(&[0; 100])).unwrap();
    let receipts: Vec<_> = (0..20).map(|_| send()).collect();
    let offsets: Vec<_> = receipts.into_iter().map(|receipt| receipt.wait().unwrap().offset.0).collect();
    assert_eq!(offsets, Vec::from_iter(0..20));
    assert_eq!(send().wait().unwrap().offset, Offset(20));
}

/// With `linger.ms=0` the calling thread writes single records itself.
#[test]
fn producer_pauses_although_the_broker_keeps_reading() {
    const THROTTLE_MS: i32 = 100;
    let (_broker, config) = start_behind_proxy(|response| set_throttle_time(response, THROTTLE_MS));
    let producer = Producer::new(&config.with("linger.ms", 0).unwrap()).unwrap();
    let send = || producer.send(Record::to("t").value("v")).unwrap().wait().unwrap();
    send();
    let begun = Instant::now();
    (0..4).for_each(|_| drop(send()));
    assert!(begun.elapsed() >= 3 * millis(THROTTLE_MS));
}

/// An unthrottled consumer would fetch outside its session after the seek, on the connection of its heartbeats.
#[test]
fn throttled_consumer_fetches_only_in_its_session() {
    let outside_session = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&outside_session);
    let (_broker, config) = start_behind_proxy(move |response| {
        response.edit::<FetchRequest>(|body| {
            count.fetch_add(usize::from(body.session_id == 0), Ordering::Relaxed);
            body.throttle_time_ms = 300;
        });
    });
    Producer::new(&config).unwrap().send(Record::to("t").value("v")).unwrap().wait().unwrap();
    let (mut consumer, partition) = (Consumer::new(&config).unwrap(), TopicPartition::new("t", 0));
    consumer.assign([partition.clone()]).unwrap();
    for _ in 0..2 {
        consumer.seek(&partition, Offset(0)).unwrap();
        assert_eq!(consumer.poll(Duration::from_secs(60)).unwrap().len(), 1);
    }
    assert_eq!(outside_session.load(Ordering::Relaxed), 0);
}

#[test]
fn throttled_broker_is_avoided_for_requests_to_any_broker() {
    let broker = start("");
    let throttled = Arc::new(AtomicUsize::new(0));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = format!("{},{}", listener.local_addr().unwrap(), broker.address());
    let count = Arc::clone(&throttled);
    proxy::serve(listener, broker.address(), move |response| {
        count.fetch_add(usize::from(response.key == ApiKey::DescribeCluster), Ordering::Relaxed);
        set_throttle_time(response, 20_000);
    });
    let client = Client::new(&ClientConfig::new(&servers)).unwrap();
    for _ in 0..10 {
        block_on(client.call(Target::Any, DescribeClusterRequest::default())).unwrap();
    }
    assert_eq!(throttled.load(Ordering::Relaxed), 1);
}
