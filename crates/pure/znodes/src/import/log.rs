//! Apache ZooKeeper's `log.<zxid>`: checksummed transactions, followed by the zeros that were preallocated.
//!
//! A transaction holds results, such as the final path and the new version, so it can be applied to a tree that
//! already contains it or later ones.

use std::io::{self, ErrorKind, Read};

use ottla_zk_protocol::{Acl, Decode, DecodeError, OpCode, record};
use zlib_rs::adler32::adler32;

use super::stream::{Stream, invalid};
use super::{ImportError, Imported, add_session};
use crate::tree::Tree;
use crate::znode::{Lifetime, Meta, Znode};

/// The byte after each complete entry.
const END_OF_ENTRY: u8 = 0x42;

record! {
    struct Header {
        session_id: i64,
        _cxid: i32,
        zxid: i64,
        time_ms: i64,
        op: OpCode,
    }
}

/// Applies those transactions of a log that follow the tree's last zxid.
pub fn replay(name: &str, file: io::Result<impl Read>, imported: &mut Imported) -> Result<(), ImportError> {
    let failed = |error| ImportError::File { file: name.to_owned(), error };
    let mut stream = Stream::new(file.map_err(failed)?);
    match stream.header(*b"ZKLG") {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
        result => result.map_err(failed)?,
    }
    let mut storage = Vec::new();
    loop {
        let last = imported.tree.last_zxid;
        let mut entry = match next_entry(&mut stream, &mut storage) {
            Ok(Some(entry)) => entry,
            Ok(None) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                imported
                    .warnings
                    .push(format!("{name} ends with an incomplete transaction after zxid {last:#x}"));
                return Ok(());
            }
            Err(error) => return Err(failed(error)),
        };
        let header = Header::decode(&mut entry).map_err(|error| failed(invalid(error)))?;
        let next = header.zxid;
        if next <= last {
            continue;
        }
        // The low half of a zxid counts the transactions of an epoch from 1.
        if next != last + 1 && next as u32 != 1 {
            return Err(ImportError::Gap { file: name.to_owned(), last, next });
        }
        apply(&mut imported.tree, &header, &mut entry)
            .map_err(|error| failed(invalid(format!("transaction {next:#x} is malformed: {error}"))))?;
        imported.tree.last_zxid = next;
        imported.transactions += 1;
    }
}

/// Returns the next entry, `None` at the end of the log, or `UnexpectedEof` at an entry that a crash left incomplete.
fn next_entry<'a>(stream: &mut Stream<impl Read>, storage: &'a mut Vec<u8>) -> io::Result<Option<&'a [u8]>> {
    let checksum = match stream.long() {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
        result => result?,
    };
    let entry = stream.buffer(storage)?.unwrap_or_default();
    if checksum == 0 && entry.is_empty() {
        Ok(None)
    } else if entry.is_empty() || stream.fixed::<u8, 1>()? != END_OF_ENTRY {
        Err(ErrorKind::UnexpectedEof.into())
    } else if checksum == i64::from(adler32(1, entry)) {
        Ok(Some(entry))
    } else {
        Err(invalid("a transaction has a wrong checksum"))
    }
}

fn apply(tree: &mut Tree, header: &Header, input: &mut &[u8]) -> Result<(), DecodeError> {
    match header.op {
        OpCode::CREATE | OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => {
            create(tree, header, input)?
        }
        OpCode::DELETE | OpCode::DELETE_CONTAINER => delete(tree, Decode::decode(input)?, header.zxid),
        OpCode::SET_DATA | OpCode::RECONFIG => {
            let (path, data, version) = Decode::decode(input)?;
            if let Ok(slot) = tree.find(path) {
                tree.set_data(slot, data, version, header.zxid, header.time_ms);
            }
        }
        OpCode::SET_ACL => {
            let (path, acl, aversion): (_, Vec<Acl<'_>>, _) = Decode::decode(input)?;
            if let Ok(slot) = tree.find(path) {
                tree.get_mut(slot).acl = tree.acls.intern(&acl);
                tree.get_mut(slot).meta.aversion = aversion;
            }
        }
        OpCode::MULTI => {
            let parts = Vec::<(OpCode, &[u8])>::decode(input)?;
            if parts.iter().all(|(op, _)| *op != OpCode::ERROR) {
                for (op, mut part) in parts {
                    if op == OpCode::MULTI {
                        return Err(DecodeError::Type(op.0));
                    }
                    apply(tree, &Header { op, ..*header }, &mut part)?;
                }
            }
        }
        OpCode::CREATE_SESSION => add_session(tree, header.session_id, Decode::decode(input)?),
        OpCode::CLOSE_SESSION => {
            tree.sessions.remove(&header.session_id);
            // The list is absent before ZooKeeper 3.6 and if `closeSessionTxn.enabled` is false.
            let listed = Vec::<&str>::decode(input).unwrap_or_default();
            let paths: Vec<String> =
                tree.ephemerals(header.session_id).chain(listed).map(str::to_owned).collect();
            paths.iter().for_each(|path| delete(tree, path, header.zxid));
        }
        OpCode::CHECK | OpCode::ERROR => {}
        OpCode(other) => return Err(DecodeError::Type(other)),
    }
    Ok(())
}

fn create(tree: &mut Tree, header: &Header, input: &mut &[u8]) -> Result<(), DecodeError> {
    let (path, data, acl): (_, _, Vec<Acl<'_>>) = Decode::decode(input)?;
    let (lifetime, created) = match header.op {
        OpCode::CREATE_CONTAINER => (Lifetime::Container, i32::decode(input)?),
        OpCode::CREATE_TTL => {
            <(i32, i64)>::decode(input).map(|(created, ms)| (Lifetime::Ttl(ms), created))?
        }
        _ => {
            let is_ephemeral = bool::decode(input)?;
            let lifetime =
                if is_ephemeral { Lifetime::Ephemeral(header.session_id) } else { Lifetime::Persistent };
            (lifetime, i32::decode(input)?)
        }
    };
    // Without the parent, a later transaction deletes the znode again.
    let Ok(parent) = tree.find_parent(path) else { return Ok(()) };
    let meta = &mut tree.get_mut(parent).meta;
    if created > meta.created {
        (meta.created, meta.pzxid) = (created, header.zxid);
    }
    let acl = tree.acls.intern(&acl);
    if let Ok(slot) = tree.find(path) {
        tree.get_mut(slot).acl = acl;
    } else {
        tree.insert(
            Znode::new(path, data, acl, Meta::new(header.zxid, header.time_ms, lifetime)),
            Some(parent),
        );
    }
    Ok(())
}

/// Deletes a znode. If it has children, the snapshot holds a later znode with the same path, and the rest of the log
/// creates that znode and its children again.
fn delete(tree: &mut Tree, path: &str, zxid: i64) {
    let Some(parent) = tree.find_parent(path).ok().filter(|_| path != "/") else { return };
    let meta = &mut tree.get_mut(parent).meta;
    meta.pzxid = meta.pzxid.max(zxid);
    let Ok(slot) = tree.find(path) else { return };
    for slot in tree.subtree(slot).collect::<Vec<_>>().into_iter().rev() {
        let parent =
            tree.find_parent(tree.get(slot).path()).expect("children are removed before their parent");
        tree.remove(slot, parent);
    }
}
