//! Tests of a share-partition between a model of the log and a model of the share coordinator.

mod acknowledging;
mod acquiring;
mod leader;
mod ordering;
mod random_walk;
mod storing;
mod waiting;
