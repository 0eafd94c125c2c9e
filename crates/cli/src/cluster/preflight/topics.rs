//! Checks that every topic can spare one replica at a time, and that Ottla honours its configs.

use std::collections::BTreeSet;

use anyhow::Context;
use ottla_client::metadata::{Metadata, TopicMetadata};
use ottla_client::protocol::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult,
};
use ottla_client::{Admin, Error, Target};
use ottla_metadata::configs::{self, ConfigSource};
use ottla_model::ConfigResourceType;

use super::configs::CHECK_USE;
use super::report::Report;

const TOPICS_PER_REQUEST: usize = 200;
const MIN_ISR: &str = "min.insync.replicas";

pub async fn check(admin: &Admin, metadata: &Metadata, report: &mut Report) {
    let mut topics: Vec<&TopicMetadata> = metadata.topics.values().map(|topic| &**topic).collect();
    topics.sort_by_key(|topic| &topic.name);
    topics.iter().for_each(|topic| check_replicas(topic, report));
    let client = admin.client();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = topics.iter().map(|topic| DescribeConfigsResource {
            resource_type: ConfigResourceType::Topic as i8,
            resource_name: (&*topic.name).into(),
            configuration_keys: None,
        });
        let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
        let response = client
            .retry(client.api_timeout(), "DescribeConfigs", |_| client.call(Target::Any, request.clone()));
        let Some(response) = report.require("topics", "the configs", response.await) else { return };
        for topic in topics {
            let result = response.results.iter().find(|result| *result.resource_name == *topic.name);
            let checked =
                result.context("the response omits them").and_then(|it| check_configs(topic, it, report));
            report.require(&subject(topic), "the configs", checked);
        }
    }
}

fn subject(topic: &TopicMetadata) -> String {
    format!("topic {}", topic.name)
}

fn check_replicas(topic: &TopicMetadata, report: &mut Report) {
    const REMEDY: &str =
        "start all brokers, and wait until all replicas are in sync and reassignments have ended";
    if let Some(error) = topic.error {
        report.require(&subject(topic), "the partitions", Error::check(error.code(), None::<&str>));
    } else if topic.partitions.iter().any(|partition| partition.leader.is_none()) {
        report.blocker(&subject(topic), "partitions are offline", REMEDY);
    } else if topic.partitions.iter().any(|partition| partition.isr.len() < partition.replicas.len()) {
        let missing =
            topic.partitions.iter().flat_map(|it| it.replicas.iter().filter(|id| !it.isr.contains(id)));
        for id in BTreeSet::from_iter(missing) {
            report.blocker(
                &subject(topic),
                format!("partitions are under-replicated without broker {id}"),
                REMEDY,
            );
        }
    }
}

fn check_configs(
    topic: &TopicMetadata,
    result: &DescribeConfigsResult,
    report: &mut Report,
) -> anyhow::Result<()> {
    Error::check(result.error_code, result.error_message.as_deref())?;
    let subject = &subject(topic);
    for config in result.configs.iter().filter(|it| it.config_source == ConfigSource::Topic as i8) {
        let (name, value) = (&config.name, config.value.as_deref());
        match configs::topic(name).filter(|def| !def.support.is_ignored()) {
            None => report.warning(
                subject,
                format!("{name} is ignored, and may be gone after a rollback"),
                CHECK_USE,
            ),
            Some(def) => {
                if let Some(Err(error)) = value.map(|value| def.parse(value)) {
                    let message =
                        format!("{error}; Ottla would use the default, and reject changes of other configs");
                    report.blocker(subject, message, "change or delete the config");
                }
            }
        }
    }
    let min_isr = result.configs.iter().find(|config| config.name == MIN_ISR);
    let min_isr: usize = min_isr
        .and_then(|it| it.value.as_deref()?.parse().ok())
        .context("the response has no minimum ISR")?;
    let factor = topic.partitions.iter().map(|partition| partition.replicas.len()).min();
    if let Some(factor) = factor.filter(|factor| *factor <= min_isr) {
        let effect = if factor == 1 { "partitions are offline" } else { "writes with acks=all fail" };
        report.warning(
            subject,
            format!("with replication factor {factor} and {MIN_ISR}={min_isr}, {effect} while a broker is replaced"),
            "accept the pause, or raise the replication factor first",
        );
    }
    Ok(())
}
