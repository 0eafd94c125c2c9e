//! A copy-on-write hash map by name, for maps of one entry as well as of a million.

use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// The average size of the parts at which they are split, until there are more parts than this.
const PART_ENTRIES_MAX: usize = 64;

type Part<V> = HashTable<(Arc<str>, V)>;

/// A map whose clones share its parts. A change copies one part, so it costs the square root of the size.
///
/// A lookup hashes once and follows one more pointer than in a plain hash map. A persistent trie would follow one per
/// level, and take kilobytes for a single entry. The hasher is fixed, because only administrators choose the keys.
#[derive(Clone, Debug)]
pub struct NameMap<V> {
    /// Empty, or a power of two of them.
    parts: Vec<Arc<Part<V>>>,
    len: usize,
}

impl<V> Default for NameMap<V> {
    fn default() -> Self {
        Self { parts: Vec::new(), len: 0 }
    }
}

impl<V: Clone + Default> NameMap<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the value of a name, which is given as bytes so that it may be any prefix of a string.
    pub fn get(&self, name: &[u8]) -> Option<&V> {
        if self.is_empty() {
            return None;
        }
        let hash = hash_of(name);
        let part = &self.parts[part_of(hash, self.parts.len())];
        part.find(hash, |(known, _)| known.as_bytes() == name).map(|(_, value)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        self.parts.iter().flat_map(|part| part.iter()).map(|(name, value)| (&**name, value))
    }

    /// Changes the value of `name`, which starts as the default. The entry is removed if `change` returns `false`.
    pub fn update(&mut self, name: Arc<str>, change: impl FnOnce(&mut V) -> bool) {
        if self.len >= self.parts.len() * self.parts.len().max(PART_ENTRIES_MAX) {
            self.split();
        }
        let (hash, parts) = (hash_of(name.as_bytes()), self.parts.len());
        let part = Arc::make_mut(&mut self.parts[part_of(hash, parts)]);
        self.len -= part.len();
        let entry = part.entry(hash, |(known, _)| *known == name, |(known, _)| hash_of(known.as_bytes()));
        let mut entry = entry.or_insert_with(|| (name, V::default()));
        if !change(&mut entry.get_mut().1) {
            entry.remove();
        }
        self.len += part.len();
    }

    /// Doubles the number of parts.
    fn split(&mut self) {
        let count = (self.parts.len() * 2).max(1);
        let mut parts: Vec<Part<V>> = vec![HashTable::new(); count];
        for entry in self.parts.iter().flat_map(|part| part.iter()) {
            let hash = hash_of(entry.0.as_bytes());
            parts[part_of(hash, count)]
                .insert_unique(hash, entry.clone(), |(name, _)| hash_of(name.as_bytes()));
        }
        self.parts = parts.into_iter().map(Arc::new).collect();
    }
}

fn hash_of(name: &[u8]) -> u64 {
    FixedState::default().hash_one(name)
}

/// Selects a part by the middle bits of a hash, because each part uses the lowest and highest bits itself.
fn part_of(hash: u64, parts: usize) -> usize {
    (hash >> 32) as usize & (parts - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_copies_a_small_part_and_leaves_clones_unchanged() {
        let set = |map: &mut NameMap<usize>, name: usize, value| {
            map.update(name.to_string().into(), |known| {
                *known = value;
                value > 0
            })
        };
        let mut before = NameMap::default();
        (0..10_000).for_each(|name| set(&mut before, name, name + 1));
        let mut after = before.clone();
        set(&mut after, 7, 0);
        assert_eq!((before.len(), after.len(), after.get(b"7")), (10_000, 9_999, None));
        assert!((0..10_000).all(|name| before.get(name.to_string().as_bytes()) == Some(&(name + 1))));
        let copied = before.parts.iter().filter(|part| Arc::strong_count(part) == 1).map(|part| part.len());
        assert!((1..200).contains(&copied.sum::<usize>()));
    }
}
