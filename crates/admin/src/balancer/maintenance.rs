//! Maintenance: a broker that leads a partition only if no other in-sync replica can. The controller does the work.

use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::ElectionType;
use ottla_client::metadata::TopicMetadata;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::describe_log_dirs::DescribeLogDirsRequest;

use super::can_stop::{self, Finding, Verdict};
use super::requests::{self, Operation};
use super::settings::{Edit, MAINTENANCE, Settings};
use super::snapshot;
use crate::health::{Health, NodeState};
use crate::{Error, Result, selection};

/// Puts a broker into maintenance. Fails with [`Error::MaintenanceUnsupported`], and changes nothing, unless the active
/// controller and a broker run Ottla.
pub async fn start(admin: &Admin, broker: NodeId, timeout: Duration) -> Result<()> {
    require_registered(admin, broker, timeout).await?;
    let edit = Edit { list: MAINTENANCE, operation: Operation::Append, brokers: &[broker].into() };
    match edit.send(admin, timeout).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::MaintenanceUnsupported("the active controller runs Apache Kafka")),
        Err(Error::BalancerConfigsHidden) => {
            Err(Error::MaintenanceUnsupported("all brokers run Apache Kafka"))
        }
        Err(error) => Err(error),
    }
}

/// Ends a broker's maintenance, and returns whether it was in maintenance.
pub async fn end(admin: &Admin, broker: NodeId, timeout: Duration) -> Result<bool> {
    let was_listed = !Edit::remove(admin, MAINTENANCE, &[broker].into(), timeout).await?.is_empty();
    if !was_listed {
        require_registered(admin, broker, timeout).await?;
    }
    Ok(was_listed)
}

/// Checks whether a broker in maintenance has handed over all the leaderships that it can, and can be stopped.
pub async fn check_started(admin: &Admin, broker: NodeId, timeout: Duration) -> Result<Verdict> {
    let listed = Settings::read(admin, timeout).await?.listed_in_order(MAINTENANCE);
    if !listed.contains(&broker) {
        return Err(Error::MaintenanceEnded(broker.0));
    }
    let health = Health::check(admin, timeout).await?;
    let mut verdict = can_stop::check_against(admin, &health, broker, &listed, timeout).await?;
    let mut led = Vec::new();
    for topic in selection::all_topics(&health.metadata) {
        let own = topic.partitions.iter().filter(|it| it.leader == Some(broker));
        led.extend(own.filter(|it| it.isr.iter().any(|id| !listed.contains(id))).map(|_| topic));
    }
    verdict
        .obstacles
        .extend(Finding::of(&led, &format!("must still get another leader than broker {broker}")));
    Ok(verdict)
}

/// Checks whether a broker is in every ISR, and leads the partitions that prefer it. Elects it where that is missing,
/// because a controller that has taken over since the end of the maintenance does not.
pub async fn check_ended(admin: &Admin, broker: NodeId, timeout: Duration) -> Result<Verdict> {
    let health = Health::check(admin, timeout).await?;
    if !health.nodes.contains_key(&broker)
        && let Some((witness, _)) = health.nodes.iter().find(|(_, node)| node.state == NodeState::Up)
        && snapshot::registered(admin, *witness, timeout).await.is_some_and(|all| !all.contains(&broker))
    {
        return Err(Error::UnregisteredBroker(broker.0));
    }
    if health.nodes.get(&broker).is_none_or(|node| node.state != NodeState::Up) {
        let obstacles = vec![Finding::new(format!("broker {broker} is fenced or does not respond"))];
        return Ok(Verdict { obstacles, warnings: Vec::new() });
    }
    let (mut offline, mut behind, mut displaced, mut electable) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for topic in selection::all_topics(&health.metadata) {
        for (of, partition) in selection::partitions_of(topic).zip(&topic.partitions) {
            if partition.offline.contains(&broker) {
                offline.push(topic);
            } else if partition.replicas.contains(&broker) && !partition.isr.contains(&broker) {
                behind.push(topic);
            } else if partition.replicas.first() == Some(&broker) && partition.leader != Some(broker) {
                displaced.push(topic);
                electable.push(of);
            }
        }
    }
    if !electable.is_empty() {
        if Settings::read(admin, timeout).await?.listed(MAINTENANCE).contains(&broker) {
            return Err(Error::MaintenanceResumed(broker.0));
        }
        // The next check shows the result for each partition.
        let elect = admin.elect_leaders(ElectionType::Preferred, Some(&electable));
        admin.client().within(timeout, "ElectLeaders", elect).await?;
    }
    let obstacles = [
        check_offline(admin, broker, &offline, timeout).await,
        Finding::of(&behind, &format!("must still get broker {broker} into the ISR")),
        Finding::of(&displaced, &format!("must still get broker {broker} as the leader")),
    ];
    Ok(Verdict { obstacles: obstacles.into_iter().flatten().collect(), warnings: Vec::new() })
}

/// Returns the obstacle of a running broker's offline replicas, given as the topic of each. A full directory may get
/// space again, but a failed one stays offline until a restart.
async fn check_offline(
    admin: &Admin,
    broker: NodeId,
    offline: &[&TopicMetadata],
    timeout: Duration,
) -> Option<Finding> {
    let unexplained = Finding::of(offline, &format!("cannot use broker {broker}, whose disk may be full"))?;
    let request = DescribeLogDirsRequest { topics: Some(Vec::new()) };
    let dirs = requests::call(admin, broker, request, timeout).await.map(|it| it.results).unwrap_or_default();
    let Some(failed) = dirs.iter().find(|dir| dir.error_code == ErrorCode::KafkaStorageError.code()) else {
        return Some(unexplained);
    };
    let condition =
        format!("cannot get in sync, because log directory {} of broker {broker} has failed", failed.log_dir);
    Some(Finding { is_permanent: true, ..Finding::of(offline, &condition)? })
}

async fn require_registered(admin: &Admin, broker: NodeId, timeout: Duration) -> Result<()> {
    let cluster = admin.client().within(timeout, "DescribeCluster", admin.describe_cluster()).await?;
    let is_registered = cluster.brokers.iter().any(|it| it.broker_id == broker.0);
    if is_registered { Ok(()) } else { Err(Error::UnregisteredBroker(broker.0)) }
}
