//! A bounded table that all callers share.

use std::collections::HashMap;
use std::hash::Hash;

use ottla_http::Party;
use tokio::time::Instant;

/// A value with its owner and the time at which it was last renewed.
pub struct Entry<V> {
    /// What the table stores.
    pub value: V,
    /// The caller whose share of the table the entry takes.
    pub owner: Party,
    /// The time by which the oldest entry is chosen for eviction.
    pub at: Instant,
}

/// Inserts an entry. A full table first loses the oldest entry of the owner with the most, so that one owner cannot
/// displace the others.
pub fn insert<K: Copy + Eq + Hash, V>(
    table: &mut HashMap<K, Entry<V>>,
    entries_max: usize,
    key: K,
    entry: Entry<V>,
) {
    if table.len() >= entries_max && !table.contains_key(&key) {
        let mut counts = HashMap::from([(&entry.owner, 1_usize)]);
        table.values().for_each(|it| *counts.entry(&it.owner).or_default() += 1);
        let victim = table.iter().min_by_key(|(_, it)| (std::cmp::Reverse(counts[&it.owner]), it.at));
        if let Some(victim) = victim.map(|(key, _)| *key) {
            table.remove(&victim);
        }
    }
    table.insert(key, entry);
}
