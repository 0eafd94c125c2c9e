//! The watches of one server's connections, indexed by path and by connection, within a memory limit.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::Arc;

use ottla_zk_protocol::{ErrorCode, EventKind};

use crate::znode::parent_path;
use crate::{HashMap, Hasher};

/// The watches of one connection on one path, as a set of the following bits.
pub type Modes = u8;
/// A one-time watch from `exists` or `getData`.
pub const DATA: Modes = 1;
/// A one-time watch from `getChildren`.
pub const CHILDREN: Modes = 2;
pub const PERSISTENT: Modes = 4;
pub const RECURSIVE: Modes = 8;
pub const ANY: Modes = DATA | CHILDREN | PERSISTENT | RECURSIVE;

/// An estimate of the memory that a watch takes besides its path.
const WATCH_OVERHEAD_BYTES: usize = 200;

/// The server's number for a connection, which it never reuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

#[derive(Default)]
pub struct Watches {
    by_path: HashMap<Arc<str>, BTreeMap<ConnectionId, Modes>>,
    by_connection: HashMap<ConnectionId, Watcher>,
    /// The number of pairs of a connection and a path.
    count: usize,
    /// The number of recursive watches. Without any, a change needs no lookups for its ancestors.
    recursive_count: usize,
    bytes: usize,
    bytes_max: usize,
    bytes_per_connection_max: usize,
}

#[derive(Default)]
struct Watcher {
    paths: BTreeSet<Arc<str>>,
    bytes: usize,
}

impl Watches {
    pub fn new(bytes_per_connection_max: usize, bytes_max: usize, hasher: Hasher) -> Self {
        Self { by_path: HashMap::with_hasher(hasher), bytes_max, bytes_per_connection_max, ..Self::default() }
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the paths that a connection watches, sorted.
    pub fn paths(&self, connection: ConnectionId) -> impl Iterator<Item = &str> {
        self.by_connection
            .get(&connection)
            .into_iter()
            .flat_map(|watcher| watcher.paths.iter().map(|path| &**path))
    }

    pub fn modes(&self, connection: ConnectionId, path: &str) -> Modes {
        self.by_path.get(path).and_then(|watchers| watchers.get(&connection)).copied().unwrap_or(0)
    }

    /// Sets a watch, or fails with `QUOTA_EXCEEDED`.
    pub fn add(&mut self, connection: ConnectionId, path: &str, mode: Modes) -> Result<(), ErrorCode> {
        let old = if let Some(modes) =
            self.by_path.get_mut(path).and_then(|watchers| watchers.get_mut(&connection))
        {
            std::mem::replace(modes, *modes | mode)
        } else {
            let (watcher, bytes) = (self.by_connection.entry(connection).or_default(), cost(path));
            if watcher.bytes + bytes > self.bytes_per_connection_max || self.bytes + bytes > self.bytes_max {
                return Err(ErrorCode::QUOTA_EXCEEDED);
            }
            let path =
                self.by_path.get_key_value(path).map_or_else(|| path.into(), |(shared, _)| shared.clone());
            watcher.paths.insert(path.clone());
            watcher.bytes += bytes;
            self.bytes += bytes;
            self.count += 1;
            self.by_path.entry(path).or_default().insert(connection, mode);
            0
        };
        self.recursive_count += usize::from(mode & !old & RECURSIVE != 0);
        Ok(())
    }

    /// Removes those of a connection's watches on `path` that are in `removed`.
    pub fn remove(&mut self, connection: ConnectionId, path: &str, removed: Modes) {
        let Some(watchers) = self.by_path.get_mut(path) else { return };
        let Some(modes) = watchers.get_mut(&connection) else { return };
        self.recursive_count -= usize::from(*modes & removed & RECURSIVE != 0);
        *modes &= !removed;
        if *modes != 0 {
            return;
        }
        watchers.remove(&connection);
        if watchers.is_empty() {
            self.by_path.remove(path);
        }
        if let Some(watcher) = self.by_connection.get_mut(&connection) {
            watcher.paths.remove(path);
            watcher.bytes -= cost(path);
        }
        self.bytes -= cost(path);
        self.count -= 1;
    }

    pub fn remove_connection(&mut self, connection: ConnectionId) {
        for path in self.by_connection.remove(&connection).unwrap_or_default().paths {
            self.remove(connection, &path, ANY);
        }
    }

    /// Returns the connections that watch for this event, each once, and removes their one-time watches.
    pub fn trigger(&mut self, kind: EventKind, path: &str) -> Vec<ConnectionId> {
        let (one_time, lasting) = match kind {
            EventKind::CHILDREN_CHANGED => (CHILDREN, PERSISTENT),
            EventKind::DELETED => (DATA | CHILDREN, PERSISTENT | RECURSIVE),
            _ => (DATA, PERSISTENT | RECURSIVE),
        };
        let mut connections: Vec<_> = self.watchers(path, one_time | lasting).collect();
        for &connection in &connections {
            self.remove(connection, path, one_time);
        }
        if self.recursive_count > 0 && lasting & RECURSIVE != 0 {
            let lineage = iter::successors(Some(path), |&path| parent_path(path).filter(|_| path != "/"));
            connections.extend(lineage.skip(1).flat_map(|ancestor| self.watchers(ancestor, RECURSIVE)));
            connections.sort_unstable();
            connections.dedup();
        }
        connections
    }

    fn watchers(&self, path: &str, wanted: Modes) -> impl Iterator<Item = ConnectionId> {
        let watchers = self.by_path.get(path).into_iter().flatten();
        watchers.filter(move |(_, modes)| *modes & wanted != 0).map(|(connection, _)| *connection)
    }
}

fn cost(path: &str) -> usize {
    path.len() + WATCH_OVERHEAD_BYTES
}
