//! Configs as text, and the parsing of single values.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

use ottla_auth::Secret;
use ottla_model::properties;

/// A config that is missing, invalid or not supported.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {problem}")]
pub struct ConfigError {
    name: String,
    problem: String,
}

impl ConfigError {
    pub(super) fn new(name: impl ToString, problem: impl ToString) -> Self {
        Self { name: name.to_string(), problem: problem.to_string() }
    }
}

pub type ReadFile<'a> = &'a dyn Fn(&Path) -> io::Result<String>;

/// The configs as text. It records which ones have been read.
pub struct Configs<'a> {
    pub values: BTreeMap<String, Secret>,
    used: RefCell<BTreeSet<String>>,
    read: ReadFile<'a>,
}

impl<'a> Configs<'a> {
    pub fn new(read: ReadFile<'a>) -> Self {
        Self { values: BTreeMap::new(), used: RefCell::default(), read }
    }

    pub fn read_file(&self, path: &Path) -> Result<String, ConfigError> {
        (self.read)(path).map_err(|error| ConfigError::new(path.display(), error))
    }

    pub fn add_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let parsed = properties::parse(&self.read_file(path)?);
        for property in parsed.map_err(|error| ConfigError::new(path.display(), error))? {
            self.values.insert(property.name, property.value.trim().into());
        }
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.used.borrow_mut().insert(name.to_owned());
        self.values.get(name).map(Secret::expose).filter(|value| !value.is_empty())
    }

    pub fn unused(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str).filter(|name| !self.used.borrow().contains(*name))
    }

    pub fn number(&self, name: &str, default: i64, range: RangeInclusive<i64>) -> Result<i64, ConfigError> {
        let Some(text) = self.get(name) else { return Ok(default) };
        let number = text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| i64::from_str_radix(hex, 16));
        number.ok().filter(|number| range.contains(number)).ok_or_else(|| {
            ConfigError::new(
                name,
                format!("{text:?} is not a number from {} to {}", range.start(), range.end()),
            )
        })
    }

    pub fn flag(&self, name: &str, default: bool) -> Result<bool, ConfigError> {
        match self.get(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(default),
            Some("true" | "yes") => Ok(true),
            Some("false" | "no") => Ok(false),
            Some(other) => Err(ConfigError::new(name, format!("{other:?} is neither true nor false"))),
        }
    }
}
