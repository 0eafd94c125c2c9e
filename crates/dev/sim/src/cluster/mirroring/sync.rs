//! The sync loop of a site's mirror, which runs on the unfenced broker with the lowest id.
//!
//! Every decision comes from [`plan()`]. The client crate cannot run in the simulator, so `read` and
//! `apply` send its requests in its place. A loop pauses and dies with its host. It also abandons some rounds at a
//! random moment, and then loses its [`Memory`].

mod apply;
mod peer;
mod read;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::configs::mirrors::{self, MirrorConfigs, MirrorState};
use ottla_metadata::{ConfigResource, MetadataImage};
use ottla_mirroring::patterns::Patterns;
use ottla_mirroring::status::{REQUEST, SERVED, SyncRequest, VERIFIED};
use ottla_mirroring::{Memory, Scope, plan};
use ottla_model::{ConfigResourceType, NodeId};
use ottla_runtime::clock;
use ottla_server::node::Node;
use tokio::time::{Instant, timeout};

use self::peer::Peer;
use super::counts::Event;
use super::requests::alter_configs;
use super::state::Actor;
use crate::cluster::layout::BROKERS;

const POLL_MS_MAX: i64 = 80;
/// The longest time between two rounds. Many commits in the source are unsynced when a switch begins.
const INTERVAL_MS_MAX: i64 = 2_000;
/// How long an abandoned round lives at most. Most rounds are shorter.
const LIFE_MS_MAX: i64 = 400;

/// What a round depends on. A change starts a round.
#[derive(Clone, PartialEq)]
struct Orders {
    /// The mirror's configs, without those in which the loop publishes its results.
    configs: MirrorConfigs,
    states: BTreeMap<String, MirrorState>,
    /// The stopped topics in which a group's offset may still need a correction.
    pending: BTreeSet<String>,
    /// The number of a request that has not been served.
    request: Option<i64>,
}

impl Orders {
    /// Returns `None` unless the mirror exists, and the broker `id` is to run its loop.
    fn read(image: &MetadataImage, id: i32, mirror: &str) -> Option<Self> {
        let is_unfenced = |id: &i32| image.cluster.broker(NodeId(*id)).is_some_and(|broker| !broker.fenced);
        (1..=BROKERS).find(is_unfenced).filter(|lowest| *lowest == id)?;
        let mut configs =
            MirrorConfigs::all_in(&image.configs.of(&ConfigResource::default_broker())).remove(mirror)?;
        let [requested, served] = [REQUEST, SERVED].map(|key| SyncRequest::parse(configs.get(key)).number);
        configs.0.retain(|key, _| key != SERVED && key != VERIFIED);
        let (mut states, mut pending) = (BTreeMap::new(), BTreeSet::new());
        for topic in image.topics.iter() {
            let own = image.configs.topic(&topic.name);
            if let Some(it) = mirrors::TopicMirror::of(&own).filter(|it| *it.name == *mirror) {
                states.insert(topic.name.to_string(), it.state);
                pending.extend(own.contains_key(mirrors::OFFSETS_PENDING).then(|| topic.name.to_string()));
            }
        }
        Some(Self { configs, states, pending, request: (requested != served).then_some(requested) })
    }

    /// Returns the scope of a round. Only the round that serves a request verifies topics.
    fn scope(&self) -> Scope {
        let scope = Scope::new(&self.configs).expect("the operator's expressions are valid");
        if self.request.is_some() { scope } else { Scope { verified: Patterns::default(), ..scope } }
    }

    fn has(&self, state: MirrorState) -> bool {
        self.states.values().any(|it| *it == state)
    }

    /// Returns whether a topic belongs to the mirror, and is neither paused nor stopped.
    fn is_synced(&self, topic: &str) -> bool {
        self.states.get(topic).is_some_and(|state| state.is_read_only() && *state != MirrorState::Paused)
    }

    fn needs_source(&self, scope: &Scope) -> bool {
        let discovers = !self.has(MirrorState::Paused) && !scope.selection.started.is_empty();
        self.request.is_some() || discovers || self.states.keys().any(|topic| self.is_synced(topic))
    }

    /// Returns whether a command waits for the next round.
    fn is_urgent(&self) -> bool {
        let is_changing = self.has(MirrorState::LogAlignment) || self.has(MirrorState::Stopping);
        is_changing || self.request.is_some() || !self.pending.is_empty()
    }
}

/// The loop on one broker.
pub struct Rounds {
    node: Arc<Node>,
    /// The mirror has the name of the source's site.
    name: &'static str,
    local: Peer,
    source: Peer,
    memory: Memory,
}

impl Rounds {
    /// Returns the loop of a node. Both clients must be on its host.
    pub fn new(node: Arc<Node>, local: Actor, source: Actor) -> Self {
        let name = source.site.name();
        Self { node, name, local: Peer::new(local), source: Peer::new(source), memory: Memory::default() }
    }

    /// Runs rounds whenever the node's metadata says that it is in charge.
    pub async fn run(mut self) {
        let mut last: Option<(Orders, Instant)> = None;
        loop {
            self.local.actor.pause(POLL_MS_MAX).await;
            let Some(orders) = self.orders() else {
                (last, self.memory) = (None, Memory::default());
                continue;
            };
            let is_waiting =
                |(known, due_at): &(Orders, Instant)| *known == orders && Instant::now() < *due_at;
            if !orders.is_urgent() && last.as_ref().is_some_and(is_waiting) {
                continue;
            }
            let random = &mut self.local.actor.session.client.random;
            let [life, interval] =
                [LIFE_MS_MAX, INTERVAL_MS_MAX].map(|max| Duration::from_millis(random.below(max) as u64));
            if !random.chance(150) {
                self.round(&orders).await;
            } else if timeout(life, self.round(&orders)).await.is_err() {
                self.note("dies in a round".to_owned());
                self.local.actor.count(Event::AbandonedRound);
                (last, self.memory) = (None, Memory::default());
                continue;
            }
            last = Some((orders, Instant::now() + interval));
        }
    }

    fn orders(&self) -> Option<Orders> {
        Orders::read(&self.node.image(), self.node.id().0, self.name)
    }

    fn note(&self, what: String) {
        self.local.actor.note(format!("the sync loop on host {} {what}", self.node.id()));
    }

    async fn round(&mut self, orders: &Orders) {
        let (scope, began) = (orders.scope(), Instant::now());
        let source = match orders.needs_source(&scope) {
            true => read::source(&mut self.source, &mut self.local, orders, &scope).await,
            false if orders.pending.is_empty() => return,
            false => None,
        };
        // The source must be read after a change of state.
        if self.orders().as_ref() != Some(orders) {
            return;
        }
        let image = Arc::clone(&self.node.image());
        let reading = read::destination(&mut self.local, (self.name, &image), orders, source.as_ref());
        let Some(destination) = reading.await else { return };
        let now = clock::now();
        let plan = plan(self.name, &scope, source.as_ref(), &destination, &self.memory, now);
        let has_changes = !plan.new_topics.is_empty() || !plan.changes.is_empty() || !plan.commits.is_empty();
        if has_changes && !self.node.broker().session.is_alive_since(began, Instant::now()) {
            return;
        }
        self.local.actor.count(Event::Round);
        if plan.changes.values().any(|change| change.configs.contains_key(mirrors::WRITABLE)) {
            self.local.actor.count(Event::PartialStop);
        }
        if self.apply(orders, began, &plan).await && plan.is_recommit {
            self.memory.recommitted_at = Some(now);
        }
        let is_open = |number: &i64| self.orders().is_some_and(|now| now.request == Some(*number));
        if let Some(number) = orders.request.filter(is_open) {
            let results = [(SERVED, number.to_string()), (VERIFIED, plan.verification.encode(number))];
            let edits = results.map(|(key, value)| (mirrors::config_name(self.name, key), Some(value)));
            // The request stays open if this fails.
            self.local.ask(&alter_configs(ConfigResourceType::Broker, &[("", edits.into())])).await;
        }
    }
}
