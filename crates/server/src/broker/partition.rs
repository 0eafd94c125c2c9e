//! The partitions of this broker, and the shards that own them.
//!
//! A [`Partition`] is written only inside its [`Shard`]. All other code accesses it through its [`PartitionHandle`],
//! which [`Partitions`] looks up by topic name or id.

mod append;
mod committer;
mod damage;
mod delivery_limit;
mod follower;
pub(crate) mod follower_task;
mod leadership;
mod log_wait;
mod outdated;
mod read;
mod read_gate;
mod read_tier;
mod registry;
mod releases;
mod replica;
mod settings;
pub(crate) mod shard;
mod syncer;
mod table;
mod unverified;
mod verification;
mod waiters;
mod write;

pub use append::{Acks, AppendOutcome, Appended, Completion, Durability, ProduceTicket, StagedAppend};
pub use follower::FollowerWrites;
pub use follower_task::{Correction, FollowError, FollowedSlot, FollowerLog, FollowerTask, Replicated};
pub use leadership::{Served, id_list};
pub use log_wait::LogWait;
pub use read::{Read, ReadBudget, ReadOffsets, Subscription};
pub use registry::{Partitions, TopicRef};
pub use releases::SharedReleases;
pub use replica::{
    Committer, DirSync, IsrChangeSink, MirrorWriteError, Partition, PartitionHandle, ReplicaContext, Shard,
    ShardState, write_rejection,
};
pub use settings::{Side, TopicSettings};
pub use shard::Slot;
pub use table::{PartitionTable, TopicPartitions};
pub use verification::{TransactionalRequest, Verification, VerificationMode, VerificationSink};
pub use waiters::Waiter;
pub use write::ShardSet;
