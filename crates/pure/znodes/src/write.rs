//! The writes of clients. Each checks its conditions in Apache ZooKeeper's order, so the same error wins.
//!
//! Every change is recorded in a journal, from which a failed `multi` is rolled back and watches are triggered.

use std::borrow::Cow;
use std::sync::Arc;

use ottla_zk_protocol::{
    ANY_VERSION, Acl, Encode, ErrorCode, EventKind, MultiHeader, OpCode, Request, flags, perms, validate_path,
};

use crate::Identities;
use crate::acl::AclList;
use crate::tree::{SYSTEM_PATHS, Slot, Tree};
use crate::znode::{Lifetime, Meta, Znode};

/// An entry of the journal.
pub struct Change {
    pub kind: EventKind,
    /// The znode as it was created, or as it was before any other change.
    pub znode: Znode,
    /// The parent's ACL and previous `pzxid`, if the znode was created or deleted.
    pub parent: Option<(Arc<AclList>, i64)>,
}

/// The application of one log entry to the tree.
pub struct Transaction<'a> {
    pub tree: &'a mut Tree,
    pub journal: &'a mut Vec<Change>,
    pub zxid: i64,
    pub time_ms: i64,
}

/// The sender of a write.
pub struct Writer<'a> {
    pub session_id: i64,
    pub identities: &'a Identities,
    /// Whether the server that received the write allows TTL znodes.
    pub ttl_nodes: bool,
}

impl Transaction<'_> {
    /// Carries out a write and appends the body of its response. A write that fails changes nothing.
    pub fn execute(
        &mut self,
        writer: &Writer<'_>,
        request: &Request<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let caller = writer.identities;
        match *request {
            Request::Create { path, data, ref acl, flags }
            | Request::Create2 { path, data, ref acl, flags }
            | Request::CreateContainer { path, data, ref acl, flags }
            | Request::CreateTtl { path, data, ref acl, flags, .. } => {
                let meta = Meta::new(self.zxid, self.time_ms, lifetime(writer, request, flags)?);
                let slot = self.create(caller, path, data, acl, flags, meta)?;
                let znode = self.tree.get(slot);
                znode.key().encode(out);
                if request.op() != OpCode::CREATE {
                    znode.stat().encode(out);
                }
            }
            Request::Delete { path, version } => {
                if !has_parent(path) || SYSTEM_PATHS.contains(&path) {
                    return Err(ErrorCode::BAD_ARGUMENTS);
                }
                let parent = self.tree.find_parent(path)?;
                self.tree.get(parent).acl.check(perms::DELETE, caller)?;
                let slot = self.tree.find(path)?;
                next_version(self.tree.get(slot).meta.version, version)?;
                if self.tree.get(slot).children > 0 {
                    return Err(ErrorCode::NOT_EMPTY);
                }
                self.remove(slot, parent);
            }
            Request::SetData { path, data, version } => {
                let slot = self.authorize(valid(path)?, perms::WRITE, caller)?;
                let version = next_version(self.tree.get(slot).meta.version, version)?;
                let znode = self.tree.set_data(slot, data, version, self.zxid, self.time_ms);
                self.journal.push(Change { kind: EventKind::DATA_CHANGED, znode, parent: None });
                self.tree.get(slot).stat().encode(out);
            }
            // Not journaled: it triggers no watch and cannot be part of a `multi`.
            Request::SetAcl { path, ref acl, version } => {
                valid(path)?;
                let acl = self.tree.acls.resolve(acl, caller)?;
                let slot = self.authorize(path, perms::ADMIN, caller)?;
                let znode = self.tree.get_mut(slot);
                znode.meta.aversion = next_version(znode.meta.aversion, version)?;
                znode.acl = acl;
                znode.stat().encode(out);
            }
            Request::Check { path, version } => {
                let slot = self.authorize(valid(path)?, perms::READ, caller)?;
                next_version(self.tree.get(slot).meta.version, version)?;
            }
            Request::Multi { ref requests } => self.multi(writer, &requests.0, out),
            Request::Sync { path } => path.encode(out),
            Request::CloseSession => self.close_session(writer.session_id),
            _ => return Err(ErrorCode::UNIMPLEMENTED),
        }
        Ok(())
    }

    /// Removes a session and its ephemeral znodes.
    pub fn close_session(&mut self, session_id: i64) {
        self.tree.sessions.remove(&session_id);
        let mut paths: Vec<String> = self.tree.ephemerals(session_id).map(str::to_owned).collect();
        // Every server then sends the events in the same order.
        paths.sort_unstable();
        for path in paths {
            self.remove_if(&path, |znode| znode.children == 0);
        }
    }

    /// Deletes the znode at `path` without checking its ACL, if it exists and meets `condition`.
    pub fn remove_if(&mut self, path: &str, condition: impl FnOnce(&Znode) -> bool) {
        if let (Ok(slot), Ok(parent)) = (self.tree.find(path), self.tree.find_parent(path))
            && condition(self.tree.get(slot))
        {
            self.remove(slot, parent);
        }
    }

    fn authorize(&self, path: &str, perms: i32, caller: &Identities) -> Result<Slot, ErrorCode> {
        let slot = self.tree.find(path)?;
        self.tree.get(slot).acl.check(perms, caller).map(|()| slot)
    }

    fn create(
        &mut self,
        caller: &Identities,
        path: &str,
        data: Option<&[u8]>,
        acl: &[Acl<'_>],
        flags: i32,
        meta: Meta,
    ) -> Result<Slot, ErrorCode> {
        if !has_parent(path) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        let acl = self.tree.acls.resolve(acl, caller)?;
        let parent_slot = self.tree.find_parent(path)?;
        let parent = self.tree.get(parent_slot);
        parent.acl.check(perms::CREATE, caller)?;
        let path = match flags {
            flags::SEQUENTIAL | flags::EPHEMERAL_SEQUENTIAL | flags::TTL_SEQUENTIAL => {
                Cow::Owned(format!("{path}{:010}", parent.meta.created))
            }
            _ => Cow::Borrowed(path),
        };
        if self.tree.find(valid(&path)?).is_ok() {
            return Err(ErrorCode::NODE_EXISTS);
        }
        if parent.is_ephemeral() {
            return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
        }
        let znode = Znode::new(&path, data, acl, meta);
        self.record_child_change(EventKind::CREATED, znode.clone(), parent_slot);
        Ok(self.tree.insert(znode, Some(parent_slot)))
    }

    fn remove(&mut self, slot: Slot, parent: Slot) {
        let znode = self.tree.remove(slot, parent);
        self.record_child_change(EventKind::DELETED, znode, parent);
    }

    /// Journals a create or delete, and updates the parent's metadata.
    fn record_child_change(&mut self, kind: EventKind, znode: Znode, parent: Slot) {
        let Znode { acl, meta, .. } = self.tree.get_mut(parent);
        self.journal.push(Change { kind, znode, parent: Some((acl.clone(), meta.pzxid)) });
        meta.pzxid = self.zxid;
        meta.created = meta.created.wrapping_add((kind == EventKind::CREATED).into());
    }

    fn multi(&mut self, writer: &Writer<'_>, requests: &[Request<'_>], out: &mut Vec<u8>) {
        let start = out.len();
        let failure = requests.iter().enumerate().find_map(|(position, request)| {
            let op = match request.op() {
                OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => OpCode::CREATE2,
                op => op,
            };
            MultiHeader { op, done: false, error: ErrorCode::OK }.encode(out);
            self.execute(writer, request, out).err().map(|error| (position, error))
        });
        if let Some((failed, error)) = failure {
            self.roll_back();
            out.truncate(start);
            (0..failed).for_each(|_| encode_failed_part(ErrorCode::OK, out));
            encode_failed_part(error, out);
            (failed + 1..requests.len())
                .for_each(|_| encode_failed_part(ErrorCode::RUNTIME_INCONSISTENCY, out));
        }
        MultiHeader::END.encode(out);
    }

    fn roll_back(&mut self) {
        let tree = &mut *self.tree;
        for Change { kind, znode, parent } in self.journal.drain(..).rev() {
            let slot = tree.find(znode.path());
            let Some((_, pzxid)) = parent else {
                tree.replace(slot.expect("later changes are rolled back"), znode);
                continue;
            };
            let parent = tree.find_parent(znode.path()).expect("later changes are rolled back");
            let meta = &mut tree.get_mut(parent).meta;
            meta.pzxid = pzxid;
            meta.created = meta.created.wrapping_sub((kind == EventKind::CREATED).into());
            if let Ok(created) = slot {
                tree.remove(created, parent);
            } else {
                tree.insert(znode, Some(parent));
            }
        }
    }
}

/// Appends the result of a part of a `multi` or `multiRead` that had no effect.
pub fn encode_failed_part(error: ErrorCode, out: &mut Vec<u8>) {
    (MultiHeader { op: OpCode::ERROR, done: false, error }, error).encode(out);
}

/// Returns the lifetime of the znode that a create request asks for.
fn lifetime(writer: &Writer<'_>, request: &Request<'_>, flags: i32) -> Result<Lifetime, ErrorCode> {
    let ttl_ms = if let Request::CreateTtl { ttl_ms, .. } = *request { Some(ttl_ms) } else { None };
    match (flags, ttl_ms) {
        (flags::TTL | flags::TTL_SEQUENTIAL, _) if !writer.ttl_nodes => Err(ErrorCode::UNIMPLEMENTED),
        (flags::TTL | flags::TTL_SEQUENTIAL, Some(ms @ 1..=Lifetime::TTL_MS_MAX)) => Ok(Lifetime::Ttl(ms)),
        // As in Apache ZooKeeper, the type of the request makes a container, and the flag alone does not.
        (0..=flags::CONTAINER, None) if request.op() == OpCode::CREATE_CONTAINER => Ok(Lifetime::Container),
        (flags::EPHEMERAL | flags::EPHEMERAL_SEQUENTIAL, None) => Ok(Lifetime::Ephemeral(writer.session_id)),
        (0..=flags::CONTAINER, None) => Ok(Lifetime::Persistent),
        _ => Err(ErrorCode::BAD_ARGUMENTS),
    }
}

/// Returns whether a parent can be looked up for `path`. The other path rules apply later.
fn has_parent(path: &str) -> bool {
    path.contains('/') && !path.contains('\0')
}

fn valid(path: &str) -> Result<&str, ErrorCode> {
    validate_path(path).map(|()| path).map_err(|_| ErrorCode::BAD_ARGUMENTS)
}

fn next_version(current: i32, expected: i32) -> Result<i32, ErrorCode> {
    if [ANY_VERSION, current].contains(&expected) {
        Ok(current.wrapping_add(1))
    } else {
        Err(ErrorCode::BAD_VERSION)
    }
}
