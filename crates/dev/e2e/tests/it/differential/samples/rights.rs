//! The rights that each API needs, and the principals of the [authorization matrix](crate::differential::authorization)
//! that follow from them.
//!
//! An ACL reads `Operation:ResourceType:name`, and those of one principal are separated by spaces. The cluster has no
//! name, and a variable such as `{topic}` stands for the prefix of its values. `!` before an ACL denies, and `@host`
//! after it restricts the client's address. Most samples name two resources, so that one missing right yields a request
//! with an allowed and a denied part.
//!
//! | case | the principal has |
//! |---|---|
//! | `none` | no ACL |
//! | `exact` | the rights that the sample needs |
//! | `without-R` | those except for R |
//! | `denied` | those, and a deny of each |
//! | `all-but-R` | every operation on every resource, and a deny of R |
//! | `with-A+B` | the ACLs A and B |
//! | `as-U` | no ACL, and the name U |

use ottla_e2e::wire::{self, Body, Header};
use ottla_protocol::ApiKey::{self, *};
use ottla_protocol::Listener::{Broker, Controller};
use serde_json::{Value, json};

use super::group_protocols::{join_with_changelog, with_created_topic};
use super::security::{self, Cluster};
use super::{Cases, Principal, Sample};
use crate::differential::codec;
use crate::differential::fixtures::*;
use crate::differential::mutations::{UNKNOWN_ID, UNKNOWN_NAME};
use crate::differential::session::{ANONYMOUS, CONTROLLER_ID};

const EVERYTHING: &str =
    "All:Topic:* All:Group:* All:Cluster All:TransactionalId:* All:DelegationToken:* All:User:*";

impl Principal {
    fn new(case: impl Into<String>, acls: &str) -> Principal {
        Principal {
            case: case.into(),
            user: None,
            acls: acls.split_whitespace().map(str::to_owned).collect(),
        }
    }
}

impl Sample {
    /// Returns the request and the principals, which are at first only the one without ACLs.
    fn principals(&mut self) -> (&mut Value, &mut Vec<Principal>) {
        if let Cases::Mutations(request) = &mut self.cases {
            self.cases = Cases::Principals(request.take(), vec![Principal::new("none", "")]);
        }
        let Cases::Principals(request, principals) = &mut self.cases else {
            panic!("{} has no single request", self.name)
        };
        (request, principals)
    }

    /// Adds the principals that follow from the rights that the request needs.
    fn needs(mut self, rights: &str) -> Sample {
        let (each, principals) = (Vec::from_iter(rights.split_whitespace()), self.principals().1);
        if !each.is_empty() {
            principals.push(Principal::new("exact", rights));
            principals.push(Principal::new("denied", &format!("{rights} !{}", each.join(" !"))));
        }
        for right in &each {
            principals.push(Principal::new(format!("all-but-{right}"), &format!("{EVERYTHING} !{right}")));
            let others: Vec<&str> = each.iter().copied().filter(|other| other != right).collect();
            if !others.is_empty() {
                principals.push(Principal::new(format!("without-{right}"), &others.join(" ")));
            }
        }
        self
    }

    /// Adds a principal with these ACLs.
    fn with(mut self, acls: &str) -> Sample {
        self.principals().1.push(Principal::new(format!("with-{}", acls.replace(' ', "+")), acls));
        self
    }

    /// Adds a principal with this name and no ACLs.
    fn by(mut self, user: &str) -> Sample {
        let principal = Principal { user: Some(user.to_owned()), ..Principal::new(format!("as-{user}"), "") };
        self.principals().1.push(principal);
        self
    }

    /// Changes the request.
    fn edit(mut self, label: &str, edit: impl FnOnce(&mut Value)) -> Sample {
        edit(self.principals().0);
        self.label(label)
    }

    /// Returns the sample, and a copy that names a missing topic instead of the topic of its last right. The copy's
    /// principals have that right on the missing topic, only Describe, or none.
    fn and_missing(mut self) -> [Sample; 2] {
        let exact =
            self.principals().1.iter().find(|it| it.case == "exact").expect("the sample needs rights");
        let (last, others) = exact.acls.split_last().expect("the sample needs rights");
        let (operation, topic) = last.split_once(":Topic:").expect("the last right is on a topic");
        let (operation, topic, others) = (operation.to_owned(), topic.to_owned(), others.join(" "));
        let id = format!("{{{}_id}}", topic.trim_matches(['{', '}']));
        let request = self.principals().0.to_string();
        let request = request.replace(&id, &UNKNOWN_ID.to_string()).replace(&topic, UNKNOWN_NAME);
        let cases = Cases::Mutations(serde_json::from_str(&request).expect("only strings were replaced"));
        let mut missing = Sample { cases, effects: Vec::new(), ..self.clone() }.label("missing");
        let mut operations = vec![operation.as_str(), "Describe"];
        operations.dedup();
        for operation in operations {
            missing = missing.with(format!("{others} {operation}:Topic:{UNKNOWN_NAME}").trim_start());
        }
        [self, if others.is_empty() { missing } else { missing.with(&others) }]
    }
}

/// Returns the first sample of the differential test with this name.
fn reuse(name: &str) -> Sample {
    thread_local! {
        static ALL: Vec<Sample> = [security::samples(Cluster::Secured), super::all()].concat();
    }
    let found = ALL.with(|all| all.iter().find(|sample| sample.name == name).cloned());
    found.unwrap_or_else(|| panic!("no sample is named {name}"))
}

pub fn samples() -> Vec<Sample> {
    let of_groups = [groups(), group_protocols(), shares()].concat();
    [
        partitions(),
        metadata(),
        of_groups,
        transactions(),
        topics(),
        configs(),
        cluster(),
        quorum(),
        security(),
        super::telemetry::plain().map(|sample| sample.needs("")).into(),
    ]
    .concat()
}

fn partitions() -> Vec<Sample> {
    let and_missing = [
        reuse("Produce").needs("Write:Topic:{topic}").with("Describe:Topic:{topic}").versions(&[3, 12, 13]),
        reuse("Fetch/consumer")
            .needs("Read:Topic:first Read:Topic:second")
            .with("Describe:Topic:first Write:Topic:second ClusterAction:Cluster")
            .only_on(Broker)
            .versions(&[4, 12, 13, 18]),
        reuse("ListOffsets")
            .needs("Describe:Topic:first Describe:Topic:second")
            .with("Read:Topic:first !Read:Topic:first AlterConfigs:Topic:second"),
        reuse("OffsetForLeaderEpoch")
            .needs("Describe:Topic:first Describe:Topic:second")
            .with("ClusterAction:Cluster"),
        reuse("DeleteRecords").needs("Delete:Topic:{topic}"),
        reuse("DescribeProducers").needs("Read:Topic:first Read:Topic:{topic}"),
    ];
    let others = vec![
        reuse("Produce")
            .edit("mixed", |request| {
                let mut shared = request["TopicData"][0].clone();
                (shared["Name"], shared["TopicId"]) = (json!("first"), json!("{first_id}"));
                request["TopicData"] = json!([shared, request["TopicData"][0]]);
            })
            .with("Write:Topic:{topic}"),
        Sample { effects: Vec::new(), ..reuse("Produce") }
            .edit("unacknowledged", |request| request["Acks"] = json!(0))
            .needs("Write:Topic:{topic}")
            .highest_version(),
        reuse("Fetch/session").needs("Read:Topic:first").only_on(Broker),
        reuse("Fetch/follower").needs("ClusterAction:Cluster").with("All:Topic:*").only_on(Broker),
        reuse("ListOffsets")
            .edit("follower", |request| request["ReplicaId"] = json!(2))
            .with("ClusterAction:Cluster")
            .with("Describe:Topic:first"),
        reuse("AlterReplicaLogDirs").needs("Alter:Cluster"),
        reuse("DescribeLogDirs").needs("Describe:Cluster"),
    ];
    [and_missing.map(Sample::and_missing).concat(), others].concat()
}

fn metadata() -> Vec<Sample> {
    const BOTH: &str = "Describe:Topic:first Describe:Topic:second";
    const OPERATIONS: &str =
        "Write:Topic:first AlterConfigs:Topic:first All:Topic:second !Delete:Topic:second";
    let without_creation = |request: &mut Value| request["AllowAutoTopicCreation"] = json!(false);
    // The name is invalid, so that nothing is created in the background.
    let created = json!({"Topics": [{"Name": "first"}, {"Name": "new?"}], "AllowAutoTopicCreation": true});
    let operations = json!({"Topics": [], "IncludeClusterAuthorizedOperations": true});
    let and_missing = [
        reuse("Metadata/names")
            .edit("only", without_creation)
            .needs(BOTH)
            .with(OPERATIONS)
            .versions(&[4, 10, 13]),
        reuse("Metadata/ids").needs(BOTH),
        reuse("DescribeTopicPartitions").needs(BOTH).with(OPERATIONS),
    ];
    let others = vec![
        Sample::new(Metadata, &[], json!({"Topics": null})).label("all").needs(BOTH).versions(&[1, 13]),
        Sample::new(Metadata, &[], json!({"Topics": []})).label("all").needs(BOTH).versions(&[0]),
        Sample::new(Metadata, &[], created)
            .label("create")
            .needs("Describe:Topic:first Describe:Topic:new? Create:Topic:new?")
            .with("Describe:Topic:* Create:Cluster"),
        Sample::new(Metadata, &[], operations)
            .label("operations")
            .needs("Describe:Cluster")
            .with("Create:Cluster")
            .with("Alter:Cluster AlterConfigs:Cluster")
            .versions(&[8, 10]),
        Sample::new(DescribeTopicPartitions, &[], json!({})).label("all").needs(BOTH),
    ];
    [and_missing.map(Sample::and_missing).concat(), others].concat()
}

fn groups() -> Vec<Sample> {
    const READ: &str = "Read:Group:{group}";
    let mut and_missing = vec![
        reuse("OffsetCommit/member").needs("Read:Group:{group} Read:Topic:first Read:Topic:second"),
        reuse("OffsetDelete").needs("Delete:Group:{group} Read:Topic:first Read:Topic:second"),
    ];
    let fetch = |label: &str, topics: Value| {
        let groups = ["{group}", UNKNOWN_NAME].map(|id| json!({"GroupId": id, "Topics": topics}));
        let request = json!({"GroupId": "{group}", "Topics": without_ids(&topics), "Groups": groups});
        Sample::new(OffsetFetch, &[group_with_offsets], request)
            .label(label)
            .needs("Describe:Group:{group} Describe:Group:unknown Describe:Topic:first Describe:Topic:second")
    };
    let topics = ["first", "second"]
        .map(|name| json!({"Name": name, "TopicId": format!("{{{name}_id}}"), "PartitionIndexes": [0]}));
    and_missing.push(fetch("named", json!(topics)).versions(&[1, 7, 9, 10]));
    let others = vec![
        fetch("all", Value::Null).versions(&[2, 10]),
        reuse("FindCoordinator").needs("Describe:Group:one Describe:Group:two"),
        reuse("JoinGroup/new").needs(READ).with("Describe:Group:{group}"),
        reuse("SyncGroup").needs(READ),
        reuse("Heartbeat").needs(READ),
        reuse("LeaveGroup").needs(READ),
        reuse("DescribeGroups")
            .edit("mixed", |it| {
                *it = json!({"Groups": ["{group}", "unknown"], "IncludeAuthorizedOperations": true})
            })
            .needs("Describe:Group:{group} Describe:Group:unknown")
            .with("All:Group:* !Read:Group:{group}"),
        reuse("ListGroups").needs("Describe:Group:{group}").with("Describe:Cluster"),
        reuse("DeleteGroups")
            .edit("mixed", |request| request["GroupsNames"] = json!(["{group}", "unknown"]))
            .needs("Delete:Group:{group} Delete:Group:unknown"),
    ];
    and_missing.into_iter().flat_map(Sample::and_missing).chain(others).collect()
}

fn group_protocols() -> Vec<Sample> {
    const TOPICS: &str = "Describe:Topic:first Describe:Topic:second";
    const JOIN: &str = "Read:Group:{group} Describe:Topic:first Describe:Topic:{topic}";
    let mut samples = Vec::new();
    for key in [ConsumerGroupHeartbeat, ShareGroupHeartbeat, StreamsGroupHeartbeat] {
        let join = Sample { versions: None, ..reuse(&format!("{key:?}/new")) };
        let join =
            join.needs(&format!("Read:Group:{{group}} {TOPICS}")).with(&format!("Describe:Group:* {TOPICS}"));
        // A streams group would create the missing topic.
        samples.extend(join.and_missing().into_iter().take(if key == StreamsGroupHeartbeat { 1 } else { 2 }));
        // A heartbeat that names no topics needs no right on those of the member.
        let unchanged =
            reuse(&format!("{key:?}/known")).edit("unchanged", |it| *it = heartbeat("{member_epoch}"));
        samples.push(unchanged.needs("Read:Group:{group}").highest_version());
    }
    for key in [ConsumerGroupDescribe, ShareGroupDescribe, StreamsGroupDescribe] {
        let request = json!({"GroupIds": ["{group}", UNKNOWN_NAME], "IncludeAuthorizedOperations": true});
        samples.push(
            reuse(key.name())
                .edit("mixed", |it| *it = request)
                .needs(&format!("Describe:Group:{{group}} Describe:Group:unknown {TOPICS}"))
                .with("All:Group:* !Read:Group:{group} Read:Topic:*"),
        );
    }
    let creation =
        Sample::new(StreamsGroupHeartbeat, &[topic_name, member_names], join_with_changelog(json!({})));
    samples.extend([
        with_created_topic(creation)
            .label("create")
            .needs(&format!("{JOIN} Create:Topic:{{topic}}"))
            .with(&format!("{JOIN} Create:Cluster"))
            .highest_version(),
        reuse("StreamsGroupTopologyDescriptionUpdate").needs("Read:Group:{group}"),
    ]);
    samples
}

fn shares() -> Vec<Sample> {
    const READ: &str = "Read:Group:{group} Read:Topic:first Read:Topic:second";
    const DESCRIBE: &str =
        "Describe:Group:{group} Describe:Group:missing Describe:Topic:first Describe:Topic:second";
    let and_missing = [
        reuse("ShareFetch/open")
            .needs("Read:Group:{group} Read:Topic:first")
            .with("Describe:Group:{group} Read:Topic:*"),
        reuse("ShareFetch/continued").needs(READ),
        reuse("ShareAcknowledge").needs(READ),
        reuse("DescribeShareGroupOffsets").needs(DESCRIBE),
        reuse("AlterShareGroupOffsets").needs(READ),
        reuse("DeleteShareGroupOffsets")
            .needs("Delete:Group:{group} Read:Topic:first Read:Topic:second")
            .with(READ),
    ];
    let mut others = vec![
        reuse("DescribeShareGroupOffsets")
            .edit("all", |it| it["Groups"][0]["Topics"] = Value::Null)
            .needs(DESCRIBE),
        Sample { fixtures: vec![empty_share_group], ..reuse("DeleteGroups") }
            .label("share")
            .needs("Delete:Group:{group}"),
    ];
    let of_brokers = "FindCoordinator/share InitializeShareGroupState ReadShareGroupState WriteShareGroupState \
                      DeleteShareGroupState ReadShareGroupStateSummary";
    others.extend(
        of_brokers
            .split(' ')
            .map(|name| reuse(name).needs("ClusterAction:Cluster").with("All:Group:* All:Topic:*")),
    );
    [and_missing.map(Sample::and_missing).concat(), others].concat()
}

/// Returns the topics of OffsetFetch in the form of the versions with one group.
fn without_ids(topics: &Value) -> Value {
    let by_name =
        |topic: &Value| json!({"Name": topic["Name"], "PartitionIndexes": topic["PartitionIndexes"]});
    topics.as_array().map_or(Value::Null, |topics| topics.iter().map(by_name).collect())
}

fn transactions() -> Vec<Sample> {
    const ID: &str = "Write:TransactionalId:{transaction}";
    const ID_AND_TOPIC: &str = "Write:TransactionalId:{transaction} Write:Topic:{topic}";
    const OFFSETS: &str =
        "Write:TransactionalId:{transaction} Read:Group:{group} Read:Topic:first Read:Topic:second";
    const BOTH_IDS: &str =
        "Describe:TransactionalId:{transaction} Describe:TransactionalId:{other_transaction}";
    let and_missing = [
        reuse("AddPartitionsToTxn").needs(ID_AND_TOPIC).versions(&[0, 3]),
        reuse("TxnOffsetCommit/v1").needs(OFFSETS),
        reuse("TxnOffsetCommit/member-v2").needs(OFFSETS),
    ];
    let others = vec![
        reuse("FindCoordinator/transaction")
            .needs("Describe:TransactionalId:one Describe:TransactionalId:two"),
        reuse("InitProducerId/new")
            .needs("IdempotentWrite:Cluster")
            .with("Write:Topic:first")
            .with("Write:Topic:first !Write:Topic:*")
            .with("Write:Topic:topic-1 !All:Topic:{topic}")
            .with("Write:Topic:* !Write:Topic:first"),
        reuse("InitProducerId/transactional")
            .needs(ID)
            .with("IdempotentWrite:Cluster Describe:TransactionalId:*"),
        reuse("Produce/transaction-v1").needs(ID_AND_TOPIC).versions(&[3]),
        reuse("Produce/transaction-v2").needs(ID_AND_TOPIC),
        // The flag of the batch decides whether a request is transactional (CVE-2018-17196).
        reuse("Produce/transaction-v2")
            .edit("without-id", |request| request["TransactionalId"] = Value::Null)
            .with(EVERYTHING),
        reuse("Produce")
            .edit("with-id", |request| request["TransactionalId"] = json!("any"))
            .with("Write:Topic:{topic}")
            .highest_version(),
        reuse("AddPartitionsToTxn")
            .label("broker")
            .needs("ClusterAction:Cluster")
            .with(ID_AND_TOPIC)
            .versions(&[4, 5]),
        reuse("AddOffsetsToTxn").needs("Write:TransactionalId:{transaction} Read:Group:{group}"),
        reuse("EndTxn").needs(ID),
        reuse("WriteTxnMarkers").needs("ClusterAction:Cluster").with("Alter:Cluster"),
        reuse("DescribeTransactions").needs(&format!("{BOTH_IDS} Describe:Topic:{{topic}}")),
        reuse("ListTransactions").needs(BOTH_IDS).with("Describe:Cluster"),
    ];
    [and_missing.map(Sample::and_missing).concat(), others].concat()
}

fn topics() -> Vec<Sample> {
    let deletion = |sample: Sample| {
        sample.needs("Delete:Topic:{topic}").with("Describe:Topic:{topic}").with("Delete:Cluster")
    };
    let and_missing = [
        deletion(reuse("DeleteTopics/name")),
        deletion(reuse("DeleteTopics/id")),
        reuse("CreatePartitions").needs("Alter:Topic:{topic}").with("Alter:Cluster"),
    ];
    let topic = |name: &str| json!({"Name": name, "NumPartitions": 1, "ReplicationFactor": 1});
    let several = ["first", "{topic}", "twice", "twice", "__cluster_metadata"];
    let others = vec![
        reuse("CreateTopics/placed")
            .needs("Create:Topic:{topic} DescribeConfigs:Topic:{topic}")
            .with("Create:Cluster"),
        reuse("CreateTopics/placed")
            .edit("mixed", |request| request["Topics"] = json!(several.map(topic)))
            .with("Create:Topic:{topic}")
            .with("Create:Topic:first")
            .versions(&[4]),
        reuse("DeleteTopics/name")
            .edit("mixed", |request| request["TopicNames"] = json!(several))
            .with("Delete:Topic:{topic}")
            .versions(&[5]),
        reuse("CreatePartitions")
            .edit("mixed", |request| {
                request["Topics"] = json!(several.map(|name| json!({"Name": name, "Count": 3})))
            })
            .with("Alter:Topic:{topic}")
            .highest_version(),
    ];
    [and_missing.map(Sample::and_missing).concat(), others].concat()
}

fn configs() -> Vec<Sample> {
    let at_controller = |name: &str| {
        let rename =
            |request: &mut Value| request["Resources"][0]["ResourceName"] = json!(CONTROLLER_ID.to_string());
        reuse(name).edit("controller", rename).only_on(Controller)
    };
    // The key matches no logger, because Ottla has other loggers than Kafka.
    let logger = json!({"Resources": [{"ResourceType": BROKER_LOGGER, "ResourceName": "1", "ConfigurationKeys": ["?"]}]});
    let subscription = json!({"ValidateOnly": true, "Resources": [
        {"ResourceType": CLIENT_METRICS, "ResourceName": "new", "Configs": [{"Name": "interval.ms", "Value": "5000"}]},
        {"ResourceType": TOPIC, "ResourceName": "first", "Configs": [{"Name": "retention.ms", "Value": "invalid"}]},
    ]});
    let mut and_missing = vec![
        reuse("DescribeConfigs/topic")
            .needs("DescribeConfigs:Topic:first DescribeConfigs:Topic:second")
            .with("AlterConfigs:Topic:first Describe:Topic:second DescribeConfigs:Cluster"),
    ];
    let mut others = vec![
        reuse("DescribeConfigs/broker").needs("DescribeConfigs:Cluster"),
        reuse("DescribeConfigs/group").needs("DescribeConfigs:Group:configured"),
        reuse("DescribeConfigs/metrics").needs("DescribeConfigs:Cluster"),
        Sample::new(DescribeConfigs, &[], logger)
            .label("logger")
            .needs("DescribeConfigs:Cluster")
            .highest_version(),
        reuse("IncrementalAlterConfigs/group").needs("AlterConfigs:Group:{group}"),
        reuse("IncrementalAlterConfigs/logger").needs("AlterConfigs:Cluster").only_on(Broker),
        at_controller("IncrementalAlterConfigs/logger")
            .needs("ClusterAction:Cluster")
            .with("AlterConfigs:Cluster"),
        reuse("ListConfigResources").needs("DescribeConfigs:Cluster"),
        reuse("DescribeClientQuotas").needs("DescribeConfigs:Cluster"),
        reuse("AlterClientQuotas").needs("AlterConfigs:Cluster"),
    ];
    for key in [AlterConfigs, IncrementalAlterConfigs] {
        and_missing.push(reuse(&format!("{key:?}/topic")).needs("AlterConfigs:Topic:{topic}"));
        others.push(reuse(&format!("{key:?}/broker")).needs("AlterConfigs:Cluster"));
        let mixed = Sample::new(key, &[], subscription.clone()).label("mixed").highest_version();
        others.push(mixed.needs("AlterConfigs:Cluster AlterConfigs:Topic:first"));
    }
    and_missing.into_iter().flat_map(Sample::and_missing).chain(others).collect()
}

fn cluster() -> Vec<Sample> {
    let describe = |kind: i8| {
        let request = json!({"EndpointType": kind, "IncludeClusterAuthorizedOperations": true});
        Sample::new(DescribeCluster, &[], request)
    };
    let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.0/8", "10.0.0.0/8", "::1/128"];
    let by_host =
        Sample::new(ListPartitionReassignments, &[], json!({"Topics": null})).needs("Describe:Cluster");
    let by_host = hosts.iter().fold(by_host, |sample, host| sample.with(&format!("Describe:Cluster@{host}")));
    let mut samples = vec![
        describe(1).only_on(Broker).needs("Describe:Cluster").with("Create:Cluster").with("Alter:Cluster"),
        describe(2).label("controller").only_on(Controller).needs("Alter:Cluster").with("Describe:Cluster"),
        by_host.with("Describe:Cluster !Describe:Cluster@127.0.0.0/31"),
    ];
    for (names, rights) in [
        ("ApiVersions SaslHandshake SaslAuthenticate", ""),
        (
            "ElectLeaders AlterPartitionReassignments UpdateFeatures UnregisterBroker UnregisterController",
            "Alter:Cluster",
        ),
        ("AlterPartition AssignReplicasToDirs BrokerHeartbeat AllocateProducerIds", "ClusterAction:Cluster"),
    ] {
        samples.extend(names.split(' ').map(|name| reuse(name).needs(rights)));
    }
    samples.push(reuse("BrokerRegistration").needs("ClusterAction:Cluster").versions(&[0, 4]));
    samples
}

/// Returns the quorum's APIs and Envelope. The quorum rejects an authorized request because of its cluster id.
fn quorum() -> Vec<Sample> {
    let foreign = |key: ApiKey| Sample::new(key, &[], json!({"ClusterId": UNKNOWN_NAME}));
    let topics = json!([{"TopicName": UNKNOWN_NAME, "Partitions": [{"PartitionIndex": 0}]}]);
    let mut samples = vec![
        Sample::new(DescribeQuorum, &[], json!({ "Topics": topics })).needs("Describe:Cluster"),
        foreign(AddRaftVoter).needs("Alter:Cluster"),
        foreign(RemoveRaftVoter).needs("Alter:Cluster"),
    ];
    let missing_topic = Body::new().i32(1).string(UNKNOWN_NAME).i32(TIMEOUT_MS);
    let deletion = wire::request(DeleteTopics as i16, 1, 5, Header::Plain, missing_topic);
    let expiry =
        wire::request(ExpireDelegationToken as i16, 1, 5, Header::Plain, Body::new().bytes(b"?").i64(-1));
    let internal = [
        foreign(Vote),
        foreign(BeginQuorumEpoch),
        foreign(EndQuorumEpoch),
        foreign(FetchSnapshot),
        foreign(UpdateRaftVoter),
        foreign(Fetch).label("quorum").only_on(Controller).highest_version(),
        Sample::new(ControllerRegistration, &[other_controller], controller_registration()),
        // The request inside is judged by the client's principal, whatever the rights of the sender.
        envelope(&deletion, ANONYMOUS, 0).label("anonymous"),
        envelope(&deletion, "admin", 0).label("super-user"),
        envelope(&expiry, "admin", 0).label("password"),
        envelope(&expiry, "admin", 1).label("token"),
    ];
    samples.extend(internal.map(|sample| sample.needs("ClusterAction:Cluster")));
    // This version has no cluster id, so it is only sent without rights.
    let old = json!({"Topics": [{"Topic": "__cluster_metadata", "Partitions": [{"Partition": 0}]}]});
    samples.push(Sample::new(Fetch, &[], old).label("quorum").only_on(Controller).versions(&[4]).needs(""));
    samples
}

fn envelope(request: &[u8], user: &str, by_token: i8) -> Sample {
    let principal = Body::new().i16(0).compact("User").compact(user).i8(by_token).varint(0);
    let [request, principal, address] = [request, &principal.0, &[127, 0, 0, 1]].map(codec::hex);
    Sample::new(
        Envelope,
        &[],
        json!({"RequestData": request, "RequestPrincipal": principal, "ClientHostAddress": address}),
    )
}

fn security() -> Vec<Sample> {
    let mut samples = vec![
        reuse("DescribeAcls").needs("Describe:Cluster"),
        reuse("CreateAcls").needs("Alter:Cluster"),
        reuse("DeleteAcls").needs("Alter:Cluster"),
        reuse("DescribeUserScramCredentials").needs("Describe:Cluster"),
        reuse("DescribeUserScramCredentials").needs("Describe:Cluster").only_on(Controller),
        reuse("AlterUserScramCredentials").needs("Alter:Cluster"),
        reuse("CreateDelegationToken")
            .needs("CreateTokens:User:User:owner")
            .with("CreateTokens:User:owner")
            .by("owner"),
        reuse("DescribeDelegationToken")
            .needs("DescribeTokens:User:User:owner")
            .with("Describe:DelegationToken:*")
            .by("owner")
            .by("renewer"),
        reuse("DescribeDelegationToken").with("DescribeTokens:User:User:owner").only_on(Controller),
    ];
    for key in [RenewDelegationToken, ExpireDelegationToken] {
        samples.push(reuse(key.name()).with(EVERYTHING).by("owner").by("renewer"));
    }
    for key in [CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken, DescribeDelegationToken] {
        samples.push(reuse(key.name()).label("plaintext").by(ANONYMOUS).only_on(Broker).highest_version());
    }
    samples
}
