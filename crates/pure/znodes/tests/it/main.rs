//! The state machine behind its public interface, compared with recordings of Apache ZooKeeper 3.9.5.

mod import;
mod limits;
mod replication;
mod server;
mod sessions;
mod workload;

use server::Server;

/// The black-box test `zookeeper_differential::recorded_operations` records the file.
#[test]
fn random_operations_give_the_results_and_events_of_apache_zookeeper() -> anyhow::Result<()> {
    let path =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/e2e/testdata/recorded/zookeeper-operations.txt");
    let server = Server::empty();
    let (transcript, _) = workload::run(workload::RECORDED_SEEDS, &|_| Ok(server.dial()))?;
    assert_eq!(server.0.borrow().database.watch_count(), 0, "all connections are closed");
    workload::compare(&std::fs::read_to_string(path)?.lines().collect::<Vec<_>>(), &transcript)
}
