//! The balancer's loop on one host: snapshots and actions over the simulated network.
//!
//! Every broker runs an instance while its own metadata says that it is the unfenced broker with the lowest id, so
//! instances die with their hosts, and overlap when links are cut. In the end the cluster must be balanced, and no
//! throttle may remain.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_balancer::{Action, Balancer, BalancerConfig, Rate, Snapshot, State, Status, ThrottledReplicas};
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::AlterOperation;
use ottla_model::{ConfigResourceType, ErrorCode, Monotonic, NodeId, TopicPartition};
use ottla_protocol::Request;
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::api::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult,
};
use ottla_protocol::api::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_server::node::Node;
use tokio::time::{Instant, sleep};

use crate::cluster::client::Client;
use crate::cluster::findings::Event;
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::life::lock;
use crate::cluster::session::error_code;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_200);
const POLL_MS: i64 = 200;

/// What the instances of all hosts report.
#[derive(Debug, Default)]
pub struct Log {
    pub lines: Vec<String>,
    pub events: Vec<Event>,
    /// The status of the latest round.
    pub status: Option<Status>,
}

pub type SharedLog = Arc<Mutex<Log>>;

/// Runs an instance whenever the node's metadata says that it is the unfenced broker with the lowest id.
pub async fn host(node: Arc<Node>, mut client: Client, log: SharedLog) {
    client.request_timeout = REQUEST_TIMEOUT;
    let (mut instance, started, mut balancer) =
        (Instance { id: node.id().0, client, log }, Instant::now(), None);
    loop {
        let is_unfenced =
            |id: &i32| node.image().cluster.broker(NodeId(*id)).is_some_and(|broker| !broker.fenced);
        let mut next_in_ms = POLL_MS;
        if (1..=instance.client.nodes).find(is_unfenced) != Some(instance.id) {
            balancer = None;
        } else if let Ok((config, snapshot)) = instance.read().await {
            let (is_new, now) = (balancer.is_none(), Monotonic(started.elapsed().as_millis() as i64));
            let balancer: &mut Balancer = balancer.get_or_insert_default();
            if is_new {
                let rates = snapshot.brokers.values().filter_map(|broker| broker.rates.as_ref());
                let mut log = lock(&instance.log);
                log.events.extend(rates.flatten().take(1).map(|_| Event::BalancerTakeover));
                log.lines.push(format!("host {} starts the loop", instance.id));
            }
            let round = balancer.step(now, &config, &snapshot);
            (next_in_ms, lock(&instance.log).status) = (round.next_in_ms.min(1000), Some(round.status));
            let mut missed: Vec<&Action> = Vec::new();
            for action in &round.actions {
                if missed.iter().any(|earlier| action.depends_on(earlier)) {
                    missed.push(action);
                } else if let Err(error) = instance.apply(action).await {
                    if !error.is_retriable() {
                        balancer.failed(now, action, error.name());
                    }
                    missed.push(action);
                }
            }
        }
        sleep(Duration::from_millis(next_in_ms as u64)).await;
    }
}

/// Describes why the balancer has not finished, if it has not.
pub fn unsettled(log: &SharedLog, image: &MetadataImage) -> Option<String> {
    match &lock(log).status {
        Some(status) if status.state != State::Moving => {}
        status => return Some(format!("the balancer's status is {status:?}")),
    }
    let names = || Rate::ALL.map(Rate::name).into_iter().chain(ThrottledReplicas::NAMES);
    image.configs.iter().find_map(|(resource, configs)| {
        let name = names().find(|name| configs.get(*name).is_some_and(|value| !value.is_empty()))?;
        Some(format!("{name}={} remains for {resource:?}", configs[name]))
    })
}

struct Instance {
    id: i32,
    client: Client,
    log: SharedLog,
}

impl Instance {
    async fn read(&mut self) -> Result<(BalancerConfig, Snapshot), ErrorCode> {
        let mut snapshot = self.assignment().await?;
        let mut config = BalancerConfig::default();
        for set in
            self.describe(self.id, ConfigResourceType::Broker, &[""]).await?.iter().flat_map(|it| &it.configs)
        {
            if let Some(value) =
                set.value.as_ref().filter(|_| BalancerConfig::NAMES.contains(&set.name.as_str()))
            {
                config.set(set.name.as_str(), value.as_str()).expect("the controller accepted the value");
            }
        }
        let topics = Vec::from_iter(snapshot.topics.values().map(|topic| &*topic.name));
        let configs = self.describe(self.id, ConfigResourceType::Topic, &topics).await?;
        snapshot.add_configs(&configs);
        for id in 1..=self.client.nodes {
            let request = DescribeLogDirsRequest { topics: None };
            if snapshot.is_live(NodeId(id))
                && let Ok(dirs) = call(&mut self.client, id, request).await
            {
                snapshot.add_log_dirs(NodeId(id), &dirs.results);
                let rates = self.describe(id, ConfigResourceType::Broker, &[&id.to_string()]).await;
                snapshot.add_configs(&rates.unwrap_or_default());
            }
        }
        Ok((config, snapshot))
    }

    /// Reads the brokers, the replicas and the reassignments.
    async fn assignment(&mut self) -> Result<Snapshot, ErrorCode> {
        let request = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
        let reassignments = call(&mut self.client, self.id, request).await?;
        check(reassignments.error_code)?;
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let cluster = call(&mut self.client, self.id, request).await?;
        let request =
            MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
        let mut snapshot = Snapshot::new(&cluster, &call(&mut self.client, self.id, request).await?);
        snapshot.add_reassignments(&reassignments.topics);
        Ok(snapshot)
    }

    async fn describe(
        &mut self,
        node: i32,
        kind: ConfigResourceType,
        names: &[&str],
    ) -> Result<Vec<DescribeConfigsResult>, ErrorCode> {
        let keys = BalancerConfig::NAMES.into_iter().chain(ThrottledReplicas::NAMES);
        let keys: Vec<_> = keys.chain(Rate::ALL.map(|rate| rate.name())).map(Into::into).collect();
        let resource = |name: &&str| DescribeConfigsResource {
            resource_type: kind as i8,
            resource_name: (*name).into(),
            configuration_keys: Some(keys.clone()),
        };
        let request =
            DescribeConfigsRequest { resources: names.iter().map(resource).collect(), ..Default::default() };
        Ok(call(&mut self.client, node, request).await?.results)
    }

    async fn apply(&mut self, action: &Action) -> Result<(), ErrorCode> {
        let result = self.send(action).await;
        let mut log = lock(&self.log);
        if result.is_ok() && matches!(action, Action::Reassign(it) if it.copies()) {
            log.events.push(Event::BalancerMove);
        }
        log.lines.push(format!("the loop of host {}: {result:?} for {action:?}", self.id));
        result
    }

    async fn send(&mut self, action: &Action) -> Result<(), ErrorCode> {
        use ConfigResourceType::{Broker, Topic};
        match action {
            Action::SetRates { broker, rates } => {
                let values =
                    Vec::from_iter(rates.iter().map(|(rate, value)| (rate.name(), value.to_string())));
                let changes =
                    Vec::from_iter(values.iter().map(|(name, value)| (*name, AlterOperation::Set, &**value)));
                self.client.alter_configs(broker.0, (Broker, &broker.to_string()), &changes).await
            }
            Action::RemoveRates { broker, rates } => {
                let changes =
                    Vec::from_iter(rates.iter().map(|rate| (rate.name(), AlterOperation::Delete, "")));
                self.client.alter_configs(broker.0, (Broker, &broker.to_string()), &changes).await
            }
            Action::List(edit) | Action::Unlist(edit) => {
                let operation = match action {
                    Action::List(_) => AlterOperation::Append,
                    _ if edit.is_whole => AlterOperation::Delete,
                    _ => AlterOperation::Subtract,
                };
                let values = Vec::from_iter(edit.configs().map(|(name, list)| (name, list.to_string())));
                let changes = Vec::from_iter(values.iter().map(|(name, value)| (*name, operation, &**value)));
                self.client.alter_configs(self.id, (Topic, &edit.topic), &changes).await
            }
            Action::Reassign(it) => {
                let now = self.assignment().await?;
                let is_same = now
                    .partition(it.id())
                    .is_some_and(|now| !now.is_reassigning() && now.replicas == it.replicas);
                if is_same { self.reassign(&it.partition, Some(&it.target)).await } else { Ok(()) }
            }
            Action::Cancel { topic_id, partition, target, .. } => {
                let now = self.assignment().await?;
                let now = now.partition((*topic_id, partition.partition));
                let is_same = now.is_some_and(|now| now.is_reassigning() && now.target() == *target);
                if is_same { self.reassign(partition, None).await } else { Ok(()) }
            }
            Action::MoveToDir { broker, partition, path } => {
                let topics = vec![AlterReplicaLogDirTopic {
                    name: (&*partition.topic).into(),
                    partitions: vec![partition.partition],
                }];
                let dirs = vec![AlterReplicaLogDir { path: path.as_str().into(), topics }];
                call(&mut self.client, broker.0, AlterReplicaLogDirsRequest { dirs }).await.map(drop)
            }
            Action::ElectPreferred(partitions) => {
                let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|of_topic| TopicPartitions {
                    topic: (&*of_topic[0].topic).into(),
                    partitions: of_topic.iter().map(|it| it.partition).collect(),
                });
                let topic_partitions = Some(topics.collect());
                let request = ElectLeadersRequest { election_type: 0, topic_partitions, timeout_ms: 1000 };
                check(call(&mut self.client, self.id, request).await?.error_code)
            }
        }
    }

    async fn reassign(&mut self, of: &TopicPartition, target: Option<&[NodeId]>) -> Result<(), ErrorCode> {
        let replicas = target.map(|target| target.iter().map(|id| id.0).collect());
        let partitions = vec![ReassignablePartition { partition_index: of.partition, replicas }];
        let topics = vec![ReassignableTopic { name: (&*of.topic).into(), partitions }];
        // As with Apache Kafka 4.0, only the loop itself protects the replication factor.
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: 1000,
            allow_replication_factor_change: true,
            topics,
        };
        let response = call(&mut self.client, self.id, request).await?;
        check(response.error_code)?;
        response.responses.iter().flat_map(|topic| &topic.partitions).try_for_each(|it| check(it.error_code))
    }
}

async fn call<R: Request>(client: &mut Client, node: i32, request: R) -> Result<R::Response, ErrorCode> {
    client.ask_all(node, CLIENT_PORT, &[request], None).await.pop().ok_or(ErrorCode::NetworkException)
}

fn check(code: i16) -> Result<(), ErrorCode> {
    if code == 0 { Ok(()) } else { Err(error_code(code)) }
}
