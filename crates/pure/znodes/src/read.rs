//! The requests that a server serves from its own tree: reads, and changes to a connection's watches.

use ottla_zk_protocol::{
    Encode, ErrorCode, EventKind, Items, MultiHeader, Request, WatchKind, WatchMode, perms, write_event,
};

use crate::Identities;
use crate::identities::user;
use crate::tree::{Slot, Tree};
use crate::watches::{ANY, CHILDREN, ConnectionId, DATA, Modes, PERSISTENT, RECURSIVE, Watches};
use crate::write::encode_failed_part;
use crate::znode::Znode;

/// The limit on the response to a `multiRead`, which could otherwise repeat a large znode thousands of times.
const MULTI_READ_BYTES_MAX: usize = 64 << 20;

/// One connection's view of the tree.
pub struct Reader<'a> {
    pub tree: &'a Tree,
    pub watches: &'a mut Watches,
    pub connection: ConnectionId,
    pub session_id: i64,
    pub identities: &'a Identities,
}

impl Reader<'_> {
    /// Serves a request and appends the body of its response.
    pub fn execute(&mut self, request: &Request<'_>, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        let tree = self.tree;
        match *request {
            Request::Exists { path, .. } if path.contains('\0') => return Err(ErrorCode::BAD_ARGUMENTS),
            Request::Exists { path, watch } => {
                let found = self.authorize(path, perms::READ);
                self.watch_if(watch && found != Err(ErrorCode::NO_AUTH), path, DATA)?;
                tree.get(found?).stat().encode(out);
            }
            Request::GetData { path, watch } => {
                let znode = tree.get(self.authorize(path, perms::READ)?);
                self.watch_if(watch, path, DATA)?;
                (znode.data(), znode.stat()).encode(out);
            }
            Request::GetChildren { path, watch } | Request::GetChildren2 { path, watch } => {
                let slot = self.authorize(path, perms::READ)?;
                self.watch_if(watch, path, CHILDREN)?;
                let prefix = path.trim_end_matches('/').len() + 1;
                Items(tree.children(slot).map(|child| &tree.get(child).key()[prefix..])).encode(out);
                if let Request::GetChildren2 { .. } = request {
                    tree.get(slot).stat().encode(out);
                }
            }
            Request::GetAcl { path } => {
                self.get_acl(tree.get(self.authorize(path, perms::READ | perms::ADMIN)?), out)
            }
            Request::GetAllChildrenNumber { path } => {
                let descendants = tree.subtree(self.authorize(path, perms::READ)?).count() - 1;
                i32::try_from(descendants).unwrap_or(i32::MAX).encode(out);
            }
            Request::GetEphemerals { prefix } => {
                let prefix = if matches!(prefix.trim(), "" | "/") { "" } else { prefix };
                Items(tree.ephemerals(self.session_id).filter(|path| path.starts_with(prefix))).encode(out);
            }
            Request::MultiRead { ref requests } => self.multi_read(&requests.0, out)?,
            Request::AddWatch { path, mode } => {
                let mode = match mode {
                    WatchMode::PERSISTENT => PERSISTENT,
                    WatchMode::RECURSIVE => RECURSIVE,
                    _ => return Err(ErrorCode::MARSHALLING_ERROR),
                };
                self.watches.add(self.connection, path, mode)?;
                ErrorCode::OK.encode(out);
            }
            Request::CheckWatches { path, kind } => self.find_watches(path, kind).map(drop)?,
            Request::RemoveWatches { path, kind } => {
                let modes = self.find_watches(path, kind)?;
                self.watches.remove(self.connection, path, modes);
            }
            Request::WhoAmI => self.identities.describe(out),
            Request::Sync { path } => path.encode(out),
            Request::Ping | Request::SetWatches { .. } | Request::SetWatches2 { .. } => {}
            Request::Reconfig { .. } => return Err(ErrorCode::RECONFIG_DISABLED),
            _ => return Err(ErrorCode::UNIMPLEMENTED),
        }
        Ok(())
    }

    /// Sets the watches of a `setWatches` request, and does nothing for other requests. A one-time watch that missed
    /// a change is not set; its event is appended instead.
    pub fn restore_watches(&mut self, request: &Request<'_>, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        let (Request::SetWatches { zxid, data, exist, child }
        | Request::SetWatches2 { zxid, data, exist, child, .. }) = request
        else {
            return Ok(());
        };
        let lists = [
            (data, DATA, EventKind::DATA_CHANGED),
            (exist, DATA, EventKind::CREATED),
            (child, CHILDREN, EventKind::CHILDREN_CHANGED),
        ];
        for (paths, mode, awaited) in lists {
            for path in paths {
                let missed = match (self.find(path).map(|slot| &self.tree.get(slot).meta), awaited) {
                    (found, EventKind::CREATED) => found.is_ok().then_some(awaited),
                    (Err(_), _) => Some(EventKind::DELETED),
                    (Ok(meta), EventKind::DATA_CHANGED) => (meta.mzxid > *zxid).then_some(awaited),
                    (Ok(meta), _) => (meta.pzxid > *zxid).then_some(awaited),
                };
                match missed {
                    Some(kind) => write_event(out, -1, kind, path),
                    None => self.watches.add(self.connection, path, mode)?,
                }
            }
        }
        if let Request::SetWatches2 { persistent, recursive, .. } = request {
            for (paths, mode) in [(persistent, PERSISTENT), (recursive, RECURSIVE)] {
                paths.iter().try_for_each(|path| self.watches.add(self.connection, path, mode))?;
            }
        }
        Ok(())
    }

    /// Finds a znode. As in Apache ZooKeeper, a read of the empty path reads the root.
    fn find(&self, path: &str) -> Result<Slot, ErrorCode> {
        self.tree.find(if path.is_empty() { "/" } else { path })
    }

    fn authorize(&self, path: &str, perms: i32) -> Result<Slot, ErrorCode> {
        let slot = self.find(path)?;
        self.tree.get(slot).acl.check(perms, self.identities).map(|()| slot)
    }

    fn watch_if(&mut self, watch: bool, path: &str, mode: Modes) -> Result<(), ErrorCode> {
        if watch { self.watches.add(self.connection, path, mode) } else { Ok(()) }
    }

    /// Returns the connection's watches of this kind on `path`, or `NO_WATCHER`.
    fn find_watches(&self, path: &str, kind: WatchKind) -> Result<Modes, ErrorCode> {
        let wanted = match kind {
            WatchKind::CHILDREN => CHILDREN,
            WatchKind::DATA => DATA,
            WatchKind::ANY => ANY,
            WatchKind::PERSISTENT => PERSISTENT,
            WatchKind::RECURSIVE => RECURSIVE,
            _ => return Err(ErrorCode::MARSHALLING_ERROR),
        };
        Some(self.watches.modes(self.connection, path) & wanted)
            .filter(|&modes| modes != 0)
            .ok_or(ErrorCode::NO_WATCHER)
    }

    /// Appends the ACL and the `Stat`. Only a caller with `ADMIN` sees password hashes.
    fn get_acl(&self, znode: &Znode, out: &mut Vec<u8>) {
        let is_admin = znode.acl.check(perms::ADMIN, self.identities).is_ok();
        let entries = znode.acl.entries();
        (entries.len() as i32).encode(out);
        for entry in entries {
            if entry.scheme == "digest" && !is_admin {
                (entry.perms, entry.scheme, &*format!("{}:x", user(entry.id))).encode(out);
            } else {
                entry.encode(out);
            }
        }
        znode.stat().encode(out);
    }

    fn multi_read(&mut self, requests: &[Request<'_>], out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        let end_max = out.len() + MULTI_READ_BYTES_MAX;
        for request in requests {
            // The parts of a `multiRead` set no watches.
            let request = match *request {
                Request::GetData { path, .. } => Request::GetData { path, watch: false },
                Request::GetChildren { path, .. } => Request::GetChildren { path, watch: false },
                _ => return Err(ErrorCode::MARSHALLING_ERROR),
            };
            let start = out.len();
            MultiHeader { op: request.op(), done: false, error: ErrorCode::OK }.encode(out);
            if let Err(error) = self.execute(&request, out) {
                out.truncate(start);
                encode_failed_part(error, out);
            }
            if out.len() > end_max {
                return Err(ErrorCode::QUOTA_EXCEEDED);
            }
        }
        MultiHeader::END.encode(out);
        Ok(())
    }
}
