//! One of the soak's two clusters: its nodes, its kills, and the work that its features have done.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_client::ClientConfig;
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::free_ports;
use ottla_e2e::object_store::ObjectStore;
use ottla_e2e::prometheus;

use super::resources::Resources;
use super::{clock, mirror, workloads};

/// Short intervals, and uploads of any size. The cache is so small that it is full before its memory is measured.
const FEATURE_PROPERTIES: &str = "broker.rack=zone-{id}
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=2000
rlmm.config.remote.log.metadata.topic.num.partitions=3
remote.backup.interval.ms=5000
remote.storage.cache.bytes=2097152
remote.replication.object.min.bytes=1
remote.replication.object.retention.ms=20000
mirror.metadata.refresh.interval.ms=2000
schema.registry.anonymous.writes=true
";

/// A kind of work that a feature does.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Work {
    SegmentsCopied,
    BlocksReadFromTier,
    BytesByReference,
    BytesDirectInOutage,
    BatchesRejected,
    Moves,
    JournalCommits,
    Repairs,
    ClockSteps,
}

const METRICS: [(Work, &str); 6] = [
    (Work::JournalCommits, "ottla_journal_commits_total"),
    (Work::Repairs, r#"ottla_scrub_repairs_total{source="replica""#),
    (Work::BlocksReadFromTier, "ottla_tier_cache_misses_total"),
    (Work::BytesByReference, "ottla_remote_replication_reference_bytes_total"),
    (Work::BytesDirectInOutage, r#"ottla_remote_replication_direct_bytes_total{cause="store_unavailable""#),
    (Work::BatchesRejected, "ottla_schema_rejected_batches_total"),
];
const LOG_MESSAGES: [(Work, &str); 2] =
    [(Work::SegmentsCopied, "copied a segment to the tier"), (Work::Moves, "moving replicas")];

pub struct Site {
    /// Also the prefix of its objects.
    pub name: &'static str,
    pub cluster: Cluster,
    pub config: ClientConfig,
    /// The node that is never killed.
    pub survivor: i32,
    /// The survivor's resources.
    pub resources: Resources,
    /// The node that is down on purpose.
    victim: Option<i32>,
    /// The HTTP listener and the schema registry of each node, if the features run.
    listeners: BTreeMap<i32, [SocketAddr; 2]>,
    work: BTreeMap<Work, u64>,
}

impl Site {
    /// Starts the nodes for a soak of this duration. With a store, they are configured for all features, and unless the
    /// duration is zero, their [clocks](clock) can step.
    pub fn start(
        name: &'static str,
        shape: &Shape,
        store: Option<&ObjectStore>,
        duration: Duration,
    ) -> Result<Site> {
        let (mut cluster, mut listeners) = (Cluster::formatted(shape)?, BTreeMap::new());
        if let Some(store) = store {
            let (ports, store) = (free_ports::<6>()?, store.properties(name));
            for (id, ports) in (1..).zip(ports.as_chunks::<2>().0) {
                let [http, registry] =
                    ports.map(|it| SocketAddr::new(cluster.node(id).address().ip(), it.port()));
                let own = format!("http.listener={http}\nschema.registry.listener={registry}\n");
                cluster.configure(id, &format!("{store}{FEATURE_PROPERTIES}{own}"))?;
                listeners.insert(id, [http, registry]);
                if !duration.is_zero() {
                    clock::install(cluster.node_mut(id))?;
                }
            }
        }
        let launched = cluster.launch(&cluster.brokers()).and_then(|()| cluster.await_in_sync());
        cluster.explained(launched)?;
        // The first active controller is a victim, so the quorum fails over at least once.
        let survivor = cluster.active_controller()? % 3 + 1;
        let (config, resources) = (workloads::client_config(shape, &cluster)?, Resources::new(duration));
        Ok(Site {
            name,
            cluster,
            config,
            survivor,
            resources,
            victim: None,
            listeners,
            work: BTreeMap::new(),
        })
    }

    /// Starts the cluster that mirrors one of this shape.
    pub fn start_destination(source: Shape, store: &ObjectStore, duration: Duration) -> Result<Site> {
        let shape = Shape { cluster_id: mirror::CLUSTER_ID, security: None, disk: Disk::Plain, ..source };
        Site::start("destination", &shape, Some(store), duration)
    }

    pub fn registry(&self) -> SocketAddr {
        self.listeners[&self.survivor][1]
    }

    pub fn await_in_sync(&mut self) -> Result<()> {
        let name = self.name;
        self.cluster
            .await_in_sync()
            .with_context(|| format!("wait for all replicas of the {name} to be in sync"))
    }

    pub fn check_alive(&mut self) -> Result<()> {
        for id in self.cluster.brokers() {
            let is_expected = self.victim == Some(id) || self.cluster.node_mut(id).runs();
            ensure!(is_expected, "node {id} of the {} has exited", self.name);
        }
        Ok(())
    }

    pub fn kill(&mut self, id: i32) -> Result<()> {
        self.victim = Some(id);
        self.cluster.kill(&[id])
    }

    /// Like [`Self::kill`], but the node also loses all that it has not synced.
    pub fn cut_power(&mut self, id: i32) -> Result<()> {
        self.cluster.node(id).disk()?.lose_power()?;
        self.kill(id)?;
        self.cluster.node(id).disk()?.restore()
    }

    /// Starts the killed node.
    pub fn restart(&mut self) -> Result<()> {
        self.cluster.launch(self.victim.take().as_slice())
    }

    /// Adds the work that a node has done since its start. Call it once for each process, just before its end.
    pub fn count_work(&mut self, id: i32) -> Result<()> {
        let Some([http, _]) = self.listeners.get(&id) else { return Ok(()) };
        let sums = prometheus::sums(*http, METRICS.map(|(_, series)| series))?;
        for ((work, _), sum) in METRICS.into_iter().zip(sums) {
            *self.work.entry(work).or_default() += sum as u64;
        }
        let log = self.cluster.node(id).logged();
        *self.work.entry(Work::ClockSteps).or_default() += clock::count_steps(&log) as u64;
        for (work, message) in LOG_MESSAGES {
            *self.work.entry(work).or_default() += log.matches(message).count() as u64;
        }
        Ok(())
    }

    /// Adds the work of the running nodes. Call it once, at the end.
    pub fn count_last_work(&mut self) -> Result<()> {
        self.cluster.brokers().into_iter().try_for_each(|id| self.count_work(id))?;
        eprintln!("soak: work of the {}: {:?}", self.name, self.work);
        Ok(())
    }

    /// Fails unless the nodes have done each of these kinds of work.
    pub fn check_work(&self, required: &[Work]) -> Result<()> {
        let missing: Vec<_> = required.iter().filter(|work| self.work[work] == 0).collect();
        ensure!(missing.is_empty(), "the {} has no {missing:?}", self.name);
        Ok(())
    }

    /// After a failure, keeps the nodes' directories, and adds the ends of their logs to the error.
    pub fn explained(&mut self, outcome: Result<()>) -> Result<()> {
        if outcome.is_err() {
            self.cluster.brokers().into_iter().for_each(|id| self.cluster.node_mut(id).keep());
        }
        let name = self.name;
        self.cluster.explained(outcome.map_err(|error| anyhow::anyhow!("{error:#}\n=== the {name}")))
    }
}
