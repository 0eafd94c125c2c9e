//! The errors of this crate.

use ottla_client::admin::GroupType;
use ottla_model::{ErrorCode, TopicPartition};

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a view or a plan could not be built or applied.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Client(#[from] ottla_client::Error),
    /// A request failed for one partition.
    #[error("{0}: {1}")]
    Partition(TopicPartition, ottla_client::Error),
    /// A broker rejected the move of a replica to another log directory.
    #[error("cannot move {} to another log directory on broker {}: {}", .0.1, .0.0, .1)]
    LogDirMove((i32, TopicPartition), ottla_client::Error),
    /// The named topic does not exist.
    #[error("topic {0} does not exist: {code}", code = ErrorCode::UnknownTopicOrPartition)]
    UnknownTopic(String),
    /// These partitions do not exist.
    #[error("no such partitions: {}: {code}", list(.0), code = ErrorCode::UnknownTopicOrPartition)]
    UnknownPartitions(Vec<TopicPartition>),
    /// The caller selected a partition of a topic that has only this many.
    #[error("partition {} does not exist: topic {} has {} partitions", .0.partition, .0.topic, .1)]
    PartitionOutOfRange(TopicPartition, usize),
    /// These partitions have no leader, so their offsets are unknown.
    #[error("cannot look up offsets: no leader for {}", list(.0))]
    NoLeader(Vec<TopicPartition>),
    /// The named group does not exist.
    #[error("group {0} does not exist: {code}", code = ErrorCode::GroupIdNotFound)]
    UnknownGroup(String),
    /// The named group is not listed, and its coordinator does not respond.
    #[error(
        "the state of group {0} is unknown, because its coordinator is unavailable; `ottla cluster health` shows why: \
         {code}",
        code = ErrorCode::CoordinatorNotAvailable
    )]
    UnavailableGroup(String),
    /// The named group has no member with this member id or instance id.
    #[error("group {group} has no member {member}: {code}", code = ErrorCode::UnknownMemberId)]
    UnknownMember {
        /// The group id.
        group: String,
        /// The name that the caller gave.
        member: String,
    },
    /// The members of this share or streams group cannot be removed.
    #[error(
        "group {0} is a {1} group, whose members cannot be removed; stop them, or wait for their sessions to expire"
    )]
    MembersNotRemovable(String, GroupType),
    /// The caller selected some partitions of this topic, but a share group's offsets are deleted by topic.
    #[error("the offsets of a share group are deleted for whole topics; name {0} without partitions")]
    WholeTopicsOnly(String),
    /// The offsets of a group cannot be reset because it has members.
    #[error("group {group} is {state}; stop its members first: {code}", code = ErrorCode::NonEmptyGroup)]
    GroupActive {
        /// The group id.
        group: String,
        /// The group's state, such as `Stable`.
        state: String,
    },
    /// The offsets of a group cannot be reset because it has members, and not all of the partitions are paused.
    #[error(
        "group {group} is {state}; stop its members first: {code}. Or pause the partitions, as `ottla groups reset \
         --live` does",
        code = ErrorCode::NonEmptyGroup
    )]
    NotPaused {
        /// The group id.
        group: String,
        /// The group's state, such as `Stable`.
        state: String,
    },
    /// The coordinator would ignore a pause of this group, for this reason.
    #[error("group {0} cannot be paused, because {1}")]
    NotPausable(String, String),
    /// A pause would lose the group's position in partitions that have records and no committed offset.
    #[error(
        "group {group} has no committed offset in {}, so a pause would lose its position there. Choose where it \
         continues with --start earliest|latest",
        list(partitions)
    )]
    NoPosition {
        /// The group id.
        group: String,
        /// Those partitions.
        partitions: Vec<TopicPartition>,
    },
    /// The coordinator has rejected the commit that keeps this group's position during a pause.
    #[error("cannot commit the position of group {0} in partitions without a committed offset: {1}")]
    PositionRejected(String, ottla_client::Error),
    /// The group has moved since a forward shift was confirmed, which would now skip other records.
    #[error(
        "the group has moved from offset {from} to {to} in {partition}, so the shift would skip other records"
    )]
    GroupMoved {
        /// The partition.
        partition: TopicPartition,
        /// The offset of the preview.
        from: i64,
        /// The offset after the release.
        to: i64,
    },
    /// Members may still consume paused partitions.
    #[error("group {group} is {state}, and the paused partitions have not been released by {owners}")]
    StillOwned {
        /// The group id.
        group: String,
        /// The group's state.
        state: String,
        /// The last known owners, as text.
        owners: String,
    },
    /// A pause of this group has ended while it was still needed.
    #[error("the pause of group {0} has ended, or another client has resumed it")]
    PauseEnded(String),
    /// Partitions cannot be resumed, because an entry covers more than them.
    #[error(
        "{scope} would stay paused, because all of {entry} is; resume that, and pause the other parts again"
    )]
    WiderPause {
        /// What was to be resumed.
        scope: String,
        /// The wider entry.
        entry: String,
    },
    /// A reset by a relative amount needs a committed offset for this partition.
    #[error("cannot shift the offset of {0}: the group has no committed offset for it; name the new offset")]
    NothingToShift(TopicPartition),
    /// No coordinator knows this transactional id.
    #[error("transactional id {0} does not exist: {code}", code = ErrorCode::TransactionalIdNotFound)]
    UnknownTransactionalId(String),
    /// This partition of `__transaction_state` has no leader, or changed its leader during a search.
    #[error("cannot tell which transactions hang while {0} has no stable leader; try again when it has one")]
    NoCoordinator(TopicPartition),
    /// No live broker has this id.
    #[error("broker {0} is not a live broker of this cluster")]
    UnknownBroker(i32),
    /// A broker resource has a name that is not a number.
    #[error("{0} is not a broker id")]
    InvalidBrokerId(String),
    /// A partition needs more replicas than there are brokers to place them on.
    #[error("cannot place {replicas} replicas of {partition} on {brokers} brokers")]
    TooFewBrokers {
        /// The partition with the most replicas.
        partition: TopicPartition,
        /// Its replication factor.
        replicas: usize,
        /// The number of brokers available.
        brokers: usize,
    },
    /// A reassignment file is invalid.
    #[error(transparent)]
    File(#[from] FileError),
    /// The description of the metadata quorum does not list its leader as a voter.
    #[error("the metadata quorum has no leader among its voters")]
    NoQuorumLeader,
    /// No broker with this id is registered.
    #[error("broker {0} is not registered in this cluster")]
    UnregisteredBroker(i32),
    /// No broker or controller has this id.
    #[error("node {0} is neither a broker nor a controller of this cluster")]
    UnknownNode(i32),
    /// This broker is older than Apache Kafka 4.0.
    #[error(
        "the balancer needs Apache Kafka 4.0 or later: broker {0} is older and does not list fenced brokers, so a \
         broker that is restarting would look like one that is gone"
    )]
    BalancerUnsupported(i32),
    /// A `balancer.` config is invalid.
    #[error(transparent)]
    BalancerConfig(#[from] ottla_balancer::ConfigError),
    /// A `balancer.` config cannot be changed, because no broker shows its value.
    #[error("all brokers run Apache Kafka, which hides the balancer's configs and does not run the balancer")]
    BalancerConfigsHidden,
    /// Other clients kept overwriting this list of brokers.
    #[error("another client keeps changing {0}; try again")]
    ListContended(&'static str),
    /// The replicas of the brokers to retire do not fit elsewhere.
    #[error(transparent)]
    Misfit(#[from] ottla_balancer::Misfit),
    /// A retirement has moved all that it can.
    #[error("the retirement cannot finish: {partitions}")]
    Stranded {
        /// The partitions without a leader.
        partitions: ottla_balancer::Stranded,
        /// The number of other replicas that wait for the moves of these partitions.
        held_back: usize,
    },
    /// Replicas cannot be removed, because repairs may need them. The text names them, and the remedy.
    #[error("{0}")]
    NeededForRepair(String),
    /// Another client has cancelled the retirement of this broker.
    #[error("the retirement of broker {0} has been cancelled")]
    RetirementCancelled(i32),
    /// Maintenance would have no effect, for this reason.
    #[error("maintenance needs Ottla as the active controller and on a broker, but {0}")]
    MaintenanceUnsupported(&'static str),
    /// Another client has ended the maintenance of this broker.
    #[error("the maintenance of broker {0} has been ended")]
    MaintenanceEnded(i32),
    /// Another client has started the maintenance of this broker after its end.
    #[error("broker {0} is in maintenance again")]
    MaintenanceResumed(i32),
    /// The topic policies cannot be evaluated, for this reason.
    #[error("cannot check the topic policies: {0}")]
    PoliciesUnchecked(String),
    /// No mirror has this name.
    #[error("mirror {0} does not exist")]
    UnknownMirror(String),
    /// A mirror cannot be changed as requested, for this reason.
    #[error("{0}")]
    Mirror(String),
}

/// Joins values with commas.
pub(crate) fn list<T: ToString>(values: &[T]) -> String {
    values.iter().map(T::to_string).collect::<Vec<_>>().join(",")
}

/// The reason why a reassignment file is invalid. Where Apache Kafka's tool has a message for it, the text is the same.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The file is not JSON, or its version is not supported.
    #[error("{0}")]
    Format(String),
    /// A field is missing or has the wrong type.
    #[error("{0}")]
    Field(String),
    /// The file is well formed, but cannot be executed.
    #[error("{0}")]
    Content(String),
    /// The file names a log directory for this partition, which `Dialect::BrokersOnly` does not allow.
    #[error("{0}: only `ottla kafka-reassign-partitions` can move a replica to log directory {1}")]
    LogDir(TopicPartition, String),
}
