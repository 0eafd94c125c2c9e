//! The hosts of one cell, and requests that return once the simulation has delivered their responses.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use ottla_commit_log::disk::CrashImage;
use ottla_metadata::PartitionRegistration;
use ottla_metadata::features::ELIGIBLE_LEADER_REPLICAS_VERSION;
use ottla_protocol::Request;
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::scrub::{ACTION_RUN, ACTION_STATUS, ScrubRequest, ScrubResponse};
use ottla_rpc::RpcNetwork;
use ottla_store::MemoryStore;

use super::{Replicas, Setting, Stop};
use crate::cluster::client::Client;
use crate::cluster::host::{Driven, Host};
use crate::cluster::layout::{BROKERS, CLIENT_PORT, Layout, Scrub, Workload};
use crate::cluster::life::lock;
use crate::cluster::net::Net;
use crate::cluster::world::CLIENTS;
use crate::probes;

pub const PLAIN: &str = "plain";
pub const COMPACTED: &str = "compacted";
pub const TRANSACTIONS: &str = "transactions";
pub const FSYNC: &str = "fsync";
pub const TOPICS: [&str; 4] = [PLAIN, COMPACTED, TRANSACTIONS, FSYNC];
pub const DIR: &str = "/data";
/// The node whose files are damaged.
pub const DAMAGED: i32 = 1;
/// The scripts depend on no race, so time advances in larger steps than in a run with random faults.
const STEP_MS: u64 = 10;
const WAIT_MS_MAX: u64 = 20_000;
const REPORTS_MS: u64 = 2_000;

pub struct Site {
    pub setting: Setting,
    pub now_ms: u64,
    pub hosts: Vec<Host>,
    pub brokers: RangeInclusive<i32>,
    net: Net,
    clients: Driven,
    /// `None` during a request.
    client: Option<Client>,
}

impl Site {
    /// Formats the hosts, and starts none.
    pub fn new(setting: Setting, now_ms: u64) -> Self {
        let (brokers, controllers) = match setting.replicas {
            Replicas::One => (1..=1, 1..=1),
            Replicas::LeadsNext => (1..=BROKERS, BROKERS + 1..=BROKERS + 1),
            Replicas::Follows => (1..=BROKERS, 1..=BROKERS),
        };
        let layout = Layout {
            brokers: brokers.clone(),
            controllers,
            release: None,
            static_voters: !setting.has_elr,
            log_dirs: &[DIR],
            synced: false,
            sync_ms_max: 0,
            sync_seed: 0,
            sent_arrives: true,
            replaces_controllers: false,
            scrub: Scrub::Default,
            properties: String::new(),
            features: vec![(ELIGIBLE_LEADER_REPLICAS_VERSION.to_owned(), setting.has_elr.into())],
            workload: Workload::Matrix,
        };
        let net = Net::new(0, 1);
        let hosts =
            layout.hosts().map(|id| Host::format(id, &layout, &net, MemoryStore::new(), None)).collect();
        let client =
            Some(Client::new(RpcNetwork::over(net.of(CLIENTS)), *brokers.end(), 0, Arc::default(), -1));
        Self { setting, now_ms, hosts, brokers, net, clients: Driven::new(now_ms, 0, 0), client }
    }

    pub fn host(&mut self, id: i32) -> &mut Host {
        &mut self.hosts[id as usize - 1]
    }

    /// Starts the hosts that are down and match.
    pub fn start(&mut self, matches: impl Fn(i32) -> bool) {
        self.hosts
            .iter_mut()
            .filter(|host| !host.is_up() && matches(host.id))
            .for_each(|host| host.start(self.now_ms));
        self.client = self.client.as_mut().map(Client::fork);
    }

    pub fn stop(&mut self, id: i32, stop: Stop) -> Result<(), String> {
        if stop == Stop::Clean {
            self.host(id).stop();
            self.wait("the node has stopped", |site| site.host(id).has_stopped())?;
        }
        let host = self.host(id);
        let cached = host.disk.kill();
        // A clean stop includes the machine.
        host.crash(CrashImage::LoseUnsynced);
        if stop == Stop::Killed {
            host.disk = cached;
        }
        Ok(())
    }

    pub fn advance(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now_ms += STEP_MS;
            self.net.deliver(self.now_ms);
            for host in &self.hosts {
                host.run_until(self.now_ms);
                probes::take_lines()
                    .iter()
                    .for_each(|line| eprintln!("{} node {}: {line}", self.now_ms, host.id));
            }
            self.clients.run_until(self.now_ms);
        }
    }

    /// Runs the simulation until `is_reached`. Fails if that takes too long, or if a node exits.
    pub fn wait(&mut self, what: &str, mut is_reached: impl FnMut(&mut Self) -> bool) -> Result<(), String> {
        let deadline = self.now_ms + WAIT_MS_MAX;
        while !is_reached(self) {
            if let Some((id, reason)) = self.hosts.iter().find_map(|host| Some((host.id, host.ended()?))) {
                return Err(format!("node {id} exits: {reason}"));
            } else if self.now_ms >= deadline {
                return Err(format!("timed out waiting until {what}"));
            }
            self.advance(STEP_MS);
        }
        Ok(())
    }

    /// Waits until every node that is up runs, and knows that `holds` for each partition.
    pub fn await_partitions(
        &mut self,
        what: &str,
        holds: impl Fn(&PartitionRegistration) -> bool,
    ) -> Result<(), String> {
        self.wait(what, |site| {
            site.hosts.iter().filter(|host| host.is_up()).all(|host| {
                host.node().is_some_and(|node| {
                    TOPICS.iter().all(|name| {
                        node.image().topics.by_name(name).is_some_and(|it| holds(&it.partitions[&0]))
                    })
                })
            })
        })
    }

    /// Waits until all replicas are in sync, and makes the damaged node their leader.
    pub fn elect_damaged(&mut self) -> Result<(), String> {
        if self.setting.replicas == Replicas::LeadsNext && !self.setting.has_elr {
            self.continue_without_lost_logs()?;
        }
        self.await_partitions("all replicas are in sync", |it| {
            it.has_leader() && it.isr.len() == it.replicas.len()
        })?;
        self.perform(async |mut client| {
            for topic in TOPICS {
                client.elect(topic, 0).await;
            }
            (client, ())
        });
        self.await_partitions("the damaged node leads", |it| it.leader.0 == DAMAGED)
    }

    /// Requests an unclean election for each partition whose last in-sync replica has lost its whole log.
    fn continue_without_lost_logs(&mut self) -> Result<(), String> {
        let is_waiting = |site: &Self, topic: &str| {
            let node = site.hosts[DAMAGED as usize - 1].live_node();
            node.is_some_and(|it| {
                it.broker().partitions.by_name(topic, 0).is_ok_and(|it| it.view().is_replacement())
            })
        };
        self.wait("all nodes run", |site| {
            site.hosts.iter().all(|it| !it.is_up() || it.live_node().is_some())
        })?;
        let waiting = Vec::from_iter(TOPICS.into_iter().filter(|topic| is_waiting(self, topic)));
        if waiting.is_empty() {
            return Ok(());
        }
        // The election considers only the logs that have been reported.
        self.advance(REPORTS_MS);
        let wanted = |topic: &str| TopicPartitions { topic: topic.into(), partitions: vec![0] };
        let topic_partitions = Some(waiting.into_iter().map(wanted).collect());
        let request = ElectLeadersRequest { election_type: 1, topic_partitions, timeout_ms: 1_000 };
        self.call(DAMAGED, request, 2).map(drop)
    }

    pub fn call<R: Request>(&mut self, id: i32, request: R, version: i16) -> Result<R::Response, String> {
        self.perform(async move |mut client| {
            let response = client.ask_all(id, CLIENT_PORT, &[request], Some(version)).await.pop();
            (client, response.ok_or_else(|| format!("node {id} does not respond to {:?}", R::KEY)))
        })
    }

    pub fn call_scrub(&mut self, id: i32, request: ScrubRequest) -> Result<ScrubResponse, String> {
        self.perform(async move |mut client| {
            let response = client.ask_private(id, &request).await;
            (client, response.ok_or_else(|| format!("node {id} does not respond to Scrub")))
        })
    }

    pub fn scrub_action(&mut self, id: i32, action: i8) -> Result<ScrubResponse, String> {
        self.call_scrub(id, ScrubRequest { action, topics: None, ..Default::default() })
    }

    /// Checkpoints and scrubs the damaged node, and waits for one attempt at each repair.
    pub fn scrub(&mut self) -> Result<(), String> {
        self.scrub_action(DAMAGED, ACTION_RUN)?;
        self.wait("the scrub has ended", |site| {
            site.advance(100);
            site.scrub_action(DAMAGED, ACTION_STATUS).is_ok_and(|it| it.pending_replicas == 0)
        })
    }

    fn perform<T: Send + 'static, F: Future<Output = (Client, T)> + Send + 'static>(
        &mut self,
        task: impl FnOnce(Client) -> F,
    ) -> T {
        let (result, task) =
            (Arc::new(Mutex::new(None)), task(self.client.take().expect("no request is pending")));
        let slot = result.clone();
        self.clients.spawn(async move {
            let done = task.await;
            *lock(&slot) = Some(done);
        });
        // Each request has a timeout.
        loop {
            self.advance(STEP_MS);
            if let Some((client, value)) = lock(&result).take() {
                self.client = Some(client);
                return value;
            }
        }
    }
}
