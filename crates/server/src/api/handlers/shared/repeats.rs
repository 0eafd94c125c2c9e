//! Requests that name a topic or partition more than once.
//!
//! For some APIs Apache Kafka collects the partitions in a map, so the response has each once; see [`merge`]. For
//! others it repeats the result. Those handlers use [`SeenPartitions`], so that a small request cannot multiply a large
//! result.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use foldhash::fast::RandomState;
use ottla_model::Uuid;
use ottla_protocol::Str;

/// A topic's name or another key, and a value for each of its partitions.
pub type Topic<T, K = Str> = (K, Vec<(i32, T)>);

/// Returns each topic and partition once, in the order of first occurrence. Omits topics without partitions.
///
/// `on_repeat` receives the value that a partition has so far, and the value of a later entry.
pub fn merge<K: Clone + Eq + Hash, T, P: IntoIterator<Item = (i32, T)>>(
    topics: impl IntoIterator<Item = (K, P)>,
    on_repeat: impl Fn(&mut T, T),
) -> Vec<Topic<T, K>> {
    let mut merged = merge_with_empty(topics, on_repeat);
    merged.retain(|(_, partitions)| !partitions.is_empty());
    merged
}

/// Like [`merge`], but keeps topics without partitions.
pub fn merge_with_empty<K: Clone + Eq + Hash, T, P: IntoIterator<Item = (i32, T)>>(
    topics: impl IntoIterator<Item = (K, P)>,
    on_repeat: impl Fn(&mut T, T),
) -> Vec<Topic<T, K>> {
    let mut merged: Vec<Topic<T, K>> = Vec::new();
    let mut topic_positions: HashMap<K, usize> = HashMap::new();
    let mut positions: HashMap<(usize, i32), usize> = HashMap::new();
    for (name, partitions) in topics {
        let topic = *topic_positions.entry(name.clone()).or_insert(merged.len());
        if topic == merged.len() {
            merged.push((name, Vec::new()));
        }
        let known = &mut merged[topic].1;
        for (index, value) in partitions {
            match positions.entry((topic, index)) {
                Entry::Occupied(position) => on_repeat(&mut known[*position.get()].1, value),
                Entry::Vacant(position) => {
                    position.insert(known.len());
                    known.push((index, value));
                }
            }
        }
    }
    merged
}

/// The `on_repeat` of [`merge`] that keeps the last entry of a partition.
pub fn keep_last<T>(known: &mut T, later: T) {
    *known = later;
}

/// Returns whether two entries have the same key. A few entries need no allocation.
pub fn any<'a, T, K: Eq + Hash>(entries: &'a [T], key: impl Fn(&'a T) -> K) -> bool {
    if entries.len() <= 24 {
        return (1..entries.len())
            .any(|at| entries[..at].iter().any(|earlier| key(earlier) == key(&entries[at])));
    }
    let mut seen = HashSet::with_capacity_and_hasher(entries.len(), RandomState::default());
    !entries.iter().all(|entry| seen.insert(key(entry)))
}

/// Returns the keys that occur more than once.
pub fn named_twice<'a, K: Clone + Eq + Hash + 'a>(keys: impl IntoIterator<Item = &'a K>) -> HashSet<K> {
    let mut seen = HashSet::new();
    keys.into_iter().filter(|key| !seen.insert(*key)).cloned().collect()
}

/// The partitions that earlier entries of a request have named.
#[derive(Default)]
pub struct SeenPartitions(HashMap<(Uuid, Str), HashSet<i32>>);

impl SeenPartitions {
    /// Removes the partitions that were named before from a topic's entry. Returns `false` if the entry adds nothing to
    /// an earlier entry of the topic.
    pub fn retain_new(&mut self, id: Uuid, name: &Str, partitions: &mut Vec<i32>) -> bool {
        let entry = self.0.entry((id, name.clone()));
        let is_first = matches!(entry, Entry::Vacant(_));
        let seen = entry.or_default();
        partitions.retain(|index| seen.insert(*index));
        is_first || !partitions.is_empty()
    }
}
