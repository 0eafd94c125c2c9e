//! The workload of transactions on topics with remote replication, whose store is slow, fails and returns wrong bytes.
//!
//! A run begins without faults of the nodes. A slow store must then carry all records of a steady load, and neither it
//! nor its outage may shrink the ISR. The transactions follow, under their usual faults and those of `store`, while an
//! operator switches the config. In the end the replicas must have the same bytes, and the store must become empty.

mod store;
mod tamper;

use std::fmt;
use std::sync::{Arc, Mutex};

use ottla_protocol::Records;
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_record::BatchBuilder;
use ottla_runtime::clock;

use self::store::{Mode, SharedStore};
pub use self::tamper::CompareWithLogEnd;
use super::state::{Session, Transactions};
use crate::cluster::layout::{BROKERS, Workload};
use crate::cluster::life::lock;
use crate::cluster::run::Run;
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{COMPACTED_TOPIC, PARTITIONS, STEADY_TOPIC, TOPIC};
use crate::cluster::world::{World, content, simulate};
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

const STEADY: Partition = Partition::new(STEADY_TOPIC, 0);
const TOPIC_RESOURCE: i8 = 2;
const BETWEEN_SWITCHES_MS_MAX: i64 = 5_000;

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

/// What happened while the nodes had faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub uploads: usize,
    pub downloads: usize,
    /// Calls that failed or were too slow.
    pub store_failures: usize,
    /// Objects that were changed or deleted before a download.
    pub damages: usize,
    pub switches: usize,
    pub crashes: usize,
}

impl Counts {
    /// Returns all counts with their names.
    pub fn named(&mut self) -> [(&'static str, &mut usize); 6] {
        [
            ("uploads", &mut self.uploads),
            ("downloads", &mut self.downloads),
            ("store failures", &mut self.store_failures),
            ("damaged objects", &mut self.damages),
            ("switches", &mut self.switches),
            ("crashes", &mut self.crashes),
        ]
    }

    pub fn add(&mut self, mut other: Self) {
        self.named().into_iter().zip(other.named()).for_each(|((_, sum), (_, count))| *sum += *count);
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&{ *self }.named().map(|(name, count)| format!("{count} {name}")).join(", "))
    }
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    simulate(seed, planted_bug, Workload::RemoteReplication, |world| {
        let (mut run, store) = start_steady_load(world)?;
        check_references(run.world, &store, 2_500)?;
        lock(&store).mode = Mode::WritesHang;
        keep_in_sync(run.world, 1_500)?;
        lock(&store).mode = Mode::Calm;
        run.shared.lock().version = 2;
        run.start(2)?;
        lock(&store).mode = Mode::Faulty;
        run.world.clients.spawn(switch(run.session.fork(), store.clone()));
        run.inject_faults(seconds * 1000, |state| state.end_requests)?;
        lock(&store).mode = Mode::Calm;
        run.heal_and_audit()?;
        compare_replicas(run.world)?;
        run.wait(|world, _| world.store.keys().first().map(|key| format!("the store still has {key}")))?;
        let counts = Counts { crashes: run.world.crashes, ..lock(&store).counts };
        Ok(Report { trace: run.world.net.trace(), counts })
    })
}

/// Damages objects under a steady load. The followers must stay in the ISR, and use references again after their pause.
pub fn run_damage(seed: u64) -> Result<(), Failure> {
    simulate(seed, None, Workload::RemoteReplication, |world| {
        let (run, store) = start_steady_load(world)?;
        check_references(run.world, &store, 500)?;
        lock(&store).mode = Mode::Damaging;
        keep_in_sync(run.world, 1_000)?;
        lock(&store).mode = Mode::Slow;
        let (by_reference, _) = routed_bytes(run.world);
        keep_in_sync(run.world, 28_000)?;
        if routed_bytes(run.world).0 > by_reference {
            return Err("a follower has accepted references during its pause".to_owned());
        }
        keep_in_sync(run.world, 2_000)?;
        check_references(run.world, &store, 1_000)
    })
}

/// Starts a producer that writes without waiting for the followers, until the store's mode is [`Mode::Calm`].
fn start_steady_load(world: &mut World) -> Result<(Run<'_, Transactions>, SharedStore), String> {
    let mut run = Run::<Transactions>::new(world);
    let store = Arc::new(Mutex::new(store::State::new(run.world.random.number())));
    store::inject_faults(&run.world.store, store.clone());
    let (mut session, shared) = (run.session.fork(), store.clone());
    run.world.clients.spawn(async move {
        session.client.create_with(STEADY_TOPIC, 1, &[]).await;
        while session.leader(STEADY).node <= 0 {
            session.refresh(STEADY_TOPIC).await;
        }
        let mut batch = BatchBuilder::default();
        batch.append(clock::now(), None, Some(b"steady"));
        let partition_data =
            vec![PartitionProduceData { index: 0, records: Some(Records::from(batch.build())) }];
        let topic = TopicProduceData {
            topic_id: session.topic_id(STEADY_TOPIC),
            partition_data,
            ..Default::default()
        };
        let request =
            ProduceRequest { acks: -1, timeout_ms: 30, topic_data: vec![topic], ..Default::default() };
        while lock(&shared).mode != Mode::Calm {
            session.send(STEADY, std::slice::from_ref(&request)).await;
            session.client.pause(20).await;
        }
    });
    run.wait(|world, _| {
        (!world.is_whole() || routed_bytes(world).0 == 0).then(|| "no reference was sent".to_owned())
    })?;
    Ok((run, store))
}

/// Checks that all records of the next `ms` go by reference through a slow store.
fn check_references(world: &mut World, store: &SharedStore, ms: u64) -> Result<(), String> {
    lock(store).mode = Mode::Slow;
    keep_in_sync(world, 600)?;
    let before = routed_bytes(world);
    keep_in_sync(world, ms)?;
    match routed_bytes(world) {
        after if after.0 > before.0 && after.1 == before.1 => Ok(()),
        after => Err(format!("the bytes by reference and direct went from {before:?} to {after:?}")),
    }
}

/// Runs for `ms`, and fails if a replica leaves the ISR.
fn keep_in_sync(world: &mut World, ms: u64) -> Result<(), String> {
    (0..ms / 5).try_for_each(|_| {
        world.advance(5)?;
        if world.is_whole() {
            Ok(())
        } else {
            Err("the ISR shrinks although only the store has faults".to_owned())
        }
    })
}

/// Returns the bytes that the running brokers have sent by reference, and directly.
fn routed_bytes(world: &World) -> (u64, u64) {
    world.hosts.iter().filter_map(|host| host.node()).fold((0, 0), |(by_reference, direct), node| {
        let routes = &node.broker().replication.routes;
        (by_reference + routes.by_reference(), direct + routes.direct().iter().map(|(_, it)| it).sum::<u64>())
    })
}

/// Switches the config of a topic until the faults end. Either state is valid, so a request may fail.
async fn switch(mut session: Session, store: SharedStore) {
    while session.phase() == Phase::Faults {
        session.client.pause(BETWEEN_SWITCHES_MS_MAX).await;
        let (topic, value) =
            (session.pick(&[TOPIC, COMPACTED_TOPIC]), session.pick(&["true", "true", "false"]));
        let config = AlterableConfig {
            name: "remote.replication.enable".into(),
            value: Some(value.into()),
            config_operation: 0,
        };
        let resource = AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configs: vec![config],
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        if session.client.ask_anybody(&request).await.is_some_and(|it| it.responses[0].error_code == 0) {
            lock(&store).counts.switches += 1;
            session.state().history.note(format!("{topic} has remote.replication.enable={value}"));
        }
    }
}

/// Checks that the replicas of the topics without compaction have the same bytes.
fn compare_replicas(world: &World) -> Result<(), String> {
    for partition in (0..PARTITIONS).map(|index| Partition::new(TOPIC, index)).chain([STEADY]) {
        let logs = world.hosts[..BROKERS as usize].iter().map(|host| {
            let node = host.node().ok_or("a broker is down")?;
            let topic = node.image().topics.by_name(partition.topic).ok_or("a topic is missing")?.id;
            content(&node, topic, partition.index)
        });
        let logs = logs.collect::<Result<Vec<_>, String>>()?;
        if logs.iter().any(|log| *log != logs[0]) {
            return Err(format!("the replicas of {partition} differ"));
        }
    }
    Ok(())
}
