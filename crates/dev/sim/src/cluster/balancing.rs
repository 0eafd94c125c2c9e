//! The balancer's loop on whole nodes, beside producers and faults.
//!
//! One topic starts with its two replicas on two of the three brokers. Every broker runs an `instance` of the loop
//! while its own metadata says that it is the unfenced broker with the lowest id, so instances die with their hosts,
//! and overlap when links are cut. An operator retires brokers, cancels that, and switches the mode.
//!
//! No replication factor may change at any time. After the faults, the cluster must become balanced, no throttle or
//! reassignment may remain, and every replica must have all acknowledged records.
//!
//! Not simulated: power loss, racks, the rate of bytes in, and reassignments of other tools.

mod instance;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_balancer::{Rate, State, ThrottledReplicas};
use ottla_metadata::MetadataImage;
use ottla_model::{ConfigResourceType, ErrorCode, NodeId};
use ottla_protocol::api::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use ottla_rpc::RpcNetwork;

pub use self::instance::Event;
use self::instance::{SharedLog, alter_configs};
use super::client::{Client, lock};
use super::host::Driven;
use super::journal::{self, Journal};
use super::layout::{BROKERS, Workload};
use super::life;
use super::run::Run;
use super::session::{Checker, Phase, Session};
use super::topics::{PARTITIONS, TOPIC};
use super::world::{CLIENTS, World, content, simulate};
use crate::world::Failure;

/// The first half has producers, so that the partitions differ in size.
const ALL_PARTITIONS: i32 = 2 * PARTITIONS;
const REPLICATION_FACTOR: usize = 2;
/// The throttle is a few times the write rate, so that a copy takes seconds.
const CONFIGS: [(&str, &str); 4] = [
    ("balancer.interval.ms", "300"),
    ("balancer.throttle.bytes.per.second", "60000"),
    ("balancer.max.moves.per.broker", "2"),
    ("balancer.dead.broker.timeout.ms", "1500"),
];

pub type Counts = journal::Counts<Event>;

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

#[derive(Debug, Default)]
struct Balancing {
    journal: Journal,
    log: SharedLog,
    /// The hosts whose present node has its loop.
    hosting: BTreeSet<i32>,
}

impl Checker for Balancing {
    fn journal(&mut self) -> &mut Journal {
        &mut self.journal
    }
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64) -> Result<Report, Failure> {
    simulate(seed, None, Workload::Balancing, |world| {
        let mut run = Run::<Balancing>::new(world);
        run.observe = observe;
        let mut session = run.session.fork();
        run.world.clients.spawn(async move {
            create_topic(&mut session.client).await;
            for partition in 0..PARTITIONS {
                tokio::spawn(session.client.fork().produce(partition, 1, 0));
            }
            session.spawn(operate);
        });
        let acknowledged = |world: &World| lock(&world.ledger).acknowledgements();
        run.wait(|world, _| {
            (acknowledged(world) < 100).then(|| "the producers have not started".to_owned())
        })?;
        // A fault does the most harm between two actions of a round.
        run.inject_faults(seconds * 1000, |state| life::lock(&state.log).actions)?;
        run.heal();
        let before = acknowledged(run.world);
        run.wait(|world, state| {
            (state.running > 0 || acknowledged(world) < before + 20)
                .then(|| "the clients make no progress".to_owned())
        })?;
        // The sizes stop changing, so the balanced state is final.
        run.world.clients = Driven::new(run.world.now_ms, 0, 0);
        run.world.net.crash(CLIENTS, false);
        life::lock(&run.shared.lock().log).status = None;
        run.wait(|world, state| unsettled(world, state))?;
        let mut counts = life::lock(&run.shared.lock().log).counts.clone();
        counts.count(Event::Crash, run.world.crashes);
        audit(run.world)?;
        Ok(Report { trace: run.world.net.trace(), counts })
    })
}

async fn create_topic(client: &mut Client) {
    let assignment = |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![1, 2] };
    let assignments = (0..ALL_PARTITIONS).map(assignment).collect();
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 3000, ..Default::default() };
    let exists = |code| code == 0 || code == ErrorCode::TopicAlreadyExists.code();
    while !client
        .ask_anybody(&request)
        .await
        .is_some_and(|it| it.topics.iter().any(|it| exists(it.error_code)))
    {
        client.pause(100).await;
    }
}

/// Retires a broker or none, in one of the modes, until the faults end.
async fn operate(mut session: Session<Balancing>) {
    let mut is_last = false;
    while !is_last {
        session.client.pause(4000).await;
        is_last = session.phase() != Phase::Faults;
        let (mode, retiring) = match is_last {
            true => ("continuous", ""),
            false => (
                session.pick(&["off", "membership", "continuous", "continuous"]),
                session.pick(&["", "", "1", "2", "3"]),
            ),
        };
        let configs =
            CONFIGS.into_iter().chain([("balancer.mode", mode), ("balancer.retiring.brokers", retiring)]);
        let configs: Vec<_> = configs.map(|(name, value)| (name, Some(value.to_owned()))).collect();
        // An earlier request may still arrive, so the last values are set until they have held for a while.
        for _ in 0..if is_last { 4 } else { 1 } {
            loop {
                let node = 1 + session.client.random.below(BROKERS.into()) as i32;
                let result =
                    alter_configs(&mut session.client, node, (ConfigResourceType::Broker, ""), &configs)
                        .await;
                session.client.pause(if is_last { 1000 } else { 100 }).await;
                if result.is_ok() {
                    break;
                }
            }
        }
        session
            .state()
            .journal
            .note(format!("the mode is {mode}, and the retiring brokers are [{retiring}]"));
    }
}

/// Gives each new node its loop, and checks the replication factors.
fn observe(world: &World, state: &mut Balancing) {
    for host in &world.hosts[..BROKERS as usize] {
        let Some(node) = host.node() else {
            state.hosting.remove(&host.id);
            continue;
        };
        let image = node.image().clone();
        for (index, partition) in image.topics.by_name(TOPIC).iter().flat_map(|topic| &topic.partitions) {
            if partition.replicas.len() - partition.removing_replicas.len() != REPLICATION_FACTOR {
                state
                    .journal
                    .fail(format!("the replication factor of {TOPIC}-{index} has changed: {partition:?}"));
            }
        }
        if state.hosting.insert(host.id) {
            let rpc = RpcNetwork::over(world.net.of(host.id));
            let client = Client::new(rpc, BROKERS, world.now_ms, world.ledger.clone(), -1);
            host.spawn(instance::host(node, client, Arc::clone(&state.log)));
        }
    }
    life::lock(&state.log).lines.drain(..).for_each(|line| state.journal.note(line));
}

/// Returns why the cluster has not reached its final state.
fn unsettled(world: &World, state: &Balancing) -> Option<String> {
    match &life::lock(&state.log).status {
        Some(status) if status.state == State::Balanced => {}
        status => return Some(format!("the status is {status:?}")),
    }
    world.hosts[..BROKERS as usize].iter().find_map(|host| {
        let Some(node) = host.node().filter(|_| !host.disk_is_broken && !host.dir_is_broken) else {
            return Some(format!("host {} is not healthy", host.id));
        };
        let image = node.image().clone();
        remaining_throttle(&image)
            .or_else(|| imbalance(&image))
            .map(|what| format!("on host {}, {what}", host.id))
    })
}

fn remaining_throttle(image: &MetadataImage) -> Option<String> {
    let names = || Rate::ALL.map(Rate::name).into_iter().chain(ThrottledReplicas::NAMES);
    image.configs.iter().find_map(|(resource, configs)| {
        let name = names().find(|name| configs.contains_key(*name))?;
        Some(format!("{name}={} remains for {resource:?}", configs[name]))
    })
}

fn imbalance(image: &MetadataImage) -> Option<String> {
    let Some(topic) = image.topics.by_name(TOPIC) else { return Some("the topic is missing".to_owned()) };
    let partitions = || topic.partitions.values();
    if let Some(it) = partitions().find(|it| it.isr.len() != it.replicas.len() || it.leader != it.replicas[0])
    {
        return Some(format!("a partition is not at rest: {it:?}"));
    }
    (1..=BROKERS).map(NodeId).find_map(|id| {
        let replicas = partitions().filter(|it| it.replicas.contains(&id)).count();
        let leaders = partitions().filter(|it| it.leader == id).count();
        let share = (ALL_PARTITIONS / BROKERS) as usize;
        ((replicas, leaders) != (share * REPLICATION_FACTOR, share))
            .then(|| format!("broker {id} has {replicas} replicas and {leaders} leaders"))
    })
}

/// Checks every replica against the ledger.
fn audit(world: &mut World) -> Result<(), String> {
    for (id, node) in world.hosts[..BROKERS as usize].iter().filter_map(|host| Some((host.id, host.node()?)))
    {
        let image = node.image().clone();
        let topic = image.topics.by_name(TOPIC).ok_or("the topic is missing")?;
        for (index, _) in topic.partitions.iter().filter(|(_, it)| it.replicas.contains(&NodeId(id))) {
            let log = content(&node, topic.id, *index)
                .map_err(|error| format!("host {id}, {TOPIC}-{index}: {error}"))?;
            lock(&world.ledger).audit(id, (topic.id, *index), log);
        }
    }
    lock(&world.ledger).broken().map_or(Ok(()), |broken| Err(broken.to_owned()))
}
