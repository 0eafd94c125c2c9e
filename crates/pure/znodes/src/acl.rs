//! Access control lists: validation, checks, and the table in which equal lists are stored once.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::HashTable;
use ottla_zk_protocol::{Acl, Decode, DecodeError, Encode, ErrorCode, FRAME_BYTES_MAX, Items};

use crate::Hasher;
use crate::identities::{self, Identities};

/// The limit on an encoded list, which expanded `auth` entries could otherwise make much longer than its request.
const LIST_BYTES_MAX: usize = FRAME_BYTES_MAX;
/// The growth of the table that never triggers a purge.
const PURGE_BYTES_MIN: usize = 64 << 10;

/// The ACL of a znode.
#[derive(Debug, PartialEq, Eq)]
pub struct AclList {
    /// The entries as on the wire.
    pub encoded: Box<[u8]>,
    /// The permissions of `world:anyone`, which decide most checks without decoding.
    world_perms: i32,
}

impl AclList {
    pub fn entries(&self) -> Vec<Acl<'_>> {
        Vec::decode(&mut &*self.encoded).expect("the table has decoded the list before")
    }

    /// Fails with `NO_AUTH` unless the list grants `caller` at least one of `perms`.
    pub fn check(&self, perms: i32, caller: &Identities) -> Result<(), ErrorCode> {
        let grants = |entry: &Acl<'_>| entry.perms & perms != 0 && caller.matches(entry);
        let is_allowed =
            self.world_perms & perms != 0 || caller.is_super || self.entries().iter().any(grants);
        if is_allowed { Ok(()) } else { Err(ErrorCode::NO_AUTH) }
    }
}

/// The distinct lists. Those that no znode uses are purged whenever the table has doubled.
#[derive(Default)]
pub struct AclTable {
    lists: HashTable<Arc<AclList>>,
    hasher: Hasher,
    bytes: usize,
    bytes_after_purge: usize,
}

impl AclTable {
    pub fn new(hasher: Hasher) -> Self {
        Self { hasher, ..Self::default() }
    }

    /// Returns the list to store for a request, without duplicates and with `auth` replaced by the caller's digests.
    pub fn resolve(&mut self, requested: &[Acl<'_>], caller: &Identities) -> Result<Arc<AclList>, ErrorCode> {
        let (mut seen, mut entries, mut bytes) = (BTreeSet::new(), Vec::new(), 0);
        for entry in requested.iter().filter(|&entry| requested.len() == 1 || seen.insert(entry)) {
            let start = entries.len();
            if entry.scheme == "auth" {
                entries.extend(caller.digests.iter().map(|id| Acl { scheme: "digest", id, ..*entry }));
            } else if identities::is_valid(entry) {
                entries.push(*entry);
            }
            bytes +=
                entries[start..].iter().map(|added| 12 + added.scheme.len() + added.id.len()).sum::<usize>();
            if entries.len() == start || bytes > LIST_BYTES_MAX {
                return Err(ErrorCode::INVALID_ACL);
            }
        }
        if entries.is_empty() { Err(ErrorCode::INVALID_ACL) } else { Ok(self.intern(&entries)) }
    }

    /// Returns the shared list with exactly these entries.
    pub fn intern(&mut self, entries: &[Acl<'_>]) -> Arc<AclList> {
        let mut encoded = Vec::with_capacity(128);
        Items(entries.iter()).encode(&mut encoded);
        self.intern_encoded(&encoded).expect("an encoded list can be decoded")
    }

    pub fn intern_encoded(&mut self, encoded: &[u8]) -> Result<Arc<AclList>, DecodeError> {
        let hash = |encoded: &[u8]| self.hasher.hash_one(encoded);
        if let Some(list) = self.lists.find(hash(encoded), |list| *list.encoded == *encoded) {
            return Ok(list.clone());
        }
        let entries = Vec::<Acl<'_>>::decode(&mut &*encoded)?;
        let of_world = entries.iter().filter(|entry| (entry.scheme, entry.id) == ("world", "anyone"));
        let world_perms = of_world.fold(0, |perms, entry| perms | entry.perms);
        if self.bytes > 2 * self.bytes_after_purge + PURGE_BYTES_MIN {
            self.lists.retain(|list| Arc::strong_count(list) > 1);
            self.bytes = self.lists.iter().map(|list| list.encoded.len()).sum();
            self.bytes_after_purge = self.bytes;
        }
        let list = Arc::new(AclList { encoded: encoded.into(), world_perms });
        self.bytes += encoded.len();
        self.lists.insert_unique(hash(encoded), list.clone(), |list| hash(&list.encoded));
        Ok(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_purges_unused_lists_and_keeps_used_ones() {
        let mut table = AclTable::default();
        let used = table.intern(&[Acl::OPEN]);
        for perms in 32..10_000 {
            table.intern(&[Acl { perms, ..Acl::OPEN }]);
        }
        assert!(table.lists.len() < 3_000, "{} lists", table.lists.len());
        assert!(Arc::ptr_eq(&used, &table.intern(&[Acl::OPEN])));
    }
}
