//! The config and the mode of a subject, a context or the whole registry.

use serde_json::{Map, Value};

use super::error::{Code, StoreError};
use crate::format::Policy;

const LEVEL: &str = "compatibilityLevel";
const POLICY: &str = "compatibilityPolicy";

/// A test of a value's type, and the name of that type.
type Kind = (fn(&Value) -> bool, &'static str);

/// The fields of a config besides the level.
const FIELDS: [(&str, Kind); 10] = [
    ("alias", (Value::is_string, "a string")),
    ("normalize", (Value::is_boolean, "true or false")),
    ("validateFields", (Value::is_boolean, "true or false")),
    ("validateRules", (Value::is_boolean, "true or false")),
    (POLICY, (|it| it == "STRICT" || it == "LENIENT", "STRICT or LENIENT")),
    ("compatibilityGroup", (Value::is_string, "a string")),
    ("defaultMetadata", (Value::is_object, "an object")),
    ("overrideMetadata", (Value::is_object, "an object")),
    ("defaultRuleSet", (Value::is_object, "an object")),
    ("overrideRuleSet", (Value::is_object, "an object")),
];

/// A compatibility level. The transitive ones compare with every version that is not deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants differ only as the type's documentation says")]
pub enum Level {
    None,
    /// The new schema reads what the latest one has written.
    #[default]
    Backward,
    BackwardTransitive,
    /// The latest schema reads what the new one writes.
    Forward,
    ForwardTransitive,
    /// Both.
    Full,
    FullTransitive,
}

impl Level {
    /// Every level with its name.
    pub const ALL: [(Self, &str); 7] = [
        (Self::None, "NONE"),
        (Self::Backward, "BACKWARD"),
        (Self::BackwardTransitive, "BACKWARD_TRANSITIVE"),
        (Self::Forward, "FORWARD"),
        (Self::ForwardTransitive, "FORWARD_TRANSITIVE"),
        (Self::Full, "FULL"),
        (Self::FullTransitive, "FULL_TRANSITIVE"),
    ];

    /// Parses a name in any case.
    pub fn parse(name: &str) -> Result<Self, StoreError> {
        let found = Self::ALL.iter().find(|(_, known)| known.eq_ignore_ascii_case(name));
        found.map(|(level, _)| *level).ok_or_else(|| {
            let names = Self::ALL.map(|(_, name)| name).join(", ");
            StoreError::new(
                Code::InvalidLevel,
                format!("Invalid compatibility level. Valid values are {names}"),
            )
        })
    }

    /// Returns the name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub(super) fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    pub(super) fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    pub(super) fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// The changes that a subject accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// All.
    #[default]
    ReadWrite,
    /// None.
    ReadOnly,
    /// None. On a context or the whole registry, it overrides the modes of the subjects.
    ReadOnlyOverride,
    /// The caller gives each schema its id and version, and compatibility is not checked.
    Import,
}

impl Mode {
    const ALL: [(Self, &str); 4] = [
        (Self::ReadWrite, "READWRITE"),
        (Self::ReadOnly, "READONLY"),
        (Self::ReadOnlyOverride, "READONLY_OVERRIDE"),
        (Self::Import, "IMPORT"),
    ];

    /// Parses a name in any case.
    pub fn parse(name: &str) -> Result<Self, StoreError> {
        let found = Self::ALL.iter().find(|(_, known)| known.eq_ignore_ascii_case(name));
        found.map(|(mode, _)| *mode).ok_or_else(|| {
            let names = Self::ALL.map(|(_, name)| name).join(", ");
            StoreError::new(Code::InvalidMode, format!("Invalid mode. Valid values are {names}"))
        })
    }

    /// Returns the name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// The fields of a config that are set, as `GET /config` returns them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config(Map<String, Value>);

impl Config {
    /// Parses the body of `PUT /config`, which must set at least one field.
    pub fn from_request(body: &Map<String, Value>) -> Result<Self, StoreError> {
        let given = |name: &str| body.get(name).filter(|value| !value.is_null());
        let mut config = Self::default();
        for (name, (is_valid, expected)) in FIELDS {
            let Some(value) = given(name) else { continue };
            if !is_valid(value) {
                let message = format!("Invalid config: {name} must be {expected}");
                return Err(StoreError::new(Code::InvalidLevel, message));
            }
            config.0.insert(name.into(), value.clone());
        }
        match given("compatibility").or(given(LEVEL)) {
            None if !config.0.is_empty() => Ok(config),
            name => {
                Ok(Self::of(Level::parse(name.and_then(Value::as_str).unwrap_or_default())?).with(&config))
            }
        }
    }

    /// Returns the config in a record's value. Fields that Ottla does not know are kept.
    pub(super) fn from_record(mut value: Map<String, Value>) -> Self {
        value.retain(|name, value| !value.is_null() && !["subject", "offset", "ts"].contains(&name.as_str()));
        Self(value)
    }

    /// Returns a config that has only a level.
    pub fn of(level: Level) -> Self {
        Self(Map::from_iter([(LEVEL.to_owned(), level.name().into())]))
    }

    /// Returns this config with the fields that `other` sets.
    pub(super) fn with(mut self, other: &Self) -> Self {
        self.0.extend(other.0.clone());
        self
    }

    /// Returns the fields.
    pub fn fields(&self) -> &Map<String, Value> {
        &self.0
    }

    /// Returns the fields as the response to `PUT /config` names them.
    pub fn to_update(&self) -> Map<String, Value> {
        let rename = |name: &str| if name == LEVEL { "compatibility" } else { name }.to_owned();
        self.0.iter().map(|(name, value)| (rename(name), value.clone())).collect()
    }

    /// Returns the level, which is BACKWARD if it is not set or not known.
    pub fn level(&self) -> Level {
        self.text(LEVEL).and_then(|name| Level::parse(name).ok()).unwrap_or_default()
    }

    pub(super) fn policy(&self) -> Policy {
        if self.text(POLICY) == Some("LENIENT") { Policy::Lenient } else { Policy::Strict }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }
}
