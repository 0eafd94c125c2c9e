//! Removes from configs the values that must not leave the cluster, as in a bug report.
//!
//! The broker's own flag is not enough. Apache Kafka shows URLs with credentials and the values of config providers.

use std::collections::BTreeSet;

use ottla_client::admin::ConfigEntry;
use ottla_metadata::configs::{self, ConfigDef, ConfigType};

/// The start of the series in which an Ottla node names the configs whose values come from config providers.
const PROVIDED_SERIES: &str = "ottla_config_provided{config=\"";

/// Hides the values of a node's configs that may be secret, and removes the synonyms.
///
/// `metrics` is the node's page of metrics. Without it, any text in the file of a node with providers may be from one.
pub fn redact_node(configs: &mut [ConfigEntry], metrics: Option<&str>) {
    let provided: Option<BTreeSet<&str>> = metrics.map(|page| {
        page.lines().filter_map(|line| line.strip_prefix(PROVIDED_SERIES)?.split('"').next()).collect()
    });
    let has_providers =
        configs.iter().any(|it| it.name.starts_with("config.providers") && it.source != "DEFAULT_CONFIG");
    for config in configs {
        let (definition, synonyms) =
            (configs::broker_or_listener(&config.name), std::mem::take(&mut config.synonyms));
        let mut names = synonyms.iter().map(|(_, name, _)| name).chain([&config.name]);
        let is_provided = match &provided {
            Some(provided) => names.any(|name| provided.contains(name.as_str())),
            None => {
                let is_text =
                    definition.is_some_and(|it| matches!(it.kind, ConfigType::String | ConfigType::List));
                has_providers && is_text && config.source == "STATIC_BROKER_CONFIG"
            }
        };
        if config.sensitive || is_provided || is_secret(definition, config.value.as_deref().unwrap_or("")) {
            (config.value, config.sensitive) = (None, true);
        }
    }
}

/// Returns the value of a topic's config, unless it may be secret.
pub fn redact_topic<'a>(name: &str, value: Option<&'a str>) -> Option<&'a str> {
    value.filter(|value| !is_secret(configs::topic(name), value))
}

/// Returns whether a config is unknown or a password, or its value is a URL with a user, a query or a fragment.
fn is_secret(definition: Option<&ConfigDef>, value: &str) -> bool {
    let Some(definition) = definition.filter(|it| !it.is_sensitive()) else { return true };
    let is_url =
        value.contains("://") || [".url", ".endpoint"].iter().any(|end| definition.name.ends_with(end));
    is_url && value.contains(['@', '?', '#'])
}
