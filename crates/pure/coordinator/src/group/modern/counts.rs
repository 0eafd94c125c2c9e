//! A persistent multiset, for the indexes that a group derives from its members.

use std::borrow::Borrow;

use imbl::OrdMap;

/// The number of times that each key was added. Keys with a count of zero are absent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Counts<K: Ord + Clone>(OrdMap<K, usize>);

impl<K: Ord + Clone> Default for Counts<K> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord + Clone> Counts<K> {
    /// Counts `key` once more. Returns whether it was absent.
    pub fn add(&mut self, key: &K) -> bool {
        match self.0.get_mut(key) {
            Some(count) => {
                *count += 1;
                false
            }
            None => self.0.insert(key.clone(), 1).is_none(),
        }
    }

    /// Counts `key` once less. Returns whether that removed it.
    pub fn remove(&mut self, key: &K) -> bool {
        match self.0.get_mut(key) {
            Some(count) if *count > 1 => {
                *count -= 1;
                false
            }
            _ => remove_entry(&mut self.0, key).is_some(),
        }
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).copied().unwrap_or(0)
    }

    pub fn contains<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key) > 0
    }

    /// Returns the stored key that equals `key`, so that equal values can share their memory.
    pub fn stored<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&K>
    where
        K: Borrow<Q>,
    {
        self.0.get_key_value(key).map(|(stored, _)| stored)
    }

    /// Returns the keys in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }

    /// Returns the number of distinct keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether neither set was changed since one was cloned from the other.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

/// Removes an entry, and frees the map's last node with its last entry. Empty groups are kept for days.
pub(crate) fn remove_entry<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: &K) -> Option<V> {
    let removed = map.remove(key);
    if removed.is_some() && map.is_empty() {
        *map = OrdMap::new();
    }
    removed
}
