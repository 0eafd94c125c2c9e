//! Snapshots of a tree as a sequence of chunks, which docs/formats/znodes.md describes. The file that stores the
//! chunks provides the checksums.

use std::collections::btree_map;
use std::sync::Arc;

use ottla_zk_protocol::{Decode, DecodeError, Encode, record};

use crate::acl::AclList;
use crate::tree::{PAGE_SLOTS, SYSTEM_PATHS, Session, Slot, Tree};
use crate::znode::Znode;

const VERSION: i32 = 1;
/// The length at which a chunk takes no further entry.
const CHUNK_BYTES: usize = 64 << 10;

record! {
    /// The fields after the version.
    struct Header {
        last_zxid: i64,
        sessions: i64,
        znodes: i64,
    }
}

/// The chunks of a tree as it was when [`Tree::snapshot`] was called. It can be iterated on another thread while the
/// tree changes, and releases the pages that it has passed.
pub struct Snapshot {
    header: Option<Header>,
    sessions: btree_map::IntoIter<i64, Session>,
    znodes: Box<dyn Iterator<Item = Znode> + Send + Sync>,
    previous_acl: Option<Arc<AclList>>,
}

impl Tree {
    /// Returns a snapshot. It copies the sessions, and shares the znodes with the tree.
    pub fn snapshot(&self) -> Snapshot {
        let (sessions, znodes) = (self.sessions.len() as i64, self.counters().znodes as i64);
        let pages = self.pages.clone().into_iter();
        Snapshot {
            header: Some(Header { last_zxid: self.last_zxid, sessions, znodes }),
            sessions: self.sessions.clone().into_iter(),
            znodes: Box::new(
                pages.flat_map(|page| (0..PAGE_SLOTS).filter_map(move |slot| page[slot].clone())),
            ),
            previous_acl: None,
        }
    }
}

impl Iterator for Snapshot {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut chunk = Vec::new();
        if let Some(header) = self.header.take() {
            (VERSION, header).encode(&mut chunk);
        }
        while chunk.len() < CHUNK_BYTES {
            if let Some((id, session)) = self.sessions.next() {
                (id, session.timeout_ms, session.generation, &session.password[..]).encode(&mut chunk);
            } else if let Some(znode) = self.znodes.next() {
                let is_same_acl = self.previous_acl.as_ref().is_some_and(|acl| Arc::ptr_eq(acl, &znode.acl));
                let acl = (!is_same_acl).then_some(&*znode.acl.encoded);
                (znode.key(), znode.data(), acl, znode.meta).encode(&mut chunk);
                self.previous_acl = Some(znode.acl);
            } else {
                break;
            }
        }
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// The reason why chunks are not a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("the snapshot has version {0}, but this release of Ottla reads only version {VERSION}")]
    Version(i32),
    #[error("the snapshot is malformed: {0}")]
    Malformed(#[from] DecodeError),
    #[error("the snapshot does not have the number of sessions and znodes that its header declares")]
    Count,
    #[error("the snapshot lacks znode {0:?} or its parent, or has it twice")]
    Znode(String),
}

/// The builder of a tree from the chunks of a [`Snapshot`], in order.
pub struct Loader {
    tree: Tree,
    /// The counts are those of the entries still to come.
    header: Option<Header>,
    previous_acl: Option<Arc<AclList>>,
}

impl Loader {
    pub fn new() -> Self {
        Self::with_hash_seed(0)
    }

    /// Returns the builder of a tree like that of [`Tree::with_hash_seed`].
    pub fn with_hash_seed(seed: u64) -> Self {
        Self { tree: Tree::without_root(seed), header: None, previous_acl: None }
    }

    pub fn push(&mut self, mut chunk: &[u8]) -> Result<(), SnapshotError> {
        let input = &mut chunk;
        let header = match &mut self.header {
            Some(header) => header,
            empty => match i32::decode(input)? {
                VERSION => empty.insert(Header::decode(input)?),
                other => return Err(SnapshotError::Version(other)),
            },
        };
        while !input.is_empty() {
            if header.sessions > 0 {
                header.sessions -= 1;
                let (id, timeout_ms, generation, password): (_, _, _, &[u8]) = Decode::decode(input)?;
                let password = password.try_into().map_err(|_| DecodeError::Length(password.len() as i32))?;
                self.tree.sessions.insert(id, Session { timeout_ms, generation, password });
            } else if header.znodes > 0 {
                header.znodes -= 1;
                let (path, data, acl, meta): (&str, _, Option<&[u8]>, _) = Decode::decode(input)?;
                if let Some(encoded) = acl {
                    self.previous_acl = Some(self.tree.acls.intern_encoded(encoded)?);
                }
                let acl = self.previous_acl.clone().ok_or(DecodeError::Length(-1))?;
                if self.tree.find(path).is_ok() {
                    return Err(SnapshotError::Znode(path.to_owned()));
                }
                // A znode may precede its parent, so `finish` links them.
                self.tree.insert(Znode::new(path, data, acl, meta), None);
            } else {
                return Err(SnapshotError::Count);
            }
        }
        Ok(())
    }

    pub fn finish(self) -> Result<Tree, SnapshotError> {
        let Self { mut tree, header: Some(Header { last_zxid, sessions: 0, znodes: 0 }), .. } = self else {
            return Err(SnapshotError::Count);
        };
        tree.last_zxid = last_zxid;
        if let Some(missing) = SYSTEM_PATHS.into_iter().find(|path| tree.find(path).is_err()) {
            return Err(SnapshotError::Znode(missing.to_owned()));
        }
        for slot in 0..tree.counters().znodes as Slot {
            let path = tree.get(slot).path();
            if path != "/" {
                let parent = tree.find_parent(path).map_err(|_| SnapshotError::Znode(path.to_owned()))?;
                tree.link(slot, parent);
            }
        }
        Ok(tree)
    }
}

impl Default for Loader {
    fn default() -> Self {
        Self::new()
    }
}
