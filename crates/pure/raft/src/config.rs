//! A node's identity and timeouts.

use crate::{Endpoint, ReplicaKey, VersionRange};

/// The identity of this node.
#[derive(Clone, Debug)]
pub struct Identity {
    pub key: ReplicaKey,
    /// Its advertised controller listeners, the default one first. A broker has none.
    pub endpoints: Vec<Endpoint>,
    pub kraft_version: VersionRange,
}

/// The role that a node is configured for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// A controller. It votes while it is in the voter set. Its fetches promise that everything below the fetch offset
    /// is synced.
    Controller,
    /// A broker: observes, and need not sync before it fetches on.
    Broker,
}

/// What a voter with an empty log needs before it votes. It cannot know whether its cluster is new, or its disk is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstElection {
    /// Nothing, as in Apache Kafka. A majority of empty voters forms a new cluster.
    #[default]
    Majority,
    /// The log end of every other voter. It then votes only for a log that is as recent as all of them.
    All,
    /// The same, and it never votes for an empty log, because the cluster has existed.
    Never,
}

/// An entry of `controller.quorum.bootstrap.servers`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

/// The configuration of a node, constant while it runs. Times are Kafka's `controller.quorum.…` configs.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    pub me: Identity,
    pub part: Part,
    /// `controller.listener.names[0]`: the listener that requests to other nodes go to.
    pub listener: String,
    /// `bootstrap.servers`. If it is empty, the configured voters are queried instead.
    pub bootstrap: Vec<Address>,
    pub election_timeout_ms: i64,
    pub fetch_timeout_ms: i64,
    pub election_backoff_ms_max: i64,
    pub request_timeout_ms: i64,
    pub request_backoff_ms: i64,
    pub fetch_bytes_max: u32,
    pub fetch_snapshot_bytes_max: u32,
    pub auto_join: bool,
    pub first_election: FirstElection,
    /// Whether the leader's snapshot replaces a longer seed. A seed is a snapshot of epoch 0, which no leader wrote,
    /// such as imported data. Replicas may start from different seeds, and elections prefer the longest.
    pub adopts_leaders_seed: bool,
    /// Whether an election among seeds waits for the longest one. If so, and neither the voter's nor the candidate's
    /// log has more than a seed, the voter grants its vote only once it knows that no voter has a longer seed.
    pub awaits_longest_seed: bool,
    /// Of all random choices: election timeouts, bootstrap servers. Another one for every node and start.
    pub seed: u64,
    #[cfg(test)]
    pub(crate) planted_bug: Option<PlantedBug>,
}

/// Planted bugs, each of which the tests must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlantedBug {
    /// Grants a vote to every candidate.
    VoteTwice,
    /// Grants a vote to candidates that lack committed records.
    VoteForShortLogs,
    /// Responds before its vote and epoch are stored.
    RespondBeforeStored,
    /// Fetches on before what it has is synced.
    FetchBeforeFlushed,
    /// Counts its own log end, synced or not, and no other replica.
    CommitAlone,
    /// Lets the high watermark move over what earlier leaders left.
    CommitOldEpochs,
    /// Counts replicas whose logs diverge from its own.
    SkipPositionCheck,
    /// Keeps what the leader does not have.
    KeepDiverged,
    /// Changes voters while the last change is not committed.
    ChangeVotersAtOnce,
    /// Resumes leading its epoch after a restart.
    LeadAgain,
}

impl RaftConfig {
    /// Kafka's defaults for a controller.
    pub fn new(me: Identity) -> Self {
        Self {
            me,
            part: Part::Controller,
            listener: "CONTROLLER".into(),
            bootstrap: Vec::new(),
            election_timeout_ms: 1000,
            fetch_timeout_ms: 2000,
            election_backoff_ms_max: 1000,
            request_timeout_ms: 2000,
            request_backoff_ms: 20,
            fetch_bytes_max: 1 << 20,
            fetch_snapshot_bytes_max: 1 << 20,
            auto_join: false,
            first_election: FirstElection::default(),
            awaits_longest_seed: false,
            adopts_leaders_seed: false,
            seed: 0,
            #[cfg(test)]
            planted_bug: None,
        }
    }

    /// Returns whether this bug is planted. Always false outside tests.
    #[cfg(not(test))]
    pub(crate) fn has_bug(&self, _: PlantedBug) -> bool {
        false
    }

    #[cfg(test)]
    pub(crate) fn has_bug(&self, planted_bug: PlantedBug) -> bool {
        self.planted_bug == Some(planted_bug)
    }
}
