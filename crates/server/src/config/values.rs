//! Typed access to validated configs.

use std::sync::Arc;

use ottla_metadata::configs::{self, ConfigValue, Layers};

use super::properties::Properties;

/// The values of a node's properties, with their defaults. An accessor panics if a config is not in the table or has
/// another type.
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

    pub fn is_set(&self, name: &str) -> bool {
        self.properties.get(name).is_some()
    }

    pub fn get(&self, name: &str) -> Option<ConfigValue> {
        assert!(configs::broker(name).is_some(), "{name} is not in the table of configs");
        self.layers.broker(name)
    }

    fn integer(&self, name: &str) -> i64 {
        let value = self.get(name).and_then(|value| value.as_i64());
        value.unwrap_or_else(|| panic!("{name} is an integer with a default"))
    }

    pub fn long(&self, name: &str) -> i64 {
        self.integer(name)
    }

    pub fn positive(&self, name: &str) -> Option<u64> {
        u64::try_from(self.get(name)?.as_i64()?).ok().filter(|value| *value > 0)
    }

    pub fn int(&self, name: &str) -> i32 {
        i32::try_from(self.integer(name)).unwrap_or_else(|_| panic!("{name} is an INT"))
    }

    pub fn short(&self, name: &str) -> i16 {
        i16::try_from(self.integer(name)).unwrap_or_else(|_| panic!("{name} is a SHORT"))
    }

    pub fn flag(&self, name: &str) -> bool {
        let value = self.get(name).and_then(|value| value.as_bool());
        value.unwrap_or_else(|| panic!("{name} is a BOOLEAN with a default"))
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.get(name).and_then(|value| value.as_str().map(str::to_owned)).filter(|text| !text.is_empty())
    }

    pub fn secret(&self, name: &str) -> Option<ottla_auth::Secret> {
        self.get(name).map(|value| value.to_string()).filter(|text| !text.is_empty()).map(Into::into)
    }

    pub fn list(&self, name: &str) -> Vec<String> {
        self.get(name).and_then(|value| value.as_list().map(<[String]>::to_vec)).unwrap_or_default()
    }

    /// Formats the place, name and value of a config for messages.
    pub fn place(&self, name: &str) -> String {
        match self.properties.get(name) {
            Some(property) => property.to_string(),
            None => format!("{name} (default)"),
        }
    }
}
