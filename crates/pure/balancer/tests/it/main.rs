//! Tests of the planner and the loop, against a model of a cluster.

mod cluster;
mod config;
mod generated;
mod goals;
mod pitfalls;
mod properties;
mod responses;
mod rounds;
mod throttles;
