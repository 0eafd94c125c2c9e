//! Members of all group protocols that close while their coordinator is moving.

use ottla_client::blocking::Consumer;
use ottla_client::model::ErrorCode;
use ottla_poll::until;
use ottla_testing::{ApiKey, Fault, TestBroker};

use crate::modern_groups::scenario::{BROKER_CONFIGS, Fixture, POLL, acquire};
use crate::{Bootstrap, start};

fn fixture() -> (TestBroker, Fixture) {
    let node = start(&format!("{BROKER_CONFIGS}\ngroup.initial.rebalance.delay.ms=0"));
    let mut fixture = Fixture::new(&node.config(), "t", 1, 1);
    // A request may time out sooner than the coordinator returns.
    for (name, value) in
        [("retry.backoff.ms", 300), ("retry.backoff.max.ms", 300), ("request.timeout.ms", 2000)]
    {
        fixture.config.set(name, value).unwrap();
    }
    (node, fixture)
}

/// Rejects a member's requests for about three seconds.
fn outage(key: ApiKey) -> Fault {
    Fault::on(key).times(10).error(ErrorCode::NotCoordinator)
}

fn consumer_leaves(protocol: &str, key: ApiKey) {
    let (node, mut fixture) = fixture();
    fixture.config.set("group.protocol", protocol).unwrap().set("enable.auto.commit", false).unwrap();
    let mut consumer = Consumer::new(&fixture.config).unwrap();
    consumer.subscribe(["t"]).unwrap();
    until(|| {
        consumer.poll(POLL).unwrap();
        consumer.assignment().into_iter().next()
    });
    let rejected = node.inject(outage(key));
    consumer.close().unwrap();
    assert_eq!((rejected.hits(), fixture.admin.describe_group("t").unwrap().members.len()), (10, 0));
}

#[test]
fn classic_member_leaves_after_an_outage_of_its_coordinator() {
    consumer_leaves("classic", ApiKey::LeaveGroup);
}

#[test]
fn member_of_a_consumer_group_leaves_after_an_outage_of_its_coordinator() {
    consumer_leaves("consumer", ApiKey::ConsumerGroupHeartbeat);
}

#[test]
fn share_consumer_leaves_after_an_outage_of_its_coordinator() {
    let (node, fixture) = fixture();
    let fixture = fixture.share_from_earliest();
    let mut consumer = fixture.share_consumer(&[]);
    acquire(&mut consumer);
    let rejected = node.inject(outage(ApiKey::ShareGroupHeartbeat));
    consumer.close().unwrap();
    assert_eq!((rejected.hits(), fixture.admin.describe_share_group("t").unwrap().members.len()), (10, 0));
}
