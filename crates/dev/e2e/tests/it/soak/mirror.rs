//! The mirror from the soak's first cluster to its second. Readers on the destination check the records.

use std::fs;

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::Admin;
use ottla_client::model::TopicPartition;
use ottla_e2e::cluster::{TIMEOUT, eventually_within};
use ottla_e2e::{artifacts, process};

use super::feeder::EVENTS;
use super::run::{PARTITIONS, Run, Workload};
use super::site::Site;

/// The id of the destination.
pub const CLUSTER_ID: &str = "e2eDestinationAAAAAAAA";

/// Creates and starts the mirror, and waits until the destination has the topics.
pub fn prepare(source: &Site, destination: &mut Site, topics: &[&str]) -> Result<()> {
    let file = source.cluster.node(1).client_file(ottla_e2e::security::ADMIN)?;
    let configs = format!("{}bootstrap.servers={}\n", fs::read_to_string(&file)?, source.cluster.bootstrap());
    fs::write(&file, configs).context("write the mirror's configs")?;
    let file = file.display().to_string();
    for arguments in
        [&["create", "soak", "--mirror-config", &file][..], &[&["start", "soak"], topics].concat()]
    {
        let mut command = process::bound(&artifacts::ottla_binary()?.display().to_string());
        command.arg("mirrors").args(arguments).args(["-b", &destination.cluster.bootstrap()]);
        let output = process::output(command, TIMEOUT)?;
        ensure!(output.status.success(), "ottla mirrors {arguments:?}: {output:?}");
    }
    eventually_within(TIMEOUT, || {
        topics.iter().try_for_each(|topic| destination.cluster.partition(topic, PARTITIONS - 1).map(drop))
    })
}

/// Waits until the destination has the final offsets of the groups that commit.
pub fn check_offsets(destination: &Site, run: &Run) -> Result<()> {
    let admin = Admin::new(&destination.config)?;
    let workloads = [Workload::Classic, Workload::Consumer, Workload::Transactions];
    workloads.into_iter().flat_map(Workload::groups).try_for_each(|group| {
        eventually_within(TIMEOUT, || {
            let offsets = admin.committed_offsets(&group.to_string())?;
            for partition in 0..PARTITIONS {
                let found = offsets.get(&TopicPartition::new(EVENTS, partition)).map(|it| it.offset.0);
                let expected = run.progress().produced(partition);
                ensure!(
                    found == Some(expected),
                    "in the destination, {group} has offset {found:?} instead of {expected} in partition {partition}"
                );
            }
            Ok(())
        })
    })
}
