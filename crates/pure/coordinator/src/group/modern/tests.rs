//! Tests of what all types of modern groups have: the memory limit, rollback, long steps and the metadata hash.

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::offset_commit::{OffsetCommitRequest, OffsetCommitRequestTopic};
use ottla_protocol::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_protocol::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, Subtopology, TaskOffset, Topology,
};
use ottla_protocol::records::metadata::{MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use crate::group::fixture::{Fixture, config_with};
use crate::group::group_type::GroupType::{self, Consumer, Share, Streams};
use crate::group::memory::GroupMemory;
use crate::group::{
    CoordinatorConfig, Event, Request, ResolvedRegexes, Response, ShareOperation, ShareReply,
};
use crate::machine::{ClientContext, StateMachine, Ticket};

const LIMIT: usize = 64 * 1024;
const OK: ErrorCode = ErrorCode::None;

/// Returns a coordinator with the topic `t`. Its streams groups have no initial delay.
fn limited(bytes_max: usize) -> Fixture {
    let config = config_with([("group.streams.initial.rebalance.delay.ms", "0")]);
    let mut fixture = Fixture::new(CoordinatorConfig { memory: GroupMemory::new(bytes_max), ..config });
    fixture.set_topic("t", 4);
    fixture
}

/// Returns a heartbeat. A joining member subscribes to `topics`, and others only if there are any.
fn heartbeat(kind: GroupType, group_id: &str, member_id: &str, member_epoch: i32, topics: &[Str]) -> Request {
    let (group_id, member_id, is_joining) = (Str::from(group_id), Str::from(member_id), member_epoch == 0);
    let subscribed_topic_names = (!topics.is_empty()).then(|| topics.to_vec());
    match kind {
        Consumer => Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
            group_id,
            member_id,
            member_epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names,
            ..Default::default()
        }),
        Share => {
            let request = ShareGroupHeartbeatRequest {
                group_id: group_id.clone(),
                member_id,
                member_epoch,
                rack_id: None,
                subscribed_topic_names,
            };
            Request::Share { group_id, operation: ShareOperation::Heartbeat(request) }
        }
        Streams => {
            let subtopology = Subtopology {
                subtopology_id: "0".into(),
                source_topics: topics.to_vec(),
                ..Default::default()
            };
            Request::StreamsGroupHeartbeat(Box::new(StreamsGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                rebalance_timeout_ms: 60_000,
                process_id: is_joining.then(|| "p".into()),
                topology: is_joining.then(|| Topology { epoch: 1, subtopologies: vec![subtopology] }),
                ..Default::default()
            }))
        }
    }
}

fn join(kind: GroupType, group_id: &str, member_id: &str) -> Request {
    heartbeat(kind, group_id, member_id, 0, &["t".into()])
}

fn many_topics() -> Vec<Str> {
    (0..1_000).map(|n| format!("topic-{n}").into()).collect()
}

impl Fixture {
    /// Returns the error and the member epoch of the response to a heartbeat.
    fn result(&mut self, request: Request) -> (ErrorCode, i32) {
        self.send(1, request);
        let (code, epoch) = match self.replies.pop().expect("the heartbeat has a response").1 {
            Response::ConsumerGroupHeartbeat(it) => (it.response.error_code, it.response.member_epoch),
            Response::StreamsGroupHeartbeat(it) => (it.response.error_code, it.response.member_epoch),
            Response::Share(Ok(ShareReply::Heartbeat(it, _))) => (it.error_code, it.member_epoch),
            Response::Share(Err(error)) => (error.code.code(), 0),
            other => panic!("unexpected response {other:?}"),
        };
        (ErrorCode::from_code(code).unwrap(), epoch)
    }

    fn charged(&self) -> usize {
        self.config.memory.bytes()
    }

    fn is_long(&self, request: Request) -> bool {
        let context = ClientContext { version: 1, client_id: "c".into(), client_host: "/h".into() };
        self.coordinator.may_take_long(self.now, &Event::Request { ticket: Ticket(0), context, request })
    }
}

#[test]
fn new_groups_and_members_are_rejected_at_the_memory_limit_until_others_leave() {
    for kind in [Consumer, Share, Streams] {
        let mut fixture = limited(LIMIT);
        let (_, epoch) = fixture.result(join(kind, "g", "first"));
        let members =
            (0..100).take_while(|n| fixture.result(join(kind, "g", &format!("m{n}"))).0 == OK).count();
        assert!((20..60).contains(&members) && fixture.charged() <= LIMIT, "{kind:?}: {members} members");
        let logged = fixture.log.len();
        assert_eq!(fixture.result(join(kind, "g", "new")).0, ErrorCode::GroupMaxSizeReached);
        assert_eq!(fixture.result(join(kind, "other", "new")).0, ErrorCode::GroupMaxSizeReached);
        assert_eq!((fixture.log.len(), fixture.coordinator.counts().other), (logged, 1));

        // The group still gets its next target assignment.
        fixture.advance(1_000);
        assert_eq!(fixture.result(heartbeat(kind, "g", "first", epoch, &[])).0, OK);
        assert!(fixture.log.len() > logged);
        for member_id in ["m0", "m1", "m2"] {
            assert_eq!(fixture.result(heartbeat(kind, "g", member_id, -1, &[])).0, OK);
        }
        assert_eq!(fixture.result(join(kind, "g", "new")).0, OK);
    }
}

#[test]
fn subscriptions_and_topologies_count_towards_the_memory_limit() {
    for kind in [Consumer, Share, Streams] {
        let mut fixture = limited(LIMIT);
        assert_eq!(
            fixture.result(heartbeat(kind, "g", "a", 0, &many_topics())).0,
            ErrorCode::GroupMaxSizeReached
        );
        assert_eq!(fixture.charged(), 0);
    }
}

#[test]
fn existing_members_cannot_grow_past_twice_the_memory_limit() {
    for kind in [Consumer, Share] {
        let mut fixture = limited(LIMIT);
        let (_, epoch) = fixture.result(join(kind, "g", "a"));
        let subscribe = |count| heartbeat(kind, "g", "a", epoch, &many_topics()[..count]);
        assert_eq!(fixture.result(subscribe(1_000)).0, ErrorCode::CoordinatorNotAvailable);
        assert_eq!(fixture.result(subscribe(500)).0, OK);
        assert!(fixture.charged() > LIMIT);
    }

    let mut fixture = limited(LIMIT);
    let (_, epoch) = fixture.result(join(Streams, "g", "a"));
    for (count, expected) in [(2_000, ErrorCode::CoordinatorNotAvailable), (1_000, OK), (1_000, OK)] {
        let Request::StreamsGroupHeartbeat(mut request) = heartbeat(Streams, "g", "a", epoch, &[]) else {
            unreachable!()
        };
        let offset = |partition| TaskOffset { subtopology_id: "0".into(), partition, offset: 1 };
        request.task_offsets = Some((0..count).map(offset).collect());
        assert_eq!(fixture.result(Request::StreamsGroupHeartbeat(request)).0, expected);
    }

    let mut fixture = limited(LIMIT);
    let topic = |(name, id)| TopicRecord { name, topic_id: Uuid::from_u128(id) }.into();
    fixture.publish(many_topics().into_iter().zip(1_000..).map(topic).collect());
    for (regex, is_stored) in [("topic.*", false), ("topic-1.*", true)] {
        let Request::ConsumerGroupHeartbeat(mut request) = join(Consumer, "g", "a") else { unreachable!() };
        request.subscribed_topic_regex = Some(regex.into());
        assert_eq!(fixture.result(Request::ConsumerGroupHeartbeat(request)).0, OK);
        let charged = fixture.charged();
        let resolved = ResolvedRegexes::new(vec![regex.into()], &fixture.image, |_| true, || false).unwrap();
        fixture.send(1, Request::ResolvedRegexes { group_id: "g".into(), resolved });
        assert_eq!(fixture.charged() > charged, is_stored);
    }
}

#[test]
fn stored_groups_load_and_continue_beyond_the_memory_limit() {
    for kind in [Consumer, Share, Streams] {
        let mut fixture = limited(LIMIT);
        let (_, epoch) = fixture.result(join(kind, "g", "a"));
        let charged = fixture.charged();
        fixture.config.memory = GroupMemory::new(1);
        fixture.reload();
        assert_eq!(fixture.charged(), charged);
        assert_eq!(fixture.result(heartbeat(kind, "g", "a", epoch, &[])).0, OK);
        assert_eq!(fixture.result(heartbeat(kind, "g", "a", -1, &[])).0, OK);
    }
}

#[test]
fn memory_is_shared_by_coordinators_and_returned_by_rollback_expiry_deletion_and_unloading() {
    for kind in [Consumer, Share, Streams] {
        let mut fixture = limited(LIMIT);
        fixture.result(join(kind, "g", "a"));
        let one_member = fixture.charged();

        let mut other = Fixture::new(fixture.config.clone());
        other.result(join(kind, "other", "a"));
        assert!(fixture.charged() > one_member);
        other.step(Event::Unload);
        assert_eq!(fixture.charged(), one_member);

        fixture.holds_appends = true;
        for group_id in ["g", "new"] {
            fixture.send(1, join(kind, group_id, "b"));
            assert!(fixture.charged() > one_member);
            fixture.decide(Err(ErrorCode::NotEnoughReplicas));
            assert_eq!(fixture.charged(), one_member);
        }
        fixture.holds_appends = false;
        fixture.advance(45_000);
        assert!((1..3 * 1024).contains(&fixture.charged()), "{kind:?}: {}", fixture.charged());
        if kind == Share {
            // Its state in the share coordinator would have to be deleted first.
            fixture.delete_topic("t");
        }
        fixture.send(1, Request::DeleteGroups(vec!["g".into()]));
        assert_eq!(fixture.charged(), 0);
    }
}

#[test]
fn steps_that_may_assign_are_long_and_unchanged_heartbeats_are_not() {
    for kind in [Consumer, Share, Streams] {
        let mut fixture = limited(usize::MAX);
        assert!(fixture.is_long(join(kind, "g", "a")));
        let (_, epoch) = fixture.result(join(kind, "g", "a"));
        let unchanged = || heartbeat(kind, "g", "a", epoch, &[]);
        fixture.result(unchanged());
        assert!(!fixture.is_long(unchanged()), "{kind:?}");

        // The assignment interval delays the target assignment for the second member.
        assert_eq!(fixture.is_long(join(kind, "g", "b")), kind != Consumer);
        fixture.result(join(kind, "g", "b"));
        fixture.set_topic("unrelated", 1);
        assert!(!fixture.is_long(unchanged()), "{kind:?}");
        fixture.advance(1_000);
        assert!(fixture.is_long(unchanged()) && fixture.is_long(join(kind, "g", "c")));
        let (_, epoch) = fixture.result(unchanged());
        assert!(!fixture.is_long(heartbeat(kind, "g", "a", epoch, &[])), "{kind:?}");
        fixture.set_topic("t", 5);
        assert!(fixture.is_long(heartbeat(kind, "g", "a", epoch, &[])));

        // Only the session of `b` expires.
        assert!(!fixture.coordinator.may_take_long(fixture.now.after(43_999), &Event::Tick));
        assert!(fixture.coordinator.may_take_long(fixture.now.after(44_000), &Event::Tick));
    }
}

#[test]
fn heartbeats_of_a_member_with_many_partitions_are_long() {
    for kind in [Consumer, Streams] {
        let mut fixture = limited(usize::MAX);
        fixture.set_topic("t", 2_500);
        let (_, epoch) = fixture.result(join(kind, "g", "a"));
        fixture.result(heartbeat(kind, "g", "a", epoch, &[]));
        assert!(fixture.is_long(heartbeat(kind, "g", "a", epoch, &[])));
    }
}

/// The expected values are from Apache Kafka 4.4.0's `Utils.computeGroupHash`, for the same metadata records.
#[test]
fn metadata_hash_covers_the_racks_of_replicas_as_in_apache_kafka() {
    let broker = |broker_id, rack: Option<&str>| -> MetadataRecord {
        RegisterBrokerRecord {
            broker_id,
            rack: rack.map(Str::from),
            fenced: broker_id == 4,
            ..Default::default()
        }
        .into()
    };
    // The two racks sort differently in UTF-8 and in Java's UTF-16. Broker 9 is not registered.
    let racks = [Some("\u{ff5e}"), Some("\u{1f600}"), None, Some("\u{ff5e}")];
    let topic_id = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
    let partition = |(partition_id, replicas): (i32, Vec<i32>)| {
        let (leader, isr) = (replicas[0], replicas.clone());
        PartitionRecord { partition_id, topic_id, replicas, isr, leader, ..Default::default() }.into()
    };
    let mut records: Vec<_> = (1..).zip(racks).map(|(id, rack)| broker(id, rack)).collect();
    records.push(TopicRecord { name: "t".into(), topic_id }.into());
    records.extend((0..).zip([vec![1, 2, 3], vec![4, 1, 9], vec![3]]).map(partition));
    let mut fixture = Fixture::new(config_with([("group.consumer.assignment.interval.ms", "0")]));
    fixture.publish(records);
    let hash = |fixture: &mut Fixture| fixture.coordinator.cluster.metadata_hash([&Str::from("t")]);
    assert_eq!(fixture.result(join(Consumer, "g", "a")), (OK, 2));
    assert_eq!(hash(&mut fixture), -2_971_661_561_686_075_194);

    fixture.publish(vec![broker(3, Some("a"))]);
    assert_eq!(fixture.result(heartbeat(Consumer, "g", "a", 2, &[])), (OK, 3));
    assert_eq!(hash(&mut fixture), -4_432_038_251_952_968_599);
}

#[test]
fn new_group_leaves_no_entry_when_its_creation_and_its_offset_commit_fail() {
    let mut fixture = limited(LIMIT);
    fixture.holds_appends = true;
    fixture.send(1, join(Consumer, "g", "a"));
    let member = fixture.coordinator.groups["g"].modern().unwrap().committer(&"a".into()).unwrap();
    let topic = OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        member_id: "a".into(),
        generation_id_or_member_epoch: member.epoch,
        topics: vec![topic],
        ..Default::default()
    };
    fixture.send(9, Request::OffsetCommit(commit));
    assert_eq!(fixture.undecided.len(), 2);
    while fixture.decide(Err(ErrorCode::NotEnoughReplicas)) {}
    assert_eq!(fixture.coordinator.groups.len(), 0);
}
