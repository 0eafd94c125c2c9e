//! The clients of a cluster that is being migrated: an idempotent producer with a classic group, transactional
//! producers, and a group of the newest protocol that the cluster has.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use ottla_client::Record;
use ottla_client::blocking::Producer;
use ottla_client::model::ErrorCode;
use ottla_e2e::cluster::Cluster;
use ottla_e2e::load::Load;
use ottla_e2e::security::ADMIN;
use ottla_e2e::wire;

use super::succeed;
use crate::consumer_groups::group::{self, Group, Protocol};
use crate::mixed::{self, TOPIC};
use crate::transactions::endings::{Ending, Round};
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::observer::Observer;
use crate::transactions::worker::{Library, Worker};

/// The listener of a secured cluster for the clients without a certificate. The ACLs apply to them too.
pub const ANONYMOUS_LISTENER: &str = "OPEN";
const NUMBERS: &str = "numbers";
/// A topic to which the ACLs of a secured cluster deny writes.
const DENIED: &str = "denied";
/// Each broker leads a partition.
const REPLICAS: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];

pub struct Workload {
    pub observer: Observer,
    load: Load,
    workers: Vec<Worker>,
    feeder: Feeder,
    group: Group,
    protocol: Protocol,
    changes: usize,
}

impl Workload {
    pub fn start(cluster: &mut Cluster) -> Result<Workload> {
        cluster.await_in_sync()?;
        let bootstrap = if is_secured(cluster) { grant_access(cluster)? } else { cluster.bootstrap() };
        let observer = Observer::new(&bootstrap)?;
        observer.create_topics(&[TOPIC, NUMBERS, DENIED], REPLICAS)?;
        let mut load = cluster.load_as("loader", TOPIC)?;
        load.set_rate(20)?;
        let workers = vec![Worker::start(Library::Java, &bootstrap)?];
        let is_modern = observer.admin.describe_features()?.finalized.contains_key("group.version");
        let protocol = if is_modern { Protocol::Consumer } else { Protocol::Classic };
        let mut group = Group::new(&bootstrap, NUMBERS, NUMBERS, REPLICAS.len())?;
        group.join("java", group::Library::Java, protocol, &[])?;
        let feeder =
            Feeder::start(feeder::to_topic(&observer, NUMBERS, REPLICAS.len(), |it| it.to_string())?);
        load.await_progress(10)?;
        group.await_progress()?;
        Ok(Workload { observer, load, workers, feeder, group, protocol, changes: 0 })
    }

    /// Returns the finalized feature levels.
    pub fn levels(&self) -> Result<BTreeMap<String, i16>> {
        let mut levels = self.observer.admin.describe_features()?.finalized;
        levels.retain(|_, level| *level > 0);
        Ok(levels)
    }

    /// Runs `change` with transactions open, ends them, and rebalances the group.
    pub fn across(
        &mut self,
        cluster: &mut Cluster,
        change: impl FnOnce(&mut Cluster) -> Result<()>,
    ) -> Result<()> {
        self.changes += 1;
        let (prefix, endings) =
            (format!("change{}", self.changes), [Ending::Commit, Ending::Abort, Ending::Fence]);
        let round = Round::open(&prefix, &self.observer, &mut self.workers, &endings, REPLICAS)?;
        let committed = self.load.committed()?;
        change(cluster)?;
        cluster.await_in_sync()?;
        mixed::await_spread(cluster)?;
        round.finish(&self.observer, &mut self.workers)?;
        self.load.await_progress(10)?;
        self.load.check_group(&committed)?;
        match self.changes % 2 {
            1 => self.group.join("ottla", group::Library::Ottla, self.protocol, &[])?,
            _ => self.group.leave("ottla")?,
        }
        self.group.await_stable()?;
        self.group.await_progress()?;
        if is_secured(cluster) { self.check_denial() } else { Ok(()) }
    }

    fn check_denial(&self) -> Result<()> {
        for partition in 0..REPLICAS.len() as i32 {
            let producer = Producer::new(self.observer.config())?;
            let sent = producer.send(Record::to(DENIED).partition(partition).value("denied"))?.wait();
            let code = sent.as_ref().err().and_then(|error| error.code());
            ensure!(code == Some(ErrorCode::TopicAuthorizationFailed), "{DENIED}-{partition}: {sent:?}");
        }
        Ok(())
    }

    /// Checks that no record and no commit is lost or duplicated, and that the replicas are equal.
    pub fn finish(self, cluster: &mut Cluster) -> Result<()> {
        self.group.audit(self.feeder.finish()?)?;
        drop(self.group);
        mixed::finish(cluster, self.load)
    }
}

fn is_secured(cluster: &Cluster) -> bool {
    cluster.node(1).installation().is_ok()
}

/// Creates the ACLs, and returns the addresses of [`ANONYMOUS_LISTENER`].
fn grant_access(cluster: &Cluster) -> Result<String> {
    let (bootstrap, file) = (cluster.bootstrap(), cluster.node(1).client_file(ADMIN)?);
    for acl in [
        &format!("--allow-principal User:CN=loader,O=Ottla --producer --consumer --topic {TOPIC} --group *"),
        "--allow-principal User:ANONYMOUS --operation All --topic * --group * --transactional-id *",
        "--allow-principal User:ANONYMOUS --operation Describe --operation DescribeConfigs --operation Alter --cluster",
        &format!("--deny-principal User:* --operation Write --topic {DENIED}"),
    ] {
        succeed(&format!(
            "kafka-acls --bootstrap-server {bootstrap} --command-config {} --add {acl}",
            file.display()
        ))?;
    }
    wire::await_applied_as(cluster.node(1).access(), &bootstrap)?;
    let address = |id| Ok(cluster.node(id).listener(ANONYMOUS_LISTENER)?.to_string());
    Ok(cluster.brokers().into_iter().map(address).collect::<Result<Vec<_>>>()?.join(","))
}
