use std::net::TcpListener;
use std::pin::pin;
use std::time::Duration;

use ottla_poll::{until, until_async};
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::describe_groups::DescribeGroupsRequest;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_testing::{ErrorCode, Millis, TestBroker};

use crate::wire::Wire;

#[tokio::test]
async fn it_starts_at_once_and_keeps_what_it_was_given_over_kills_and_stops() {
    for builder in [TestBroker::builder(), TestBroker::builder().on_disk()] {
        let mut broker = builder.start().await;
        let address = broker.address();
        let mut wire = Wire::to(&broker);
        wire.create_topic("t", 1);
        let now = broker.clock().now();
        assert_eq!(wire.produce("t", now, "a").unwrap(), Ok(0));
        broker.kill().await;
        assert!(!broker.is_running());
        assert!(wire.produce("t", now, "lost").is_err(), "a killed broker's connections are broken");
        broker.restart().await;
        assert_eq!(broker.address(), address);
        assert_eq!(Wire::to(&broker).produce("t", now, "b").unwrap(), Ok(1));
        broker.stop().await;
        broker.restart().await;
        let (start, end, bytes) = Wire::to(&broker).fetch("t", 0).unwrap().unwrap();
        assert!((start, end) == (0, 2) && bytes > 0, "{start} {end} {bytes}");
    }
}

/// The listener here stands for the copy that a child process of another test has until it executes its program.
#[tokio::test]
async fn restart_waits_until_its_ports_are_released() {
    let mut broker = TestBroker::start().await;
    Wire::to(&broker).create_topic("t", 1);
    for address in [broker.address(), broker.controller_address()] {
        broker.kill().await;
        let copy = TcpListener::bind(address).unwrap();
        let mut restart = pin!(broker.restart());
        assert!(tokio::time::timeout(Duration::from_millis(100), &mut restart).await.is_err());
        drop(copy);
        restart.await;
    }
    assert_eq!(Wire::to(&broker).produce("t", broker.clock().now(), "a").unwrap(), Ok(0));
}

/// Half an hour of silence takes no time.
#[tokio::test]
async fn advancing_time_expires_group_sessions() {
    let broker = TestBroker::builder().property("group.initial.rebalance.delay.ms", 0).start().await;
    let session = Duration::from_secs(1800);
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: session.as_millis() as i32,
        rebalance_timeout_ms: session.as_millis() as i32,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let members = || {
        let request = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
        Wire::to(&broker).request(5, &request).unwrap().groups[0].members.len()
    };
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    until(|| {
        // The first request makes the broker a coordinator.
        Wire::to(&broker).request(4, &find).unwrap();
        Wire::to(&broker).request(3, &join).unwrap();
        members() > 0
    });
    broker.advance(session).await;
    until(|| members() == 0);
}

#[tokio::test]
async fn advancing_time_expires_records() {
    // The second record is of another segment, so the first one's can go.
    let builder = TestBroker::builder()
        .property("log.retention.check.interval.ms", 1000)
        .property("log.retention.ms", 3_600_000)
        .property("log.roll.ms", 60_000)
        .property("log.segment.delete.delay.ms", 0);
    let broker = builder.start().await;
    let mut wire = Wire::to(&broker);
    wire.create_topic("t", 1);
    let hour = 3_600_000;
    let now = broker.clock().now();
    assert_eq!(wire.produce("t", now, "old").unwrap(), Ok(0));
    broker.advance(Duration::from_millis(hour / 2)).await;
    let later = broker.clock().now();
    // What was idle for so long is closed.
    let mut wire = Wire::to(&broker);
    assert!(later >= Millis(now.0 + hour as i64 / 2));
    assert_eq!(wire.produce("t", later, "young").unwrap(), Ok(1));
    assert_eq!(wire.fetch("t", 0).unwrap().unwrap().0, 0, "nothing is old enough");
    broker.advance(Duration::from_millis(hour * 3 / 4)).await;
    let mut wire = Wire::to(&broker);
    // The cleaner has seen the new time, but finishes asynchronously.
    until_async(async || {
        broker.advance(Duration::from_millis(100)).await;
        wire.fetch("t", 1).unwrap().unwrap().0 == 1
    })
    .await;
    assert_eq!(wire.fetch("t", 0).unwrap(), Err(ErrorCode::OffsetOutOfRange));
    let partition = DeleteRecordsPartition { partition_index: 0, offset: -1 };
    let topic = DeleteRecordsTopic { name: "t".into(), partitions: vec![partition] };
    let response = wire.request(2, &DeleteRecordsRequest { topics: vec![topic], timeout_ms: 1000 }).unwrap();
    assert_eq!(response.topics[0].partitions[0].low_watermark, 2, "{response:?}");
}
