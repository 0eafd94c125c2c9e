//! The balancer's loop and the maintenance of brokers, against clusters inside the test.

mod maintenance;
mod repairs;
mod retire;
mod rounds;

use std::future::pending;
use std::time::Duration;

use ottla_admin::balancer::{self, ConfigSource, Configs, Event, Until};
use ottla_admin::configs;
use ottla_balancer::{Move, Snapshot, Status};
use ottla_client::admin::{ConfigResourceType, NewTopic, Resource};
use ottla_client::{Admin, ClientConfig, Producer, Record};
use ottla_model::NodeId;
use ottla_poll::until_async;
use ottla_testing::{TestBrokerBuilder, TestCluster};
use ottla_timers::{Replacement, Timer};
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);
/// A throttle under which a partition of a megabyte stays in motion for longer than a test takes.
const CRAWL: (&str, &str) = ("throttle.bytes.per.second", "1000");

struct World {
    cluster: TestCluster,
    admin: Admin,
    _timers: [Replacement; 2],
}

impl World {
    async fn start(size: usize) -> Self {
        Self::of(size, |_, broker| broker).await
    }

    async fn of(size: usize, configure: impl Fn(i32, TestBrokerBuilder) -> TestBrokerBuilder) -> Self {
        let _timers = [Timer::BalancerSecond.set_ms(300), Timer::MetadataSpacing.set_ms(10)];
        let cluster = TestCluster::of(size, |id, broker| {
            // A throttled move must not finish with its first fetch.
            let broker =
                broker.property("replica.fetch.max.bytes", 16_384).property("log.segment.delete.delay.ms", 0);
            // A throttle then delays the next fetch by one second instead of eleven.
            let broker = broker.property("replication.quota.window.num", 1);
            configure(id, broker.property("auto.leader.rebalance.enable", false))
        });
        let cluster = cluster.await;
        let admin = Admin::new(&ClientConfig::new(&cluster.bootstrap_servers())).unwrap();
        let world = Self { cluster, admin, _timers };
        world.until(|it| it.brokers.values().filter(|it| it.log_dirs.is_some()).count() == size).await;
        world
    }

    /// Creates a topic with this many records of 10 KB in each partition.
    async fn topic(&self, name: &str, assignments: &[&[i32]], records: usize, configs: &[(&str, &str)]) {
        let (partitions, assignments) =
            (assignments.len(), assignments.iter().map(|it| it.to_vec()).collect());
        let configs = pairs(configs).into_iter().collect();
        self.admin
            .create_topic(&NewTopic { name: name.into(), assignments, configs, ..Default::default() })
            .await
            .unwrap();
        self.until(|it| replicas(it, name).len() == partitions).await;
        let producer = Producer::new(
            &ClientConfig::new(&self.cluster.bootstrap_servers()).with("linger.ms", 0).unwrap(),
        )
        .unwrap();
        for partition in (0..partitions as i32).map(Some) {
            for _ in 0..records {
                let record = Record { partition, value: Some(&[7; 10_000]), ..Record::to(name) };
                producer.send(record).await.unwrap().await.unwrap();
            }
        }
    }

    /// Sets a config of a broker, or of all brokers.
    async fn set(&self, broker: &str, name: &str, value: &str) {
        let resource = Resource { kind: ConfigResourceType::Broker, name: broker.into() };
        configs::alter(&self.admin, &resource, &[(name.into(), value.into())], &[]).await.unwrap();
    }

    /// Returns the first snapshot that meets a condition.
    async fn until(&self, holds: impl Fn(&Snapshot) -> bool) -> Snapshot {
        until_async(async || match balancer::snapshot(&self.admin, TIMEOUT).await {
            Ok(snapshot) if holds(&snapshot) => Ok(snapshot),
            other => Err(other),
        })
        .await
    }

    /// Runs the loop until no move is left. Returns its last status and the moves that it has started.
    async fn balance(&self, overrides: &[(&str, &str)]) -> (Status, Vec<Move>) {
        let mut events = Vec::new();
        let source = ConfigSource::Cluster(pairs(overrides));
        let run = balancer::run(&self.admin, source, Until::Balanced, pending(), |event| events.push(event));
        let Ok(status) = timeout(TIMEOUT, run).await else { panic!("{events:#?}") };
        let started = events.into_iter().filter_map(|event| match event {
            Event::Started(it) => Some(it),
            _ => None,
        });
        (status.unwrap().unwrap(), started.collect())
    }

    /// Runs the loop until `stop` completes.
    async fn balance_while<T>(&self, overrides: &[(&str, &str)], stop: impl Future<Output = T>) {
        let (source, stop) = (ConfigSource::Cluster(pairs(overrides)), async { drop(stop.await) });
        assert_eq!(balancer::run(&self.admin, source, Until::Stopped, stop, drop).await, Ok(None));
    }
}

fn pairs(pairs: &[(&str, &str)]) -> Configs {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn replicas(snapshot: &Snapshot, topic: &str) -> Vec<Vec<i32>> {
    let partitions = snapshot.partitions().filter(|(_, known, _)| *known.name == *topic);
    partitions.map(|(.., partition)| partition.replicas.iter().map(|id| id.0).collect()).collect()
}

fn count_on(snapshot: &Snapshot, broker: i32) -> usize {
    snapshot.partitions().filter(|(.., partition)| partition.replicas.contains(&NodeId(broker))).count()
}

fn is_moving(snapshot: &Snapshot) -> bool {
    snapshot.partitions().any(|(.., partition)| partition.is_reassigning())
}

/// Returns whether all live brokers and all topics are known to have no throttle.
fn is_unthrottled(snapshot: &Snapshot) -> bool {
    let mut brokers = snapshot.brokers.values().filter(|broker| !broker.is_fenced);
    brokers.all(|broker| broker.rates == Some(Default::default()))
        && snapshot.topics.values().all(|topic| topic.throttled == Some(Default::default()))
}
