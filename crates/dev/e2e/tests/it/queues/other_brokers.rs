//! Brokers that would deliver at once: Apache Kafka, and version 0.3.0.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use ottla_client::Acknowledgement::Release;
use ottla_client::blocking::block_on;
use ottla_client::{Client, Target};
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT, Voters};
use ottla_e2e::node::{Implementation, Node, Roles};
use ottla_e2e::{artifacts, process};
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::{SCHEDULED, configure_topic, first_deliveries, now, schedule};
use crate::share_groups::PROPERTIES;
use crate::share_groups::consumer::ShareClient;
use crate::share_groups::queue::Queue;
use crate::transactions::observer::Observer;

/// Apache Kafka delivers exactly the incomplete records of a window of 20,000 offsets, and then new ones.
pub fn wide_window() -> Result<()> {
    let mut node = Node::start(Implementation::Ottla, PROPERTIES)?;
    let (observer, java) = (Observer::new(&node.bootstrap())?, ShareClient::java(&node.bootstrap())?);
    let queue = Queue::create(&observer, "jobs", &[&[node.id()]])?;
    configure_topic(&observer, queue.name, SCHEDULED)?;
    queue.configure("share.redelivery.backoff.ms", "600000")?;
    let (mut consumer, now) = (java.subscribe(queue.name, &[])?, now());
    schedule(&queue, [now])?;
    consumer.receive(&[(0, 1)])?;
    consumer.acknowledge(&[Release])?;
    let waits = |offset: &i64| offset % 97 == 0 && *offset < 10_000;
    schedule(&queue, (1..20_000).map(|offset| if waits(&offset) { now + 600_000 } else { now }))?;
    let (waiting, due): (Vec<_>, Vec<_>) = (1..20_000).partition(waits);
    consumer.accept_all(&first_deliveries(due))?;
    consumer.close()?;

    node.stop()?;
    node.launch_as(Implementation::Apache)?;
    schedule(&queue, [now])?;
    let expected = [vec![(0, 2)], first_deliveries(waiting), vec![(20_000, 1)]].concat();
    node.explained(
        java.subscribe(queue.name, &[])?.accept_all(&expected).and_then(|()| queue.await_lag(&[0])),
    )
}

/// Broker 2 is of another implementation or release, and node 3 is only a controller. A schedule is rejected through
/// either broker, until broker 2 is upgraded. After its rollback, the commands name it.
pub fn rejection(implementation: Implementation, binary: Option<PathBuf>) -> Result<()> {
    let ottla = Implementation::Ottla;
    let members = vec![(ottla, Roles::Broker), (implementation, Roles::Broker), (ottla, Roles::Controller)];
    let shape = Shape { members, voters: Voters::Static, hosts: Hosts::Loopback, ..Shape::of(&[]) };
    let mut cluster = Cluster::formatted(&shape)?;
    cluster.node_mut(2).launcher.binary.clone_from(&binary);
    cluster.launch(&[1, 2, 3])?;
    cluster.await_in_sync()?;
    let client = Client::new(Observer::new(&cluster.bootstrap())?.config())?;
    for broker in [1, 2] {
        let errors = request_schedules(&client, broker, &format!("via-{broker}"))?;
        let expected = [ErrorCode::None, ErrorCode::InvalidConfig, ErrorCode::InvalidConfig];
        ensure!(errors.iter().map(|it| it.0).eq(expected), "through broker {broker}: {errors:?}");
        ensure!(errors[1..].iter().all(|it| it.1.contains("Broker 2 does not support")), "{errors:?}");
    }
    cluster.node_mut(2).stop()?;
    cluster.node_mut(2).launcher.binary = None;
    cluster.launch_as(&[2], ottla)?;
    cluster.await_in_sync()?;
    let errors = request_schedules(&client, 1, "upgraded")?;
    ensure!(errors.iter().all(|it| it.0.is_ok()), "{errors:?}");

    cluster.node_mut(2).stop()?;
    cluster.node_mut(2).launcher.binary = binary;
    cluster.launch_as(&[2], implementation)?;
    cluster.await_in_sync()?;
    for (words, code, expected) in [
        ("cluster health --wait", 0, "broker 2 does not support delays"),
        ("produce upgraded --value v --deliver-at +10m", 1, "broker 2 has a replica of upgraded"),
    ] {
        let mut ottla = process::bound(&artifacts::ottla_binary()?.display().to_string());
        ottla.args(words.split(' ')).args(["-b", &cluster.node(2).bootstrap()]);
        let output = process::output(ottla, TIMEOUT)?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.code() == Some(code) && text.contains(expected), "{words}: {text}");
    }
    Ok(())
}

/// Creates an ordinary and a scheduled topic in one request, and then schedules the former. Returns the three results.
fn request_schedules(client: &Client, broker: i32, name: &str) -> Result<Vec<(ErrorCode, String)>> {
    let (broker, (config, value)) = (Target::Node(NodeId(broker)), SCHEDULED[0]);
    let plain =
        CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: 2, ..Default::default() };
    let configs = vec![CreatableTopicConfig { name: config.into(), value: Some(value.into()) }];
    let scheduled = CreatableTopic { name: format!("{name}-scheduled").into(), configs, ..plain.clone() };
    let request = CreateTopicsRequest { topics: vec![plain, scheduled], ..Default::default() };
    let mut created =
        block_on(client.retry(TIMEOUT, "CreateTopics", |_| client.call(broker.clone(), request.clone())))?
            .topics;
    created.sort_by_key(|topic| topic.name.len());

    let configs =
        vec![AlterableConfig { name: config.into(), config_operation: 0, value: Some(value.into()) }];
    let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: name.into(), configs }];
    let altered =
        block_on(client.call(broker, IncrementalAlterConfigsRequest { resources, validate_only: false }))?;
    let created = created.into_iter().map(|it| (it.error_code, it.error_message));
    let results = created.chain(altered.responses.into_iter().map(|it| (it.error_code, it.error_message)));
    Ok(results
        .map(|(code, message)| (ErrorCode::from_wire(code), message.unwrap_or_default().into()))
        .collect())
}
