use std::time::{Duration, Instant};

use ottla_protocol::api::describe_groups::DescribeGroupsRequest;
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_testing::{ApiKey, ErrorCode, Fault, TestBroker};

use crate::wire::Wire;

#[tokio::test]
async fn error_fault_applies_the_given_number_of_times_to_its_partition() {
    let broker = TestBroker::start().await;
    let mut wire = Wire::to(&broker);
    wire.create_topic("t", 1);
    wire.create_topic("other", 1);
    let now = broker.clock().now();
    let never = broker.inject(Fault::on(ApiKey::Produce).times(0).drop_connection());
    let fault = Fault::on(ApiKey::Produce).partition("t", 0).after(1).times(2);
    let armed = broker.inject(fault.error(ErrorCode::NotLeaderOrFollower));
    assert_eq!(wire.produce("t", now, "passes").unwrap(), Ok(0));
    assert_eq!(wire.produce("other", now, "of another topic").unwrap(), Ok(0));
    for _ in 0..2 {
        assert_eq!(wire.produce("t", now, "rejected").unwrap(), Err(ErrorCode::NotLeaderOrFollower));
    }
    assert_eq!(wire.produce("t", now, "passes again").unwrap(), Ok(1), "the rejected record was not written");
    assert_eq!((armed.hits(), never.hits()), (2, 0));

    broker.inject(Fault::on(ApiKey::Fetch).partition("t", 0).error(ErrorCode::KafkaStorageError));
    assert_eq!(wire.fetch("t", 0).unwrap(), Err(ErrorCode::KafkaStorageError));
    assert_eq!(wire.fetch("other", 0).unwrap().unwrap().1, 1);
    broker.inject(Fault::on(ApiKey::Heartbeat).error(ErrorCode::RebalanceInProgress));
    let response = wire.request(4, &HeartbeatRequest { group_id: "g".into(), ..Default::default() }).unwrap();
    assert_eq!(response.error_code, ErrorCode::RebalanceInProgress.code());
    broker.inject(Fault::on(ApiKey::DescribeGroups).error(ErrorCode::CoordinatorLoadInProgress));
    let request = DescribeGroupsRequest { groups: vec!["a".into(), "b".into()], ..Default::default() };
    let response = wire.request(5, &request).unwrap();
    let rejected: Vec<_> = response.groups.iter().map(|group| (&*group.group_id, group.error_code)).collect();
    let code = ErrorCode::CoordinatorLoadInProgress.code();
    assert_eq!(rejected, [("a", code), ("b", code)]);
    broker.heal();
    assert_eq!(wire.fetch("t", 0).unwrap().unwrap().1, 2);
}

#[tokio::test]
async fn faults_delay_requests_drop_connections_and_lose_responses() {
    let broker = TestBroker::start().await;
    let mut wire = Wire::to(&broker);
    wire.create_topic("t", 1);
    let now = broker.clock().now();
    let delay = Duration::from_millis(50);
    broker.inject(Fault::on(ApiKey::Produce).times(1).delay(delay));
    let began = Instant::now();
    assert_eq!(wire.produce("t", now, "late").unwrap(), Ok(0));
    assert!(began.elapsed() >= delay);

    broker.inject(Fault::on(ApiKey::Produce).times(1).drop_connection());
    assert!(wire.produce("t", now, "dropped").is_err());
    let mut wire = Wire::to(&broker);
    assert_eq!(wire.fetch("t", 0).unwrap().unwrap().1, 1);

    broker.inject(Fault::on(ApiKey::Produce).times(1).client_id("another-client").drop_connection());
    broker.inject(Fault::on(ApiKey::Produce).times(1).lose_answer());
    assert!(wire.produce("t", now, "written").is_err());
    assert_eq!(Wire::to(&broker).fetch("t", 0).unwrap().unwrap().1, 2);
}

#[tokio::test]
async fn a_request_kills_the_broker() {
    let mut broker = TestBroker::start().await;
    let mut wire = Wire::to(&broker);
    wire.create_topic("t", 1);
    let now = broker.clock().now();
    broker.inject(Fault::on(ApiKey::Produce).times(1).kill_broker());
    assert!(wire.produce("t", now, "never seen").is_err());
    broker.restart().await;
    assert_eq!(Wire::to(&broker).produce("t", now, "first").unwrap(), Ok(0));
}
