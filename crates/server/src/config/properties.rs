//! A node's properties as text, each with the place where it was set.

use std::fmt;

use ottla_metadata::configs::{self, ConfigDef};
use ottla_model::properties::parse;

use super::error::ServerConfigError;

/// The place of the built-in properties in messages.
pub(super) const BUILT_IN: &str = "built-in default";

/// One property as written.
#[derive(Clone, PartialEq, Eq)]
pub struct Property {
    pub name: String,
    pub value: String,
    /// Where it was set, for messages: `server.properties, line 12` or `--override`.
    pub place: String,
    /// The value as written, if config providers have replaced it.
    reference: Option<String>,
}

impl Property {
    /// Returns the value for a message. It is never a password, nor a value from a config provider.
    pub fn shown(&self) -> &str {
        match configs::broker_or_listener(&self.name).is_some_and(ConfigDef::is_sensitive)
            || names_secret(&self.name)
        {
            true => "[hidden]",
            false => self.reference.as_deref().unwrap_or(&self.value),
        }
    }

    /// Returns how the config `name` is written in the source of this property.
    pub(super) fn spell(&self, name: &str) -> String {
        match self.place.starts_with("KAFKA_") && !self.place.contains(", line ") {
            true => format!(
                "KAFKA_{}",
                name.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase()
            ),
            false => name.to_owned(),
        }
    }

    /// Returns whether the value comes from a config provider.
    pub(super) fn is_resolved(&self) -> bool {
        self.reference.is_some()
    }
}

/// Returns whether `text` contains a word that marks the name of a secret, also one that only a plugin knows.
pub(super) fn names_secret(text: &str) -> bool {
    let general = ["password", "passphrase", "secret", "jaas.config", "keystore.key"];
    let of_stores = [
        "access.key",
        "account.key",
        "connection.string",
        "credentials.json",
        "remote.storage.option",
        "sas.token",
        "session.token",
    ];
    general.iter().chain(&of_stores).any(|word| text.contains(word))
}

impl fmt::Display for Property {
    /// Formats the place, the name and the [shown](Self::shown) value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}={}", self.place, self.name, self.shown())
    }
}

impl fmt::Debug for Property {
    /// Omits the value, which may be the secret of a plugin.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.name)
    }
}

/// Properties in the order of their first appearance. A later one with the same name replaces the value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    entries: Vec<Property>,
}

impl Properties {
    /// Parses the text of `file`. The only syntax error that exists is a broken `\u` escape.
    pub fn parse(file: &str, text: &str) -> Result<Self, ServerConfigError> {
        let mut properties = Self::default();
        let parsed = parse(text).map_err(|error| ServerConfigError::one(format!("{file}, {error}")))?;
        for property in parsed {
            properties.set(&format!("{file}, line {}", property.line), &property.name, &property.value);
        }
        Ok(properties)
    }

    /// Sets or replaces a property.
    pub fn set(&mut self, place: &str, name: &str, value: &str) {
        let property = Property {
            name: name.to_owned(),
            value: value.to_owned(),
            place: place.to_owned(),
            reference: None,
        };
        match self.entries.iter_mut().find(|entry| entry.name == name) {
            Some(entry) => *entry = property,
            None => self.entries.push(property),
        }
    }

    /// Replaces the value of a property with the one that its references to config providers yield.
    pub(super) fn resolve(&mut self, name: &str, value: String) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.name == name && entry.value != value)
        {
            entry.reference = Some(std::mem::replace(&mut entry.value, value));
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.entries.retain(|entry| entry.name != name);
    }

    pub fn get(&self, name: &str) -> Option<&Property> {
        self.entries.iter().find(|entry| entry.name == name)
    }

    /// Returns the name and the text of each property whose value comes from a config provider.
    pub(super) fn references(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries.iter().filter_map(|entry| Some((entry.name.as_str(), entry.reference.as_deref()?)))
    }

    pub fn value(&self, name: &str) -> Option<&str> {
        self.get(name).map(|property| property.value.as_str())
    }

    /// Returns a property unless it is a built-in one.
    pub(super) fn given(&self, name: &str) -> Option<&Property> {
        self.get(name).filter(|property| !property.place.starts_with(BUILT_IN))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Property> {
        self.entries.iter()
    }
}
