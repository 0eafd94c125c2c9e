//! The config of a subject, of a context or of all contexts.

use std::borrow::Cow;
use std::sync::Arc;

use super::contract::{check_metadata, check_rule_set};
use super::error::{Code, StoreError};
use super::settings::Level;
use crate::format::Policy;
use crate::json_text::{CompactJson, Json, JsonObject};

const LEVEL: &str = "compatibilityLevel";
/// The name of the level in an update.
const NEW_LEVEL: &str = "compatibility";
const POLICY: &str = "compatibilityPolicy";

/// A test of a value's type, and the name of that type.
type Kind = (fn(Json<'_>) -> bool, &'static str);

const TEXT: Kind = (|it| it.as_str().is_some(), "a string");
const FLAG: Kind = (|it| it.as_scalar::<bool>().is_some(), "true or false");
const OBJECT: Kind = (|it| it.is_object(), "an object");

/// The fields of a config besides the level.
const FIELDS: [(&str, Kind); 12] = [
    ("alias", TEXT),
    ("aliasForDeks", TEXT),
    ("normalize", FLAG),
    ("validateFields", FLAG),
    ("validateNewSchemas", FLAG),
    ("validateRules", FLAG),
    (POLICY, (|it| matches!(it.as_str().as_deref(), Some("STRICT" | "LENIENT")), "STRICT or LENIENT")),
    ("compatibilityGroup", TEXT),
    ("defaultMetadata", OBJECT),
    ("overrideMetadata", OBJECT),
    ("defaultRuleSet", OBJECT),
    ("overrideRuleSet", OBJECT),
];

/// The fields of a config that are set. Clones share their values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config(Vec<(Arc<str>, CompactJson)>);

/// The body of `PUT /config`.
#[derive(Clone, Debug, Default)]
pub struct ConfigUpdate {
    set: Config,
    /// The fields that are given as null.
    cleared: Vec<&'static str>,
}

impl ConfigUpdate {
    /// Parses a body, which must name at least one field.
    pub fn read(body: Json<'_>) -> Result<Self, StoreError> {
        let (mut levels, mut given) = ([None; 2], [None; FIELDS.len()]);
        for (name, value) in body.members() {
            if let Some(at) = [NEW_LEVEL, LEVEL].iter().position(|it| *it == name) {
                levels[at] = Some(value);
            } else if let Some(at) = FIELDS.iter().position(|(known, _)| *known == name) {
                given[at] = Some(value);
            }
        }
        let mut update = Self::default();
        match levels.into_iter().flatten().find_map(Json::given) {
            None if levels != [None; 2] => update.cleared.push(LEVEL),
            None if given.iter().any(Option::is_some) => {}
            name => update.set = Config::of(Level::parse(&name.and_then(Json::as_str).unwrap_or_default())?),
        }
        for ((name, (is_valid, expected)), value) in FIELDS.into_iter().zip(given) {
            match value {
                None => {}
                Some(Json::NULL) => update.cleared.push(name),
                Some(value) if is_valid(value) => {
                    if name.ends_with("Metadata") {
                        check_metadata(name, value)?;
                    } else if name.ends_with("RuleSet") {
                        check_rule_set(name, value)?;
                    }
                    update.set.0.push((name.into(), value.into()));
                }
                Some(_) => {
                    let message = format!("Invalid config: {name} must be {expected}");
                    return Err(StoreError::new(Code::InvalidLevel, message));
                }
            }
        }
        Ok(update)
    }

    /// Returns the response, which has the fields that are set.
    pub fn response(&self) -> JsonObject {
        let put = |object: JsonObject, (name, value): &(Arc<str>, _)| {
            object.with(if &**name == LEVEL { NEW_LEVEL } else { name }, value)
        };
        self.set.0.iter().fold(JsonObject::default(), put)
    }
}

impl Config {
    /// Returns the config in a record's value. Fields that Ottla does not know are kept.
    pub(super) fn from_record(value: Json<'_>) -> Self {
        let mut config = Self::default();
        for (name, value) in value.members() {
            if value != Json::NULL && !["subject", "offset", "ts"].contains(&&*name) {
                config.set(name.into(), value.into());
            }
        }
        config
    }

    /// Returns a config that has only a level.
    pub fn of(level: Level) -> Self {
        Self(vec![(LEVEL.into(), CompactJson::of(&level.name()))])
    }

    fn set(&mut self, name: Arc<str>, value: CompactJson) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => self.0.push((name, value)),
        }
    }

    /// Returns this config with the fields that `other` sets.
    pub(super) fn with(mut self, other: &Self) -> Self {
        other.0.iter().cloned().for_each(|(name, value)| self.set(name, value));
        self
    }

    pub(super) fn updated(mut self, update: &ConfigUpdate) -> Self {
        self.0.retain(|(name, _)| !update.cleared.contains(&&**name));
        self.with(&update.set)
    }

    /// Returns the fields as `GET /config` and the topic have them.
    pub fn to_json(&self) -> JsonObject {
        self.0.iter().fold(JsonObject::default(), |object, (name, value)| object.with(name, value))
    }

    /// Returns the size of the fields, which is 0 if none is set.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, value)| name.len() + value.text().len()).sum()
    }

    pub(super) fn bytes_without_level(&self) -> usize {
        self.bytes() - self.field(LEVEL).map_or(0, |level| LEVEL.len() + level.text().len())
    }

    /// Returns the level, which is BACKWARD if it is not set or not known.
    pub fn level(&self) -> Level {
        self.text(LEVEL).and_then(|name| Level::parse(&name).ok()).unwrap_or_default()
    }

    pub(super) fn policy(&self) -> Policy {
        if self.text(POLICY).as_deref() == Some("LENIENT") { Policy::Lenient } else { Policy::Strict }
    }

    pub(super) fn field(&self, name: &str) -> Option<&CompactJson> {
        self.0.iter().find(|(known, _)| &**known == name).map(|(_, value)| value)
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.field(name)?.json().as_scalar()
    }

    pub(super) fn text(&self, name: &str) -> Option<Cow<'_, str>> {
        self.field(name)?.json().as_str().filter(|text| !text.is_empty())
    }
}
