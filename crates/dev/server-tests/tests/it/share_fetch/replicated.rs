//! Share-partitions whose state is replicated, or is on another broker.

use ottla_model::{ErrorCode, Millis, Uuid};
use ottla_protocol::api::create_topics::{CreatableReplicaAssignment, CreateTopicsRequest};
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::share_acknowledge::ShareAcknowledgeRequest;
use ottla_record::Batches;
use ottla_timers::Timer;
use tokio::io::AsyncWriteExt;

use super::dead_letters::{ENABLE, TOPIC_NAME, describe, read};
use super::{ACCEPT, CONFIGS, REJECT, RELEASE, Topic, VERSION, acquired, connect, partitions};
use crate::cluster::{Cluster, Voters, within};
use crate::node::{Client, TestNode, frame_of};
use crate::replication::{FETCH_VERSION, Peer};
use crate::requests::{PEER, create, create_with, fetch};
use crate::timers::with_timer;

const STATE_TOPIC: &str = "__share_group_state";

/// Creates the topic of `request` with the same replicas for each partition, and returns its id.
async fn place(client: &mut Client, mut request: CreateTopicsRequest, replicas: &[i32]) -> Uuid {
    let topic = &mut request.topics[0];
    let assignment =
        |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: replicas.to_vec() };
    (topic.assignments, topic.num_partitions) = ((0..topic.num_partitions).map(assignment).collect(), -1);
    let created = client.send(&request, 7).await.topics.remove(0);
    assert_eq!(created.error_code, 0, "{created:?}");
    created.topic_id
}

/// The follower of the state topic, played by the test.
struct Follower {
    client: Client,
    peer: Peer,
    topic_id: Uuid,
    log_end: i64,
}

impl Follower {
    /// Reports the records that it has, and waits for more.
    async fn fetch(&mut self, max_wait_ms: i32) {
        let request =
            FetchRequest { max_wait_ms, ..fetch(self.topic_id, self.peer.epoch, (0, 0), Some(self.log_end)) };
        let response = self.client.send(&request, FETCH_VERSION).await;
        for records in response.responses.iter().flat_map(|topic| &topic.partitions[0].records) {
            let last = Batches::new(records.to_bytes().unwrap()).last();
            self.log_end = last.map_or(self.log_end, |batch| batch.unwrap().header.next_offset().0);
        }
    }

    /// Replicates until `work` is complete.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let is_done = std::cell::Cell::new(false);
        let follow = async {
            while !is_done.get() {
                self.fetch(10).await;
            }
        };
        tokio::join!(async { (work.await, is_done.set(true)).0 }, follow).0
    }
}

#[test]
fn acknowledgement_is_confirmed_when_it_is_replicated_and_rolled_back_if_it_is_not() {
    with_timer(Timer::ShareStateRetries, 1500, async {
        let node =
            TestNode::start("share.coordinator.write.timeout.ms=2000\nreplica.lag.time.max.ms=600000\n")
                .await;
        let (peer, mut topic) = (Peer::register(&node, PEER, 9).await, node.client().await);
        let state_id = place(&mut topic, create(STATE_TOPIC, 1), &[1, PEER]).await;
        let mut topic =
            Topic { id: place(&mut topic, create("t", 1), &[1]).await, partitions: 1, client: topic };
        let mut follower = Follower { client: node.client().await, peer, topic_id: state_id, log_end: 0 };
        topic.produce(0..2).await;
        follower.during(topic.initialize(1, 0)).await;
        let (mut member, mut other) =
            (topic.member(&node.running, "a").await, topic.member(&node.running, "b").await);
        assert_eq!(follower.during(member.fetch()).await, [(0, 1, 1)]);

        let release = member.acknowledgement((0, 0), &[RELEASE]);
        member.client.stream().write_all(&frame_of(&release, VERSION)).await.unwrap();
        let replicated = follower.log_end;
        while follower.log_end == replicated {
            follower.fetch(60_000).await;
        }
        assert_eq!(acquired(&other.poll().await), []);
        assert!(
            member.client.stream().try_read(&mut [0]).is_err(),
            "the response came before the replication"
        );
        let response =
            follower.during(within(member.client.receive::<ShareAcknowledgeRequest>(VERSION))).await;
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
        assert_eq!(other.fetch().await, [(0, 0, 2)]);

        assert_eq!(member.acknowledge((1, 1), &[RELEASE]).await, ErrorCode::CoordinatorNotAvailable);
        assert_eq!(acquired(&other.poll().await), []);
        assert_eq!(follower.during(member.acknowledge((1, 1), &[ACCEPT])).await, ErrorCode::None);
        node.running.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn state_and_dead_letters_on_another_broker_outlive_a_change_of_leader() {
    let timeouts = "broker.session.timeout.ms=60000\ncontroller.quorum.fetch.timeout.ms=10000\n";
    let mut cluster = Cluster::start(3, Voters::Static, &format!("{CONFIGS}{timeouts}")).await;
    let mut third = connect(cluster.node(3)).await;
    place(&mut third, create(STATE_TOPIC, 1), &[3]).await;
    // These nodes have no validator, and would reject a client's records.
    let validation = ("confluent.value.schema.validation", "true");
    place(&mut third, create_with("dlq.a", 1, &[ENABLE, validation]), &[3]).await;
    let mut topic =
        Topic { id: place(&mut third, create("t", 3), &[1, 2]).await, partitions: 3, client: third };
    topic.configure_group(&[(TOPIC_NAME, "dlq.a")]).await;
    topic.initialize(1, 0).await;
    // Every node has the group's config once it has a later topic.
    cluster.create_topic(3, "later").await;
    let mut at_leader = Topic { client: connect(cluster.node(1)).await, ..topic };
    for partition in 0..3 {
        at_leader.produce_to(partition, 0..4, 1, Millis(1)).await;
    }

    let mut misdirected = topic.member(cluster.node(2), "a").await;
    let response = misdirected.call().await;
    let hints: Vec<_> =
        partitions(&response).map(|it| (it.error_code, it.current_leader.leader_id)).collect();
    assert_eq!(hints, [(ErrorCode::NotLeaderOrFollower.code(), 1); 3]);
    assert_eq!(response.node_endpoints.iter().map(|it| it.node_id).collect::<Vec<_>>(), [1]);
    let request = misdirected.acknowledgement((0, 0), &[ACCEPT]);
    let response = misdirected.client.send(&request, VERSION).await;
    assert_eq!(
        (response.responses[0].partitions[0].current_leader.leader_id, response.node_endpoints.len()),
        (1, 1)
    );

    let (mut member, mut fetched) = (topic.member(cluster.node(1), "a").await, Vec::new());
    while fetched.len() < 3 {
        fetched.extend(member.fetch().await);
    }
    assert_eq!(fetched, [(0, 3, 1); 3]);
    member.will_acknowledge(0, (1, 3), &[ACCEPT, REJECT, ACCEPT]);
    member.will_acknowledge(1, (0, 3), &[ACCEPT]).will_acknowledge(2, (0, 3), &[ACCEPT]);
    assert_eq!(acquired(&member.poll().await), []);
    let letters = read(&mut topic.client, "dlq.a", 0, 1).await;
    assert!(describe(&letters[0]).starts_with("None None topic=t partition=0 offset=2 "));

    member.send().await;
    cluster.stop(1).await;
    assert!(
        partitions(&member.receive().await).any(|it| it.error_code == ErrorCode::NotLeaderOrFollower.code())
    );
    let mut at_leader = Topic { client: connect(cluster.node(2)).await, ..topic };
    for partition in 0..3 {
        at_leader.produce_to(partition, 4..5, 1, Millis(1)).await;
    }
    let (mut member, mut fetched) = (topic.member(cluster.node(2), "a").await, Vec::new());
    while fetched.len() < 4 {
        fetched.extend(member.fetch().await);
    }
    fetched.sort();
    assert_eq!(fetched, [(0, 0, 1), (4, 4, 1), (4, 4, 1), (4, 4, 1)]);
    cluster.stop(2).await;
    cluster.stop(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_session_leaves_the_members_records_on_another_broker_acquired() {
    let timeouts = "broker.session.timeout.ms=60000\ncontroller.quorum.fetch.timeout.ms=10000\n";
    let mut cluster = Cluster::start(2, Voters::Static, &format!("{CONFIGS}{timeouts}")).await;
    let mut leaders = Vec::new();
    for (broker, name) in [(1, "t"), (2, "u")] {
        let (node, mut client) = (cluster.node(broker), connect(cluster.node(1)).await);
        if broker == 1 {
            place(&mut client, create(STATE_TOPIC, 1), &[1]).await;
        }
        let id = place(&mut client, create(name, 1), &[broker as i32]).await;
        Topic { id, partitions: 1, client }.initialize(1, 0).await;
        let mut topic = Topic { id, partitions: 1, client: connect(node).await };
        topic.produce(0..1).await;
        let mut member = topic.member(node, "a").await;
        assert_eq!(member.fetch().await, [(0, 0, 1)]);
        leaders.push((member, topic.member(node, "b").await));
    }
    let [(mut ends, mut successor), (mut stays, mut other)] = leaders.try_into().ok().unwrap();
    ends.request.share_session_epoch = -1;
    ends.poll().await;
    assert_eq!(successor.fetch().await, [(0, 0, 2)]);
    assert_eq!(acquired(&other.poll().await), []);
    assert_eq!(stays.acknowledge((0, 0), &[ACCEPT]).await, ErrorCode::None);
    cluster.stop(2).await;
    cluster.stop(1).await;
}
