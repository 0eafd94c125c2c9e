//! The state that samples need. A fixture creates it for one case, sets variables for it, and defers its removal.
//!
//! The removal covers everything of its kind, because a mutated request may create something under another name.

mod group_protocols;
mod security;
mod transactions;

use anyhow::Result;
use ottla_e2e::batch::Batch;
use ottla_e2e::wire::Body;
use ottla_model::Uuid;
use ottla_protocol::ApiKey::*;
use serde_json::{Value, json};

pub use self::group_protocols::*;
pub use self::security::*;
pub use self::transactions::*;
use super::codec;
use super::mutations::UNKNOWN_NAME;
use super::session::{Session, entries};

/// The topics that all cases share and none changes, with the variables for their ids.
const SHARED_TOPICS: [(&str, &str); 2] = [("first", "{first_id}"), ("second", "{second_id}")];

/// The timeout of controller requests.
pub const TIMEOUT_MS: i32 = 30_000;

/// The types of config resources.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const BROKER_LOGGER: i8 = 8;
pub const CLIENT_METRICS: i8 = 16;
pub const GROUP: i8 = 32;

/// Creates the shared state: two topics with records, a group and a subscription with configs, and the internal topics.
pub fn share(mut session: Session) -> Result<Session> {
    let resources = json!([
        {"ResourceType": GROUP, "ResourceName": "configured",
            "Configs": [{"Name": "consumer.session.timeout.ms", "Value": "50000"}]},
        {"ResourceType": CLIENT_METRICS, "ResourceName": "subscription",
            "Configs": [{"Name": "interval.ms", "Value": "50000"}]},
    ]);
    session.call(IncrementalAlterConfigs, json!({ "Resources": resources }))?;
    for (name, variable) in SHARED_TOPICS {
        let id = create_topic(&mut session, name, &[1])?;
        append(&mut session, &id, codec::hex(&batch().encode()))?;
        session.variables.insert(variable, id);
    }
    // A broker rejects requests for producer ids until it has received its first block.
    session.await_success(InitProducerId, json!({}))?;
    transaction_coordinator(&mut session)?;
    share_coordinator(&mut session)?;
    Ok(session)
}

/// Returns a batch of three records.
pub fn batch() -> Batch {
    Batch::of(&[b"a", b"b", b"c"])
}

/// Creates a topic with two partitions, and returns its id. Waits until broker 1 serves them, if it is their leader.
fn create_topic(session: &mut Session, name: &str, replicas: &[i32]) -> Result<Value> {
    let assignments = [0, 1].map(|index| json!({"PartitionIndex": index, "BrokerIds": replicas}));
    let topic =
        json!({"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments});
    let id = session.call(CreateTopics, json!({"Topics": [topic]}))?["Topics"][0]["TopicId"].take();
    if replicas[0] == 1 {
        session.await_success(ListOffsets, list_offsets(name, -1))?;
    }
    Ok(id)
}

/// Returns a ListOffsets request for both partitions of a topic.
pub fn list_offsets(topic: &str, timestamp: i64) -> Value {
    let partitions = [0, 1].map(|index| json!({"PartitionIndex": index, "Timestamp": timestamp}));
    json!({"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": partitions}]})
}

fn append(session: &mut Session, topic_id: &Value, records: Value) -> Result<()> {
    let partitions = [0, 1].map(|index| json!({"Index": index, "Records": records}));
    let topics = json!([{"TopicId": topic_id, "PartitionData": partitions}]);
    session.call(Produce, json!({"Acks": 1, "TimeoutMs": TIMEOUT_MS, "TopicData": topics})).map(drop)
}

/// Sets `{topic}` to the name of a topic that does not exist.
pub fn topic_name(session: &mut Session) -> Result<()> {
    session.new_name("{topic}");
    session.defer(remove_topics);
    Ok(())
}

/// Deletes all topics that are neither shared nor internal.
fn remove_topics(session: &mut Session) -> Result<()> {
    session.await_metadata()?;
    let listed = session.send(Metadata, &json!({"Topics": null}))?;
    let is_shared = |topic: &Value| SHARED_TOPICS.iter().any(|(name, _)| topic["Name"] == *name);
    let own = entries(&listed["Topics"]).filter(|topic| topic["IsInternal"] == false && !is_shared(topic));
    let topics: Value = own.map(|topic| json!({"TopicId": topic["TopicId"]})).collect();
    session.call(DeleteTopics, json!({"Topics": topics, "TimeoutMs": TIMEOUT_MS})).map(drop)
}

/// Creates `{topic}` with the id `{topic_id}` and two partitions on `replicas`.
pub fn topic_on(session: &mut Session, replicas: &[i32]) -> Result<()> {
    topic_name(session)?;
    let id = create_topic(session, "{topic}", replicas)?;
    session.variables.insert("{topic_id}", id);
    Ok(())
}

/// Creates an empty `{topic}` on the broker under test.
pub fn topic(session: &mut Session) -> Result<()> {
    topic_on(session, &[1])
}

/// Appends three records to each partition of `{topic}`.
pub fn records(session: &mut Session) -> Result<()> {
    append(session, &json!("{topic_id}"), codec::hex(&batch().encode()))
}

/// Appends three records of producer 5 with epoch 1 to each partition of `{topic}`.
pub fn producer(session: &mut Session) -> Result<()> {
    append(session, &json!("{topic_id}"), json!({"ProducerId": 5, "ProducerEpoch": 1, "BaseSequence": 0}))
}

/// Creates the fetch session `{session}` for partition 0 of both shared topics.
pub fn fetch_session(session: &mut Session) -> Result<()> {
    let partitions = json!([{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1000}]);
    let topics = SHARED_TOPICS.map(|(_, id)| json!({"TopicId": id, "Partitions": partitions}));
    let mut response = session.call(Fetch, json!({"SessionEpoch": 0, "Topics": topics}))?;
    session.variables.insert("{session}", response["SessionId"].take());
    session.defer(|session| session.call(Fetch, json!({"SessionId": "{session}"})).map(drop));
    Ok(())
}

/// Sets `{group}` to the id of a group that does not exist.
pub fn group_name(session: &mut Session) -> Result<()> {
    session.new_name("{group}");
    session.defer(|session| {
        for group in entries(&session.call(ListGroups, json!({}))?["Groups"]) {
            remove_members(session, group)?;
            // The state of a share group may still be being initialized.
            session.await_success(DeleteGroups, json!({"GroupsNames": [group["GroupId"]]}))?;
        }
        Ok(())
    });
    Ok(())
}

/// Returns the JoinGroup request of a new static member of `{group}`.
pub fn join_group() -> Value {
    let subscription = |topic: &str| codec::hex(&Body::new().i16(0).i32(1).string(topic).i32(-1).0);
    json!({
        "GroupId": "{group}", "SessionTimeoutMs": 60_000, "RebalanceTimeoutMs": 60_000, "GroupInstanceId": "instance",
        "ProtocolType": "consumer", "Reason": "test",
        "Protocols": [
            {"Name": "range", "Metadata": subscription("first")},
            {"Name": "sticky", "Metadata": subscription("second")},
        ],
    })
}

/// Returns the SyncGroup request of `{member}`.
pub fn sync_group() -> Value {
    json!({
        "GroupId": "{group}", "GenerationId": 1, "MemberId": "{member}", "GroupInstanceId": "instance",
        "ProtocolType": "consumer", "ProtocolName": "range",
        "Assignments": [
            {"MemberId": "{member}", "Assignment": "hex:01"},
            {"MemberId": "departed", "Assignment": "hex:02"},
        ],
    })
}

/// Creates `{group}` in generation 1, waiting for the assignment of its only member `{member}`.
pub fn joined_group(session: &mut Session) -> Result<()> {
    group_name(session)?;
    let member = session.call(JoinGroup, join_group())?["MemberId"].take();
    session.variables.insert("{member}", member);
    Ok(())
}

/// Creates `{group}` as [`joined_group`] does, and makes it stable.
pub fn stable_group(session: &mut Session) -> Result<()> {
    joined_group(session)?;
    session.call(SyncGroup, sync_group()).map(drop)
}

/// Creates `{group}` without members, with offsets for both shared topics.
pub fn group_with_offsets(session: &mut Session) -> Result<()> {
    group_name(session)?;
    let partitions = [0, 1].map(|index| json!({"PartitionIndex": index, "CommittedOffset": index + 1}));
    let topics = SHARED_TOPICS.map(|(_, id)| json!({"TopicId": id, "Partitions": partitions}));
    session.call(OffsetCommit, json!({"GroupId": "{group}", "Topics": topics})).map(drop)
}

/// Defers the removal of the configs that a case sets on the node, on the default of all brokers, and on groups.
pub fn restored_configs(session: &mut Session) -> Result<()> {
    session.new_name("{group}");
    session.defer(|session| {
        let configs = ["log.cleaner.backoff.ms", "log.index.interval.bytes", "", UNKNOWN_NAME];
        let configs = configs.map(|name| json!({"Name": name, "ConfigOperation": 1}));
        let brokers =
            ["", "1"].map(|id| json!({"ResourceType": BROKER, "ResourceName": id, "Configs": configs}));
        session.call(IncrementalAlterConfigs, json!({ "Resources": brokers }))?;
        let groups = ["{group}", UNKNOWN_NAME].map(|id| json!({"ResourceType": GROUP, "ResourceName": id}));
        session.call(AlterConfigs, json!({ "Resources": groups }))?;
        session.await_metadata()
    });
    Ok(())
}

/// Returns an AlterClientQuotas request for a user with a client id, and for another user.
pub fn alter_quotas() -> Value {
    let user = |name: Value| json!({"EntityType": "user", "EntityName": name});
    let ops =
        json!([{"Key": "producer_byte_rate", "Value": 1000.0}, {"Key": "request_percentage", "Value": 9e3}]);
    json!({"Entries": [
        {"Entity": [user(json!("alice")), {"EntityType": "client-id", "EntityName": "reports"}], "Ops": ops},
        {"Entity": [user(json!("bob"))], "Ops": [{"Key": "consumer_byte_rate", "Value": 1e9}]},
    ]})
}

/// Defers the removal of all client quotas.
pub fn no_quotas(session: &mut Session) -> Result<()> {
    session.defer(|session| {
        session.await_metadata()?;
        let removal = |entry: &Value| {
            let ops = entries(&entry["Values"]).map(|value| json!({"Key": value["Key"], "Remove": true}));
            json!({"Entity": entry["Entity"], "Ops": ops.collect::<Value>()})
        };
        let described = session.call(DescribeClientQuotas, json!({}))?;
        let removals: Value = entries(&described["Entries"]).map(removal).collect();
        session.call(AlterClientQuotas, json!({ "Entries": removals })).map(drop)
    });
    Ok(())
}

/// Sets the quotas of [`alter_quotas`].
pub fn quotas(session: &mut Session) -> Result<()> {
    no_quotas(session)?;
    session.call(AlterClientQuotas, alter_quotas())?;
    session.await_metadata()
}

/// Returns an UpdateFeatures request that raises two features to their default levels.
pub fn upgrade_features() -> Value {
    json!({"FeatureUpdates": [
        {"Feature": "group.version", "MaxVersionLevel": 1},
        {"Feature": "transaction.version", "MaxVersionLevel": 2},
    ]})
}

/// Lowers the features of [`upgrade_features`] to level 0.
pub fn lowered_features(session: &mut Session) -> Result<()> {
    session.defer(|session| session.call(UpdateFeatures, upgrade_features()).map(drop));
    let lowered =
        ["group.version", "transaction.version"].map(|name| json!({"Feature": name, "UpgradeType": 2}));
    session.call(UpdateFeatures, json!({ "FeatureUpdates": lowered })).map(drop)
}

/// Returns the id of a log directory of a broker that fixtures register.
pub fn directory(broker: i32, number: u8) -> String {
    let mut bytes = [number; 16];
    bytes[0] = broker as u8;
    Uuid(bytes).to_string()
}

/// Returns the registration of a broker without a process. It advertises the address of the broker under test.
pub fn registration(id: i32) -> Value {
    let listener = |name: &str| json!({"Name": name, "Host": "127.0.0.1", "Port": "{port}"});
    let features = [
        "metadata.version",
        "kraft.version",
        "transaction.version",
        "group.version",
        "share.version",
        "streams.version",
        "eligible.leader.replicas.version",
    ];
    json!({
        "BrokerId": id, "ClusterId": "{cluster}", "IncarnationId": directory(id, 9), "Rack": "east",
        "Listeners": [listener("PLAINTEXT"), listener("OTHER")],
        "Features": features.map(|name| json!({"Name": name, "MaxSupportedVersion": 70})),
        "LogDirs": [directory(id, 1), directory(id, 2)],
    })
}

/// Defers the removal of all other brokers.
pub fn no_other_brokers(session: &mut Session) -> Result<()> {
    session.defer(|session| {
        // These are all ids that the samples and their mutations register.
        for id in [2, 3, -1, -7, 0, 77_777] {
            session.send(UnregisterBroker, &json!({ "BrokerId": id }))?;
        }
        session.await_metadata()
    });
    Ok(())
}

/// Registers the fenced brokers 2 and 3, whose epochs are `{epoch_2}` and `{epoch_3}`.
pub fn fenced_brokers(session: &mut Session) -> Result<()> {
    no_other_brokers(session)?;
    for (id, variable) in [(2, "{epoch_2}"), (3, "{epoch_3}")] {
        let epoch = session.call(BrokerRegistration, registration(id))?["BrokerEpoch"].take();
        session.variables.insert(variable, epoch);
    }
    Ok(())
}

/// Registers brokers as [`fenced_brokers`] does, and unfences them.
pub fn active_brokers(session: &mut Session) -> Result<()> {
    fenced_brokers(session)?;
    for (id, epoch) in [(2, "{epoch_2}"), (3, "{epoch_3}")] {
        let heartbeat = json!({"BrokerId": id, "BrokerEpoch": epoch, "CurrentMetadataOffset": epoch});
        session.call(BrokerHeartbeat, heartbeat)?;
    }
    Ok(())
}

/// Creates `{topic}` on the active brokers 2 and 3, led by 2.
pub fn topic_on_other_brokers(session: &mut Session) -> Result<()> {
    active_brokers(session)?;
    topic_on(session, &[2, 3])
}

/// Reassigns both partitions of `{topic}`.
pub fn reassign(session: &mut Session, replicas: &[i32]) -> Result<()> {
    let partitions = [0, 1].map(|index| json!({"PartitionIndex": index, "Replicas": replicas}));
    let topics = json!([{"Name": "{topic}", "Partitions": partitions}]);
    session.call(AlterPartitionReassignments, json!({ "Topics": topics })).map(drop)
}

/// Registers controller 2, which is not a voter and has no process.
pub fn other_controller(session: &mut Session) -> Result<()> {
    session.defer(|session| session.send(UnregisterController, &json!({"ControllerId": 2})).map(drop));
    session.call(ControllerRegistration, controller_registration()).map(drop)
}

/// Returns the registration of [`other_controller`].
pub fn controller_registration() -> Value {
    let listeners = json!([{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": "{controller_port}"}]);
    let features = &registration(2)["Features"];
    json!({"ControllerId": 2, "IncarnationId": directory(2, 9), "Listeners": listeners, "Features": features})
}
