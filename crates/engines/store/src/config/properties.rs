//! A broker's properties, with a record of those that have been read.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Properties {
    /// Trimmed, as Kafka trims them.
    values: BTreeMap<String, String>,
    used: RefCell<BTreeSet<String>>,
}

impl Properties {
    pub fn new(pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Self {
        let owned =
            pairs.into_iter().map(|(name, value)| (name.as_ref().into(), value.as_ref().trim().into()));
        Self { values: owned.collect(), used: RefCell::default() }
    }

    /// Returns a value unless it is empty, and records that the property is honoured.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.values.get(name)?;
        self.used.borrow_mut().insert(name.to_owned());
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns whether a property has a value, without recording it.
    pub fn has(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|value| !value.is_empty())
    }

    /// Returns the value of a boolean property.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, String> {
        let parsed = self.get(name).map(|value| value.to_ascii_lowercase().parse());
        parsed.transpose().map_err(|_| format!("{name}: must be true or false"))
    }

    /// Returns the names that start with `prefix` and have not been read.
    pub fn unused(&self, prefix: &str) -> Vec<&str> {
        let used = self.used.borrow();
        let names = self.values.keys().map(String::as_str);
        names.filter(|name| name.starts_with(prefix) && !used.contains(*name)).collect()
    }

    pub fn used(&self) -> BTreeSet<String> {
        self.used.borrow().clone()
    }
}
