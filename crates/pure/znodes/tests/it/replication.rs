//! Replicas that apply the same log, from the start or from a snapshot.

use ottla_zk_protocol::{DecodeError, Request};
use ottla_znodes::{Config, Database, Loader, SnapshotError, Tree};

use crate::server::{Server, config, create};
use crate::workload;

fn load(chunks: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Tree, SnapshotError> {
    // The other trees have the seed 0.
    let mut loader = Loader::with_hash_seed(7);
    chunks.into_iter().try_for_each(|chunk| loader.push(chunk.as_ref()))?;
    loader.finish()
}

#[test]
fn replica_with_other_configs_reaches_the_same_tree_from_any_snapshot() {
    let leader = Server::empty();
    workload::run(10..12, &|_| Ok(leader.dial())).unwrap();
    let log = leader.0.borrow().log.clone();
    let apply = |replica: &mut Database, entries: &[(i64, i64, Vec<u8>)]| {
        for (zxid, time_ms, command) in entries {
            replica.apply(*zxid, *time_ms, command, |_, _| {}).unwrap();
        }
    };
    // The snapshots are read only after the tree has changed further.
    let (mut replica, mut snapshots) = (Database::new(Config::default(), Tree::new()), Vec::new());
    for entries in log.chunks(100) {
        apply(&mut replica, entries);
        snapshots.push(replica.tree().snapshot());
    }
    let mut restored = Vec::new();
    for snapshot in snapshots {
        let mut replica = Database::new(Config::default(), load(snapshot).unwrap());
        let applied = replica.tree().last_zxid() as usize;
        apply(&mut replica, &log[applied..]);
        leader.tree(|tree| assert_eq!(tree, replica.tree()));
        restored.push(load(replica.tree().snapshot()).unwrap());
    }
    assert!(restored.len() > 10);
    let restored = Server::new(config(), restored.swap_remove(0));
    assert_eq!(workload::dump(restored.dial(), "/").unwrap(), workload::dump(leader.dial(), "/").unwrap());
}

#[test]
fn snapshot_is_split_into_chunks_and_every_chunk_is_needed() {
    let server = Server::empty();
    let mut client = server.client();
    for path in ["/a", "/b", "/c", "/d", "/e"] {
        client.expect(&create(path, 0)).unwrap();
        client.expect(&Request::SetData { path, data: Some(&vec![1; 40_000]), version: 0 }).unwrap();
    }
    let chunks: Vec<_> = server.tree(Tree::snapshot).collect();
    assert_eq!(chunks.len(), 3);
    server.tree(|tree| assert_eq!(*tree, load(&chunks).unwrap()));
    assert_eq!(load(&chunks[..2]), Err(SnapshotError::Count));
    assert_eq!(load(chunks.iter().chain(&chunks[2..])), Err(SnapshotError::Count));
    assert_eq!(load([&chunks[0], &chunks[1], &chunks[1]]), Err(SnapshotError::Znode("/c".to_owned())));
    assert_eq!(load([&chunks[0][..1000]]), Err(SnapshotError::Malformed(DecodeError::Truncated)));
    assert_eq!(load([[0, 0, 0, 2]]), Err(SnapshotError::Version(2)));
}

/// Stored logs and snapshots must keep opening, so a change to these bytes needs a new command type or version.
#[test]
fn commands_and_snapshots_have_the_documented_bytes() {
    let server = Server::empty();
    server.client().expect(&Request::Delete { path: "/a", version: 3 }).unwrap_err();
    let log = &server.0.borrow().log;
    assert_eq!(log[0].2, [&b"\x01\0\0\0\0\0\0\0\0\0\0\0\x10"[..], &[7; 16], b"\0\x36\xee\x80"].concat());
    let stamp = b"\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\x04\x7f\0\0\x01\0\0\0\0\0\x01";
    assert_eq!(log[1].2, [&stamp[..], b"\0\0\0\x12\0\0\0\x01\0\0\0\x02\0\0\0\x02/a\0\0\0\x03"].concat());

    let header = b"\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x04";
    let session = b"\0\0\0\0\0\0\0\x01\0\x36\xee\x80\0\0\0\0\0\0\0\x01\0\0\0\x10";
    let root = b"\0\0\0\x01/\0\0\0\0\0\0\0\x1b\0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone";
    let next = b"\0\0\0\x0a/zookeeper\0\0\0\0\xff\xff\xff\xff";
    let expected = [&header[..], session, &[7; 16], root, &[0; 60], next].concat();
    assert_eq!(server.tree(Tree::snapshot).next().unwrap()[..expected.len()], expected);
}
