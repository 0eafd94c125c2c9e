//! Plans the replica moves that balance a cluster, and the steps that carry them out.
//!
//! The caller reads a [`Snapshot`] through Kafka's protocol. [`plan()`] returns all moves to the balanced state, and
//! [`check_retirement`] proves that the replicas of retiring brokers fit elsewhere. [`Balancer::step`] decides one
//! round of the loop: it returns the next [`Action`]s and the [`Status`]. Equal inputs give equal results.

mod action;
mod balancer;
mod config;
mod history;
mod launch;
mod memory;
mod plan;
mod planner;
mod rates;
mod responses;
mod snapshot;
mod status;
mod stranded;
mod throttles;
mod words;

pub use action::{Action, ListEdit};
pub use balancer::{Balancer, Round, is_idle, status};
pub use config::{BalancerConfig, ConfigError, Mode};
pub use history::History;
pub use plan::{BrokerLoad, DirMove, Goal, Load, Misfit, Move, Plan, Violations};
pub use planner::{Spread, check_retirement, plan};
pub use snapshot::{
    Broker, LocalOffsets, LogDir, Partition, PartitionId, Rate, Rates, ReplicaList, ReplicaLog, Snapshot,
    ThrottledReplicas, Topic,
};
pub use status::{MoveProgress, State, Status};
pub use stranded::Stranded;
