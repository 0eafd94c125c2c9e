//! Limits, malformed requests, and the memory and allocations of common cases.

use ottla_zk_protocol::{Batch, Credentials, Decode, ErrorCode, OpCode, Request, ResponseHeader};
use ottla_znodes::{Config, ConnectionId, Flow, Tree};

use crate::server::{Server, config, create, encoded};

/// The connection of a server's first client.
const FIRST: ConnectionId = ConnectionId(0);

#[test]
fn watches_above_a_limit_fail_until_others_are_released() {
    let limits = Config { watch_bytes_per_connection_max: 500, watch_bytes_max: 700, ..config() };
    let server = Server::new(limits, Tree::new());
    let (mut first, mut second) = (server.client(), server.client());
    let watch = |path| Request::Exists { path, watch: true };
    let (set, full) = (Err(ErrorCode::NO_NODE), Err(ErrorCode::QUOTA_EXCEEDED));
    for (path, expected) in [("/a", &set), ("/b", &set), ("/c", &full), ("/a", &set)] {
        assert_eq!(&first.call(&watch(path)).unwrap().1, expected, "{path}");
    }
    assert_eq!(second.call(&watch("/c")).unwrap().1, set);
    assert_eq!(second.call(&watch("/d")).unwrap().1, full);
    second.expect(&create("/a", 0)).unwrap();
    assert_eq!(second.call(&watch("/d")).unwrap().1, set);
    let (one, two) = (first.session.id, second.session.id);
    assert!(server.0.borrow().database.watches().eq([(one, "/b"), (two, "/c"), (two, "/d")]));

    let restore = Request::SetWatches { zxid: 0, data: vec![], exist: vec!["/e"], child: vec![] };
    assert!(first.call(&restore).is_err(), "the connection is closed without a response");
    assert_eq!(server.0.borrow().database.watch_count(), 2);
}

#[test]
fn multi_read_fails_if_its_response_is_too_long() {
    let server = Server::empty();
    let mut client = server.client();
    client.expect(&Request::SetData { path: "/", data: Some(&vec![0; 1_000_000]), version: -1 }).unwrap();
    let requests = Batch(vec![Request::GetData { path: "/", watch: false }; 10_000]);
    assert_eq!(client.call(&Request::MultiRead { requests }).unwrap().1, Err(ErrorCode::QUOTA_EXCEEDED));
}

#[test]
fn bad_requests_are_not_logged_and_close_the_connection_where_apache_zookeeper_does() {
    let auth = |scheme, secret| encoded(&(1, OpCode::AUTH, Request::Auth { kind: 0, scheme, secret }));
    let long_name = [b'a'; 5000];
    for (body, error, closes) in [
        (vec![0; 7], None, true),
        (encoded(&(1, OpCode::CREATE, "/a")), Some(ErrorCode::MARSHALLING_ERROR), false),
        (encoded(&(1, OpCode::MULTI, (77, false, -1))), Some(ErrorCode::MARSHALLING_ERROR), false),
        (encoded(&(1, OpCode::ADD_WATCH, "/", 2)), Some(ErrorCode::MARSHALLING_ERROR), false),
        (encoded(&(1, OpCode::DELETE_CONTAINER, "/a")), Some(ErrorCode::UNIMPLEMENTED), true),
        (encoded(&(1, OpCode::SASL, "")), Some(ErrorCode::AUTH_FAILED), true),
        (auth("x509", Credentials(b"")), Some(ErrorCode::AUTH_FAILED), true),
        (auth("digest", Credentials(&long_name)), Some(ErrorCode::AUTH_FAILED), true),
    ] {
        let server = Server::empty();
        let _client = server.client();
        let (database, mut out) = (&mut server.0.borrow_mut().database, Vec::new());
        assert!(!database.prepare(FIRST, &body, &mut out));
        assert_eq!(database.read(FIRST, &body, &mut out) != Flow::Continue, closes, "{error:?}");
        let response = <(i32, ResponseHeader)>::decode(&mut &out[..]).ok();
        assert_eq!(response.map(|(_, header)| header.error), error);
    }
}

#[test]
fn reads_allocate_nothing_and_set_data_allocates_once() {
    let server = Server::empty();
    let _client = server.client();
    let (database, mut out) = (&mut server.0.borrow_mut().database, Vec::with_capacity(1000));
    let (path, watch) = ("/zookeeper", false);
    for request in [Request::GetData { path, watch }, Request::GetChildren2 { path, watch }] {
        let body = encoded(&(1, request.op(), request));
        let used =
            allocation_counter::measure(|| assert_eq!(database.read(FIRST, &body, &mut out), Flow::Continue));
        assert_eq!(used.count_total, 0);
    }
    let body = encoded(&(1, OpCode::SET_DATA, Request::SetData { path, data: Some(b"x"), version: -1 }));
    let mut write = |zxid| {
        out.clear();
        assert!(database.prepare(FIRST, &body, &mut out));
        database.apply(zxid, 1, &out, |_, _| {}).unwrap();
    };
    write(10);
    assert_eq!(allocation_counter::measure(|| write(11)).count_total, 1);
}

#[test]
fn znode_takes_at_most_160_bytes_besides_its_path_and_data() {
    let server = Server::empty();
    let mut client = server.client();
    let used = allocation_counter::measure(|| {
        let request = Request::Multi { requests: Batch(vec![create("/", 2); 100]) };
        (0..40).for_each(|_| drop(client.expect(&request).unwrap()));
        server.0.borrow_mut().log = Vec::new();
    });
    let counters = server.tree(Tree::counters);
    assert_eq!(counters.znodes, 4004);
    let overhead = (used.bytes_current as usize - counters.data_bytes) / counters.znodes;
    assert!(overhead <= 160, "{overhead} bytes");
}
