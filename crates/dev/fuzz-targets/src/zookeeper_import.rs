//! Imports arbitrary bytes as a snapshot and a transaction log of Apache ZooKeeper.
//!
//! The log starts at its magic number, and the snapshot is everything before it. The input lacks the checksums, which
//! are added here. The imported tree must survive one of Ottla's snapshots, and a warning or error is one line.

use ottla_zk_protocol::{Decode, Encode};
use ottla_znodes::import;
use zlib_rs::adler32::adler32;

use crate::zookeeper::assert_survives_snapshot;

const SNAPSHOT: &str = "snapshot.0";
const LOG_HEADER_BYTES: usize = 16;
const END_OF_ENTRY: u8 = 0x42;

pub fn check(input: &[u8]) {
    let (snapshot, log) =
        input.split_at(input.windows(4).position(|it| it == b"ZKLG").unwrap_or(input.len()));
    let mut names = vec!["log.1".to_owned()];
    names.extend((!snapshot.is_empty()).then(|| SNAPSHOT.to_owned()));
    let (snapshot, log) = ([snapshot, &checksum(snapshot).to_be_bytes()].concat(), with_checksums(log));
    let messages =
        match import(&names, true, |name| Ok(if name == SNAPSHOT { &snapshot[..] } else { &log[..] })) {
            Ok(imported) => {
                let imported = imported.expect("there is a log");
                assert_survives_snapshot(&imported.tree);
                imported.warnings
            }
            Err(error) => vec![error.to_string()],
        };
    assert!(!messages.concat().contains(char::is_control), "{messages:?}");
}

/// Turns each length-prefixed transaction after the header into a log entry, and keeps the remaining bytes.
fn with_checksums(input: &[u8]) -> Vec<u8> {
    let (header, mut rest) = input.split_at(input.len().min(LOG_HEADER_BYTES));
    let mut log = header.to_vec();
    while let Ok(transaction) = <&[u8]>::decode(&mut rest) {
        (checksum(transaction), transaction).encode(&mut log);
        log.push(END_OF_ENTRY);
    }
    [&log, rest].concat()
}

fn checksum(bytes: &[u8]) -> i64 {
    adler32(1, bytes).into()
}
