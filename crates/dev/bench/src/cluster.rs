//! The nodes under measurement: one or three brokers, or as many limit programs.
//!
//! Every topic has a replica on every node, and CPU time is the sum over all nodes.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_protocol::api::metadata::MetadataResponsePartition;

use crate::bench::Bench;
use crate::connection::{Connection, Topic};
use crate::limit::{self, Variant};
use crate::load::{self, Run, Script};
use crate::subject::{Implementation, Subject};
use crate::{disk, launch, wait};

/// The prefix of the names that [`Cluster::create`] chooses.
pub const TOPIC_PREFIX: &str = "bench-";
/// Long enough for Apache Kafka to create 10,000 partitions on three nodes that share two cores.
pub const TOPIC_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for a peer to delete a topic's files. It may keep them for longer.
const PEER_DELETION_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Cluster {
    /// In the order of their ids. Limit programs run only while they have a topic.
    pub nodes: Vec<Subject>,
    pub limit: Option<Limit>,
    topics_created: usize,
}

/// How the limit programs are started for each topic.
pub struct Limit {
    pub variant: Variant,
    home: PathBuf,
    nodes: usize,
}

impl Cluster {
    /// Starts this many nodes with the usual configs.
    pub fn start(bench: &Bench<'_>, nodes: usize) -> Result<Self> {
        if bench.implementation == Implementation::Limit {
            let limit = Limit { variant: Variant::PageCache, home: bench.home.to_owned(), nodes };
            return Ok(Self { nodes: Vec::new(), limit: Some(limit), topics_created: 0 });
        }
        Self::of(launch::usual(bench, nodes)?)
    }

    /// Starts formatted brokers, and waits until each of them lists all.
    pub fn of(mut nodes: Vec<Subject>) -> Result<Self> {
        let brokers = nodes.len();
        nodes.iter_mut().try_for_each(Subject::start)?;
        nodes.iter_mut().try_for_each(|node| node.await_brokers(brokers))?;
        Ok(Self { nodes, limit: None, topics_created: 0 })
    }

    /// Starts a node that was stopped, and waits until it lists all brokers.
    pub fn restart(&mut self, node: usize) -> Result<()> {
        let brokers = self.nodes.len();
        self.nodes[node].start()?;
        self.nodes[node].await_brokers(brokers)
    }

    /// Kills the nodes, so that the next cell gets new ones. That is faster than deleting thousands of partitions.
    pub fn discard(&mut self) {
        self.nodes.clear();
    }

    /// Fails if a node has exited unexpectedly.
    pub fn check_alive(&mut self) -> Result<()> {
        self.nodes.iter_mut().filter(|node| node.is_running()).try_for_each(Subject::check_alive)
    }

    fn running(&self) -> impl Iterator<Item = &Subject> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    /// Connects to a running node.
    pub fn connect(&self) -> Result<Connection> {
        Connection::open(self.running().next().context("no node is running")?.address)
    }

    pub fn cpu(&self) -> Result<Duration> {
        self.running().map(Subject::cpu).sum()
    }

    /// Runs the scripts, and measures the nodes' CPU time meanwhile. Each request transfers `bytes_each`.
    pub fn play(&self, scripts: Vec<Script>, bytes_each: usize) -> Result<Run> {
        load::run(scripts, bytes_each, || self.cpu())
    }

    /// Creates a topic, and waits until its partitions have leaders and complete ISRs.
    pub fn create(&mut self, partitions: i32, configs: &[(&str, &str)]) -> Result<Topic> {
        if let Some(limit) = &self.limit {
            self.nodes = limit::start(&limit.home, limit.variant, limit.nodes, partitions)?;
            return Ok(Topic::unnamed(partitions));
        }
        let topic = self.request_topic(partitions, configs)?;
        self.await_in_sync(&topic)?;
        for (node, led) in self.leaders(&topic)? {
            Connection::open(node.address)?.await_led(&topic, &led, TOPIC_TIMEOUT)?;
        }
        Ok(topic)
    }

    /// Creates a topic without waiting for its partitions.
    pub fn request_topic(&mut self, partitions: i32, configs: &[(&str, &str)]) -> Result<Topic> {
        self.topics_created += 1;
        let name = format!("{TOPIC_PREFIX}{}", self.topics_created);
        self.connect()?.request_topic(&name, partitions, self.nodes.len() as i16, configs)
    }

    /// Waits until every running node reports a leader and a complete ISR for each partition.
    pub fn await_in_sync(&self, topic: &Topic) -> Result<()> {
        let is_in_sync =
            |it: &MetadataResponsePartition| it.leader_id >= 0 && it.isr_nodes.len() == self.nodes.len();
        for node in self.running() {
            let mut connection = Connection::open(node.address)?;
            wait::until(&format!("{} is in sync", topic.name), TOPIC_TIMEOUT, || {
                let partitions = connection.partitions_of(&topic.name)?;
                Ok(partitions.len() == topic.partitions as usize && partitions.iter().all(is_in_sync))
            })?;
        }
        Ok(())
    }

    /// Returns the nodes that lead partitions of the topic, each with those partitions in ascending order.
    pub fn leaders(&self, topic: &Topic) -> Result<Vec<(&Subject, Vec<i32>)>> {
        let ids: Vec<(i32, i32)> = if self.limit.is_some() || self.nodes.len() == 1 {
            (0..topic.partitions)
                .map(|partition| (partition, 1 + partition % self.nodes.len() as i32))
                .collect()
        } else {
            let mut partitions = self.connect()?.partitions_of(&topic.name)?;
            partitions.sort_by_key(|partition| partition.partition_index);
            partitions.iter().map(|partition| (partition.partition_index, partition.leader_id)).collect()
        };
        let led_by =
            |id| ids.iter().filter(|(_, leader)| *leader == id).map(|(partition, _)| *partition).collect();
        let all = self.nodes.iter().zip((1..).map(led_by));
        Ok(all.filter(|(_, led): &(_, Vec<i32>)| !led.is_empty()).collect())
    }

    /// Returns the files and directories of the topic on all nodes.
    pub fn paths_of(&self, topic: &Topic) -> Vec<PathBuf> {
        self.nodes.iter().flat_map(|node| disk::paths_of(node.home(), &topic.name)).collect()
    }

    /// Deletes a topic, and waits until its files are gone, so that the next run has the space and not the cost.
    pub fn delete(&mut self, topic: &Topic) -> Result<()> {
        if self.limit.is_some() {
            self.discard();
            return Ok(());
        }
        self.connect()?.delete_topic(topic)?;
        let is_peer = self.nodes[0].implementation == Implementation::Peer;
        let timeout = if is_peer { PEER_DELETION_TIMEOUT } else { TOPIC_TIMEOUT };
        let event = format!("the files of {} are deleted", topic.name);
        let deleted =
            wait::until(&event, timeout, || self.check_alive().map(|()| self.paths_of(topic).is_empty()));
        if is_peer { Ok(()) } else { deleted }
    }
}
