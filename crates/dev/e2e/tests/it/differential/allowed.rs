//! The cases in which Ottla may differ from Apache Kafka. `docs/compatibility.md` has those that clients meet.
//!
//! The test fails if an entry matches no case, or matches a case that does not differ in the stated way.

use ottla_protocol::ApiKey::{self, *};
use regex::Regex;

/// The only reasons for which a difference may stay.
#[derive(Clone, Copy, Debug)]
pub enum Reason {
    /// Kafka returns UNKNOWN_SERVER_ERROR.
    UnknownServerError,
    /// Kafka never responds, or closes the connection.
    NoResponse,
    /// Kafka's behaviour is a bug.
    PlainlyWrong,
    /// Kafka's behaviour is a bug from which it does not recover, so only Ottla receives the request.
    BreaksKafka,
}

pub struct Allowed {
    pub apis: &'static [ApiKey],
    /// A regular expression for the end of the names of the cases.
    pub cases: &'static str,
    pub reason: Reason,
    /// Ottla's outcome: `success`, `closed`, `silence` or its error codes. `testdata/allowed` has each success in full.
    pub ottla: &'static str,
    pub why: &'static str,
}

impl Allowed {
    pub fn pattern(&self) -> Regex {
        Regex::new(&format!(r"\b(?:{})$", self.cases)).expect("the cases are a regular expression")
    }
}

/// Returns whether a case must not be sent to Apache Kafka.
pub fn breaks_kafka(key: ApiKey, case: &str) -> bool {
    let mut entries = ALLOWED.iter().filter(|entry| matches!(entry.reason, Reason::BreaksKafka));
    entries.any(|entry| entry.apis.contains(&key) && entry.pattern().is_match(case))
}

pub const ALLOWED: &[Allowed] = &[
    Allowed {
        apis: &[Fetch],
        cases: "(Partition)?MaxBytes=-[17]",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla treats a negative limit as 0, and so returns only the first batch.",
    },
    Allowed {
        apis: &[Fetch],
        cases: "Topics.TopicId=empty",
        reason: Reason::UnknownServerError,
        ottla: "100",
        why: "The zero id is an unknown topic id like any other.",
    },
    Allowed {
        apis: &[WriteTxnMarkers],
        cases: "WriteTxnMarkers v[12] broker Markers.Producer(Id|Epoch)=-1",
        reason: Reason::UnknownServerError,
        ottla: "-1",
        why: "Ottla fails only the invalid marker, and writes the others.",
    },
    Allowed {
        apis: &[WriteTxnMarkers],
        cases: "Markers.TransactionVersion=-1",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla treats every version below 2 alike.",
    },
    Allowed {
        apis: &[AlterPartition],
        cases: "LeaderRecoveryState=(-1|-7|unknown)",
        reason: Reason::UnknownServerError,
        ottla: "42",
        why: "Ottla rejects only the partition with the unknown state.",
    },
    Allowed {
        apis: &[BrokerRegistration],
        cases: "v[24] controller Listeners.SecurityProtocol=(-1|-7|unknown)",
        reason: Reason::UnknownServerError,
        ottla: "119",
        why: "Ottla rejects the registration as invalid.",
    },
    Allowed {
        apis: &[BrokerRegistration],
        cases: "v[24] controller Listeners.(Host|Port)=empty",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla registers the endpoint as it is given.",
    },
    Allowed {
        apis: &[IncrementalAlterConfigs],
        cases: "topic v[01] controller Resources.Configs.Value=null",
        reason: Reason::UnknownServerError,
        ottla: "42",
        why: "Ottla rejects appending null, as a Kafka broker does.",
    },
    Allowed {
        apis: &[IncrementalAlterConfigs],
        cases: "logger v1 controller Resources.Configs.Value=null",
        reason: Reason::UnknownServerError,
        ottla: "40",
        why: "Ottla rejects null like any other invalid log level.",
    },
    Allowed {
        apis: &[Produce],
        cases: "Records=null",
        reason: Reason::NoResponse,
        ottla: "87",
        why: "Ottla rejects null records like empty ones.",
    },
    Allowed {
        apis: &[AddPartitionsToTxn],
        cases: "Transactions=empty",
        reason: Reason::NoResponse,
        ottla: "success",
        why: "Ottla returns an empty list of results.",
    },
    Allowed {
        apis: &[WriteTxnMarkers],
        cases: "Markers.Topics(.PartitionIndexes)?=repeated",
        reason: Reason::NoResponse,
        ottla: "success",
        why: "Ottla writes one marker to the repeated partition.",
    },
    Allowed {
        apis: &[AlterConfigs],
        cases: "broker Resources=(repeated|split)",
        reason: Reason::NoResponse,
        ottla: "42",
        why: "Ottla rejects the repeated resource, as a Kafka controller does.",
    },
    Allowed {
        apis: &[CreateTopics, DeleteTopics, CreatePartitions, ElectLeaders, AlterPartitionReassignments],
        cases: "[Tt]imeoutMs=empty",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Clients send 0 in order not to wait, but Kafka then never attempts the operation.",
    },
    Allowed {
        apis: &[AlterClientQuotas],
        cases: "Entries(=repeated|.Entity=duplicated)",
        reason: Reason::PlainlyWrong,
        ottla: "42",
        why: "Both reject the repeated entity, but Kafka still applies its first entry.",
    },
    Allowed {
        apis: &[AddPartitionsToTxn],
        cases: "Transactions=split",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "For a repeated transactional id, Kafka uses the partitions of its last entry for every entry.",
    },
    Allowed {
        apis: &[AddPartitionsToTxn],
        cases: "Transactions.TransactionalId=duplicated",
        reason: Reason::PlainlyWrong,
        ottla: "49",
        why: "For a repeated transactional id, Kafka uses the partitions of its last entry for every entry.",
    },
    Allowed {
        apis: &[Produce],
        cases: "transaction-v2 v13 broker Acks=(-7|unknown)",
        reason: Reason::PlainlyWrong,
        ottla: "21",
        why: "Both reject the request, but Kafka still opens a transaction with its partitions.",
    },
    Allowed {
        apis: &[Produce],
        cases: "transaction-v2 v13 broker TopicData.PartitionData.Records.BaseSequence=-[17]",
        reason: Reason::PlainlyWrong,
        ottla: "87",
        why: "Both reject the batch, but Kafka still adds its partition to the transaction.",
    },
    Allowed {
        apis: &[Fetch],
        cases: "session v18 broker ReplicaState.ReplicaId=(empty|unknown)",
        reason: Reason::PlainlyWrong,
        ottla: "70",
        why: "Kafka lets a follower continue a consumer's fetch session.",
    },
    Allowed {
        apis: &[BrokerRegistration],
        cases: "v[24] controller BrokerId=-[17]",
        reason: Reason::PlainlyWrong,
        ottla: "119",
        why: "Kafka registers a negative id, although partitions use -1 to say that they have no leader.",
    },
    Allowed {
        apis: &[AlterPartition],
        cases: "Topics(=repeated|.Partitions=repeated|.Partitions.PartitionIndex=duplicated)",
        reason: Reason::PlainlyWrong,
        ottla: "95",
        why: "Kafka accepts two ISRs for one partition epoch, and applies both records.",
    },
    Allowed {
        apis: &[AlterPartitionReassignments],
        cases: "Topics.Partitions=split",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Kafka decides both entries of a partition on its old state, and applies both records.",
    },
    Allowed {
        apis: &[JoinGroup],
        cases: "Protocols=repeated",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Kafka counts the member's preferred protocol twice, and so selects another one.",
    },
    Allowed {
        apis: &[JoinGroup],
        cases: "Protocols.Name=duplicated",
        reason: Reason::BreaksKafka,
        ottla: "success",
        why: "Kafka finds no common protocol. The rebalance never ends, and the group cannot be deleted.",
    },
    Allowed {
        apis: &[BrokerRegistration],
        cases: "v[24] controller Listeners.Name=empty",
        reason: Reason::BreaksKafka,
        ottla: "119",
        why: "Kafka's controller accepts the listener, cannot replay its own record, and exits.",
    },
    Allowed {
        apis: &[CreateAcls, DeleteAcls, DescribeAcls],
        cases: "[A-Za-z]*(Type|TypeFilter|Operation)=empty",
        reason: Reason::NoResponse,
        ottla: "54",
        why: "Ottla treats 0 like any other unknown number.",
    },
    Allowed {
        apis: &[CreateDelegationToken],
        cases: "OwnerPrincipalType=null",
        reason: Reason::UnknownServerError,
        ottla: "64",
        why: "Ottla checks the login first.",
    },
    Allowed {
        apis: &[DescribeDelegationToken],
        cases: "controller empty",
        reason: Reason::UnknownServerError,
        ottla: "64",
        why: "Ottla serves the API on controllers too.",
    },
    Allowed {
        apis: &[ShareFetch],
        cases: "MaxBytes=-[17]",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla treats a negative limit as 0, and so returns no records.",
    },
    Allowed {
        apis: &[ShareFetch],
        cases: "open v[12] broker Topics(.Partitions)?=repeated",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla adds the repeated partition to the new session once.",
    },
    Allowed {
        apis: &[ShareFetch],
        cases: "continued v2 broker ShareAcquireMode=(-1|-7|unknown)",
        reason: Reason::UnknownServerError,
        ottla: "-1",
        why: "Both fail the request, but Kafka still applies its acknowledgements.",
    },
    Allowed {
        apis: &[WriteShareGroupState],
        cases: "StateBatches.(FirstOffset=unknown|LastOffset=duplicated)",
        reason: Reason::UnknownServerError,
        ottla: "42",
        why: "Ottla rejects a batch that ends before its first offset.",
    },
    Allowed {
        apis: &[WriteShareGroupState],
        cases: "StateBatches.LastOffset=(-1|-7|empty)",
        reason: Reason::PlainlyWrong,
        ottla: "42",
        why: "Kafka silently drops a batch that ends before its first offset and before the start offset.",
    },
    Allowed {
        apis: &[DescribeShareGroupOffsets],
        cases: "Groups.GroupId=empty",
        reason: Reason::UnknownServerError,
        ottla: "24",
        why: "Ottla rejects the empty group id as the other group APIs do.",
    },
    Allowed {
        apis: &[DescribeShareGroupOffsets],
        cases: "Partitions(=empty|\\[\\]=-[17])",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla describes the other partitions. A negative one has no start offset.",
    },
    Allowed {
        apis: &[DescribeShareGroupOffsets],
        cases: "Partitions\\[\\]=unknown",
        reason: Reason::NoResponse,
        ottla: "success",
        why: "Kafka retries the missing partition for longer than the test waits.",
    },
    Allowed {
        apis: &[AlterShareGroupOffsets],
        cases: "PartitionIndex=-[17]",
        reason: Reason::UnknownServerError,
        ottla: "3",
        why: "Ottla fails only the negative partition, like any other that does not exist.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "Topology.Epoch=-[17]",
        reason: Reason::UnknownServerError,
        ottla: "131",
        why: "Ottla rejects the epoch as invalid.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "Subtopologies(.StateChangelogTopics(.TopicConfigs)?|.RepartitionSourceTopics)?=repeated|\
                Subtopologies(.StateChangelogTopics)?=split|(Subtopologies.SubtopologyId|TopicConfigs.Key)=duplicated",
        reason: Reason::UnknownServerError,
        ottla: "130",
        why: "Ottla rejects a topology that defines a subtopology, a topic or a config twice.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "Subtopologies.((Repartition)?SourceTopics=empty|CopartitionGroups=duplicated)|\
                CopartitionGroups.(Repartition)?SourceTopics\\[\\]=(-1|-7|unknown)",
        reason: Reason::UnknownServerError,
        ottla: "130",
        why: "Ottla rejects a copartition group with an index that is out of range.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "RepartitionSourceTopics.Partitions=-[17]",
        reason: Reason::UnknownServerError,
        ottla: "130",
        why: "Ottla rejects the negative partition count.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "Subtopologies.(SourceTopics\\[\\]|RepartitionSourceTopics.Partitions)=unknown",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla reports the missing or mismatched topic in a status, also to a member with an endpoint.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "ClientTags(=repeated|.Key=duplicated)",
        reason: Reason::UnknownServerError,
        ottla: "42",
        why: "Ottla rejects the repeated tag.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "Task(End)?Offsets.SubtopologyId=(empty|unknown)",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Kafka keeps the offsets of any number of subtopologies that do not exist, and describes them.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "known v[01] broker ActiveTasks(=empty|.Partitions=empty|.SubtopologyId=duplicated)",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Kafka does not repeat the assignment for a member that has missed it.",
    },
    Allowed {
        apis: &[StreamsGroupHeartbeat],
        cases: "on-empty-classic v1 broker join",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Kafka returns endpoint information epoch 1 but keeps 0, so the member can miss the next change.",
    },
    Allowed {
        apis: &[ConsumerGroupHeartbeat, StreamsGroupHeartbeat],
        cases: "static v1 broker rejoin|ConsumerGroupHeartbeat/on-mixed v1 broker join",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Kafka rejects a static member that repeats its first heartbeat after a lost response.",
    },
    Allowed {
        apis: &[ConsumerGroupHeartbeat],
        cases: "downgrade v[01] broker leave",
        reason: Reason::PlainlyWrong,
        ottla: "success",
        why: "Kafka forgets a partition that the classic member has not revoked yet.",
    },
    Allowed {
        apis: &[JoinGroup],
        cases: "empty-(consumer|streams) v9 broker known",
        reason: Reason::BreaksKafka,
        ottla: "25",
        why: "Kafka rejects the member too, but removes the group from memory without writing a record.",
    },
    SCRAM_ON_CONTROLLER,
    EMPTY_SALTED_PASSWORD,
];

const SCRAM_ON_CONTROLLER: Allowed = Allowed {
    apis: &[DescribeUserScramCredentials],
    cases: "controller (empty|exact)",
    reason: Reason::UnknownServerError,
    ottla: "success",
    why: "Ottla serves the API on controllers too.",
};

const EMPTY_SALTED_PASSWORD: Allowed = Allowed {
    apis: &[AlterUserScramCredentials],
    cases: "SaltedPassword=empty",
    reason: Reason::UnknownServerError,
    ottla: "93",
    why: "Ottla rejects the credential as unacceptable.",
};

/// The cases of the authorization matrix, and of the mutations in its cluster.
pub const WITH_AUTHORIZER: &[Allowed] = &[
    Allowed {
        apis: &[CreateAcls, DeleteAcls],
        cases: "[A-Za-z]*(Type|TypeFilter|Operation)=empty",
        reason: Reason::NoResponse,
        ottla: "42",
        why: "Ottla treats 0 like any other unknown number.",
    },
    Allowed {
        apis: &[DescribeAcls],
        cases: "[A-Za-z]*(Type|TypeFilter|Operation)=empty",
        reason: Reason::NoResponse,
        ottla: "success",
        why: "Ottla treats 0 like any other unknown number, which matches nothing.",
    },
    Allowed {
        apis: &[CreateAcls],
        cases: "(ResourceType|PermissionType|Operation)=1|ResourcePatternType=[12]",
        reason: Reason::UnknownServerError,
        ottla: "42",
        why: "ANY and MATCH are invalid in an ACL.",
    },
    Allowed {
        apis: &[CreateDelegationToken],
        cases: "OwnerPrincipalType=null",
        reason: Reason::UnknownServerError,
        ottla: "67",
        why: "Ottla rejects the type as invalid.",
    },
    Allowed {
        apis: &[DescribeDelegationToken],
        cases: "controller .*",
        reason: Reason::UnknownServerError,
        ottla: "success",
        why: "Ottla serves the API on controllers too.",
    },
    Allowed {
        apis: &[DescribeUserScramCredentials],
        cases: "controller (none|denied|all-but-.*)",
        reason: Reason::UnknownServerError,
        ottla: "31",
        why: "Ottla serves the API on controllers too.",
    },
    Allowed {
        apis: &[ShareFetch, ShareAcknowledge],
        cases: "(open|ShareAcknowledge)/missing v[12] broker with-.*",
        reason: Reason::UnknownServerError,
        ottla: "100",
        why: "Ottla fails only the unknown topic, as both do without an authorizer.",
    },
    Allowed {
        apis: &[ShareFetch],
        cases: "continued/missing v[12] broker with-.*",
        reason: Reason::UnknownServerError,
        ottla: "29 100",
        why: "Ottla fails only the unknown topic, and the denied one that is still in the session.",
    },
    Allowed {
        apis: &[AlterShareGroupOffsets],
        cases: "(all-but|without)-Read:Topic:(first|second)",
        reason: Reason::PlainlyWrong,
        ottla: "29",
        why: "Both deny the topic, but Kafka reveals its id, and so that it exists.",
    },
    SCRAM_ON_CONTROLLER,
    EMPTY_SALTED_PASSWORD,
];
