//! The values that a policy allows for a count or a config.

use crate::configs::{ConfigDef, ConfigType, ConfigValue};

/// The configs in which a negative value means unlimited.
const RETENTIONS: [&str; 4] =
    ["local.retention.bytes", "local.retention.ms", "retention.bytes", "retention.ms"];

#[derive(Debug)]
pub enum Allowed {
    /// Both bounds are included.
    Range {
        min: Option<ConfigValue>,
        max: Option<ConfigValue>,
        scale: Scale,
    },
    OneOf(Vec<ConfigValue>),
}

/// How the numbers of a range are ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    Linear,
    /// A negative value is above all others.
    Retention,
}

impl Allowed {
    pub fn of_count(text: &str) -> Result<Self, String> {
        Self::range(text, Scale::Linear, |bound| Some(ConfigValue::Long(bound.parse::<u32>().ok()?.into())))
    }

    pub fn of_config(def: &ConfigDef, text: &str) -> Result<Self, String> {
        let alternative = |text: &str| match def.parse(text).map_err(|error| error.0)? {
            _ if text.trim().is_empty() => {
                Err("expected values that are separated by vertical bars".to_owned())
            }
            ConfigValue::List(entries) => Ok(as_set(entries)),
            value => Ok(value),
        };
        match def.kind {
            _ if RETENTIONS.contains(&def.name) => Self::range(text, Scale::Retention, |bound| {
                bound.parse().ok().filter(|it| *it >= -1).map(ConfigValue::Long)
            }),
            ConfigType::Short | ConfigType::Int | ConfigType::Long => {
                Self::range(text, Scale::Linear, |bound| bound.parse().ok().map(ConfigValue::Long))
            }
            ConfigType::Double => Self::range(text, Scale::Linear, |bound| {
                bound.parse().ok().filter(|it: &f64| it.is_finite()).map(ConfigValue::Double)
            }),
            _ => text.split('|').map(alternative).collect::<Result<_, _>>().map(Self::OneOf),
        }
    }

    fn range(text: &str, scale: Scale, parse: fn(&str) -> Option<ConfigValue>) -> Result<Self, String> {
        let invalid = || format!("expected a range such as 3, 1..100, 3.. or ..100, not {text:?}");
        let bound = |text: &str| match text.trim() {
            "" => Ok(None),
            text => parse(text).map(Some).ok_or_else(invalid),
        };
        let (min, max) = text.split_once("..").unwrap_or((text, text));
        match (bound(min)?, bound(max)?) {
            (None, None) => Err(invalid()),
            _ if text.contains("...") => Err(invalid()),
            (Some(min), Some(max)) if !scale.is_ordered(&min, &max) => {
                Err(format!("the range is empty, because {} is above {max}", scale.show(&min)))
            }
            (min, max) => Ok(Self::Range { min, max, scale }),
        }
    }

    /// Returns words such as `is 1, but must be at least 3`, unless the value is allowed.
    /// A list must be [a set](as_set).
    pub fn objection(&self, value: &ConfigValue) -> Option<String> {
        let (scale, demand) = match self {
            Self::OneOf(all) if all.contains(value) => return None,
            Self::OneOf(all) => {
                (Scale::Linear, Vec::from_iter(all.iter().map(ToString::to_string)).join(" or "))
            }
            Self::Range { min, max, scale } => {
                let below =
                    min.as_ref().filter(|min| !scale.is_ordered(min, value)).map(|it| ("at least ", it));
                let above =
                    max.as_ref().filter(|max| !scale.is_ordered(value, max)).map(|it| ("at most ", it));
                let (words, bound) = below.or(above)?;
                (*scale, format!("{}{}", if min == max { "" } else { words }, scale.show(bound)))
            }
        };
        Some(format!("is {}, but must be {demand}", scale.show(value)))
    }
}

impl Scale {
    fn is_unlimited(self, value: &ConfigValue) -> bool {
        self == Self::Retention && value.as_i64().is_some_and(i64::is_negative)
    }

    /// Returns whether `low` is at most `high`. NaN is in no range.
    fn is_ordered(self, low: &ConfigValue, high: &ConfigValue) -> bool {
        self.is_unlimited(high)
            || !self.is_unlimited(low) && (low.as_i64(), low.as_f64()) <= (high.as_i64(), high.as_f64())
    }

    fn show(self, value: &ConfigValue) -> String {
        match value.to_string() {
            text if text.is_empty() => "empty".to_owned(),
            text if self.is_unlimited(value) => text + " (unlimited)",
            text => text,
        }
    }
}

/// Returns a list that is equal to any other with the same entries.
pub fn as_set(mut entries: Vec<String>) -> ConfigValue {
    entries.sort();
    entries.dedup();
    ConfigValue::List(entries)
}
