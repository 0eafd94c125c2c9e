//! The operator. It creates the topics, and during the faults it moves leaders, replaces replicas, deletes records and
//! a topic, and switches tiering off and on.

use std::collections::BTreeSet;

use ottla_model::ErrorCode;
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_tier::METADATA_TOPIC;

use super::counts::Event;
use super::state::{Placement, Session, Switch, TRANSACTION_COORDINATOR, partition};
use super::{RETENTION_BYTES, RETENTION_MS, SEGMENT_BYTES, TOPICS};
use crate::cluster::client::TRANSACTION_KEY;
use crate::cluster::layout::BROKERS;
use crate::cluster::session::{Partition, Phase, error_code};
use crate::cluster::topics::{
    PASSING_TOPIC, SIZED_TOPIC, SWITCHED_TOPIC, TIER_METADATA_PARTITIONS, TIMED_TOPIC, TRIMMED_TOPIC,
};

const TOPIC_RESOURCE: i8 = 2;
const BETWEEN_MOVES_MS_MAX: i64 = 600;
const BETWEEN_DELETIONS_MS_MAX: i64 = 4_000;
const SWITCHED_ON_MS_MAX: i64 = 12_000;
/// Often shorter than a leader waits before it deletes the tier.
const SWITCHED_OFF_MS_MAX: i64 = 4_000;
const RETRY_MS_MAX: i64 = 200;

/// Creates all topics, and waits until their leaders are known.
pub async fn set_up(session: &mut Session) {
    let [segment_bytes, retention_bytes, local_bytes, retention_ms] =
        [SEGMENT_BYTES, RETENTION_BYTES, RETENTION_BYTES / 2, RETENTION_MS].map(|it| it.to_string());
    for topic in TOPICS {
        let mut configs = vec![
            ("remote.storage.enable", "true"),
            ("internal.segment.bytes", &segment_bytes),
            ("index.interval.bytes", "300"),
            ("retention.ms", if topic == TIMED_TOPIC { &retention_ms } else { "-1" }),
            ("local.retention.ms", if topic == SIZED_TOPIC { "3000" } else { "1000" }),
        ];
        if topic == SIZED_TOPIC {
            configs
                .extend([("retention.bytes", &*retention_bytes), ("local.retention.bytes", &*local_bytes)]);
        }
        session.client.create_with(topic, 1, &configs).await;
    }
    session.client.find_coordinator(TRANSACTION_KEY, "any").await;
    for partition in movable().into_iter().chain([TRANSACTION_COORDINATOR]) {
        while session.leader(partition).node <= 0 {
            session.refresh(partition.topic).await;
        }
    }
}

/// Returns the tiered partitions, and those of the metadata topic.
fn movable() -> Vec<Partition> {
    let metadata = (0..TIER_METADATA_PARTITIONS).map(|index| Partition::new(METADATA_TOPIC, index));
    TOPICS.into_iter().map(partition).chain(metadata).collect()
}

/// Runs until the faults end, and then restores three replicas of every partition.
pub async fn move_replicas(mut session: Session) {
    let mut shrunk = BTreeSet::new();
    while session.pause_during_faults(BETWEEN_MOVES_MS_MAX).await {
        hold_replicas(&mut session, &mut shrunk).await;
        let (partition, leader) =
            (session.pick(&movable()), 1 + session.client.random.below(BROKERS.into()) as i32);
        if partition.topic != METADATA_TOPIC && session.chance(400) {
            session.move_leader(partition, leader, BROKERS - 1).await;
            session.client.pause(BETWEEN_MOVES_MS_MAX).await;
            shrunk.insert(partition);
        }
        session.move_leader(partition, leader, BROKERS).await;
    }
    while session.phase() == Phase::Healed {
        assign(&mut session, &shrunk, (1..=BROKERS).collect()).await;
        session.client.pause(BETWEEN_MOVES_MS_MAX).await;
    }
}

/// Keeps the replicas where a slip needs them, until it has happened.
async fn hold_replicas(session: &mut Session, shrunk: &mut BTreeSet<Partition>) {
    let mut single = BTreeSet::new();
    loop {
        let placement = session.state().placement.clone();
        match placement {
            Placement::Moving => return assign(session, &single, (1..=BROKERS).collect()).await,
            Placement::Requested => session.state().placement = Placement::Everywhere,
            Placement::Everywhere => assign(session, shrunk, (1..=BROKERS).collect()).await,
            Placement::OnlyOn(host, partitions) => {
                single.extend(partitions);
                shrunk.extend(&single);
                assign(session, &single, vec![host]).await;
            }
        }
        session.client.pause(BETWEEN_MOVES_MS_MAX).await;
    }
}

async fn assign(session: &mut Session, partitions: &BTreeSet<Partition>, replicas: Vec<i32>) {
    for partition in partitions {
        session.client.reassign(partition.topic, partition.index, replicas.clone()).await;
    }
}

/// Deletes records of one topic, and at some time another topic.
pub async fn delete(mut session: Session) {
    while session.pause_during_faults(BETWEEN_DELETIONS_MS_MAX).await {
        if session.chance(150) && session.state().exists(PASSING_TOPIC) {
            session.state().is_passing_deleted = true;
            session.client.delete(PASSING_TOPIC).await;
            session.state().history.count(Event::TopicDeletion);
            session.note(format!("topic {PASSING_TOPIC} is deleted"));
        } else {
            delete_records(&mut session).await;
        }
    }
}

/// Raises the log start offset to any offset, in the tier or after it.
async fn delete_records(session: &mut Session) {
    let start = session.state().trimmed_offset;
    let end = session.state().history.committed_end(TRIMMED_TOPIC);
    let offset = start + session.client.random.below(end - start + 1);
    session.state().trimmed_offset = offset;
    session.note(format!("the records of {TRIMMED_TOPIC} below offset {offset} are to be deleted"));
    if delete_below(session, TRIMMED_TOPIC, offset).await.is_ok() {
        session.state().history.count(Event::DeleteRecords);
    }
}

pub async fn delete_below(session: &mut Session, topic: &'static str, offset: i64) -> Result<(), ErrorCode> {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 500 };
    session.call(partition(topic), &request, |it| it.topics[0].partitions[0].error_code).await.map(drop)
}

/// Switches the tiering of one topic off, with the deletion of its tier, and on again. The run may end in either state.
pub async fn switch_tiering(mut session: Session) {
    while session.pause_during_faults(SWITCHED_ON_MS_MAX).await {
        session.state().switch = Switch::Requested;
        set_tiering(&mut session, "false").await;
        session.state().history.count(Event::SwitchedOff);
        if session.pause_during_faults(SWITCHED_OFF_MS_MAX).await {
            set_tiering(&mut session, "true").await;
        }
        session.state().switch = Switch::Off;
    }
}

async fn set_tiering(session: &mut Session, value: &'static str) {
    let configs = [("remote.storage.enable", value), ("remote.log.delete.on.disable", "true")];
    let configs = configs.map(|(name, value)| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: SWITCHED_TOPIC.into(),
        configs: configs.into(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    loop {
        match session.client.ask_anybody(&request).await.map(|response| response.responses[0].error_code) {
            Some(0) => return session.note(format!("{SWITCHED_TOPIC} has remote.storage.enable={value}")),
            Some(code) if !error_code(code).is_retriable() => {
                return session.fail(format!("cannot alter {SWITCHED_TOPIC}: {}", error_code(code).name()));
            }
            _ => session.client.pause(RETRY_MS_MAX).await,
        }
    }
}
