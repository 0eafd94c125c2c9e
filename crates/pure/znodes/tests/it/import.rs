//! The import of a directory that Apache ZooKeeper 3.9.5 wrote, intact and damaged. testdata/README.md describes it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ottla_zk_protocol::Request;
use ottla_znodes::{ImportError, Imported, import};

use crate::server::{Server, config};
use crate::workload::client::Session;
use crate::workload::{compare, dump};

/// The contents of a directory, by name.
#[derive(Clone)]
struct Files(BTreeMap<String, Vec<u8>>);

fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name)
}

fn zxid(name: &str) -> i64 {
    i64::from_str_radix(name.split('.').nth(1).unwrap(), 16).unwrap()
}

impl Files {
    fn recorded() -> Self {
        let entries = fs::read_dir(testdata("version-2")).unwrap().map(Result::unwrap);
        Self(
            entries.map(|it| (it.file_name().into_string().unwrap(), fs::read(it.path()).unwrap())).collect(),
        )
    }

    /// Returns the names with this prefix, oldest first.
    fn names(&self, prefix: &str) -> Vec<String> {
        let mut names: Vec<_> = self.0.keys().filter(|name| name.starts_with(prefix)).cloned().collect();
        names.sort_by_key(|name| zxid(name));
        names
    }

    fn without(&self, prefix: &str) -> Self {
        Self(self.0.clone().into_iter().filter(|(name, _)| !name.starts_with(prefix)).collect())
    }

    fn with(mut self, name: &str, content: &[u8]) -> Self {
        self.0.insert(name.to_owned(), content.to_vec());
        self
    }

    fn import(&self, trust_empty: bool) -> Result<Imported, ImportError> {
        let names: Vec<_> = self.0.keys().cloned().collect();
        import(&names, trust_empty, |name| Ok(&self.0[name][..])).map(Option::unwrap)
    }
}

#[test]
fn imported_tree_equals_what_apache_zookeeper_served() {
    let imported = Files::recorded().import(false).unwrap();
    assert_eq!(imported.warnings, [""; 0]);
    assert!(imported.transactions > 0);
    // The directory has TTL znodes with the longest TTL, and containers that never had children.
    assert!(imported.tree.reapable(i64::MAX).count() > 0);
    assert_eq!(imported.tree.reapable(1 << 40).count(), 0);
    let server = Server::new(config(), imported.tree);
    let expected = fs::read_to_string(testdata("znodes.txt")).unwrap();
    compare(&expected.lines().collect::<Vec<_>>(), &dump(server.dial(), "/").unwrap()).unwrap();
}

#[test]
fn imported_sessions_resume_with_their_passwords_and_own_their_ephemerals() {
    let server = Server::new(config(), Files::recorded().import(false).unwrap().tree);
    assert!(server.tree(|tree| tree.counters().ephemerals) > 0);
    for line in fs::read_to_string(testdata("sessions.txt")).unwrap().lines() {
        let (id, password) = line.split_once(' ').unwrap();
        let (id, password) =
            (i64::from_str_radix(id, 16).unwrap(), u128::from_str_radix(password, 16).unwrap());
        let session = Session { id, password: password.to_be_bytes(), last_zxid: 0 };
        server.resume(session).unwrap().expect(&Request::CloseSession).unwrap();
    }
    assert_eq!(server.tree(|tree| (tree.sessions().len(), tree.counters().ephemerals)), (0, 0));
}

/// A snapshot under an earlier zxid is as fuzzy as one can be: it contains every transaction replayed up to its own.
#[test]
fn every_snapshot_gives_the_same_tree_also_if_it_contains_later_transactions() {
    let files = Files::recorded();
    let (expected, logs) = (files.import(false).unwrap().tree, files.without("snapshot"));
    let names = files.names("snapshot");
    assert!(
        names.iter().any(|name| name.ends_with(".gz")) && names.iter().any(|name| name.ends_with(".snappy"))
    );
    for name in names {
        for early in [0, 1, 7, 40, 150, 600].into_iter().filter(|early| *early <= zxid(&name)) {
            let renamed =
                name.replacen(&format!(".{:x}", zxid(&name)), &format!(".{:x}", zxid(&name) - early), 1);
            let imported = logs.clone().with(&renamed, &files.0[&name]).import(false).unwrap();
            assert_eq!(imported.tree, expected, "{name} as {renamed}");
        }
    }
}

#[test]
fn damaged_snapshot_is_skipped_for_an_older_one() {
    let files = Files::recorded();
    let (expected, logs) = (files.import(false).unwrap().tree, files.without("snapshot"));
    for name in &files.names("snapshot")[1..] {
        let content = &files.0[name];
        let mut flipped = content.clone();
        // One bit of a compressed file may not change its content.
        flipped[content.len() / 2..][..16].iter_mut().for_each(|byte| *byte = !*byte);
        for damaged in [&[][..], &content[..content.len() / 2], &flipped] {
            let alone = logs.clone().with(name, damaged);
            assert!(matches!(alone.import(true), Err(ImportError::NoValidSnapshot(_))), "{name}");
            let imported = alone.with("snapshot.0", &files.0["snapshot.0"]).import(false).unwrap();
            assert_eq!((&imported.tree, imported.warnings.len()), (&expected, 1), "{name}");
        }
    }
}

#[test]
fn torn_tail_loses_only_the_last_transaction_and_a_wrong_checksum_fails() {
    let files = Files::recorded();
    let last_zxid = files.import(false).unwrap().tree.last_zxid();
    let name = files.names("log").pop().unwrap();
    let content = &files.0[&name];
    let end = content.iter().rposition(|&byte| byte != 0).unwrap();
    for (cut, zeros) in [(end, 0), (end, 100), (end - 20, 0), (end - 20, 100)] {
        let torn = [&content[..cut], &vec![0; zeros]].concat();
        let imported = files.clone().with(&name, &torn).import(false).unwrap();
        assert_eq!(imported.tree.last_zxid(), last_zxid - 1);
        assert!(imported.warnings[0].contains("ends with an incomplete transaction"));
    }
    for unwritten in [&[][..], &[0; 100]] {
        let files = files.clone().with(&format!("log.{:x}", last_zxid + 1), unwritten);
        assert_eq!(files.import(false).unwrap().tree.last_zxid(), last_zxid);
    }
    let mut flipped = content.clone();
    flipped[end - 1] ^= 1;
    let error = files.with(&name, &flipped).import(false).unwrap_err();
    assert_eq!(error.to_string(), format!("cannot read {name}: a transaction has a wrong checksum"));
}

#[test]
fn missing_files_fail_the_import() {
    let files = Files::recorded();
    let mut logs = files.without("snapshot");
    assert!(matches!(logs.import(false), Err(ImportError::NoSnapshot)));
    assert_eq!(logs.import(true).unwrap().tree, files.import(false).unwrap().tree);
    let names = logs.names("log");
    logs.0.remove(&names[1]);
    assert!(matches!(logs.import(true), Err(ImportError::Gap { file, .. }) if file == names[2]));

    let denied = |_: &str| Err::<&[u8], _>(io::Error::from_raw_os_error(13));
    assert!(matches!(import(&files.names("snapshot"), false, denied), Err(ImportError::File { .. })));
    assert!(
        import(&["currentEpoch".to_owned(), "snapshot.1.tmp".to_owned()], false, denied).unwrap().is_none()
    );
}
