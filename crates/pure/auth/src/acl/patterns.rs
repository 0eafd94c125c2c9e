//! A map from resource patterns to values, which finds all patterns that match a resource name.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::binding::AclBinding;
use super::name_map::NameMap;
use super::vocabulary::{PatternType, WILDCARD};

/// The patterns of one resource type. The wildcard is stored as the empty prefix.
#[derive(Clone, Debug, Default)]
pub struct Patterns<V> {
    literals: NameMap<V>,
    prefixes: NameMap<V>,
    /// The number of prefixes of each length in bytes. A search looks up one prefix of the name per length.
    prefix_lengths: BTreeMap<usize, usize>,
}

impl<V: Clone + Default> Patterns<V> {
    pub fn is_empty(&self) -> bool {
        self.literals.is_empty() && self.prefixes.is_empty()
    }

    /// Returns the values of the patterns that match the resource `name`.
    pub fn matching(&self, name: &str) -> impl Iterator<Item = &V> {
        self.literals.get(name.as_bytes()).into_iter().chain(self.prefixes_of(name))
    }

    /// Returns the values of the wildcard and of the prefixed patterns that match `name`.
    pub fn prefixes_of(&self, name: &str) -> impl Iterator<Item = &V> {
        let prefixes = self.prefix_lengths.keys().map_while(|length| name.as_bytes().get(..*length));
        prefixes.filter_map(|prefix| self.prefixes.get(prefix))
    }

    pub fn literals(&self) -> impl Iterator<Item = (&str, &V)> {
        self.literals.iter()
    }

    pub fn prefixes(&self) -> impl Iterator<Item = (&str, &V)> {
        self.prefixes.iter()
    }

    /// Changes the value of the pattern of `binding`, like [`NameMap::update`].
    pub fn update(&mut self, binding: &AclBinding, change: impl FnOnce(&mut V) -> bool) {
        let name = Arc::clone(&binding.resource_name);
        let prefix = match binding.pattern_type {
            PatternType::Literal if *name == *WILDCARD => Arc::default(),
            PatternType::Literal => return self.literals.update(name, change),
            _ => name,
        };
        let (length, before) = (prefix.len(), self.prefixes.len());
        self.prefixes.update(prefix, change);
        let count = self.prefix_lengths.remove(&length).unwrap_or(0) + self.prefixes.len() - before;
        if count > 0 {
            self.prefix_lengths.insert(length, count);
        }
    }
}
