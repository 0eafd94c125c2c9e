//! The operator of the groups. It sets them up, and during the faults it adds partitions and a topic, migrates a group
//! between the protocols, and resets offsets during pauses.

use ottla_metadata::ConfigResource;
use ottla_metadata::configs::AlterOperation::{Delete, Set};
use ottla_model::ConfigResourceType::Group;
use ottla_model::ErrorCode;
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::offset_commit::OffsetCommitRequest;

use super::consumer::{commit_topic, fetch_offset};
use super::{COMMITTED_QUEUE, INITIAL_PARTITIONS, MIGRATING_GROUP, MODERN_GROUP, QUEUES};
use crate::cluster::combined::ownership::{Committer, Place};
use crate::cluster::combined::plan::Part;
use crate::cluster::combined::producer::produce;
use crate::cluster::combined::state::{Session, now};
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{DEAD_LETTER_TOPIC, LATE_TOPIC, PARTITIONS, TOPIC};

const BETWEEN_CHANGES_MS_MAX: i64 = 6_000;
const PAUSED_PARTITIONS: &str = "paused.partitions";

/// Configures the share groups, and creates their dead-letter topic.
pub async fn set_up_share_groups(session: &mut Session) {
    // If the topic needs all its replicas, it is unavailable whenever one of them is.
    let replicas = session.state().plan.replication_factor as usize;
    let min_isr = session.pick(&[Some(replicas), Some(replicas.min(2)), None]);
    session.state().dead_letter_min_isr = min_isr;
    for group in QUEUES {
        let is_committed = group == COMMITTED_QUEUE;
        let configs = [
            (true, "share.auto.offset.reset", "earliest"),
            (is_committed, "share.isolation.level", "read_committed"),
            (is_committed, "errors.deadletterqueue.copy.record.enable", "true"),
            (is_committed && min_isr.is_some(), "errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC),
            (session.has(Part::KeyOrder), "share.delivery.order", "key"),
            (session.has(Part::Backoff), "share.redelivery.backoff.ms", "100"),
        ];
        let changes =
            Vec::from_iter(configs.iter().filter(|it| it.0).map(|&(_, name, value)| (name, Set, value)));
        session.configure((Group, group), &changes).await;
    }
    // A broker that knows this topic has the configs too.
    let min_isr = min_isr.unwrap_or(1).to_string();
    let configs = [("errors.deadletterqueue.group.enable", "true"), ("min.insync.replicas", &min_isr)];
    session.client.create_with(DEAD_LETTER_TOPIC, 1, &configs).await;
    session.discover(Partition::new(DEAD_LETTER_TOPIC, 0)).await;
}

/// Creates a topic that the regular expression matches, and adds a partition with its producer to another.
pub async fn add_partitions(mut session: Session) {
    session.state().changing += 1;
    session.pause_during_faults(BETWEEN_CHANGES_MS_MAX).await;
    session.client.create_with(LATE_TOPIC, 1, &[]).await;
    session.discover(Partition::new(LATE_TOPIC, 0)).await;
    session.pause_during_faults(BETWEEN_CHANGES_MS_MAX).await;
    let topics = vec![CreatePartitionsTopic { name: TOPIC.into(), count: PARTITIONS, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: 1_000, validate_only: false };
    while session.state().partitions(TOPIC).count() < PARTITIONS as usize {
        session.client.ask_anybody(&request).await;
        session.client.pause(200).await;
        session.refresh(TOPIC).await;
    }
    let added = Partition::new(TOPIC, INITIAL_PARTITIONS);
    session.state().data.push(added);
    session.state().data.sort_unstable();
    session.spawn(|session| produce(session, added));
    session.state().changing -= 1;
}

/// Changes the migrating group between the classic protocol, both protocols and the consumer protocol.
pub async fn migrate(mut session: Session) {
    while session.pause_during_faults(BETWEEN_CHANGES_MS_MAX).await {
        let is_mixed = (1..=3).contains(&session.state().classic_slots);
        let classic_slots = session.pick(if is_mixed { &[0, 4, 4] } else { &[1, 2, 3] });
        session.state().classic_slots = classic_slots;
        session
            .note(format!("{classic_slots} members of the migrating group should use the classic protocol"));
    }
}

/// Pauses one partition after the other, resets its offset and resumes it.
pub async fn reset_offsets(mut session: Session) {
    // A request that may still arrive would disturb the next round.
    let mut is_settled = true;
    while is_settled && session.pause_during_faults(BETWEEN_CHANGES_MS_MAX / 2).await {
        let (group, index) = (session.pick(&[MODERN_GROUP, MIGRATING_GROUP]), session.pick(&[0, 1]));
        let place = (group, Partition::new(TOPIC, index));
        session.note(format!("{group} is paused in {}", place.1));
        session.state().ownership.change_pause(place);
        is_settled &=
            session.configure((Group, group), &[(PAUSED_PARTITIONS, Set, &format!("{TOPIC}:{index}"))]).await;
        is_settled &= reset(&mut session, place).await;
        session.note(format!("{group} is resumed"));
        session.state().ownership.change_pause(place);
        is_settled &= session.configure((Group, group), &[(PAUSED_PARTITIONS, Delete, "")]).await;
    }
    while !is_settled && session.phase() != Phase::Stopping {
        for group in [MODERN_GROUP, MIGRATING_GROUP] {
            let resource = ConfigResource::new(Group, group);
            if session
                .state()
                .image
                .as_ref()
                .is_some_and(|it| it.configs.of(&resource).contains_key(PAUSED_PARTITIONS))
            {
                session.configure((Group, group), &[(PAUSED_PARTITIONS, Delete, "")]).await;
            }
        }
        session.client.pause(500).await;
    }
}

/// Commits from outside the group, which succeeds once no member owns the partition, and then watches the offset.
/// Returns whether every attempt had a response.
async fn reset(session: &mut Session, place @ (group, partition): Place) -> bool {
    let offset = session.state().ownership.begin_commit(place, Committer::Operator, now());
    let topics = vec![commit_topic(session, partition, offset)];
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics,
        ..Default::default()
    };
    while session.pause_during_faults(400).await {
        match session.send_to_coordinator(group, &request, |it| it.topics[0].partitions[0].error_code).await {
            Ok(_) => {
                let state = &mut **session.state();
                state.ownership.check_commit(offset, now(), &mut state.history);
                break;
            }
            Err(ErrorCode::NetworkException) => return false,
            Err(_) => {}
        }
    }
    while session.pause_during_faults(600).await && session.chance(750) {
        fetch_offset(session, group, partition).await;
    }
    true
}
