//! The import of the files in Apache ZooKeeper's `version-2` directories: the newest valid snapshot, and the
//! transactions after it.
//!
//! ZooKeeper writes a snapshot while it applies transactions, so the snapshot may already contain some changes after
//! the zxid in its name. Replaying those transactions in order leads to the exact state.

mod log;
mod snapshot;
mod stream;

use std::io::{self, Read};

use ottla_zk_protocol::{Acl, PASSWORD_BYTES};

use crate::tree::{Session, Tree};
use crate::znode::Znode;

/// The ACL of a znode that refers to a list that its snapshot lacks. It grants nothing.
const UNKNOWN_ACL: Acl<'_> = Acl { perms: 0, scheme: "unknown", id: "" };

/// The most bytes of one znode's path, data and ACL. A larger one would not fit into a batch of the server's snapshot.
const ZNODE_BYTES_MAX: usize = 6 << 20;

/// The result of an import.
#[derive(Debug)]
pub struct Imported {
    pub tree: Tree,
    /// The name of the snapshot that was loaded.
    pub snapshot: Option<String>,
    /// The number of transactions that were replayed.
    pub transactions: u64,
    /// The damage that did not stop the import.
    pub warnings: Vec<String>,
}

/// The reason why an import would lose data.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("cannot read {file}: {error}")]
    File { file: String, error: io::Error },
    #[error("no snapshot is valid: {0}")]
    NoValidSnapshot(String),
    #[error(
        "there are transaction logs but no snapshot; check dataDir, or set snapshot.trust.empty=true if ZooKeeper 3.4 \
         wrote the logs"
    )]
    NoSnapshot,
    #[error(
        "{file} continues at zxid {next:#x}, but the data before it ends at {last:#x}: a transaction log is missing \
         or truncated; check dataLogDir, or use the files of another server"
    )]
    Gap { file: String, last: i64, next: i64 },
    #[error(
        "znode {path:?} has {bytes} bytes, but the limit is {ZNODE_BYTES_MAX}; shorten or delete it in ZooKeeper"
    )]
    TooLarge { path: String, bytes: usize },
}

/// Returns the state that Apache ZooKeeper would load, or `None` if there is no snapshot and no log.
///
/// `names` has the file names in the `version-2` directories of `dataDir` and `dataLogDir`, and `open` returns an
/// unbuffered reader for one of them. `trust_empty` allows logs without any snapshot (`snapshot.trust.empty`).
pub fn import<R: Read>(
    names: &[String],
    trust_empty: bool,
    mut open: impl FnMut(&str) -> io::Result<R>,
) -> Result<Option<Imported>, ImportError> {
    let (snapshots, logs) = (by_zxid(names, "snapshot."), by_zxid(names, "log."));
    if snapshots.is_empty() && logs.is_empty() {
        return Ok(None);
    }
    let mut imported = Imported { tree: Tree::new(), snapshot: None, transactions: 0, warnings: Vec::new() };
    for &(zxid, name) in snapshots.iter().rev() {
        match open(name).and_then(|file| snapshot::load(name, file)) {
            Ok(tree) => {
                (imported.tree, imported.snapshot) = (tree, Some(name.to_owned()));
                imported.tree.last_zxid = zxid;
                break;
            }
            // A crash leaves an incomplete snapshot under its final name. The system's errors are not skipped.
            Err(error) if error.raw_os_error().is_none() => {
                imported.warnings.push(format!("skipped {name}: {error}"))
            }
            Err(error) => return Err(ImportError::File { file: name.to_owned(), error }),
        }
    }
    match imported.snapshot {
        None if !snapshots.is_empty() => {
            return Err(ImportError::NoValidSnapshot(imported.warnings.join("; ")));
        }
        None if !trust_empty => return Err(ImportError::NoSnapshot),
        _ => {}
    }
    let first = logs.iter().rposition(|(zxid, _)| *zxid <= imported.tree.last_zxid).unwrap_or(0);
    for &(_, name) in &logs[first..] {
        log::replay(name, open(name), &mut imported)?;
    }
    let bytes = |znode: &Znode| znode.size() + znode.acl.encoded.len();
    if let Some(znode) = imported.tree.znodes().find(|znode| bytes(znode) > ZNODE_BYTES_MAX) {
        return Err(ImportError::TooLarge { path: znode.path().to_owned(), bytes: bytes(znode) });
    }
    imported.tree.add_system_znodes();
    imported.check();
    Ok(Some(imported))
}

/// Returns the names that consist of `prefix`, a zxid and optionally the suffix of a compression, sorted by zxid.
fn by_zxid<'a>(names: &'a [String], prefix: &str) -> Vec<(i64, &'a str)> {
    let parse = |name: &'a String| {
        let zxid = name.strip_prefix(prefix)?.trim_end_matches(".gz").trim_end_matches(".snappy");
        Some((i64::from_str_radix(zxid, 16).ok()?, name.as_str()))
    };
    let mut files: Vec<_> = names.iter().filter_map(parse).collect();
    files.sort_unstable();
    files.dedup();
    files
}

impl Imported {
    /// Adds a warning for each kind of inconsistency that remains after the replay.
    fn check(&mut self) {
        let unknown_acl = self.tree.acls.intern(&[UNKNOWN_ACL]);
        let tree = &self.tree;
        let mut warn = |problem: &str, is_affected: &dyn Fn(&Znode) -> bool| {
            let mut affected = tree.znodes().filter(|znode| is_affected(znode));
            if let Some(first) = affected.next() {
                let (path, others) = (first.path().escape_debug(), affected.count());
                self.warnings.push(format!("znode {path} and {others} others {problem}"));
            }
        };
        warn("have an ACL that the snapshot lacks; only the super user can access them", &|znode| {
            znode.acl == unknown_acl
        });
        warn("are ephemeral but have no session; they stay until a client deletes them", &|znode| {
            znode.is_ephemeral() && !tree.sessions.contains_key(&znode.meta.owner)
        });
        warn("changed after the last logged transaction; a transaction log may be missing", &|znode| {
            znode.meta.mzxid.max(znode.meta.pzxid) > tree.last_zxid
        });
    }
}

/// Adds a session of Apache ZooKeeper, which stores no password but derives it from the id with `java.util.Random`.
fn add_session(tree: &mut Tree, id: i64, timeout_ms: i32) {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const SECRET: u64 = 0xB341_5C00;
    let mut state = id.cast_unsigned() ^ SECRET ^ MULTIPLIER;
    let mut password = [0; PASSWORD_BYTES];
    for bytes in password.as_chunks_mut::<4>().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(11);
        bytes.copy_from_slice(&state.to_le_bytes()[2..6]);
    }
    tree.sessions.insert(id, Session { timeout_ms, generation: 0, password });
}
