//! The keys of a policy, and what each demands of a topic.

use ottla_patterns::{Budget, Dialect, OverBudget, Pattern, PatternError};

use super::allowed::Allowed;
use super::{Subject, is_exempt_config};
use crate::configs::{self, ConfigDef, ConfigValue};

pub const TOPICS: &str = "topics";
const KEYS: [&str; 5] = [TOPICS, "name.pattern", "partitions", "replication.factor", "delete"];
const CONFIG_PREFIX: &str = "config.";

/// The work of compiling one expression, about 10 ms. A new controller compiles those of all policies.
const PATTERN_STEPS_MAX: u64 = 500_000;
/// The memory for compiling one expression.
const PATTERN_BYTES_MAX: usize = 16 << 20;
/// The work of looking up a config's value and comparing it.
const CONFIG_STEPS: u64 = 50;

#[derive(Debug)]
pub enum Rule {
    Topics(Pattern),
    Name(Pattern),
    Partitions(Allowed),
    ReplicationFactor(Allowed),
    Config(&'static ConfigDef, Allowed),
    Delete { is_denied: bool },
}

/// Returns whether a policy can have this key.
pub fn is_key(key: &str) -> bool {
    KEYS.contains(&key) || key.strip_prefix(CONFIG_PREFIX).and_then(configs::topic).is_some()
}

impl Rule {
    /// Parses a key's value, or returns the cause as a clause.
    pub fn parse(key: &str, text: &str) -> Result<Self, String> {
        let text = text.trim();
        match (key, key.strip_prefix(CONFIG_PREFIX)) {
            (TOPICS, _) => pattern(text).map(Self::Topics),
            ("name.pattern", _) => pattern(text).map(Self::Name),
            ("partitions", _) => Allowed::of_count(text).map(Self::Partitions),
            ("replication.factor", _) => Allowed::of_count(text).map(Self::ReplicationFactor),
            ("delete", _) if ["allow", "deny"].contains(&text) => {
                Ok(Self::Delete { is_denied: text == "deny" })
            }
            ("delete", _) => Err(format!("expected allow or deny, not {text:?}")),
            (_, Some(name)) if is_exempt_config(name) => {
                Err(format!("mirrors or reassignments must be free to change {name}"))
            }
            (_, Some(name)) => {
                let def = configs::topic(name).ok_or_else(|| format!("{name} is not a topic config"))?;
                Ok(Self::Config(def, Allowed::of_config(def, text)?))
            }
            _ => Err(format!(
                "unknown key; a policy has {} and {CONFIG_PREFIX}<topic config>",
                KEYS.join(", ")
            )),
        }
    }

    /// Returns the topic's value and a clause about it, if the topic breaks this rule.
    pub fn breach(
        &self,
        key: &str,
        topic: &str,
        subject: Subject<'_>,
        budget: &Budget,
    ) -> Result<Option<(String, String)>, OverBudget> {
        let compare = |allowed: &Allowed, value: ConfigValue| {
            allowed.objection(&value).map(|objection| (value.to_string(), format!("{key} {objection}")))
        };
        let count = |allowed, count: usize| compare(allowed, ConfigValue::Long(count as i64));
        Ok(match self {
            Self::Name(pattern) if subject.checks_name && !pattern.matches(topic, budget)? => {
                Some((topic.to_owned(), format!("its name must match the {key} '{}'", pattern.as_str())))
            }
            Self::Partitions(allowed) => subject.partitions.and_then(|it| count(allowed, it)),
            Self::ReplicationFactor(allowed) => {
                subject.replication_factors.iter().find_map(|it| count(allowed, *it))
            }
            Self::Config(def, allowed) => {
                budget.spend(CONFIG_STEPS)?;
                subject.configs.and_then(|value_of| compare(allowed, value_of(def)?))
            }
            Self::Delete { is_denied: true } if subject.is_deleted => {
                Some(("deleted".to_owned(), format!("{key} is deny, so the topic cannot be deleted")))
            }
            Self::Topics(_) | Self::Name(_) | Self::Delete { .. } => None,
        })
    }
}

/// Finds the signs of a list, of slashes around an expression, and of doubled backslashes.
fn impossible_literal(text: &str) -> Option<char> {
    // Flags and negations can give such a character a purpose.
    let plain = text.split("(?").next()?;
    let (mut depth, mut chars) = (0, plain.chars());
    while let Some(next) = chars.next() {
        match (next == '\\', if next == '\\' { chars.next()? } else { next }) {
            (false, '[' | '{') => depth += 1,
            (false, ']' | '}') => depth -= 1,
            (_, literal @ (',' | ';' | '/' | ' ' | '\\')) if depth == 0 => return Some(literal),
            _ => {}
        }
    }
    None
}

fn pattern(text: &str) -> Result<Pattern, String> {
    // Such a `topics` would turn its policy off without a sign.
    if text.is_empty() || text.starts_with(['\'', '"']) {
        return Err("expected a regular expression, without quotes around it".to_owned());
    }
    if let Some(literal) = impossible_literal(text) {
        return Err(format!(
            r"no topic's name contains '{literal}'; expected one expression, such as a|b\..*"
        ));
    }
    Pattern::compile(text, Dialect::Java, &Budget::new(PATTERN_STEPS_MAX, PATTERN_BYTES_MAX)).map_err(
        |error| match error {
            PatternError::Invalid(cause) => format!("it is not a regular expression: {cause}"),
            PatternError::TooLarge | PatternError::OverBudget(_) => {
                "the regular expression is too large".to_owned()
            }
        },
    )
}
