//! Typed access to validated configs.

use std::sync::Arc;

use ottla_metadata::configs::{BrokerKey, Layers};

use super::properties::Properties;

/// The values of a node's properties, with their defaults.
pub(super) struct Values<'a> {
    properties: &'a Properties,
    pub layers: Layers,
}

impl<'a> Values<'a> {
    pub fn new(properties: &'a Properties) -> Self {
        let text = |text: &str| Arc::<str>::from(text);
        let static_broker = properties.iter().map(|p| (text(&p.name), text(&p.value))).collect();
        Self { properties, layers: Layers { static_broker, ..Layers::default() } }
    }

    pub fn is_set<T>(&self, key: BrokerKey<T>) -> bool {
        self.properties.get(key.name()).is_some()
    }

    pub fn get<T>(&self, key: BrokerKey<T>) -> T {
        self.layers.get(key)
    }

    /// Returns a number, unless it is unset, zero or negative.
    pub fn positive(&self, key: BrokerKey<impl Into<Option<i64>>>) -> Option<u64> {
        u64::try_from(self.get(key).into()?).ok().filter(|value| *value > 0)
    }

    /// Returns a text, unless it is unset or empty.
    pub fn text(&self, key: BrokerKey<Option<String>>) -> Option<String> {
        self.get(key).filter(|text| !text.is_empty())
    }

    /// Formats the place, name and value of a config for messages.
    pub fn place<T>(&self, key: BrokerKey<T>) -> String {
        match self.properties.get(key.name()) {
            Some(property) => property.to_string(),
            None => format!("{key} (default)"),
        }
    }
}
