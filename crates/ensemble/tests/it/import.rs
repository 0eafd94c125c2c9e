//! The first start on ZooKeeper's directories.

use std::fs;
use std::path::PathBuf;

use ottla_zk_protocol::{Request, flags};

use crate::client::{Client, Session, create};
use crate::servers::Servers;
use crate::zookeeper_log;

const CONFIG: &str = "snapshot.trust.empty=true";
/// The znodes of a new tree, without the root.
const SYSTEM_ZNODES: usize = 3;

fn write_log(servers: &Servers, id: usize, creates: usize) -> PathBuf {
    let directory = servers.data(id).join("version-2");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join(zookeeper_log::NAME), zookeeper_log::of_creates(creates, b"data")).unwrap();
    fs::write(directory.join("currentEpoch"), "1").unwrap();
    directory
}

fn assert_znodes(servers: &Servers, id: usize, count: usize) {
    let counted = Client::connect(servers.port(id)).call(&[Request::GetAllChildrenNumber { path: "/" }]);
    assert_eq!(counted, [format!("count {}", count + SYSTEM_ZNODES)]);
}

#[test]
fn import_continues_zxids_and_sequence_numbers_and_keeps_the_files() {
    let mut servers = Servers::configure(1, 0, CONFIG);
    let directory = write_log(&servers, 1, 7);
    servers.launch(&[1]);
    let mut client =
        Client::resume(servers.port(1), &Session { last_zxid: (1 << 32) + 7, ..Session::new(60_000) });
    assert_eq!(client.call(&[create("/n", flags::SEQUENTIAL)]), ["/n0000000007"]);
    servers.kill(1);
    servers.launch(&[1]);
    assert_znodes(&servers, 1, 8);
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
    assert_eq!(fs::read(directory.join(zookeeper_log::NAME)).unwrap(), zookeeper_log::of_creates(7, b"data"));

    servers.stop(1);
    fs::write(directory.join("log.200000001"), "").unwrap();
    let error = servers.try_launch(1).unwrap_err().to_string();
    assert!(error.contains("log.200000001 since Ottla first ran here"), "{error}");
}

#[test]
fn longest_directory_of_the_first_majority_replaces_shorter_and_longer_ones() {
    let mut servers = Servers::configure(3, 0, CONFIG);
    for (id, creates) in [(1, 5), (2, 9), (3, 500)] {
        write_log(&servers, id, creates);
    }
    servers.launch(&[1, 2]);
    assert_znodes(&servers, 1, 9);
    for _ in 0..2 {
        servers.launch(&[3]);
        assert_znodes(&servers, 3, 9);
        servers.kill(3);
    }
}

#[test]
fn server_with_imported_data_stops_if_the_majority_started_empty() {
    let mut servers = Servers::configure(3, 0, CONFIG);
    write_log(&servers, 3, 5);
    servers.launch(&[1, 2]);
    servers.try_launch(3).unwrap();
    assert!(servers.failure(3).contains("elected a leader that started empty"));
}

#[test]
fn znode_that_no_snapshot_can_hold_stops_the_import_until_it_is_shorter() {
    let mut servers = Servers::configure(1, 0, CONFIG);
    let log = write_log(&servers, 1, 1).join(zookeeper_log::NAME);
    fs::write(&log, zookeeper_log::of_creates(1, &vec![0; 9 << 20])).unwrap();
    let error = servers.try_launch(1).unwrap_err().to_string();
    assert!(error.contains("znode \"/imported1\" has 9437"), "{error}");
    fs::write(&log, zookeeper_log::of_creates(1, &vec![0; 6_000_000])).unwrap();
    servers.launch(&[1]);
    assert_znodes(&servers, 1, 1);
}

#[test]
fn directories_that_entered_a_new_epoch_with_different_lengths_become_equal() {
    let mut servers = Servers::configure(3, 0, CONFIG);
    for (id, creates) in [(1, 5), (2, 9)] {
        fs::write(write_log(&servers, id, creates).join("currentEpoch"), "2").unwrap();
    }
    servers.launch(&[1, 2]);
    [1, 2].into_iter().for_each(|id| assert_znodes(&servers, id, 9));
}
