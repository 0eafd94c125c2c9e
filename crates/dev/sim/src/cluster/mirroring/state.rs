//! The topics of the workload, and a client of one site with the state that it shares.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_model::TopicPartition;
use ottla_protocol::ApiKey;
use tokio::task::JoinHandle;

use super::counts::Event;
use super::history::History;
use crate::cluster::journal::Journal;
use crate::cluster::layout::{BROKERS, Site};
use crate::cluster::life::lock;
use crate::cluster::net::Net;
use crate::cluster::session::{Checker, Partition, Session};
use crate::cluster::topics::{COMPACTED_TOPIC, TOPIC, TRIMMED_TOPIC};
use crate::cluster::world::World;

pub const COMPACTED: Partition = Partition::new(COMPACTED_TOPIC, 0);
/// Receives DeleteRecords requests, and no transactions.
pub const TRIMMED: Partition = Partition::new(TRIMMED_TOPIC, 0);
/// The partitions that take part in the switches. All but the last have transactions.
pub const DATA: [Partition; 4] = [Partition::new(TOPIC, 0), Partition::new(TOPIC, 1), COMPACTED, TRIMMED];
pub const TOPICS: [&str; 3] = [TOPIC, COMPACTED_TOPIC, TRIMMED_TOPIC];
/// Has an unclean election in the east, and is always mirrored to the west.
pub const DIVERGING: Partition = Partition::new("diverging", 0);
/// As [`DIVERGING`], but compacted.
pub const DIVERGING_COMPACTED: Partition = Partition::new("diverging-compacted", 0);
/// The last versions that have topic names.
const VERSIONS: [(ApiKey, i16); 2] = [(ApiKey::OffsetCommit, 9), (ApiKey::OffsetFetch, 9)];

pub fn named(partition: Partition) -> TopicPartition {
    TopicPartition::new(partition.topic, partition.index)
}

pub type SharedHistory = Arc<Mutex<History>>;

/// The state that the clients of one site share.
#[derive(Debug, Default)]
pub struct SiteState {
    pub journal: Journal,
    /// The hosts that a script keeps paused.
    pub paused: Vec<i32>,
    /// The hosts that a script wants killed and started again.
    pub restarted: Vec<i32>,
    /// During an alignment: the offsets that its preview has promised to keep, with the leader epoch of the preview.
    pub kept: BTreeMap<Partition, (i32, Range<i64>)>,
    /// Whether the site's topics are about to be aligned, or have been.
    pub is_aligned: bool,
}

impl SiteState {
    /// Passes the clients' requests on to the simulation.
    pub fn apply(&mut self, world: &mut World) {
        for id in self.restarted.drain(..) {
            world.kill(id);
            world.start(id);
        }
        for id in &self.paused {
            world.hosts[*id as usize - 1].paused_until = world.now_ms + 2;
        }
        // Their scripts elect a leader uncleanly in the east, and align the west.
        let diverging = [DIVERGING, DIVERGING_COMPACTED];
        diverging.iter().for_each(|it| _ = world.invariants.allow_shorter(it.topic, it.index));
        if self.is_aligned {
            DATA.iter().for_each(|it| _ = world.invariants.allow_shorter(it.topic, it.index));
        }
    }
}

impl Checker for SiteState {
    fn journal(&mut self) -> &mut Journal {
        &mut self.journal
    }
}

/// A client of one site.
pub struct Actor {
    pub site: Site,
    /// The host on which the client runs.
    pub host: i32,
    pub session: Session<SiteState>,
    pub net: Net,
    history: SharedHistory,
}

impl Actor {
    pub fn new(
        site: Site,
        host: i32,
        mut session: Session<SiteState>,
        net: Net,
        history: SharedHistory,
    ) -> Self {
        session.versions = &VERSIONS;
        Self { site, host, session, net, history }
    }

    /// Returns a client of the same site with its own connections.
    pub fn fork(&mut self) -> Self {
        Self::new(self.site, self.host, self.session.fork(), self.net.clone(), Arc::clone(&self.history))
    }

    /// Runs a task with a fork of this client.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        task: impl FnOnce(Self) -> F,
    ) -> JoinHandle<()> {
        tokio::spawn(task(self.fork()))
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    pub fn count(&self, event: Event) {
        self.history().counts.count(event, 1);
    }

    pub fn note(&self, line: String) {
        self.session.state().journal.note(line);
    }

    pub fn fail(&self, violation: String) {
        self.session.state().journal.fail(violation);
    }

    /// Records what the operator waits for, as the end of a sentence that reports a timeout.
    pub fn begin_step(&self, obstacle: String) {
        self.note(format!("the operator waits while {obstacle}"));
        self.history().step = obstacle;
    }

    pub async fn pause(&mut self, ms_max: i64) {
        self.session.client.pause(ms_max).await;
    }

    /// Waits until the leader of a partition is known.
    pub async fn find_leader(&mut self, partition: Partition) {
        self.await_epoch(partition, 0).await;
    }

    /// Waits until the leader of a partition is known for this epoch or a later one.
    pub async fn await_epoch(&mut self, partition: Partition, epoch: i32) {
        while self.session.leader(partition).epoch < epoch || self.session.leader(partition).node <= 0 {
            self.session.refresh(partition.topic).await;
        }
    }

    /// Cuts the links from all brokers of this site to those of the other.
    pub fn cut_off(&self) {
        self.note("all traffic to the other site is dropped".to_owned());
        for from in 1..=BROKERS {
            (1..=BROKERS).for_each(|to| self.net.cut_between_sites(from, to));
        }
    }
}
