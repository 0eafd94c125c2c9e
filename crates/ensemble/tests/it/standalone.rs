//! One server.

use ottla_zk_protocol::{Acl, Request, flags};

use crate::client::{Client, Session, create, get, set, tcp};
use crate::servers::{Port, Servers, exchange};

#[test]
fn pipelined_reads_see_earlier_writes_but_not_later_ones() {
    let servers = Servers::start(1, 0, "");
    let mut client = Client::connect(servers.port(1));
    let watch = Request::GetData { path: "/a", watch: true };
    client.send(&[
        get("/a"),
        create("/a", 0),
        set("/a", "1"),
        watch,
        set("/a", "2"),
        Request::Ping,
        get("/a"),
    ]);
    let frames: Vec<_> = (0..8).map(|_| client.next()).collect();
    assert_eq!(
        frames,
        ["error -101", "/a", "version 1", "data 1", "event 3 /a", "version 2", "ok", "data 2"]
    );
}

#[test]
fn data_and_sessions_survive_restarts_from_the_log_and_from_snapshots() {
    for extra in ["", "snapCount=5"] {
        let mut servers = Servers::start(1, 0, extra);
        let mut client = Client::connect(servers.port(1));
        client.call(&[create("/a", flags::EPHEMERAL)]);
        for round in 0..3 {
            (0..20).for_each(|_| _ = client.call(&[set("/a", "x")]));
            if round == 1 {
                servers.stop(1)
            } else {
                servers.kill(1)
            }
            servers.launch(&[1]);
            client = Client::resume(servers.port(1), &client.session);
        }
        assert_eq!(client.call(&[set("/a", "y"), Request::CloseSession]), ["version 61", "ok"]);
        assert_eq!(client.next(), "closed");
        assert_eq!(Client::connect(servers.port(1)).call(&[get("/a")]), ["error -101"]);
    }
}

#[test]
fn silent_session_expires_and_loses_its_ephemerals() {
    let servers = Servers::start(1, 0, "tickTime=100\nmaxSessionTimeout=60000");
    let mut watcher = Client::connect(servers.port(1));
    watcher.call(&[Request::Exists { path: "/e", watch: true }]);
    let mut owner = Client::resume(servers.port(1), &Session::new(1500));
    owner.send(&[create("/e", flags::EPHEMERAL), create("/f", flags::EPHEMERAL)]);
    assert_eq!([owner.next(), owner.next(), watcher.next()], ["/e", "/f", "event 1 /e"]);
    watcher.call(&[Request::Exists { path: "/f", watch: true }]);
    assert_eq!([watcher.next(), owner.next()], ["event 2 /f", "closed"]);
    assert_eq!(Client::resume(servers.port(1), &owner.session).session.timeout_ms, 0);
}

#[test]
fn handshake_checks_timeout_password_and_zxid() {
    let servers = Servers::start(1, 0, "");
    let handshake = |session: &Session| Client::handshake(tcp(servers.port(1)), session);
    assert_eq!(handshake(&Session::new(1)).unwrap().session.timeout_ms, 6000);
    let mut first = handshake(&Session::new(i32::MAX)).unwrap();
    assert_eq!(first.session.timeout_ms, 60_000);
    for password in [vec![1; 16], vec![1; 3]] {
        assert_eq!(handshake(&Session { password, ..first.session.clone() }).unwrap().session.timeout_ms, 0);
    }
    assert!(handshake(&Session { last_zxid: 1000, ..first.session.clone() }).is_none());
    assert_eq!(first.call(&[Request::Ping]), ["ok"]);
    assert_eq!(handshake(&first.session).unwrap().session.id, first.session.id);
    assert_eq!(first.next(), "closed");
}

#[test]
fn leader_deletes_emptied_containers_and_expired_ttl_nodes() {
    let servers = Servers::start(
        1,
        0,
        "tickTime=100\nmaxSessionTimeout=60000\nextendedTypesEnabled=true\nznode.container.checkIntervalMs=50",
    );
    let mut client = Client::connect(servers.port(1));
    let (data, acl) = (None, vec![Acl::OPEN]);
    let container = Request::CreateContainer { path: "/c", data, acl: acl.clone(), flags: flags::CONTAINER };
    let ttl = Request::CreateTtl { path: "/c/t", data, acl, flags: flags::TTL, ttl_ms: 1 };
    client.call(&[container, Request::Exists { path: "/c", watch: true }, ttl]);
    assert_eq!(client.next(), "event 2 /c");
}

#[test]
fn four_letter_words_and_metrics_describe_the_server() {
    let held = Port::hold();
    let port = held.number();
    let servers = Servers::start(
        1,
        0,
        &format!(
            "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
         metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={port}\n\
         4lw.commands.whitelist=ruok, mntr, conf, dump, wchp, stat, crst, cons"
        ),
    );
    let mut client = Client::connect(servers.port(1));
    client.call(&[create("/e", flags::EPHEMERAL), Request::GetData { path: "/e", watch: true }]);
    let session = format!("{:#x}", client.session.id);
    for (word, expected) in [
        ("ruok", "imok"),
        ("srvr", "Mode: standalone\nNode count: 5\n"),
        ("stat", "Clients:\n /127.0.0.1:"),
        ("mntr", "zk_watch_count\t1\nzk_ephemerals_count\t1\n"),
        ("conf", "tickTime=3000\n"),
        ("dump", &format!("{session}:\n\t/e\n")),
        ("wchp", &format!("/e\n\t{session}\n")),
        ("cons", &format!("recved=3,sid={session})")),
        ("crst", "Connection stats reset.\n"),
        ("cons", &format!("recved=0,sid={session})")),
        ("envi", "envi is not executed because it is not in the whitelist.\n"),
    ] {
        let text = servers.word(1, word);
        assert!(text.contains(expected), "{word}: {text}");
    }
    let page = exchange(port, b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    assert!(page.contains("\nznode_count 5\n") && page.contains("{state=\"standalone\"} 1\n"), "{page}");
}
