//! One znode: its path, data, ACL and metadata.

use std::iter;
use std::sync::Arc;

use ottla_zk_protocol::{Stat, record};

use crate::acl::AclList;

/// A znode. A clone shares the path, the data and the ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    /// The path and then the data, in one allocation.
    bytes: Arc<[u8]>,
    path_bytes: u32,
    is_data_null: bool,
    pub acl: Arc<AclList>,
    pub meta: Meta,
    /// The number of children, which the tree maintains.
    pub children: i32,
}

record! {
    /// The stored part of a `Stat`. Apache ZooKeeper's snapshots have the same fields in the same order.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Meta {
        pub czxid: i64,
        pub mzxid: i64,
        pub ctime: i64,
        pub mtime: i64,
        pub version: i32,
        /// The number of children ever created, which is the next sequence number. It wraps.
        pub created: i32,
        pub aversion: i32,
        /// An encoded [`Lifetime`].
        pub owner: i64,
        pub pzxid: i64,
    }
}

/// The condition that deletes a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    Persistent,
    /// The end of the session with this id.
    Ephemeral(i64),
    /// The deletion of the last child.
    Container,
    /// No children, and no change to the data for this many milliseconds.
    Ttl(i64),
}

impl Lifetime {
    pub const TTL_MS_MAX: i64 = (1 << 40) - 1;
    const TTL_TAG: i64 = -1 << 56;

    /// Returns the encoding that Apache ZooKeeper stores. Containers and TTL znodes have negative owners.
    pub fn owner(self) -> i64 {
        match self {
            Self::Persistent => 0,
            Self::Ephemeral(session_id) => session_id,
            Self::Container => i64::MIN,
            Self::Ttl(ms) => Self::TTL_TAG | ms,
        }
    }

    fn from_owner(owner: i64) -> Self {
        match owner {
            0 => Self::Persistent,
            i64::MIN => Self::Container,
            _ if owner & !Self::TTL_MS_MAX == Self::TTL_TAG => Self::Ttl(owner & Self::TTL_MS_MAX),
            _ => Self::Ephemeral(owner),
        }
    }
}

impl Meta {
    /// Returns the metadata of a znode that the transaction `zxid` creates.
    pub fn new(zxid: i64, time_ms: i64, lifetime: Lifetime) -> Self {
        let owner = lifetime.owner();
        Self {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            owner,
            ..Self::default()
        }
    }
}

impl Znode {
    pub fn new(path: &str, data: Option<&[u8]>, acl: Arc<AclList>, meta: Meta) -> Self {
        let is_data_null = data.is_none();
        let data = data.unwrap_or_default();
        // Collecting allocates once, whereas converting a `Vec` would allocate twice.
        let mut bytes: Arc<[u8]> = iter::repeat_n(0, path.len() + data.len()).collect();
        let (head, tail) = Arc::make_mut(&mut bytes).split_at_mut(path.len());
        head.copy_from_slice(path.as_bytes());
        tail.copy_from_slice(data);
        Self { bytes, path_bytes: path.len() as u32, is_data_null, acl, meta, children: 0 }
    }

    /// Returns a copy with other data.
    pub fn with_data(&self, data: Option<&[u8]>) -> Self {
        Self { children: self.children, ..Self::new(self.path(), data, self.acl.clone(), self.meta) }
    }

    /// Returns the path without validating its UTF-8 again.
    pub fn key(&self) -> &[u8] {
        &self.bytes[..self.path_bytes as usize]
    }

    pub fn path(&self) -> &str {
        str::from_utf8(self.key()).expect("the path was copied from a string")
    }

    pub fn data(&self) -> Option<&[u8]> {
        (!self.is_data_null).then(|| &self.bytes[self.path_bytes as usize..])
    }

    /// Returns the length of the path plus that of the data.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    pub fn lifetime(&self) -> Lifetime {
        Lifetime::from_owner(self.meta.owner)
    }

    pub fn is_ephemeral(&self) -> bool {
        matches!(self.lifetime(), Lifetime::Ephemeral(_))
    }

    /// Returns whether this is a container or TTL znode that is due for deletion.
    pub fn is_reapable(&self, now_ms: i64) -> bool {
        self.children == 0
            && match self.lifetime() {
                Lifetime::Container => self.meta.created != 0,
                Lifetime::Ttl(ms) => now_ms.saturating_sub(self.meta.mtime) > ms,
                Lifetime::Persistent | Lifetime::Ephemeral(_) => false,
            }
    }

    pub fn stat(&self) -> Stat {
        let Meta { czxid, mzxid, ctime, mtime, version, created, aversion, owner, pzxid } = self.meta;
        Stat {
            czxid,
            mzxid,
            ctime,
            mtime,
            version,
            cversion: created.wrapping_mul(2).wrapping_sub(self.children),
            aversion,
            ephemeral_owner: if self.is_ephemeral() { owner } else { 0 },
            data_length: (self.bytes.len() - self.path_bytes as usize) as i32,
            num_children: self.children,
            pzxid,
        }
    }
}

/// Returns the path of the parent, or `None` if `path` has no slash. The root is its own parent.
pub fn parent_path(path: &str) -> Option<&str> {
    path.rfind('/').map(|slash| &path[..slash.max(1)])
}
