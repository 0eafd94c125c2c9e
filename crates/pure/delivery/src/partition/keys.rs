//! The index of the keys of a share-partition's incomplete records.
//!
//! Invariant: it has every record below its end whose completion is not stored, except the [gaps](super::gaps). Keys
//! are hashes, so a collision only holds a record that could have been delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_model::Offset;

#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    /// The offset up to which the log has been walked.
    pub end: Offset,
    /// The hash of each record's key, or `None` for a null key.
    hashes: BTreeMap<Offset, Option<u64>>,
    chains: BTreeSet<(u64, Offset)>,
    /// The records that are the first of their hash, or have none. All others are *held*.
    heads: BTreeSet<Offset>,
    /// The offsets that the last acquisition did not reach although it had room. The next one begins there, so that a
    /// key that fails again and again cannot occupy every response.
    pub passed_over: Range<Offset>,
}

impl Keys {
    pub fn len(&self) -> usize {
        self.hashes.len()
    }

    pub fn heads_from(&self, offset: Offset) -> impl Iterator<Item = Offset> {
        self.heads.range(offset..).copied()
    }

    pub fn held(&self) -> impl Iterator<Item = Offset> {
        self.hashes.keys().copied().filter(|offset| !self.heads.contains(offset))
    }

    /// Returns the offset of the record that holds back the most later records with its key. In a tie, the lowest
    /// offset wins.
    pub fn longest_head(&self) -> Option<Offset> {
        let chains = Vec::from_iter(&self.chains);
        let holding = chains.chunk_by(|a, b| a.0 == b.0).filter(|chain| chain.len() > 1);
        holding.min_by_key(|chain| (usize::MAX - chain.len(), chain[0].1)).map(|chain| chain[0].1)
    }

    /// Adds a record that follows all others.
    pub fn push(&mut self, offset: Offset, hash: Option<u64>) {
        if hash.is_none_or(|hash| self.first_of(hash).is_none()) {
            self.heads.insert(offset);
        }
        self.chains.extend(hash.map(|hash| (hash, offset)));
        self.hashes.insert(offset, hash);
    }

    /// Removes the records at these offsets, which frees their successors.
    pub fn remove(&mut self, offsets: Range<Offset>) {
        while let Some((&offset, &hash)) = self.hashes.range(offsets.clone()).next() {
            self.hashes.remove(&offset);
            self.heads.remove(&offset);
            if let Some(hash) = hash {
                self.chains.remove(&(hash, offset));
                self.heads.extend(self.first_of(hash));
            }
        }
    }

    fn first_of(&self, hash: u64) -> Option<Offset> {
        self.chains.range((hash, Offset::NONE)..).next().filter(|first| first.0 == hash).map(|first| first.1)
    }
}
