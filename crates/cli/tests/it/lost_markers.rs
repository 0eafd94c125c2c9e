//! `scrub accept-loss` keeps the outcome of a transaction whose marker it gives up, or names what it would guess.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::commands::{produce, remarks};
use crate::damage::await_problem;
use crate::processes::{COMBINED, Cluster};

const READ: &str = "consume t --until-end -X isolation.level=read_committed -f %s";

/// Commits `a` and `b` in two batches, and writes `x`. Then kills the node, and changes the last byte of the batch with
/// this index. `prepare` runs in the node's directory before its start.
fn damaged(transaction_version: i16, index: usize, prepare: &str) -> Cluster {
    let mut cluster = Cluster::new("voters", &[(1, COMBINED)]);
    cluster.configure(
        1,
        "log.dirs=data\ntransaction.state.log.num.partitions=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1",
    );
    let format = format!(
        "format --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw --feature transaction.version={transaction_version}"
    );
    assert!(cluster.offline(1, &format).status.success());
    cluster.start();
    cluster.run("topics create t --partitions 1");
    produce(&cluster.bootstrap(), "produce t --transactional-id id -X batch.size=1", "a\nb\n");
    cluster.write();
    ottla_poll::until(|| cluster.run(READ) == "abx");
    cluster.run("scrub run t --wait");
    cluster.kill(&[1]);
    let path = cluster.path(1, "log").with_file_name("data/t-0/00000000000000000000.log");
    let bytes = fs::read(&path).unwrap();
    let after =
        |start: usize| start + 12 + u32::from_be_bytes(bytes[start + 8..][..4].try_into().unwrap()) as usize;
    let last = (0..=index).fold(0, |start, _| after(start)) - 1;
    fs::File::options().write(true).open(&path).unwrap().write_all_at(&[!bytes[last]], last as u64).unwrap();
    cluster.shell(&format!("cd data && rm -f t-0/*.snapshot && {prepare}"));
    cluster.launch(&[1]);
    cluster.await_brokers();
    cluster.run("scrub run t");
    await_problem(&cluster, &format!("t-0 has lost offset {index}"));
    cluster
}

#[test]
fn transaction_stays_committed_if_its_coordinator_knows_the_outcome() {
    for transaction_version in [1, 2] {
        let cluster = damaged(transaction_version, 2, "true");
        cluster.run("scrub accept-loss t:0 --yes");
        ottla_poll::until_eq("abx".to_owned(), || cluster.run(READ));
    }
}

#[test]
fn unknown_outcome_is_named_and_needs_force() {
    let cluster = damaged(2, 2, "rm -r __transaction_state-0");
    let guess = "will abort the records of producer 0 at offsets 0 to 1";
    remarks(&cluster.bootstrap(), "scrub accept-loss t:0 --yes", 1, guess);
    await_problem(&cluster, "t-0 has lost offset 2");
    cluster.run("scrub accept-loss t:0 --yes --force");
    ottla_poll::until_eq("x".to_owned(), || cluster.run(READ));
}

#[test]
fn lost_record_of_a_transaction_needs_no_coordinator() {
    let cluster = damaged(2, 1, "rm -r __transaction_state-0");
    cluster.run("scrub accept-loss t:0 --yes");
    ottla_poll::until_eq("ax".to_owned(), || cluster.run(READ));
}
