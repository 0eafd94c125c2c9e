//! Decodes arbitrary bytes as the frames between two members of an ensemble, and applies the forwarded records.
//!
//! Messages and replies must survive a round trip. A record that the leader accepts must apply, because every member
//! would otherwise stop at it, and the resulting tree must survive a snapshot.

use ottla_ensemble::peer_protocol::{self, FRAME_BYTES_MAX, PeerMessage};
use ottla_model::NodeId;
use ottla_zk_protocol::split_frame;
use ottla_znodes::{Config, Database, Tree};

use crate::zookeeper::assert_survives_snapshot;

const SENDER: NodeId = NodeId(1);
/// The size of the length that precedes each frame.
const LENGTH_BYTES: usize = 4;

pub fn check(mut input: &[u8]) {
    let mut database = Database::new(Config::default(), Tree::new());
    while let Ok(Some((frame, rest))) = split_frame(input, FRAME_BYTES_MAX) {
        input = rest;
        check_hello_and_reply(frame);
        let Ok(message) = peer_protocol::read_message(SENDER, frame) else { continue };
        let mut out = Vec::new();
        match &message {
            PeerMessage::Quorum(request) => assert!(peer_protocol::write_request(&mut out, request)),
            PeerMessage::Sessions(sessions) => peer_protocol::write_sessions(&mut out, sessions),
            PeerMessage::Forward { epoch, record } => {
                peer_protocol::write_forward(&mut out, *epoch, record);
                if let Some(command) = peer_protocol::read_command(record) {
                    let zxid = database.tree().last_zxid() + 1;
                    database.apply(zxid, zxid, command, |_, _| {}).expect("an accepted record applies");
                }
            }
        }
        assert_eq!(peer_protocol::read_message(SENDER, &out[LENGTH_BYTES..]), Ok(message));
    }
    assert_survives_snapshot(database.tree());
}

fn check_hello_and_reply(frame: &[u8]) {
    if let Some((from, to)) = peer_protocol::read_hello(frame) {
        let mut out = Vec::new();
        peer_protocol::write_hello(&mut out, from, to);
        assert!(frame.starts_with(&out[LENGTH_BYTES..]));
    }
    if let Ok(reply) = peer_protocol::read_reply(frame) {
        let mut out = Vec::new();
        peer_protocol::write_reply(&mut out, &reply);
        assert_eq!(peer_protocol::read_reply(&out[LENGTH_BYTES..]), Ok(reply));
    }
}
