//! Configs as text, and the parsing of single values.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::Path;

use ottla_model::properties;
use ottla_settings::{ReadFile, Setting, Unapplied};

/// A config that is missing, invalid or not supported.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

impl ConfigError {
    pub(super) fn new(name: impl Display, problem: impl Display) -> Self {
        Self(format!("{name}: {problem}"))
    }

    pub(super) fn all(problems: &[Unapplied]) -> Self {
        Self(problems.iter().map(Unapplied::to_string).collect::<Vec<_>>().join("\n"))
    }
}

impl From<Unapplied> for ConfigError {
    fn from(problem: Unapplied) -> Self {
        Self(problem.to_string())
    }
}

/// The configs as text. It records which ones have been read.
pub struct Configs<'a> {
    pub values: BTreeMap<String, Setting>,
    pub warnings: RefCell<Vec<String>>,
    used: RefCell<BTreeSet<String>>,
    read: ReadFile<'a>,
}

impl<'a> Configs<'a> {
    pub fn new(read: ReadFile<'a>) -> Self {
        Self { values: BTreeMap::new(), warnings: RefCell::default(), used: RefCell::default(), read }
    }

    pub fn read_file(&self, path: &Path) -> Result<String, ConfigError> {
        (self.read)(path).map_err(|error| ConfigError::new(path.display(), error))
    }

    pub fn add_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let parsed = properties::parse(&self.read_file(path)?);
        for property in parsed.map_err(|error| ConfigError::new(path.display(), error))? {
            let source = format!("{}, line {}", path.display(), property.line);
            self.values.insert(property.name, Setting::new(&source, property.value.trim()));
        }
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.used.borrow_mut().insert(name.to_owned());
        self.values.get(name)?.text().filter(|value| !value.is_empty())
    }

    /// Returns the error for a protection that is set and cannot be applied.
    pub fn unapplied(&self, name: &str, reason: impl Display) -> ConfigError {
        Unapplied::new(&self.values[name].source, name, reason).into()
    }

    pub fn warn(&self, warning: String) {
        self.warnings.borrow_mut().push(warning);
    }

    pub fn unused(&self) -> impl Iterator<Item = &str> {
        self.values
            .keys()
            .map(String::as_str)
            .filter(|name| !self.used.borrow().contains(*name) || self.values[*name].value.is_none())
    }

    pub fn number(&self, name: &str, default: i64, range: RangeInclusive<i64>) -> Result<i64, ConfigError> {
        let Some(text) = self.get(name) else { return Ok(default) };
        let number = text
            .strip_prefix("0x")
            .or(text.strip_prefix("0X"))
            .map_or_else(|| text.parse(), |hex| i64::from_str_radix(hex, 16));
        number.ok().filter(|number| range.contains(number)).ok_or_else(|| {
            ConfigError::new(
                name,
                format!("{text:?} is not a number from {} to {}", range.start(), range.end()),
            )
        })
    }

    /// Like [`Self::number`], for a config with any value of which ZooKeeper starts.
    pub fn tunable(&self, name: &str, default: i64, range: RangeInclusive<i64>) -> i64 {
        self.number(name, default, range)
            .inspect_err(|error| self.warn(format!("{error}; using {default}")))
            .unwrap_or(default)
    }

    /// Like [`Self::flag`], for a config of which ZooKeeper reads any other value as false.
    pub fn switch(&self, name: &str, default: bool) -> bool {
        self.flag(name, default)
            .inspect_err(|error| self.warn(format!("{error}; using false")))
            .unwrap_or(false)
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
