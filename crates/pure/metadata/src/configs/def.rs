//! The definition of a config: one row of the table.

use super::value::{ConfigError, ConfigType, ConfigValue, Valid};

/// One config, as a row of the table.
#[derive(Debug)]
pub struct ConfigDef {
    pub name: &'static str,
    pub kind: ConfigType,
    /// Kafka's text form; `None` means unset, or required.
    pub default: Option<&'static str>,
    /// Whether a node cannot start without it.
    pub required: bool,
    pub valid: Valid,
    /// How a broker's config can change while it runs; configs of other resources always can.
    pub mode: UpdateMode,
    /// The broker configs that are this one's default, highest precedence first.
    pub synonyms: &'static [Synonym],
    /// Whether DescribeConfigs omits the config unless it is set.
    pub internal: bool,
    pub support: Support,
    /// A one-line description of the config's meaning in Kafka, returned by DescribeConfigs.
    pub doc: &'static str,
}

/// What Ottla does with a config. The node's start-up checks and `docs/configuration.md` both follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// The config takes effect.
    Honoured,
    /// The config takes effect, with the limitation that the sentence describes.
    Partial(&'static str),
    /// The value is validated and has no effect. Setting it, in the file or dynamically, logs a warning.
    Ignored,
    /// Like [`Self::Ignored`], for a config that only tunes the internals of the Java broker. Those in the file share
    /// one warning.
    JvmTuning,
    /// A value other than the default is an error, for the given reason.
    Rejected(&'static str),
}

impl Support {
    /// Returns whether the config is honoured, fully or partially.
    pub fn takes_effect(self) -> bool {
        matches!(self, Self::Honoured | Self::Partial(_))
    }

    /// Returns whether the config is ignored with a warning.
    pub fn is_ignored(self) -> bool {
        matches!(self, Self::Ignored | Self::JvmTuning)
    }
}

/// A broker config from which a topic's or group's default comes.
#[derive(Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: &'static str,
    /// Units of the config per unit of this synonym (hours of a retention in milliseconds: 3,600,000).
    pub factor: i64,
}

/// How a broker's config can be changed while the broker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    ReadOnly,
    /// Only for one broker at a time.
    PerBroker,
    /// For one broker, or as the default of all.
    ClusterWide,
}

impl ConfigDef {
    /// Whether clients never see the value.
    pub fn is_sensitive(&self) -> bool {
        self.kind == ConfigType::Password
    }

    /// The default, or `None` for a config that is unset (or required) without one.
    pub fn default_value(&self) -> Result<Option<ConfigValue>, ConfigError> {
        self.default.map(|text| self.parse(text)).transpose()
    }

    /// Reads a value as Kafka does: trimmed, typed, duplicates in lists removed, checked. The error's text is
    /// Kafka's.
    pub fn parse(&self, text: &str) -> Result<ConfigValue, ConfigError> {
        let mut value = ConfigValue::parse(self.name, self.kind, text)?;
        if let (ConfigValue::List(entries), true) = (&mut value, self.valid.is_list()) {
            let mut seen = std::collections::HashSet::new();
            entries.retain(|entry| seen.insert(entry.clone()));
        }
        self.valid.check(self.name, &value)?;
        Ok(value)
    }
}

pub(super) const fn same(name: &'static str) -> Synonym {
    Synonym { name, factor: 1 }
}

pub(super) const fn minutes(name: &'static str) -> Synonym {
    Synonym { name, factor: 60_000 }
}

pub(super) const fn hours(name: &'static str) -> Synonym {
    Synonym { name, factor: 3_600_000 }
}

/// Builds a table of configs. The module documentation of each table explains its rows.
macro_rules! config_table {
    ($(#[$doc:meta])* pub static $table:ident: broker;
     $($kind:ident $name:literal = $default:tt, $valid:expr, $mode:ident $($internal:ident)?, $support:expr, $text:literal;)*) => {
        $(#[$doc])*
        pub static $table: [ConfigDef; { [$($name),*].len() }] = {
            #[allow(unused_imports)]
            use $crate::configs::{Support::*, Valid::*};
            [$($crate::configs::def::config_row!($kind $name $default ($valid) $mode [] [$($internal)?] ($support) $text)),*]
        };
    };
    ($(#[$doc:meta])* pub static $table:ident: scoped;
     $($kind:ident $name:literal = $default:tt, $valid:expr, [$($synonym:expr),*] $($internal:ident)?, $support:expr, $text:literal;)*) => {
        $(#[$doc])*
        pub static $table: [ConfigDef; { [$($name),*].len() }] = {
            #[allow(unused_imports)]
            use $crate::configs::{Support::*, Valid::*};
            [$($crate::configs::def::config_row!($kind $name $default ($valid) ClusterWide [$($synonym),*] [$($internal)?] ($support) $text)),*]
        };
    };
}

macro_rules! config_row {
    ($kind:ident $name:literal $default:tt ($valid:expr) $mode:ident [$($synonym:expr),*] [$($internal:ident)?] ($support:expr) $text:literal) => {
        $crate::configs::def::ConfigDef {
            name: $name,
            kind: $crate::configs::value::ConfigType::$kind,
            default: $crate::configs::def::config_row!(@default $default),
            required: $crate::configs::def::config_row!(@required $default),
            valid: $valid,
            mode: $crate::configs::def::UpdateMode::$mode,
            synonyms: &[$($synonym),*],
            internal: $crate::configs::def::config_row!(@internal $($internal)?),
            support: $support,
            doc: $text,
        }
    };
    (@default none) => { None };
    (@default required) => { None };
    (@default $text:literal) => { Some($text) };
    (@required required) => { true };
    (@required $other:tt) => { false };
    (@internal internal) => { true };
    (@internal) => { false };
}

pub(super) use {config_row, config_table};
