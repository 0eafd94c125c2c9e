//! Integration tests: text scenarios, limits, and a replay of records that Apache Kafka 4.4.0 wrote.

mod batch_limit;
mod golden;
mod limits;
mod scenario;
mod share;
mod transaction;
mod world;
