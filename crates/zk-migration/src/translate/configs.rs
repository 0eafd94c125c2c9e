//! The configs of topics and brokers, adapted to what Kafka 4 accepts.

use std::collections::BTreeMap;

use ottla_auth::Secret;
use ottla_metadata::configs::{self, BrokerTarget, ConfigDef};
use ottla_model::ConfigResourceType;
use ottla_protocol::records::metadata::ConfigRecord;
use serde::Deserialize;

use super::Translator;
use crate::password;

/// The name of the znode that holds the defaults for all brokers, users, clients or addresses.
pub(super) const DEFAULT_ENTITY: &str = "<default>";

/// The topic configs that Kafka 4.0 removed without a successor. Their broker defaults have the prefix `log.`.
const REMOVED: [&str; 2] = ["message.format.version", "message.downconversion.enable"];
/// The dynamic configs that would replace a node's listeners with those of a broker that had no controller listener.
const LISTENERS: [&str; 2] = ["listeners", "listener.security.protocol.map"];
/// The least `segment.bytes` since Kafka 4.0.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

type Configs = BTreeMap<String, String>;

impl Translator<'_> {
    /// Returns the configs in a znode below `/config`.
    pub(super) fn configs(&mut self, path: &str) -> Configs {
        #[derive(Deserialize)]
        struct Entity {
            #[serde(default)]
            config: Configs,
        }
        self.optional_json(path).map(|entity: Entity| entity.config).unwrap_or_default()
    }

    pub(super) fn topic_configs(&mut self, topic: &str) {
        let path = &format!("/config/topics/{topic}");
        for (name, value) in self.current_configs(path, "") {
            match configs::topic(&name).map(|def| def.parse(&value)) {
                None => self.warn(path, format!("{name} is not a topic config and is left out")),
                // The default would take its place, and could delete records that the topic has to keep.
                Some(Err(error)) => self.block(path, format!("{error}. Correct or delete the config")),
                Some(Ok(_))
                    if name == "remote.storage.enable" && value.trim().eq_ignore_ascii_case("true") =>
                {
                    self.block(path, "the migration does not support tiered storage");
                }
                Some(Ok(_)) => self.add(path, record(ConfigResourceType::Topic, topic, &name, &value)),
            }
        }
    }

    pub(super) fn broker_configs(&mut self, secrets: &[Secret]) {
        for (broker, path) in self.children("/config/brokers") {
            let (target, resource) = match broker {
                DEFAULT_ENTITY => (BrokerTarget::AllBrokers, ""),
                id if id.parse::<i32>().is_ok() => (BrokerTarget::ThisBroker, id),
                _ => {
                    self.warn(path, "the name is not a broker id, so the configs are left out");
                    continue;
                }
            };
            for (name, stored) in self.current_configs(path, "log.") {
                let is_password = configs::broker_or_listener(&name).is_some_and(ConfigDef::is_sensitive);
                let value = match is_password || password::is_encrypted(&stored) {
                    true => password::decrypt(&stored, secrets),
                    false => Ok(Secret::from(stored)),
                };
                match value.as_ref().map(Secret::expose) {
                    Err(error) => self.block(path, format!("cannot decrypt {name}: {error}")),
                    Ok(_) if configs::not_dynamic(target, &name).is_some() || LISTENERS.contains(&&*name) => {
                        self.warn(path, format!("{name} is left out: set it in server.properties"));
                    }
                    Ok(value) if configs::check_broker_value(&name, value).is_err() => {
                        self.block(
                            path,
                            format!("the value of {name} is invalid. Correct or delete the config"),
                        );
                    }
                    Ok(value) => self.add(path, record(ConfigResourceType::Broker, resource, &name, value)),
                }
            }
        }
    }

    /// Returns the configs in a znode, after replacing those that Kafka 4.0 changed. `prefix` precedes the names of
    /// topic configs.
    fn current_configs(&mut self, path: &str, prefix: &str) -> Configs {
        let mut configs = self.configs(path);
        for name in REMOVED.map(|name| format!("{prefix}{name}")) {
            if configs.remove(&name).is_some() {
                self.warn(path, format!("{name} was removed in Kafka 4.0 and is left out"));
            }
        }
        let [difference, before, after] =
            ["difference", "before", "after"].map(|word| format!("{prefix}message.timestamp.{word}.max.ms"));
        if let Some(value) = configs.remove(&difference) {
            self.warn(path, format!("{difference} is replaced by {before} and {after}"));
            configs.entry(before).or_insert_with(|| value.clone());
            configs.entry(after).or_insert(value);
        }
        let name = format!("{prefix}segment.bytes");
        if let Some(value) = configs.get_mut(&name)
            && value.trim().parse::<i64>().is_ok_and(|bytes| bytes < SEGMENT_BYTES_MIN)
        {
            self.warn(path, format!("{name} is raised from {value} to the minimum, {SEGMENT_BYTES_MIN}"));
            *value = SEGMENT_BYTES_MIN.to_string();
        }
        configs
    }
}

fn record(kind: ConfigResourceType, resource: &str, name: &str, value: &str) -> ConfigRecord {
    ConfigRecord {
        resource_type: kind as i8,
        resource_name: resource.into(),
        name: name.into(),
        value: Some(value.into()),
    }
}
