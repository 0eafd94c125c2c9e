//! Share groups: membership, the initialization of share-partitions, and changes of offsets.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::group::{
    CoordinatorConfig, GroupCoordinator, GroupError, Request, Response, ShareOperation, ShareReply,
    StartOffsets, StateChange, StateChangeKind, validate_share_heartbeat,
};
use ottla_model::ErrorCode::{
    self, CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedMemberEpoch, GroupIdNotFound,
    GroupMaxSizeReached, NonEmptyGroup, UnknownMemberId,
};
use ottla_model::Uuid;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::share_group_describe::DescribedGroup;
use ottla_protocol::api::share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_protocol::records::metadata::ConfigRecord;

use super::driver::{Driver, T};

pub type Groups = Driver<GroupCoordinator>;

const U: Uuid = Uuid::from_u128(2_000);

/// Returns a coordinator that assigns without delay, unless `configs` say otherwise.
pub fn groups(configs: &[(&str, &str)]) -> Groups {
    let configs = [("group.share.assignment.interval.ms", "0")].iter().chain(configs);
    let static_broker = configs
        .map(|(name, value)| (std::sync::Arc::<str>::from(*name), std::sync::Arc::<str>::from(*value)))
        .collect();
    Groups::new(CoordinatorConfig { static_broker, ..Default::default() })
}

pub fn of_group(operation: ShareOperation) -> Request {
    Request::Share { group_id: "g".into(), operation }
}

pub fn heartbeat(member_id: &str, member_epoch: i32, topics: Option<&[&str]>) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member_id.into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: topics.map(|topics| topics.iter().map(|name| (*name).into()).collect()),
    }
}

fn offsets(topic_id: Uuid, offsets: &[(i32, i64)]) -> StartOffsets {
    BTreeMap::from([(topic_id, offsets.iter().copied().collect())])
}

/// Returns the member epoch, and the assigned partitions if the response has them.
fn assigned(response: &ShareGroupHeartbeatResponse) -> (i32, Option<Vec<(Uuid, i32)>>) {
    let partitions = response.assignment.as_ref().map(|assignment| {
        let topics = assignment.topic_partitions.iter();
        topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect()
    });
    (response.member_epoch, partitions)
}

impl Groups {
    pub fn share(&mut self, operation: ShareOperation) -> Result<ShareReply, GroupError> {
        let Response::Share(result) = self.call(of_group(operation)) else {
            panic!("expected a share response")
        };
        result
    }

    fn error(&mut self, operation: ShareOperation) -> ErrorCode {
        self.share(operation).unwrap_err().code
    }

    pub fn beat(
        &mut self,
        member_id: &str,
        epoch: i32,
        topics: Option<&[&str]>,
    ) -> (ShareGroupHeartbeatResponse, Option<StateChange>) {
        match self.share(ShareOperation::Heartbeat(heartbeat(member_id, epoch, topics))) {
            Ok(ShareReply::Heartbeat(response, change)) => (response, change),
            other => panic!("the heartbeat of {member_id} has failed: {other:?}"),
        }
    }

    fn complete(&mut self, change: Option<StateChange>, failed: &[Uuid]) -> Result<ShareReply, GroupError> {
        self.share(ShareOperation::Complete {
            change: change.unwrap(),
            failed: failed.iter().copied().collect(),
        })
    }

    fn begin(&mut self, operation: ShareOperation) -> Option<StateChange> {
        let Ok(ShareReply::Change(change)) = self.share(operation) else { panic!("expected a change") };
        change
    }

    pub fn describe(&mut self) -> Result<DescribedGroup, GroupError> {
        let reply = self.share(ShareOperation::Describe(self.metadata.image.clone()))?;
        let ShareReply::Described(group) = reply else { panic!("expected a description") };
        Ok(group)
    }

    pub fn delete_group(&mut self) -> i16 {
        let Response::DeleteGroups(results) = self.call(Request::DeleteGroups(vec!["g".into()])) else {
            panic!("expected a DeleteGroups response")
        };
        results[0].error_code
    }

    /// Lets `a` join and receive both partitions of `t`, in epoch 3.
    fn with_member(mut self) -> Self {
        let (_, change) = self.beat("a", 0, Some(&["t"]));
        self.complete(change, &[]).unwrap();
        self.advance(1_000);
        assert_eq!(assigned(&self.beat("a", 2, None).0), (3, Some(vec![(T, 0), (T, 1)])));
        self
    }
}

#[test]
fn partitions_are_assigned_only_once_they_are_initialized() {
    let mut groups = groups(&[]);
    groups.grow_topic("u", U, 1);
    let (response, change) = groups.beat("a", 0, Some(&["t", "u", "missing"]));
    assert_eq!((assigned(&response), response.heartbeat_interval_ms), ((2, Some(Vec::new())), 5_000));
    let expected: StartOffsets =
        [offsets(T, &[(0, -1), (1, -1)]), offsets(U, &[(0, -1)])].into_iter().flatten().collect();
    assert_eq!(
        change.as_ref().map(|it| (it.kind, &it.topics)),
        Some((StateChangeKind::Initialize { state_epoch: 2 }, &expected))
    );

    let log_end = groups.log.len();
    let (response, repeated) = groups.beat("a", 2, None);
    assert_eq!((assigned(&response), repeated, groups.log.len()), ((2, None), None, log_end));

    // The failed topic is initialized again at once, in a higher state epoch, and still follows the reset policy.
    groups.complete(change, &[T]).unwrap();
    let (response, retry) = groups.beat("a", 2, None);
    assert_eq!(assigned(&response), (3, Some(vec![(U, 0)])));
    let expected = offsets(T, &[(0, -1), (1, -1)]);
    assert_eq!(
        retry.as_ref().map(|it| (it.kind, &it.topics)),
        Some((StateChangeKind::Initialize { state_epoch: 3 }, &expected))
    );
    groups.complete(retry, &[]).unwrap();
    assert_eq!(assigned(&groups.beat("a", 3, None).0), (4, Some(vec![(T, 0), (T, 1), (U, 0)])));
}

#[test]
fn lost_initialization_is_repeated_after_the_retry_interval_or_a_load() {
    let mut groups = groups(&[]);
    let (_, lost) = groups.beat("a", 0, Some(&["t"]));
    groups.advance(29_999);
    assert_eq!(groups.beat("a", 2, None).1, None);
    groups.advance(1);
    let (_, second) = groups.beat("a", 2, None);
    assert_eq!(second.as_ref().unwrap().kind, StateChangeKind::Initialize { state_epoch: 3 });
    assert_eq!(groups.complete(lost, &[]).unwrap_err().code, CoordinatorNotAvailable);

    groups.reload();
    assert_eq!(groups.complete(second, &[]).unwrap_err().code, CoordinatorNotAvailable);
    assert_eq!(groups.beat("a", 3, None).1.unwrap().kind, StateChangeKind::Initialize { state_epoch: 4 });
}

#[test]
fn added_partition_starts_at_offset_zero() {
    let mut groups = groups(&[]).with_member();
    groups.grow_topic("t", T, 3);
    let (response, change) = groups.beat("a", 3, None);
    assert_eq!((assigned(&response), &change.as_ref().unwrap().topics), ((4, None), &offsets(T, &[(2, 0)])));
    groups.complete(change, &[]).unwrap();
    assert_eq!(assigned(&groups.beat("a", 4, None).0), (5, Some(vec![(T, 0), (T, 1), (T, 2)])));
}

#[test]
fn recreated_topic_is_initialized_and_assigned_under_its_new_id() {
    let mut groups = groups(&[]).with_member();
    let log_end = groups.log.len();
    groups.delete_topic("t");
    groups.commit_all();
    assert_eq!(groups.record_types(log_end), "15");
    assert_eq!(groups.share(ShareOperation::ListPartitions), Ok(ShareReply::Partitions(BTreeMap::new())));
    groups.grow_topic("t", U, 1);
    let (response, change) = groups.beat("a", 3, None);
    assert_eq!(
        (assigned(&response), &change.as_ref().unwrap().topics),
        ((4, Some(Vec::new())), &offsets(U, &[(0, -1)]))
    );
    groups.complete(change, &[]).unwrap();
    assert_eq!(assigned(&groups.beat("a", 4, None).0), (5, Some(vec![(U, 0)])));
}

#[test]
fn members_share_partitions_when_there_are_more_members() {
    let mut groups = groups(&[]).with_member();
    assert_eq!(assigned(&groups.beat("b", 0, Some(&["t"])).0), (4, Some(vec![(T, 1)])));
    groups.beat("c", 0, Some(&["t"]));
    let (response, _) = groups.beat("d", 0, Some(&["t"]));
    assert_eq!(assigned(&response).1.unwrap().len(), 1);
    assert_eq!(assigned(&groups.beat("a", 3, None).0), (6, Some(vec![(T, 0)])));
    assert_eq!(assigned(&groups.beat("b", 4, None).0), (6, None));
    groups.beat("c", 5, None);
    let members = groups.describe().unwrap().members;
    let mut partitions: Vec<i32> =
        members.iter().flat_map(|it| it.assignment.topic_partitions[0].partitions.clone()).collect();
    partitions.sort_unstable();
    assert_eq!(partitions, [0, 0, 1, 1]);
}

#[test]
fn assignment_waits_for_its_interval_but_unsubscribed_topics_are_removed_at_once() {
    let mut groups = groups(&[("group.share.assignment.interval.ms", "1000")]).with_member();
    assert_eq!(assigned(&groups.beat("b", 0, Some(&["t"])).0), (3, Some(Vec::new())));
    assert_eq!(assigned(&groups.beat("a", 3, Some(&[])).0), (3, Some(Vec::new())));
    groups.advance(1_000);
    assert_eq!(assigned(&groups.beat("b", 3, None).0), (5, Some(vec![(T, 0), (T, 1)])));
}

#[test]
fn heartbeats_are_checked_against_the_group_the_member_and_its_epoch() {
    let mut groups = groups(&[("group.share.max.size", "1")]);
    let failure = |groups: &mut Groups, member_id, epoch| {
        let error =
            groups.share(ShareOperation::Heartbeat(heartbeat(member_id, epoch, Some(&["t"])))).unwrap_err();
        (error.code, error.message.unwrap().to_string())
    };
    assert_eq!(failure(&mut groups, "a", 1), (GroupIdNotFound, "Share group g not found.".into()));
    assert_eq!(failure(&mut groups, "a", -1), (GroupIdNotFound, "Group g not found.".into()));
    let mut groups = groups.with_member();
    let errors =
        [("b", 0), ("b", -1), ("a", 4), ("a", 1)].map(|(id, epoch)| failure(&mut groups, id, epoch).0);
    assert_eq!(errors, [GroupMaxSizeReached, UnknownMemberId, FencedMemberEpoch, FencedMemberEpoch]);
    // The response with epoch 3 may have been lost.
    for epoch in [2, 0] {
        assert_eq!(assigned(&groups.beat("a", epoch, Some(&["t"])).0), (3, Some(vec![(T, 0), (T, 1)])));
    }
    let names: Vec<String> = (0..=100_000).map(|index| format!("{index:06}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    assert_eq!(groups.error(ShareOperation::Heartbeat(heartbeat("a", 3, Some(&names)))), GroupMaxSizeReached);

    for (request, message) in [
        (heartbeat(" ", 1, None), "MemberId can't be empty."),
        (
            ShareGroupHeartbeatRequest { group_id: "".into(), ..heartbeat("a", 1, None) },
            "GroupId can't be empty.",
        ),
        (
            ShareGroupHeartbeatRequest { rack_id: Some("".into()), ..heartbeat("a", 1, None) },
            "RackId can't be empty.",
        ),
        (heartbeat("a", 0, Some(&[])), "SubscribedTopicNames must be set in first request."),
        (heartbeat("a", -2, None), "MemberEpoch is invalid."),
    ] {
        assert_eq!(
            validate_share_heartbeat(&request),
            Err(GroupError::new(ErrorCode::InvalidRequest, message))
        );
    }
}

#[test]
fn group_of_another_type_is_not_a_share_group() {
    let mut groups = groups(&[]);
    groups.call(Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "a".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    }));
    let expected = GroupError::new(GroupIdNotFound, "Group g is not a share group.");
    for operation in [
        ShareOperation::Heartbeat(heartbeat("b", 0, Some(&["t"]))),
        ShareOperation::AlterOffsets(offsets(T, &[(0, 1)])),
        ShareOperation::DeleteOffsets(None),
        ShareOperation::Describe(groups.metadata.image.clone()),
    ] {
        assert_eq!(groups.share(operation), Err(expected.clone()));
    }
}

#[test]
fn member_gets_a_whole_session_of_its_groups_length_after_a_load() {
    let mut groups = groups(&[]).with_member();
    let config = |name: &str, value: &str| {
        ConfigRecord {
            resource_type: 32,
            resource_name: "g".into(),
            name: name.into(),
            value: Some(value.into()),
        }
        .into()
    };
    groups
        .metadata
        .change([config("share.session.timeout.ms", "50000"), config("share.heartbeat.interval.ms", "7000")]);
    groups.publish(&[]);
    assert_eq!(groups.beat("a", 3, None).0.heartbeat_interval_ms, 7_000);
    groups.advance(49_000);
    groups.reload();
    groups.advance(49_999);
    assert!(groups.in_flight.is_empty());
    groups.advance(1);
    groups.commit_all();
    assert_eq!(groups.describe().unwrap().group_state, "Empty");
    // An empty share group does not expire.
    groups.advance(30 * 86_400_000);
    assert!(groups.in_flight.is_empty());
}

#[test]
fn altering_offsets_creates_the_group_and_needs_it_to_be_empty() {
    let mut groups = groups(&[]);
    assert_eq!(groups.begin(ShareOperation::AlterOffsets(offsets(U, &[(0, 7)]))), None);
    assert_eq!(groups.describe().unwrap_err().code, GroupIdNotFound);
    let change = groups.begin(ShareOperation::AlterOffsets(offsets(T, &[(0, 7), (1, 8)])));
    assert_eq!(change.as_ref().unwrap().kind, StateChangeKind::Initialize { state_epoch: 1 });
    assert_eq!(groups.error(ShareOperation::DeleteOffsets(None)), CoordinatorLoadInProgress);
    // A member that joins meanwhile must not overwrite the offsets.
    assert_eq!(groups.beat("a", 0, Some(&["t"])).1, None);
    groups.complete(change, &[]).unwrap();
    let (response, change) = groups.beat("a", 2, None);
    assert_eq!((assigned(&response), change), ((3, Some(vec![(T, 0), (T, 1)])), None));
    assert_eq!(groups.error(ShareOperation::AlterOffsets(offsets(T, &[(0, 1)]))), NonEmptyGroup);
    assert_eq!(groups.error(ShareOperation::DeleteOffsets(None)), NonEmptyGroup);
}

#[test]
fn group_is_deleted_only_after_its_state() {
    let mut groups = groups(&[]).with_member();
    groups.beat("a", -1, None);
    assert_eq!(groups.delete_group(), NonEmptyGroup.code());
    assert_eq!(groups.begin(ShareOperation::DeleteOffsets(Some(BTreeSet::from([U])))), None);
    let change = groups.begin(ShareOperation::DeleteOffsets(None));
    groups.complete(change, &[T]).unwrap();
    assert_eq!(groups.delete_group(), NonEmptyGroup.code());

    let change = groups.begin(ShareOperation::DeleteOffsets(None));
    assert_eq!(change.as_ref().map(|it| (it.kind, it.topics[&T].len())), Some((StateChangeKind::Delete, 2)));
    groups.complete(change, &[]).unwrap();
    let log_end = groups.log.len();
    assert_eq!((groups.delete_group(), groups.record_types(log_end)), (0, "-12 -15 -11".into()));
    groups.reload();
    assert_eq!(groups.describe().unwrap_err().code, GroupIdNotFound);
}

#[test]
fn topic_is_not_initialized_while_its_deletion_may_be_in_flight() {
    let mut groups = groups(&[]).with_member();
    groups.beat("a", -1, None);
    groups.begin(ShareOperation::DeleteOffsets(None));
    groups.reload();
    assert_eq!(groups.beat("a", 0, Some(&["t"])).1, None);
    groups.advance(30_000);
    assert_eq!(groups.beat("a", 5, None).1.unwrap().topics, offsets(T, &[(0, -1), (1, -1)]));
}
