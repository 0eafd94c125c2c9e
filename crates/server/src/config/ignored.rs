//! Warns about configs in the cluster's metadata that have no effect on this node.

use std::collections::BTreeMap;

use ottla_metadata::configs::{self, mirrors};
use ottla_metadata::{ConfigResource, ConfigsImage};
use ottla_model::lists::and_more;
use ottla_model::{ConfigResourceType, NodeId};

use super::authorizer::POLICY_CONFIGS;
use super::dynamic::READ_AT_START;
use super::support::has_effect;

/// Returns a warning for each ignored config that was set or changed between `before` and `after` on one of the
/// `changed` resources. Resources of one kind share the warning for a config. Values are left out, because they may be
/// secrets.
pub fn ignored_dynamic_configs<'a>(
    node: NodeId,
    changed: impl IntoIterator<Item = &'a ConfigResource>,
    before: &ConfigsImage,
    after: &ConfigsImage,
) -> Vec<String> {
    let own = [ConfigResource::broker(node), ConfigResource::default_broker()];
    let mut found = BTreeMap::<_, Vec<&str>>::new();
    for resource in changed {
        let (kind, ignores): (&str, fn(&str) -> bool) = match resource.kind {
            ConfigResourceType::Broker if own.contains(resource) => ("broker", is_ignored_on_broker),
            ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => continue,
            ConfigResourceType::Topic => ("topic", |name| is_ignored(configs::topic(name))),
            ConfigResourceType::Group => ("group", |name| is_ignored(configs::group(name))),
            ConfigResourceType::ClientMetrics => {
                ("client metrics subscription", |name| is_ignored(configs::client_metrics(name)))
            }
        };
        let known = before.of(resource);
        for (name, value) in after.of(resource) {
            // An older release may have stored a value that is no longer valid.
            let is_invalid = || {
                resource.kind == ConfigResourceType::Topic
                    && configs::topic(&name).is_some_and(|def| def.parse(&value).is_err())
            };
            let why = match () {
                () if known.get(&name) == Some(&value) => continue,
                () if ignores(&name) => "is not supported",
                () if is_invalid() => "has an invalid value",
                () => continue,
            };
            found.entry((kind, name, why)).or_default().push(&resource.name);
        }
    }
    let warnings = found.into_iter().map(|((kind, name, why), resources)| {
        let first = if resources[0].is_empty() { "default" } else { resources[0] };
        let first = first.escape_debug();
        let others = and_more(resources.len() - 1);
        let name = name.escape_debug();
        format!("{kind} {first}{others}: the dynamic config {name} {why} and is ignored")
    });
    warnings.collect()
}

fn is_ignored(def: Option<&configs::ConfigDef>) -> bool {
    def.is_none_or(|def| def.support.is_ignored())
}

/// Returns whether a dynamic broker config has no effect.
pub fn is_ignored_on_broker(name: &str) -> bool {
    if mirrors::split_config_name(name).is_some() || configs::ownership::is_hidden(name) {
        return false;
    }
    // A rejected config can still be in the metadata, if Apache Kafka stored it.
    let is_rejected = configs::broker(name).is_some_and(|def| !def.support.takes_effect());
    !has_effect(name) || is_rejected || READ_AT_START.contains(&name) || POLICY_CONFIGS.contains(&name)
}
