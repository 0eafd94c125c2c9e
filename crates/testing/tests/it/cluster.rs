use std::time::{Duration, Instant};

use ottla_model::Millis;
use ottla_poll::{TIMEOUT, until};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataResponsePartition};
use ottla_testing::{ApiKey, Armed, ErrorCode, Fault, TestBrokerBuilder, TestCluster};
use ottla_timers::Timer;
use tokio::time::timeout;

use crate::wire::Wire;

#[tokio::test]
async fn three_brokers_replicate_and_outlive_one_of_them() {
    let mut cluster = TestCluster::start().await;
    assert_eq!(cluster.bootstrap_servers().split(',').count(), 3);
    let mut wire = Wire::to(cluster.broker(1));
    wire.create_topic("t", 3);
    let now = cluster.broker(1).clock().now();
    // The controller has responded, but the queried broker learns of the topic slightly later.
    let leader = until(|| wire.leader("t"));
    let mut wire = Wire::to(cluster.broker(leader));
    let produced = produce(&mut wire, now);
    assert_eq!(produced, Ok(0));
    cluster.broker(leader).kill().await;
    // The others detect the failure by missing heartbeats, so advance their clocks.
    let alive = leader % 3 + 1;
    let mut wire = Wire::to(cluster.broker(alive));
    let next = loop {
        match wire.leader("t") {
            Some(next) if next != leader => break next,
            _ => cluster.advance(Duration::from_millis(500)).await,
        }
    };
    let produced = produce(&mut Wire::to(cluster.broker(next)), now);
    assert_eq!(produced, Ok(1), "what was acknowledged by all is there");
    cluster.broker(leader).restart().await;
    let produced = produce(&mut Wire::to(cluster.broker(next)), now);
    assert_eq!(produced, Ok(2), "a broker is back on its directory");
}

#[tokio::test]
async fn every_broker_lists_the_others_when_the_start_returns() {
    // The last broker to be unfenced is only briefly ahead of the others.
    for _ in 0..10 {
        for broker in &TestCluster::of(5, |_, broker| broker).await.brokers {
            let listed = Wire::to(broker).request(12, &MetadataRequest::default()).unwrap().brokers;
            assert_eq!(listed.len(), 5, "{listed:?}");
        }
    }
}

/// Not with their next heartbeats, which come every hour.
#[tokio::test]
async fn broker_stops_as_soon_as_the_others_know_the_new_leaders() {
    let _timer = Timer::Handover.set_ms(3_600_000);
    let rare = |_, broker: TestBrokerBuilder| {
        broker
            .property("broker.heartbeat.interval.ms", 3_600_000)
            .property("broker.session.timeout.ms", 36_000_000)
    };

    let mut cluster = TestCluster::of(3, rare).await;
    let mut wire = Wire::to(cluster.broker(1));
    wire.create_topic("t", 3);
    let leader = led(&mut wire, "t").leader_id;
    timeout(TIMEOUT, cluster.broker(leader).stop()).await.unwrap();
    assert_ne!(led(&mut Wire::to(cluster.broker(leader % 3 + 1)), "t").leader_id, leader);
}

/// No broker is fenced: the partition keeps its leader and epoch, and all replicas stay in sync.
#[tokio::test]
async fn minutes_pass_for_all_brokers_alike() {
    let mut cluster = TestCluster::start().await;
    let mut wire = Wire::to(cluster.broker(1));
    wire.create_topic("t", 3);
    let before = led(&mut wire, "t");
    let minutes = Duration::from_secs(120);
    let clocks = cluster.brokers.iter().map(|broker| broker.clock().now()).collect::<Vec<_>>();
    cluster.advance(minutes).await;
    let ahead = cluster.brokers.iter().zip(clocks).map(|(broker, before)| broker.clock().now() - before);
    assert!(ahead.into_iter().all(|ahead| ahead >= minutes.as_millis() as i64));
    // Ordered after anything that the controller has decided meanwhile.
    wire.create_topic("later", 3);
    led(&mut wire, "later");
    assert_eq!(wire.partition("t"), Some(before));
}

/// A broker whose heartbeat hangs sends another before its session expires, and shutdown does not wait for it.
#[tokio::test]
async fn hanging_heartbeat_neither_fences_the_broker_nor_delays_shutdown() {
    let mut cluster = TestCluster::start().await;
    let mut wire = Wire::to(cluster.broker(1));
    wire.create_topic("t", 3);
    let before = led(&mut wire, "t");
    let hang = |cluster: &TestCluster, id: i32| {
        let fault = || Fault::on(ApiKey::BrokerHeartbeat).client_id(&id.to_string()).times(1);
        let hour = Duration::from_secs(3600);
        cluster.brokers.iter().map(|broker| broker.inject(fault().delay(hour))).collect::<Vec<_>>()
    };
    let has_hung = |armed: &[Armed]| armed.iter().any(|armed| armed.hits() > 0);
    let hung: Vec<_> = (1..=3).map(|id| hang(&cluster, id)).collect();
    cluster.advance(Duration::from_secs(20)).await;
    assert_eq!(
        hung.iter().filter(|armed| has_hung(armed)).count(),
        2,
        "the active controller sends its heartbeats to itself"
    );
    // Ordered after anything that the controller has decided meanwhile.
    wire.create_topic("later", 3);
    led(&mut wire, "later");
    assert_eq!(wire.partition("t"), Some(before));

    let stopped = (1..).zip(&hung).find(|(_, armed)| has_hung(armed)).unwrap().0;
    let armed = hang(&cluster, stopped);
    while !has_hung(&armed) {
        cluster.advance(Duration::from_millis(250)).await;
    }
    let began = Instant::now();
    cluster.broker(stopped).stop().await;
    assert!(began.elapsed() < Duration::from_secs(5), "it was let go: {:?}", began.elapsed());
}

fn led(wire: &mut Wire, topic: &str) -> MetadataResponsePartition {
    until(|| wire.partition(topic).filter(|partition| partition.leader_id >= 0))
}

/// Produces with retries, as clients do: the leader may learn of the topic later than the broker that served metadata.
fn produce(wire: &mut Wire, now: Millis) -> Result<i64, ErrorCode> {
    until(|| match wire.produce("t", now, "record").unwrap() {
        Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::NotLeaderOrFollower) => None,
        produced => Some(produced),
    })
}

#[tokio::test]
async fn a_broker_of_a_cluster_listens_on_the_port_that_it_is_given() {
    // Bound but not listening, so that the system assigns the port to no other socket.
    let held = tokio::net::TcpSocket::new_v4().unwrap();
    held.set_reuseaddr(true).unwrap();
    held.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = held.local_addr().unwrap().port();
    let mut cluster = TestCluster::of(2, |id, broker| if id == 2 { broker.port(port) } else { broker }).await;
    assert_eq!(cluster.broker(2).address().port(), port);
}

#[tokio::test]
#[should_panic(expected = "in use")]
async fn cluster_reports_the_broker_that_fails_instead_of_one_that_waits_for_it() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    TestCluster::of(2, |id, broker| if id == 2 { broker.port(port) } else { broker }).await;
}
