//! Typed keys, with which code reads the configs that it names.
//!
//! A key's macro looks the name up in the table at compile time, and takes the value's type from the row. The value of
//! a config without a default is an `Option`.
//!
//! ```
//! use ottla_metadata::{broker_key, configs::Layers};
//!
//! let layers = Layers::default();
//! assert_eq!(layers.get(broker_key!("num.partitions")), 1_i32);
//! assert_eq!(layers.get(broker_key!("broker.rack")), None::<String>);
//! ```
//!
//! A name that is not in the table does not compile:
//!
//! ```compile_fail,E0080
//! ottla_metadata::broker_key!("num.partition");
//! ```

use std::fmt;
use std::marker::PhantomData;

use super::def::ConfigDef;
use super::effective::{ConfigMap, LISTENER_PREFIX, Layers};
use super::value::{ConfigType, ConfigValue};
use super::{broker, client_metrics, group, topic};

/// A config of the resource `R` whose value has the type `T`. It is displayed as its name.
pub struct Key<R, T> {
    def: &'static ConfigDef,
    typed: fn(Option<ConfigValue>) -> T,
    resource: PhantomData<R>,
}

/// The result of [`broker_key!`](crate::broker_key).
pub type BrokerKey<T> = Key<Broker, T>;
/// The result of [`topic_key!`](crate::topic_key).
pub type TopicKey<T> = Key<Topic, T>;
/// The result of [`group_key!`](crate::group_key).
pub type GroupKey<T> = Key<Group, T>;

impl<R, T> Key<R, T> {
    /// Returns the config's name.
    pub const fn name(self) -> &'static str {
        self.def.name
    }

    /// Returns the default in the config's own row.
    pub fn default_value(self) -> T {
        (self.typed)(self.def.default_value().ok().flatten())
    }

    /// Parses a value, or returns `None` if it is invalid.
    pub fn parse(self, text: &str) -> Option<T> {
        self.def.parse(text).ok().map(|value| (self.typed)(Some(value)))
    }
}

impl<T> Key<ClientMetrics, T> {
    /// Returns the subscription's value if it is set and valid, and otherwise the default.
    pub fn value_in(self, subscription: &ConfigMap) -> T {
        let own = subscription.get(self.name()).and_then(|text| self.parse(text));
        own.unwrap_or_else(|| self.default_value())
    }
}

impl<R, T> Clone for Key<R, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R, T> Copy for Key<R, T> {}

impl<R, T> fmt::Display for Key<R, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Layers {
    /// Returns the value of a node's config, as [`Self::broker`] resolves it.
    pub fn get<T>(&self, key: BrokerKey<T>) -> T {
        (key.typed)(self.broker(key.name()))
    }

    /// As [`Self::get`], but returns `None` in place of the default.
    pub fn get_if_set<T>(&self, key: BrokerKey<T>) -> Option<T> {
        self.broker_if_set(key.name()).map(|value| (key.typed)(Some(value)))
    }

    /// Returns a listener's own value of a config, or else the node's.
    pub fn get_for_listener<T>(&self, listener: &str, key: BrokerKey<T>) -> T {
        // The prefix is not recognised if the listener's name contains a dot.
        if listener.contains('.') {
            return self.get(key);
        }
        (key.typed)(self.broker(&format!("{LISTENER_PREFIX}{}.{key}", listener.to_ascii_lowercase())))
    }

    /// Returns the effective configs of a topic on which `own` is set.
    pub fn of_topic<'a>(&'a self, own: &'a ConfigMap) -> TopicConfigs<'a> {
        TopicConfigs { layers: self, own }
    }

    /// Returns the effective configs of a group on which `own` is set.
    pub fn of_group<'a>(&'a self, own: &'a ConfigMap) -> GroupConfigs<'a> {
        GroupConfigs { layers: self, own }
    }
}

/// The effective configs of one topic on one broker.
#[derive(Clone, Copy)]
pub struct TopicConfigs<'a> {
    layers: &'a Layers,
    own: &'a ConfigMap,
}

impl TopicConfigs<'_> {
    /// Returns the topic's own value, or else the one that it inherits from the broker.
    pub fn get<T>(self, key: TopicKey<T>) -> T {
        (key.typed)(self.layers.topic(self.own, key.name()))
    }
}

/// The effective configs of one group on one broker.
#[derive(Clone, Copy)]
pub struct GroupConfigs<'a> {
    layers: &'a Layers,
    own: &'a ConfigMap,
}

impl GroupConfigs<'_> {
    /// Returns the group's own value within the broker's bounds, or else the one that it inherits from the broker.
    pub fn get<T>(self, key: GroupKey<T>) -> T {
        (key.typed)(self.layers.group_in_range(self.own, key.name()))
    }
}

/// Returns the [key](crate::configs::key) of a node's config.
#[macro_export]
macro_rules! broker_key {
    ($name:expr) => {
        $crate::config_key!(Broker, $name)
    };
}

/// Returns the [key](crate::configs::key) of a topic's config.
#[macro_export]
macro_rules! topic_key {
    ($name:expr) => {
        $crate::config_key!(Topic, $name)
    };
}

/// Returns the [key](crate::configs::key) of a group's config.
#[macro_export]
macro_rules! group_key {
    ($name:expr) => {
        $crate::config_key!(Group, $name)
    };
}

/// Returns the [key](crate::configs::key) of a config of a client-metrics subscription.
#[macro_export]
macro_rules! client_metrics_key {
    ($name:expr) => {
        $crate::config_key!(ClientMetrics, $name)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! config_key {
    ($resource:ident, $name:expr) => {{
        const KEY_ROW: &$crate::configs::ConfigDef = $crate::configs::key::$resource::row($name);
        $crate::configs::key::RowType::<{ KEY_ROW.kind as i8 }, { KEY_ROW.default.is_some() }>::key::<
            $crate::configs::key::$resource,
        >(KEY_ROW)
    }};
}

/// Defines a marker type for each kind of resource, with the tables that hold its configs.
macro_rules! resources {
    ($($resource:ident: $($table:path),+;)*) => {$(
        /// A kind of resource, as the first parameter of a [`Key`].
        pub enum $resource {}

        impl $resource {
            #[doc(hidden)]
            pub const fn row(name: &str) -> &'static ConfigDef {
                $(if let Some(def) = find(&$table, name) {
                    return def;
                })+
                panic!(concat!("the table has no ", stringify!($resource), " config of this name"))
            }
        }
    )*};
}

resources! {
    Broker: broker::BROKER, broker::OTTLA_BROKER;
    Topic: topic::TOPIC, topic::OTTLA_TOPIC;
    Group: group::GROUP, group::OTTLA_GROUP;
    ClientMetrics: client_metrics::CLIENT_METRICS;
}

/// Finds a config by binary search at compile time, where strings cannot be compared with `cmp`.
const fn find(table: &'static [ConfigDef], name: &str) -> Option<&'static ConfigDef> {
    let (wanted, mut low, mut high) = (name.as_bytes(), 0, table.len());
    while low < high {
        let middle = (low + high) / 2;
        let (mut found, mut wanted) = (table[middle].name.as_bytes(), wanted);
        while let ([a, found_rest @ ..], [b, wanted_rest @ ..]) = (found, wanted)
            && *a == *b
        {
            (found, wanted) = (found_rest, wanted_rest);
        }
        match (found, wanted) {
            ([], []) => return Some(&table[middle]),
            ([], _) => low = middle + 1,
            ([a, ..], [b, ..]) if *a < *b => low = middle + 1,
            _ => high = middle,
        }
    }
    None
}

/// The two properties of a row that select the type of its key: its [`ConfigType`], and whether it has a default.
#[doc(hidden)]
pub struct RowType<const KIND: i8, const HAS_DEFAULT: bool>;

/// Maps each [`ConfigType`] to the type of its values.
macro_rules! value_types {
    ($($kind:ident: $type:ty,)*) => {$(
        impl RowType<{ ConfigType::$kind as i8 }, true> {
            pub const fn key<R>(def: &'static ConfigDef) -> Key<R, $type> {
                Key { def, typed: Self::typed, resource: PhantomData }
            }

            fn typed(value: Option<ConfigValue>) -> $type {
                match value {
                    Some(ConfigValue::$kind(value)) => value,
                    _ => unreachable!("the config has a default, and its synonyms have its type"),
                }
            }
        }

        impl RowType<{ ConfigType::$kind as i8 }, false> {
            pub const fn key<R>(def: &'static ConfigDef) -> Key<R, Option<$type>> {
                Key { def, typed: Self::typed, resource: PhantomData }
            }

            fn typed(value: Option<ConfigValue>) -> Option<$type> {
                value.is_some().then(|| RowType::<{ ConfigType::$kind as i8 }, true>::typed(value))
            }
        }
    )*};
}

value_types! {
    Boolean: bool,
    String: String,
    Int: i32,
    Short: i16,
    Long: i64,
    Double: f64,
    List: Vec<String>,
    Class: String,
    Password: String,
}

#[cfg(test)]
mod tests {
    use std::mem::discriminant;

    use super::*;
    use crate::configs::{all_broker, all_client_metrics, all_group, all_topic};

    #[test]
    fn every_row_is_found_by_its_name_and_by_no_part_of_it() {
        assert!(all_broker().all(|def| std::ptr::eq(Broker::row(def.name), def)));
        assert!(all_topic().all(|def| std::ptr::eq(Topic::row(def.name), def)));
        assert!(all_group().all(|def| std::ptr::eq(Group::row(def.name), def)));
        assert!(all_client_metrics().all(|def| std::ptr::eq(ClientMetrics::row(def.name), def)));
        for name in ["", "retention", "retention.ms.", "log.retention.ms", "z"] {
            assert!(find(&topic::TOPIC, name).is_none(), "{name}");
        }
    }

    #[test]
    fn inherited_value_has_the_type_of_its_own_row() {
        type Lookup = fn(&Layers, &ConfigMap, &str) -> Option<ConfigValue>;
        let topics = all_topic().map(|def| (def, Layers::topic as Lookup));
        for (def, lookup) in topics.chain(all_group().map(|def| (def, Layers::group as Lookup))) {
            for synonym in def.synonyms {
                let mut layers = Layers::default();
                let text = Broker::row(synonym.name).default.unwrap_or("1");
                layers.static_broker.insert(synonym.name.into(), text.into());
                let inherited = lookup(&layers, &ConfigMap::new(), def.name).unwrap();
                let own = ConfigValue::parse(def.name, def.kind, text).unwrap();
                assert_eq!(discriminant(&inherited), discriminant(&own), "{}", synonym.name);
            }
        }
    }

    #[test]
    fn listener_has_its_own_value_unless_its_name_contains_a_dot() {
        let mut layers = Layers::default();
        for (prefix, value) in [("", "1"), ("listener.name.a.", "2"), ("listener.name.a.b.", "3")] {
            layers.static_broker.insert(format!("{prefix}max.connections").into(), value.into());
        }
        let of = |listener| layers.get_for_listener(listener, broker_key!("max.connections"));
        assert_eq!(["A", "B", "A.B"].map(of), [2, 1, 1]);
    }
}
