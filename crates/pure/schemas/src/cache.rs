//! Keeps the most recently used parsed schemas, within a limit on their memory.

use std::collections::BTreeMap;

/// The least that an entry counts for, which bounds their number and with it the search for the oldest.
const ENTRY_BYTES_MIN: usize = 32 << 10;

/// Values with their sizes. A value above the limit is kept too, but alone.
#[derive(Debug)]
pub struct Cache<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    bytes: usize,
    bytes_max: usize,
    /// Counts the uses.
    clock: u64,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    bytes: usize,
    used: u64,
}

impl<K: Clone + Ord, V> Cache<K, V> {
    /// Returns an empty cache.
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: BTreeMap::new(), bytes: 0, bytes_max, clock: 0 }
    }

    /// Returns a value, and marks it as the most recently used.
    pub fn get(&mut self, key: &K) -> Option<&mut V> {
        let entry = self.entries.get_mut(key)?;
        self.clock += 1;
        entry.used = self.clock;
        Some(&mut entry.value)
    }

    /// Adds or replaces a value. Returns those that were removed, which the caller can drop outside its lock.
    pub fn insert(&mut self, key: K, value: V, bytes: usize) -> Vec<V> {
        let (bytes, mut removed) = (bytes.max(ENTRY_BYTES_MIN), Vec::from_iter(self.remove(&key)));
        while self.bytes + bytes > self.bytes_max
            && let Some((oldest, _)) = self.entries.iter().min_by_key(|(_, entry)| entry.used)
        {
            removed.extend(self.remove(&oldest.clone()));
        }
        (self.bytes, self.clock) = (self.bytes + bytes, self.clock + 1);
        self.entries.insert(key, Entry { value, bytes, used: self.clock });
        removed
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.remove(key)?;
        self.bytes -= entry.bytes;
        Some(entry.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_values_make_room_by_their_size() {
        let mut cache = Cache::new(10 << 20);
        assert!(['a', 'b', 'c'].iter().all(|it| cache.insert(*it, *it, 3 << 20).is_empty()));
        cache.get(&'a');
        assert_eq!(cache.insert('d', 'd', 5 << 20), ['b', 'c']);
        assert_eq!(cache.insert('d', 'e', 20 << 20), ['d', 'a']);
        assert_eq!(cache.insert('f', 'f', 0), ['e']);
    }
}
