//! Coordinators: state machines whose state is the replay of one partition of an internal topic.
//!
//! [`StateMachine`] is the contract between a coordinator and the broker's coordinator runtime, which owns loading,
//! leader epochs, appends, timers and outbound requests. [`group`] implements it for groups, [`transaction`] for
//! transactional producers, and [`share`] for the delivery state of share groups.
//!
//! This crate has no logs, sockets, threads, clock or randomness. The time and random bytes arrive with each event.

mod batch_limit;
pub mod group;
mod machine;
mod partitioning;
pub mod share;
pub mod transaction;

pub use batch_limit::BatchLimit;
pub use machine::{
    Actions, Append, AppendId, ClientContext, DecodeRecordError, Event, ImageUpdate, Outbound, OutboundId,
    Record, Replayed, StateMachine, Ticket, TransactionResult, TransactionalProducer,
};
pub use partitioning::partition_for;
