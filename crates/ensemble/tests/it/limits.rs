//! Limits and malformed input.

use std::io::{ErrorKind, Read, Write};

use ottla_poll::until;
use ottla_zk_protocol::Request;

use crate::client::{Client, Session, create, get, set, tcp};
use crate::servers::{Servers, exchange};

#[test]
fn invalid_frame_closes_only_its_connection_and_keeps_the_session() {
    let servers = Servers::start(1, 0, "jute.maxbuffer=2000");
    let (mut bystander, mut client) = (Client::connect(servers.port(1)), Client::connect(servers.port(1)));
    for frame in [&2001_i32.to_be_bytes()[..], &(-1_i32).to_be_bytes(), &[0, 0, 0, 1, 0], b"ruok"] {
        client.stream.write_all(frame).unwrap();
        assert_eq!(client.next(), "closed");
        client = Client::resume(servers.port(1), &client.session);
        assert_ne!(client.session.timeout_ms, 0);
    }
    for first in [&b"GET "[..], &[0, 0, 0, 2, 0, 0]] {
        assert_eq!(exchange(servers.port(1), first), "");
    }
    assert_eq!(bystander.call(&[Request::Ping]), ["ok"]);
}

#[test]
fn quorum_port_closes_connections_that_are_not_from_a_member() {
    let servers = Servers::start(3, 0, "");
    let leader = servers.with_mode("leader");
    for first in [&b"ruok"[..], &[0, 0, 0, 2, 0, 0]] {
        assert_eq!(exchange(servers.quorum_port(leader), first), "");
    }
    assert_eq!(Client::connect(servers.port(leader)).call(&[create("/a", 0)]), ["/a"]);
}

#[test]
fn connections_and_sessions_beyond_their_limits_are_closed() {
    for limit in ["maxClientCnxns=2", "maxCnxns=2", "maxSessions=2"] {
        let servers = Servers::start(1, 0, limit);
        let mut clients = [(); 2].map(|()| Client::connect(servers.port(1)));
        assert!(Client::handshake(tcp(servers.port(1)), &Session::new(10_000)).is_none(), "{limit}");
        assert_eq!(clients[0].call(&[Request::CloseSession]), ["ok"]);
        assert_eq!(Client::connect(servers.port(1)).call(&[Request::Ping]), ["ok"]);
    }
}

#[test]
fn connection_without_a_session_gives_way_to_a_new_one() {
    let servers = Servers::start(1, 0, "maxCnxns=3");
    let mut first = Client::connect(servers.port(1));
    let mut stalled = [(); 2].map(|()| tcp(servers.port(1)));
    stalled[1].write_all(&[0]).unwrap();
    let mut second = Client::connect(servers.port(1));
    assert_eq!([&mut first, &mut second].map(|client| client.call(&[Request::Ping])), [["ok"], ["ok"]]);
    assert_eq!(stalled[0].read(&mut [0]).unwrap(), 0);
    // The timeout of the handshake would have closed both.
    stalled[1].set_nonblocking(true).unwrap();
    assert_eq!(stalled[1].read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn deep_pipelines_and_large_responses_are_paused_without_loss() {
    let servers = Servers::start(1, 0, "globalOutstandingLimit=10");
    let (mut client, large) = (Client::connect(servers.port(1)), "x".repeat(1_000_000));
    client.call(&[create("/a", 0)]);
    assert_eq!(client.call(&vec![set("/a", ""); 300])[299], "version 300");
    client.call(&[set("/a", &large)]);
    assert!(client.call(&vec![get("/a"); 100]).iter().all(|response| response.len() > large.len()));
}

#[test]
fn client_that_does_not_read_is_disconnected_at_the_backlog_limit() {
    let servers = Servers::start(1, 0, "");
    let mut client = Client::connect(servers.port(1));
    client.call(&[create("/a", 0), set("/a", &"x".repeat(1_000_000))]);
    // Reads behind a write run when it is applied, however slowly the client reads.
    client.send(&[vec![create("/b", 0)], vec![get("/a"); 200]].concat());
    until(|| servers.word(1, "srvr").contains("Connections: 1\n").then_some(()));
    assert_eq!(Client::resume(servers.port(1), &client.session).call(&[get("/b")]), ["data "]);
}
