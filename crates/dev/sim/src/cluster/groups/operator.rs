//! The operator. It sets up the topics and groups, and during the faults it moves leaders and coordinators, adds
//! partitions and a topic, and migrates a group between the protocols.

use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::producer::TRANSACTION_COORDINATOR;
use super::state::Session;
use super::{COMMITTED_QUEUE, EXTRA_TOPIC, LATE_TOPIC, QUEUES};
use crate::cluster::client::{GROUP_KEY, TRANSACTION_KEY};
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{DEAD_LETTER_TOPIC, OFFSETS_TOPIC, PARTITIONS, SHARE_STATE_TOPIC, TOPIC};

const GROUP_RESOURCE: i8 = 32;
const INITIAL_PARTITIONS: i32 = 2;
const BETWEEN_MOVES_MS_MAX: i64 = 1_500;
const BETWEEN_CHANGES_MS_MAX: i64 = 6_000;

/// Returns whether a partition is created during the run.
pub fn is_added(partition: Partition) -> bool {
    partition.topic == LATE_TOPIC || partition.index >= INITIAL_PARTITIONS
}

pub async fn set_up(session: &mut Session) {
    let min_isr = session.state().dead_letter_min_isr;
    session.client.create_with(TOPIC, INITIAL_PARTITIONS, &[("internal.segment.bytes", "2000")]).await;
    for group in QUEUES {
        let mut configs = vec![("share.auto.offset.reset", "earliest")];
        if group == COMMITTED_QUEUE {
            configs.push(("share.isolation.level", "read_committed"));
            configs.push(("errors.deadletterqueue.copy.record.enable", "true"));
            configs.extend(min_isr.map(|_| ("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC)));
        }
        configure(session, group, &configs).await;
    }
    // A broker that knows these topics has the configs too.
    session.client.create_with(EXTRA_TOPIC, INITIAL_PARTITIONS, &[]).await;
    let min_isr = min_isr.unwrap_or(2).to_string();
    let configs = [("errors.deadletterqueue.group.enable", "true"), ("min.insync.replicas", &min_isr)];
    session.client.create_with(DEAD_LETTER_TOPIC, 1, &configs).await;
    for key_type in [GROUP_KEY, TRANSACTION_KEY] {
        session.client.find_coordinator(key_type, "any").await;
    }
    for topic in [TOPIC, EXTRA_TOPIC, DEAD_LETTER_TOPIC, OFFSETS_TOPIC, TRANSACTION_COORDINATOR.topic] {
        discover(session, Partition::new(topic, 0)).await;
    }
    session.state().classic_slots = 4;
}

async fn configure(session: &mut Session, group: &str, configs: &[(&str, &str)]) {
    let set = |&(name, value): &(&str, &str)| AlterableConfig {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    };
    let configs = configs.iter().map(set).collect();
    let resources =
        vec![AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name: group.into(), configs }];
    let response =
        session.client.ask_anybody(&IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
    if response.as_ref().is_none_or(|response| response.responses[0].error_code != 0) {
        session.fail(format!("cannot configure {group}: {response:?}"));
    }
}

async fn discover(session: &mut Session, partition: Partition) {
    while session.leader(partition).node <= 0 {
        session.client.pause(50).await;
        session.refresh(partition.topic).await;
    }
}

/// Moves partition leaders, group coordinators and share coordinators until the faults end.
pub async fn move_leaders(mut session: Session) {
    while session.phase() == Phase::Faults {
        session.client.pause(BETWEEN_MOVES_MS_MAX).await;
        let topic =
            session.pick(&[TOPIC, TOPIC, OFFSETS_TOPIC, OFFSETS_TOPIC, SHARE_STATE_TOPIC, DEAD_LETTER_TOPIC]);
        session.refresh(topic).await;
        let partitions: Vec<_> = session.state().partitions(topic).collect();
        if !partitions.is_empty() {
            let partition = session.pick(&partitions);
            session.change_leader(partition).await;
        }
    }
}

/// Creates a topic that the regular expression matches, and adds a partition to another.
pub async fn add_partitions(mut session: Session) {
    session.state().changing += 1;
    session.client.pause(BETWEEN_CHANGES_MS_MAX).await;
    session.client.create_with(LATE_TOPIC, 1, &[]).await;
    discover(&mut session, Partition::new(LATE_TOPIC, 0)).await;
    session.client.pause(BETWEEN_CHANGES_MS_MAX).await;
    let topics = vec![CreatePartitionsTopic { name: TOPIC.into(), count: PARTITIONS, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: 1_000, validate_only: false };
    while session.state().partitions(TOPIC).count() < PARTITIONS as usize {
        session.client.ask_anybody(&request).await;
        session.client.pause(200).await;
        session.refresh(TOPIC).await;
    }
    session.state().changing -= 1;
}

/// Changes the migrating group between the classic protocol, both protocols and the consumer protocol.
pub async fn migrate(mut session: Session) {
    loop {
        session.client.pause(BETWEEN_CHANGES_MS_MAX).await;
        if session.phase() != Phase::Faults {
            return;
        }
        let is_mixed = (1..=3).contains(&session.state().classic_slots);
        let classic_slots = session.pick(if is_mixed { &[0, 4, 4] } else { &[1, 2, 3] });
        session.state().classic_slots = classic_slots;
        session
            .note(format!("{classic_slots} members of the migrating group should use the classic protocol"));
    }
}
