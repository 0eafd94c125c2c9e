//! The replicated state: all znodes and sessions.
//!
//! Znodes are stored in slots, in pages that a snapshot shares until they are next written. A hash index finds a slot
//! by its path, and the children of a znode form a doubly linked list, so no operation depends on the size of the tree
//! or the number of siblings. Slots and the order of children differ between servers.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::{array, fmt, iter, mem};

use hashbrown::HashTable;
use ottla_zk_protocol::{Acl, ErrorCode, PASSWORD_BYTES, perms};

use crate::acl::AclTable;
use crate::znode::{Meta, Znode, parent_path};
use crate::{Attachment, Hasher};

pub const CONFIG_PATH: &str = "/zookeeper/config";
/// The znodes that every tree has and that cannot be deleted, parents first.
pub const SYSTEM_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", CONFIG_PATH];

pub const PAGE_SLOTS: usize = 64;
pub type Page = [Option<Znode>; PAGE_SLOTS];
pub type Slot = u32;
const NO_SLOT: Slot = Slot::MAX;

/// The znodes and sessions after the transaction [`Tree::last_zxid`].
pub struct Tree {
    pub(crate) pages: Vec<Arc<Page>>,
    /// One entry per slot. Snapshots do not need them.
    links: Vec<Links>,
    free_slots: Vec<Slot>,
    index: HashTable<Slot>,
    pub(crate) hasher: Hasher,
    /// The owner and slot of each ephemeral, container and TTL znode.
    owned: BTreeSet<(i64, Slot)>,
    counters: Counters,
    pub(crate) acls: AclTable,
    pub(crate) sessions: BTreeMap<i64, Session>,
    pub(crate) last_zxid: i64,
}

#[derive(Clone, Copy)]
struct Links {
    /// The hash of the path, so that the index can grow without reading any znode.
    hash: u32,
    first_child: Slot,
    previous: Slot,
    next: Slot,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Session {
    pub timeout_ms: i32,
    /// The zxid that opened or last resumed the session, or 0 after an import.
    pub generation: i64,
    pub password: [u8; PASSWORD_BYTES],
}

/// The size of a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub znodes: usize,
    pub ephemerals: usize,
    /// The length of all paths and data.
    pub data_bytes: usize,
}

impl Tree {
    /// Returns the tree of a new ensemble.
    pub fn new() -> Self {
        Self::with_hash_seed(0)
    }

    /// Like [`Self::new`]. A random seed prevents clients from choosing paths or ACLs whose hashes collide.
    pub fn with_hash_seed(seed: u64) -> Self {
        let mut tree = Self::without_root(seed);
        tree.add_system_znodes();
        tree
    }

    pub(crate) fn without_root(hash_seed: u64) -> Self {
        let hasher = Hasher::with_seed(hash_seed);
        Self {
            pages: Vec::new(),
            links: Vec::new(),
            free_slots: Vec::new(),
            index: HashTable::new(),
            owned: BTreeSet::new(),
            counters: Counters::default(),
            acls: AclTable::new(hasher.clone()),
            hasher,
            sessions: BTreeMap::new(),
            last_zxid: 0,
        }
    }

    /// Adds those of [`SYSTEM_PATHS`] that are missing.
    pub(crate) fn add_system_znodes(&mut self) {
        for path in SYSTEM_PATHS {
            if self.find(path).is_err() {
                let (perms, aversion) = if path == CONFIG_PATH { (perms::READ, -1) } else { (perms::ALL, 0) };
                let acl = self.acls.intern(&[Acl { perms, ..Acl::OPEN }]);
                let parent = self.find_parent(path).ok();
                self.insert(Znode::new(path, Some(&[]), acl, Meta { aversion, ..Meta::default() }), parent);
            }
        }
    }

    pub fn last_zxid(&self) -> i64 {
        self.last_zxid
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns the id and the timeout in milliseconds of each session, sorted by id.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = (i64, i32)> {
        self.sessions.iter().map(|(id, session)| (*id, session.timeout_ms))
    }

    /// Returns the current attachment of a session.
    pub fn attachment(&self, session_id: i64) -> Option<Attachment> {
        self.sessions
            .get(&session_id)
            .map(|session| Attachment { session_id, generation: session.generation })
    }

    /// Returns the paths of a session's ephemeral znodes.
    pub fn ephemerals(&self, session_id: i64) -> impl Iterator<Item = &str> + Clone {
        self.owned.range((session_id, 0)..=(session_id, NO_SLOT)).map(|(_, slot)| self.get(*slot).path())
    }

    /// Returns the paths of the containers and TTL znodes that are due for deletion.
    pub fn reapable(&self, now_ms: i64) -> impl Iterator<Item = &str> {
        let candidates = self.owned.range(..(0, 0)).map(|(_, slot)| self.get(*slot));
        candidates.filter(move |znode| znode.is_reapable(now_ms)).map(Znode::path)
    }

    /// Returns the slot of the znode at `path`, or `NO_NODE`.
    pub(crate) fn find(&self, path: &str) -> Result<Slot, ErrorCode> {
        let is_match = |slot: &Slot| self.get(*slot).key() == path.as_bytes();
        self.index.find(widen(self.hash(path.as_bytes())), is_match).copied().ok_or(ErrorCode::NO_NODE)
    }

    pub(crate) fn find_parent(&self, path: &str) -> Result<Slot, ErrorCode> {
        self.find(parent_path(path).ok_or(ErrorCode::NO_NODE)?)
    }

    pub(crate) fn get(&self, slot: Slot) -> &Znode {
        self.pages[slot as usize / PAGE_SLOTS][slot as usize % PAGE_SLOTS]
            .as_ref()
            .expect("the slot is in use")
    }

    /// Returns a znode for changes other than to its path, data and owner.
    pub(crate) fn get_mut(&mut self, slot: Slot) -> &mut Znode {
        self.entry(slot).as_mut().expect("the slot is in use")
    }

    fn entry(&mut self, slot: Slot) -> &mut Option<Znode> {
        &mut Arc::make_mut(&mut self.pages[slot as usize / PAGE_SLOTS])[slot as usize % PAGE_SLOTS]
    }

    pub(crate) fn znodes(&self) -> impl Iterator<Item = &Znode> {
        self.pages.iter().flat_map(|page| page.iter().flatten())
    }

    pub(crate) fn children(&self, slot: Slot) -> impl Iterator<Item = Slot> + Clone {
        let some = |slot| (slot != NO_SLOT).then_some(slot);
        let first = some(self.links[slot as usize].first_child);
        iter::successors(first, move |&child| some(self.links[child as usize].next))
    }

    /// Returns `slot` and all its descendants, each parent before its children.
    pub(crate) fn subtree(&self, slot: Slot) -> impl Iterator<Item = Slot> {
        let mut pending = vec![slot];
        iter::from_fn(move || pending.pop().inspect(|&slot| pending.extend(self.children(slot))))
    }

    /// Stores a childless znode whose path is not in use, and links it to `parent` if there is one.
    pub(crate) fn insert(&mut self, znode: Znode, parent: Option<Slot>) -> Slot {
        let links =
            Links { hash: self.hash(znode.key()), first_child: NO_SLOT, previous: NO_SLOT, next: NO_SLOT };
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            if self.links.len().is_multiple_of(PAGE_SLOTS) {
                self.pages.push(Arc::new(array::from_fn(|_| None)));
            }
            self.links.push(links);
            Slot::try_from(self.links.len()).expect("a tree has fewer than 2^32 znodes") - 1
        });
        self.links[slot as usize] = links;
        self.index.insert_unique(widen(links.hash), slot, |&slot| widen(self.links[slot as usize].hash));
        if znode.meta.owner != 0 {
            self.owned.insert((znode.meta.owner, slot));
        }
        self.counters.znodes += 1;
        self.counters.ephemerals += usize::from(znode.is_ephemeral());
        self.counters.data_bytes += znode.size();
        *self.entry(slot) = Some(znode);
        if let Some(parent) = parent {
            self.link(slot, parent);
        }
        slot
    }

    /// Makes a znode that was inserted without a parent a child of `parent`.
    pub(crate) fn link(&mut self, slot: Slot, parent: Slot) {
        let next = mem::replace(&mut self.links[parent as usize].first_child, slot);
        self.links[slot as usize].next = next;
        if next != NO_SLOT {
            self.links[next as usize].previous = slot;
        }
        self.get_mut(parent).children += 1;
    }

    /// Removes a childless znode.
    pub(crate) fn remove(&mut self, slot: Slot, parent: Slot) -> Znode {
        let Links { hash, first_child, previous, next } = self.links[slot as usize];
        assert!(first_child == NO_SLOT, "a znode with children is never removed");
        match previous {
            NO_SLOT => self.links[parent as usize].first_child = next,
            _ => self.links[previous as usize].next = next,
        }
        if next != NO_SLOT {
            self.links[next as usize].previous = previous;
        }
        self.get_mut(parent).children -= 1;
        self.index.find_entry(widen(hash), |&other| other == slot).expect("every znode is indexed").remove();
        self.free_slots.push(slot);
        let znode = self.entry(slot).take().expect("the slot is in use");
        self.owned.remove(&(znode.meta.owner, slot));
        self.counters.znodes -= 1;
        self.counters.ephemerals -= usize::from(znode.is_ephemeral());
        self.counters.data_bytes -= znode.size();
        znode
    }

    /// Replaces a znode by one with the same path, owner and children, and returns the old one.
    pub(crate) fn replace(&mut self, slot: Slot, znode: Znode) -> Znode {
        self.counters.data_bytes += znode.size();
        let old = mem::replace(self.get_mut(slot), znode);
        self.counters.data_bytes -= old.size();
        old
    }

    /// Sets the data of a znode as the transaction `zxid`, and returns the old znode.
    pub(crate) fn set_data(
        &mut self,
        slot: Slot,
        data: Option<&[u8]>,
        version: i32,
        zxid: i64,
        time_ms: i64,
    ) -> Znode {
        let mut znode = self.get(slot).with_data(data);
        znode.meta = Meta { version, mzxid: zxid, mtime: time_ms, ..znode.meta };
        self.replace(slot, znode)
    }

    fn hash(&self, path: &[u8]) -> u32 {
        self.hasher.hash_one(path) as u32
    }
}

/// Spreads a stored hash over 64 bits, because the index uses both the lowest and the highest bits.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Default for Tree {
    fn default() -> Self {
        Self::new()
    }
}

/// Compares everything that clients can observe, except the order of children.
impl PartialEq for Tree {
    fn eq(&self, other: &Self) -> bool {
        (self.last_zxid, self.counters, &self.sessions) == (other.last_zxid, other.counters, &other.sessions)
            && self.znodes().all(|znode| other.find(znode.path()).is_ok_and(|slot| other.get(slot) == znode))
    }
}

impl fmt::Debug for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Tree");
        fields.field("last_zxid", &self.last_zxid).field("sessions", &self.sessions.len());
        fields.field("counters", &self.counters).finish_non_exhaustive()
    }
}
