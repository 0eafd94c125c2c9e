//! The existing topics that violate a cluster's topic policies.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, Resource};
use ottla_client::metadata::Metadata;
use ottla_metadata::configs::{self, ConfigDef, ConfigValue};
use ottla_metadata::topic_policies::{Budget, PREFIX, Subject, TopicPolicies, Violation, resolve};

use crate::internal_topics::InternalTopics;
use crate::pattern::Glob;
use crate::topics::{self, Detail, PartitionView, TopicView};
use crate::{Error, Result, selection};

/// The result of [`check`].
#[derive(Clone, Debug)]
pub struct PolicyReport {
    /// Whether the cluster has any policy.
    pub has_policies: bool,
    /// A message for each invalid config of a policy.
    pub defects: Vec<String>,
    /// The violations of valid configs, by topic, policy and key.
    pub violations: Vec<Violation>,
}

/// Checks the topics that match `globs`, or all without any, as if they were created now.
pub async fn check(admin: &Admin, globs: &[Glob]) -> Result<PolicyReport> {
    let metadata = selection::metadata_for(admin, globs).await?;
    let mut chosen = selection::topics(&metadata, globs)?;
    let policies = fetch(admin, &metadata).await?;
    let mut violations = Vec::new();
    if !policies.is_empty() {
        let internal = InternalTopics::fetch(admin, &metadata).await?;
        chosen.retain(|topic| !internal.contains(topic));
        for topic in topics::describe(admin, &chosen, Detail::Full { page_size: 2000 }).await? {
            violations.extend(violations_of(&policies, &topic)?.into_iter().filter(|it| it.value.is_some()));
        }
    }
    Ok(PolicyReport { has_policies: !policies.is_empty(), defects: policies.defects().collect(), violations })
}

/// Reads the policies from the first broker that shows their values.
async fn fetch(admin: &Admin, metadata: &Metadata) -> Result<TopicPolicies> {
    for name in [String::new()].into_iter().chain(metadata.brokers.keys().map(ToString::to_string)) {
        let configs = admin.describe_configs(&Resource { kind: ConfigResourceType::Broker, name }).await?;
        let own = configs
            .iter()
            .filter(|it| it.name.starts_with(PREFIX) && it.source == "DYNAMIC_DEFAULT_BROKER_CONFIG");
        if let Some(values) =
            own.map(|it| Some((&*it.name, it.value.as_deref()?))).collect::<Option<BTreeMap<_, _>>>()
        {
            let mut policies = TopicPolicies::default();
            policies.update(values);
            return Ok(policies);
        }
    }
    Err(Error::PoliciesUnchecked("all brokers hide their values, as Apache Kafka does".to_owned()))
}

fn violations_of(policies: &TopicPolicies, topic: &TopicView) -> Result<Vec<Violation>> {
    let get = |name: &str| {
        let text = topic.configs.iter().find(|config| config.name == name)?.value.as_deref()?;
        ConfigValue::parse(name, configs::topic(name)?.kind, text).ok()
    };
    // A reassignment counts with its target.
    let replicas = |partition: &PartitionView| match &partition.reassignment {
        Some(moving) => moving.replicas.len().saturating_sub(moving.removing.len()),
        None => partition.replicas.len(),
    };
    let subject = Subject {
        checks_name: true,
        partitions: Some(topic.partitions.len()),
        replication_factors: &Vec::from_iter(BTreeSet::from_iter(topic.partitions.iter().map(replicas))),
        configs: Some(&|def: &ConfigDef| resolve(def.name, get)),
        is_deleted: false,
    };
    let failed = |cause| Error::PoliciesUnchecked(format!("topic {}: {cause}", topic.name));
    policies.violations(&topic.name, subject, &Budget::default()).map_err(failed)
}
