//! Checks of topic policies, and of the existing topics against them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::{ConfigResourceType, Resource};
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, Peers};
use ottla_metadata::configs::{self, ConfigDef, ConfigValue};
use ottla_metadata::topic_policies::{
    Budget, PREFIX, Subject, TopicPolicies, Violation, check_config, resolve,
};
use ottla_model::ErrorCode;

use crate::internal_topics::InternalTopics;
use crate::pattern::Glob;
use crate::topics::{self, Detail, PartitionView, TopicView};
use crate::{Error, Result, selection};

/// The result of [`check`].
#[derive(Clone, Debug)]
pub struct PolicyReport {
    /// Whether the cluster has any policy.
    pub has_policies: bool,
    /// The number of checked topics. The brokers hide those that the user may not describe.
    pub topic_count: usize,
    /// A message for each reason why a policy may govern less than was intended.
    pub caveats: Vec<String>,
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
    let (mut violations, inherited) = (Vec::new(), RefCell::default());
    if !policies.is_empty() {
        let internal = InternalTopics::fetch(admin, &metadata).await?;
        chosen.retain(|topic| !internal.contains(topic));
        for topic in topics::describe(admin, &chosen, Detail::Full { page_size: 2000 }).await? {
            violations.extend(
                violations_of(&policies, &topic, &inherited)?.into_iter().filter(|it| it.value.is_some()),
            );
        }
    }
    let mut caveats = if globs.is_empty() { unused(&policies, &metadata) } else { Vec::new() };
    caveats.extend(local_defaults(admin, inherited.into_inner()).await?);
    let defects = policies.defects().collect();
    Ok(PolicyReport {
        has_policies: !policies.is_empty(),
        topic_count: chosen.len(),
        caveats,
        defects,
        violations,
    })
}

/// Returns a message for each `topics` among the broker configs `set` that matches no topic, if that can be found out.
pub async fn caveats_of_change(admin: &Admin, set: &[(String, String)]) -> Vec<String> {
    let mut policies = TopicPolicies::default();
    policies.update(set.iter().map(|(name, value)| (&**name, &**value)));
    if policies.is_empty() || admin.client().peers() == Peers::Controllers {
        return Vec::new();
    }
    admin.metadata().await.map(|metadata| unused(&policies, &metadata)).unwrap_or_default()
}

/// Checks the policies among the configs `set` as Ottla's controller does, because Apache Kafka's stores anything.
pub(crate) fn validate(resource: &Resource, set: &[(String, String)]) -> Result<()> {
    for (name, value) in
        set.iter().filter(|it| resource.kind == ConfigResourceType::Broker && it.0.starts_with(PREFIX))
    {
        if let Err(message) = check_config(&resource.name, name, value) {
            ottla_client::Error::check(ErrorCode::InvalidConfig.code(), Some(&message))?;
        }
    }
    Ok(())
}

/// Returns a message for each of these topic configs whose default is not set for the whole cluster.
async fn local_defaults(admin: &Admin, names: BTreeSet<String>) -> Result<Vec<String>> {
    let shared =
        admin.describe_configs(&Resource { kind: ConfigResourceType::Broker, name: String::new() }).await?;
    let is_local =
        |def: &&ConfigDef| def.synonyms.iter().all(|synonym| shared.iter().all(|it| it.name != synonym.name));
    let message = |def: &ConfigDef| {
        format!(
            "the default of {} is a broker's own; a dedicated controller needs it in its file too",
            def.name
        )
    };
    Ok(names.iter().filter_map(|name| configs::topic(name)).filter(is_local).map(message).collect())
}

fn unused(policies: &TopicPolicies, metadata: &Metadata) -> Vec<String> {
    let topics = Vec::from_iter(metadata.topics.keys().map(|name| &**name));
    let message =
        |policy| format!("the regular expression {PREFIX}{policy}.topics matches no existing topic");
    policies.unused(&topics).into_iter().map(message).collect()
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

/// Also adds the governed configs that the topic inherits from its broker to `inherited`.
fn violations_of(
    policies: &TopicPolicies,
    topic: &TopicView,
    inherited: &RefCell<BTreeSet<String>>,
) -> Result<Vec<Violation>> {
    let get = |name: &str| {
        let (config, def) = (topic.configs.iter().find(|config| config.name == name)?, configs::topic(name)?);
        if !config.is_override && config.value.as_deref() != def.default {
            inherited.borrow_mut().insert(name.to_owned());
        }
        ConfigValue::parse(name, def.kind, config.value.as_deref()?).ok()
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
