//! Decodes arbitrary bytes as the frames of a ZooKeeper connection, and serves them.
//!
//! No decoder may panic. A request that decodes must survive a round trip, the server's responses must decode, and
//! the resulting tree must equal the one that is loaded from its snapshot.

use ottla_zk_protocol::{
    ConnectRequest, ConnectResponse, Decode, Encode, ErrorCode, FRAME_BYTES_MAX, OpCode, Request,
    RequestHeader, Response, ResponseHeader, WatchEvent, split_frame, xid,
};
use ottla_znodes::{Command, Config, ConnectionId, Database, Flow, Loader, Outcome, Tree};

const CONNECTION: ConnectionId = ConnectionId(0);

pub fn check(mut input: &[u8]) {
    let mut database = Database::new(Config { ttl_nodes: true, ..Config::default() }, Tree::new());
    let mut command = Vec::new();
    Command::Connect { session_id: 0, password: &[0; 16], timeout_ms: 1 }.encode(&mut command);
    let Ok(Outcome::Connected { session, .. }) = database.apply(1, 1, &command, |_, _| {}) else {
        panic!("a new session opens");
    };
    database.open(CONNECTION, session, [127, 0, 0, 1].into());

    while let Ok(Some((body, rest))) = split_frame(input, FRAME_BYTES_MAX) {
        input = rest;
        let (op, zxid, mut out) = (decode(body), database.tree().last_zxid() + 1, Vec::new());
        command.clear();
        if database.prepare(CONNECTION, body, &mut command) {
            match database.apply(zxid, zxid, &command, |_, event| out.extend_from_slice(event)) {
                Ok(Outcome::Response { frame, .. } | Outcome::Closed { frame, .. }) => {
                    out.extend_from_slice(frame)
                }
                other => panic!("a prepared write gives {other:?}"),
            }
        } else if database.read(CONNECTION, body, &mut out) != Flow::Continue {
            break;
        }
        check_output(op.expect("a request without a header closes the connection"), &out);
    }

    database.close(CONNECTION);
    assert_eq!(database.watch_count(), 0);
    assert_survives_snapshot(database.tree());
}

/// Asserts that `tree` equals the one that is loaded from its snapshot.
pub fn assert_survives_snapshot(tree: &Tree) {
    let mut loader = Loader::new();
    tree.snapshot().for_each(|chunk| loader.push(&chunk).expect("a chunk loads"));
    assert_eq!(&loader.finish().expect("a snapshot loads"), tree);
}

/// Runs every decoder on `body`, and returns the type in its request header.
fn decode(mut body: &[u8]) -> Option<OpCode> {
    let _ = (ConnectRequest::decode(&mut { body }), ConnectResponse::decode(&mut { body }));
    let RequestHeader { op, .. } = RequestHeader::decode(&mut body).ok()?;
    let _ = Response::decode(op, &mut { body });
    if let Ok(request) = Request::decode(op, &mut body) {
        let mut encoded = Vec::new();
        request.encode(&mut encoded);
        assert_eq!(Request::decode(op, &mut &encoded[..]), Ok(request));
    }
    Some(op)
}

/// Checks that `out` consists of events and then one response.
fn check_output(op: OpCode, out: &[u8]) {
    let (mut body, rest) =
        split_frame(out, usize::MAX).ok().flatten().expect("the output ends with a response");
    let header = ResponseHeader::decode(&mut body).expect("a frame has a header");
    if !rest.is_empty() {
        assert_eq!(header.xid, xid::EVENT);
        WatchEvent::decode(&mut body).expect("an event decodes");
        check_output(op, rest);
    } else if header.error == ErrorCode::OK {
        Response::decode(op, &mut body).expect("a response decodes");
    }
    assert!(body.is_empty(), "a frame for {op} has trailing bytes");
}
