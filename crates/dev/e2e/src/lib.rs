//! The harness of the black-box tests. They drive Ottla over sockets and real files and compare it with the reference
//! broker, Apache Kafka 4.4.0, either live or recorded. `docs/testing.md` explains how to run them.
//!
//! Owns: downloads of Apache Kafka and foreign clients ([`artifacts`]), node processes ([`node`]), clusters
//! ([`cluster`]) on networks and disks with injected faults ([`network`], [`disk`]), audited load ([`load`]), Apache's
//! tools in one long-lived JVM ([`tools`]), raw frames ([`wire`]), recorded output ([`recording`]), the tiers
//! ([`tier`]), certificates and users ([`security`]), the nodes that tests share ([`world`]), servers for S3 and Azure
//! ([`object_store`]), and ZooKeeper ensembles with brokers on them ([`zookeeper`], [`zookeeper_mode`]). It uses none
//! of Ottla's crates, so it sees what a client sees.
//!
//! Invariants: no process outlives the test binary; every file except the recordings is stored in the target directory
//! or a temporary one; a test that cannot run fails and names what is missing.

pub mod artifacts;
pub mod batch;
pub mod browser;
pub mod cluster;
pub mod container;
pub mod disk;
pub mod kdc;
pub mod kubernetes;
pub mod load;
pub mod mask;
pub mod network;
pub mod node;
pub mod object_store;
pub mod old_broker;
pub mod process;
pub mod prometheus;
pub mod recording;
pub mod registry;
pub mod relay;
pub mod scenario;
pub mod scripts;
pub mod scrub;
pub mod security;
pub mod tier;
pub mod tools;
pub mod wire;
pub mod world;
pub mod zookeeper;
pub mod zookeeper_mode;
