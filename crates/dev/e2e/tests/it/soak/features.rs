//! The features that only Ottla has and that its last release has too, on the topics of the workloads and on others.
//!
//! | Topic | Features | Mirrored |
//! |---|---|---|
//! | `events` | Validation of payloads | Yes |
//! | `transactions-0`, `unreplicated` | `acks.durability=fsync` | |
//! | `transactions-1` | Validation of ids, remote replication | Yes, with remote replication |
//! | `transactions-2` | Tiering, remote replication | Yes, with tiering |
//! | `tiered` | Tiering with a retention of a minute, remote replication, two replicas for the balancer to move | |
//! | `deleted-N` | Tiering, until the topic is deleted | |
//!
//! Each feature has a workload that must keep advancing, and at the end the nodes must report work of each feature.

use std::sync::Arc;

use anyhow::Result;
use ottla_client::admin::ConfigResourceType::Topic;
use ottla_client::blocking::Admin;
use ottla_e2e::object_store::ObjectStore;

use super::feeder::EVENTS;
use super::reader::{self, Delay};
use super::run::{Run, Workload};
use super::site::Site;
use super::site::Work::{
    BatchesRejected, BlocksReadFromTier, BytesByReference, JournalCommits, Moves, SegmentsCopied,
};
use super::workloads::{self, set_configs};
use super::{balancing, bucket, durability, mirror, tiering, validation};

/// The outputs of the transactional groups. Only [`super::waiting`] delays the first.
pub const DELAYED: &str = "transactions-0";
const REFERENCED: &str = "transactions-1";
pub const ARCHIVED: &str = "transactions-2";
const REMOTE_REPLICATION: &[(&str, &str)] = &[("remote.replication.enable", "true")];

/// Turns the features on and starts their workloads. The topics of the other workloads must exist and be empty.
pub fn start(source: &mut Site, destination: &mut Site, run: &Arc<Run>) -> Result<()> {
    let admin = Admin::new(&source.config)?;
    validation::prepare(&admin, source.registry(), REFERENCED)?;
    tiering::prepare(&admin)?;
    set_configs(&admin, Topic, ARCHIVED, tiering::CONFIGS)?;
    for topic in [REFERENCED, ARCHIVED, tiering::TIERED] {
        set_configs(&admin, Topic, topic, REMOTE_REPLICATION)?;
    }
    durability::prepare(&admin, DELAYED)?;
    balancing::prepare(&admin)?;
    workloads::await_applied(&mut source.cluster)?;

    let mirrored = [(EVENTS, Delay::None), (REFERENCED, Delay::None), (ARCHIVED, Delay::PastLocalRetention)];
    mirror::prepare(source, destination, &mirrored.map(|(topic, _)| topic))?;
    let admin = Admin::new(&destination.config)?;
    set_configs(&admin, Topic, REFERENCED, REMOTE_REPLICATION)?;
    set_configs(&admin, Topic, ARCHIVED, tiering::CONFIGS)?;
    workloads::await_applied(&mut destination.cluster)?;

    validation::start(run);
    tiering::start(run);
    durability::start(run);
    balancing::start(run);
    reader::start(run, Workload::Reread.alone(), &source.config, ARCHIVED, Delay::PastLocalRetention);
    for (group, (topic, delay)) in Workload::Mirrored.groups().zip(mirrored) {
        reader::start(run, group, &destination.config, topic, delay);
    }
    Ok(())
}

/// Checks the replicas, the mirrored offsets, the work of the features and the bucket, once the workloads have ended.
pub fn check(source: &mut Site, destination: &mut Site, store: &ObjectStore, run: &Run) -> Result<()> {
    for topic in [DELAYED, REFERENCED] {
        workloads::compare_replicas(&mut source.cluster, topic)?;
    }
    for topic in [EVENTS, REFERENCED] {
        workloads::compare_replicas(&mut destination.cluster, topic)?;
    }
    mirror::check_offsets(destination, run)?;
    source.count_last_work()?;
    destination.count_last_work()?;
    source.check_work(&[SegmentsCopied, BlocksReadFromTier, BytesByReference, BatchesRejected])?;
    source.check_work(&[Moves, JournalCommits])?;
    destination.check_work(&[SegmentsCopied, BlocksReadFromTier, BytesByReference])?;
    bucket::check(store, &[source, destination])
}
