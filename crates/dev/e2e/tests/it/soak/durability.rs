//! Topics with `acks.durability=fsync`.
//!
//! Other replicas would hide what a power cut loses, so one topic has a single replica of each partition. Its producer
//! checks each acknowledged offset, and a consumer that lags reads the records after the cut.

use std::sync::Arc;

use anyhow::Result;
use ottla_client::admin::ConfigResourceType::Topic;
use ottla_client::admin::NewTopic;
use ottla_client::blocking::Admin;

use super::feeder::Feeder;
use super::reader::{self, Delay};
use super::run::{Group, Run, Workload};
use super::workloads::{TEN_MINUTES, new_topic, set_configs};

pub const UNREPLICATED: &str = "unreplicated";
const FSYNC: (&str, &str) = ("acks.durability", "fsync");

/// Creates the topic with one replica, and makes `replicated` an fsync topic too.
pub fn prepare(admin: &Admin, replicated: &str) -> Result<()> {
    let topic = new_topic(UNREPLICATED, &[TEN_MINUTES, [FSYNC, ("min.insync.replicas", "1")]].concat());
    admin.create_topic(&NewTopic { assignments: vec![vec![1], vec![2], vec![3]], ..topic })?;
    set_configs(admin, Topic, replicated, &[FSYNC])
}

pub fn start(run: &Arc<Run>) {
    let [writing, reading] = [0, 1].map(|number| Group { workload: Workload::Synced, number });
    run.spawn(writing, move |run| {
        let (mut feeder, mut written) = (Feeder::new(run, UNREPLICATED)?, 0);
        while run.pace() {
            // It ends with as many records as every other workload.
            let produced = run.progress().produced(0);
            while written < produced {
                written = feeder.write_round(|_| None)?.end;
                run.report_all(writing, written);
            }
        }
        Ok(())
    });
    reader::start(run, reading, run.config(), UNREPLICATED, Delay::PastLocalRetention);
}
