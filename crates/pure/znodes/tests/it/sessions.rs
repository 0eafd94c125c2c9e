//! The behaviour that depends on the server's timers or on races between servers, which the recording cannot have.

use ottla_zk_protocol::{Acl, Batch, Decode, ErrorCode, Request, Response, WatchEvent, WatchMode, flags};
use ottla_znodes::{Command, Config, Tree};

use crate::server::{Server, Wire, config, create};
use crate::workload::client::Client;

fn events(client: &mut Client<Wire>) -> Vec<String> {
    client.expect(&Request::Ping).unwrap();
    let describe = |body: Vec<u8>| {
        let event = WatchEvent::decode(&mut &body[16..]).unwrap();
        format!("{} {}", event.path, event.kind)
    };
    client.events.drain(..).map(describe).collect()
}

fn reapable(server: &Server, now_ms: i64) -> Vec<String> {
    server.tree(|tree| tree.reapable(now_ms).map(str::to_owned).collect())
}

#[test]
fn expiry_deletes_ephemerals_with_events_and_fails_later_writes() {
    let server = Server::empty();
    let (mut owner, mut watcher) = (server.client(), server.client());
    for (path, flags) in [("/b", flags::EPHEMERAL), ("/a", flags::EPHEMERAL), ("/c", flags::PERSISTENT)] {
        owner.expect(&create(path, flags)).unwrap();
    }
    watcher.expect(&Request::AddWatch { path: "/", mode: WatchMode::RECURSIVE }).unwrap();
    assert_eq!(server.tree(Tree::counters).ephemerals, 2);
    let session = server.tree(|tree| tree.attachment(owner.session.id)).unwrap();
    for _ in 0..2 {
        server.commit(&Command::ExpireSession { session });
    }
    assert_eq!(events(&mut watcher), ["/a deleted", "/b deleted"]);
    assert_eq!(owner.call(&create("/d", flags::EPHEMERAL)).unwrap().1, Err(ErrorCode::SESSION_EXPIRED));
    assert_eq!(server.tree(Tree::counters).ephemerals, 0);
    assert!(server.resume(owner.session.clone()).is_none());
}

#[test]
fn expiry_has_no_effect_if_the_session_was_resumed_before_it_commits() {
    let server = Server::empty();
    let silent = server.client().session;
    let session = server.tree(|tree| tree.attachment(silent.id)).unwrap();
    let mut resumed = server.resume(silent).unwrap();
    server.commit(&Command::ExpireSession { session });
    resumed.expect(&create("/a", flags::EPHEMERAL)).unwrap();
}

#[test]
fn writes_of_a_connection_fail_after_its_session_was_resumed_elsewhere() {
    let server = Server::empty();
    let mut old = server.client();
    let mut new = server.resume(old.session.clone()).unwrap();
    for request in [create("/a", 0), Request::CloseSession] {
        assert_eq!(old.call(&request).unwrap().1, Err(ErrorCode::SESSION_MOVED));
    }
    new.expect(&create("/a", 0)).unwrap();
}

#[test]
fn container_is_deleted_only_while_it_is_empty_after_having_had_a_child() {
    let server = Server::empty();
    let mut client = server.client();
    let (path, acl) = ("/box", vec![Acl::OPEN]);
    client.expect(&Request::CreateContainer { path, data: None, acl, flags: flags::CONTAINER }).unwrap();
    client.expect(&Request::Exists { path, watch: true }).unwrap();
    let failing = Batch(vec![create("/box/a", 0), Request::Check { path, version: 9 }]);
    for request in [Request::Multi { requests: failing }, create("/box/a", 0)] {
        client.expect(&request).unwrap();
        assert_eq!(reapable(&server, i64::MAX), [""; 0]);
        server.commit(&Command::Reap { path });
    }
    client.expect(&Request::Delete { path: "/box/a", version: 0 }).unwrap();
    assert_eq!(reapable(&server, 0), [path]);
    assert_eq!(events(&mut client), [""; 0]);
    server.commit(&Command::Reap { path });
    assert_eq!(events(&mut client), ["/box deleted"]);
}

#[test]
fn ttl_znode_is_deleted_only_when_its_data_is_older_than_the_ttl() {
    let server = Server::empty();
    let mut client = server.client();
    let path = "/ttl";
    let request =
        Request::CreateTtl { path, data: None, acl: vec![Acl::OPEN], flags: flags::TTL, ttl_ms: 100 };
    let Response::Created { stat, .. } = client.expect(&request).unwrap() else { panic!("no Stat") };
    assert_eq!(reapable(&server, stat.mtime + 100), [""; 0]);
    assert_eq!(reapable(&server, stat.mtime + 101), [path]);
    // A write is logged between the leader's scan and its command.
    server.0.borrow_mut().time_ms += 200;
    client.expect(&Request::SetData { path, data: None, version: 0 }).unwrap();
    server.commit(&Command::Reap { path });
    client.expect(&Request::Exists { path, watch: true }).unwrap();
    server.0.borrow_mut().time_ms += 200;
    server.commit(&Command::Reap { path });
    assert_eq!(events(&mut client), ["/ttl deleted"]);

    let disabled = Server::new(Config { ttl_nodes: false, ..config() }, Tree::new());
    assert_eq!(disabled.client().call(&request).unwrap().1, Err(ErrorCode::UNIMPLEMENTED));
}

#[test]
fn config_znode_shows_the_ensemble_and_is_read_only() {
    let server = Server::new(Config { ensemble: "version=0".to_owned(), ..config() }, Tree::new());
    let (mut client, path) = (server.client(), "/zookeeper/config");
    let response = client.expect(&Request::GetData { path, watch: false }).unwrap();
    assert!(matches!(response, Response::Data { data: Some(b"version=0"), stat } if stat.aversion == -1));
    for (request, error) in [
        (Request::SetData { path, data: None, version: -1 }, ErrorCode::NO_AUTH),
        (Request::Delete { path, version: -1 }, ErrorCode::BAD_ARGUMENTS),
        (
            Request::Reconfig { joining: "", leaving: "1", members: "", version: -1 },
            ErrorCode::RECONFIG_DISABLED,
        ),
    ] {
        assert_eq!(client.call(&request).unwrap().1, Err(error));
    }
}
