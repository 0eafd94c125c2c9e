//! Several servers.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_poll::until;
use ottla_zk_protocol::{Request, flags};

use crate::client::{Client, Session, create, get, set, tcp};
use crate::servers::Servers;

fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir(to).unwrap();
        for name in fs::read_dir(from).unwrap().map(|entry| entry.unwrap().file_name()) {
            copy(&from.join(&name), &to.join(&name));
        }
    } else {
        fs::copy(from, to).unwrap();
    }
}

#[test]
fn session_and_writes_survive_the_death_of_the_leader() {
    let mut servers = Servers::start(4, 1, "");
    let (leader, follower) = (servers.with_mode("leader"), servers.with_mode("follower"));
    assert_eq!(servers.with_mode("observer"), 4);
    let mut client = Client::connect(servers.port(follower));
    assert_eq!(
        client.call(&[create("/e", flags::EPHEMERAL), set("/e", "1"), get("/e")]),
        ["/e", "version 1", "data 1"]
    );
    servers.kill(leader);
    assert_eq!(client.next(), "closed");
    let mut client = Client::resume(servers.port(4), &client.session);
    assert_eq!(client.call(&[get("/e"), set("/e", "2")]), ["data 1", "version 2"]);
    let config = client.call(&[get("/zookeeper/config")]).remove(0);
    assert!(
        config.ends_with(&format!(":3888:observer;127.0.0.1:{}\nversion=0", servers.port(4))),
        "{config}"
    );
    servers.launch(&[leader]);
    assert_eq!(Client::connect(servers.port(leader)).call(&[get("/e")]), ["data 2"]);
}

#[test]
fn standalone_server_becomes_an_ensemble_with_copies_of_its_directory() {
    let mut standalone = Servers::start(1, 0, "");
    Client::connect(standalone.port(1)).call(&[create("/a", 0), set("/a", "1")]);
    standalone.stop(1);
    let mut servers = Servers::configure(3, 0, "");
    (1..=3).for_each(|id| copy(&standalone.data(1).join("ottla"), &servers.data(id).join("ottla")));
    servers.launch(&[1, 2, 3]);
    assert_eq!(Client::connect(servers.port(3)).call(&[get("/a"), set("/a", "2")]), ["data 1", "version 2"]);
}

#[test]
fn server_without_its_directory_copies_the_data_from_the_others() {
    let mut servers = Servers::start(3, 0, "");
    let lost = servers.with_mode("leader");
    Client::connect(servers.port(lost)).call(&[create("/a", 0), set("/a", "1")]);
    servers.kill(lost);
    fs::remove_dir_all(servers.data(lost).join("ottla")).unwrap();
    servers.with_mode("leader");
    servers.launch(&[lost]);
    assert_eq!(Client::connect(servers.port(lost)).call(&[get("/a")]), ["data 1"]);
}

#[test]
fn minority_closes_its_connections_and_accepts_none() {
    let mut servers = Servers::start(3, 0, "");
    let survivor = servers.with_mode("follower");
    let mut client = Client::connect(servers.port(survivor));
    (1..=3).filter(|id| *id != survivor).for_each(|id| servers.kill(id));
    assert_eq!(client.next(), "closed");
    until(|| servers.mode(survivor).is_none());
    assert!(Client::handshake(tcp(servers.port(survivor)), &Session::new(10_000)).is_none());
    assert_eq!(servers.word(survivor, "ruok"), "imok");
}

#[test]
fn follower_catches_up_from_a_snapshot_with_large_znodes() {
    let mut servers = Servers::configure(3, 0, "snapCount=5");
    servers.launch(&[1, 2]);
    let (leader, follower) = (servers.with_mode("leader"), 3);
    let (mut client, large) = (Client::connect(servers.port(leader)), "x".repeat(1_000_000));
    for path in ["/a", "/b", "/c"] {
        client.call(&[create(path, 0), set(path, &large)]);
    }
    (0..20).for_each(|_| _ = client.call(&[Request::Sync { path: "/" }]));
    servers.launch(&[follower]);
    let mut client = Client::connect(servers.port(follower));
    assert!(client.call(&[get("/c"), set("/a", &large)]) == [format!("data {large}"), "version 2".into()]);
}

#[test]
fn follower_catches_up_while_writes_keep_the_leader_taking_snapshots() {
    let mut servers = Servers::configure(3, 0, "snapCount=5");
    servers.launch(&[1, 2]);
    let (port, large) = (servers.port(servers.with_mode("leader")), "x".repeat(1_000_000));
    let mut client = Client::connect(port);
    for path in (0..8).map(|number| format!("/{number}")) {
        client.call(&[create(&path, 0), set(&path, &large)]);
    }
    // The writer is not scoped, so that a failure of the test ends it too.
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    let writer = std::thread::spawn(move || {
        let mut client = Client::connect(port);
        while !IS_DONE.load(Ordering::Relaxed) {
            assert!(client.call(&[set("/0", "")])[0].starts_with("version"));
        }
    });
    servers.launch(&[3]);
    assert_eq!(Client::connect(servers.port(3)).call(&[set("/7", "")]), ["version 2"]);
    IS_DONE.store(true, Ordering::Relaxed);
    writer.join().unwrap();
}
