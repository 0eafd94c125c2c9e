//! Members of groups on raw frames, which take each step when a test says so. Their topic is `t`.

use anyhow::{Result, ensure};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::node::Node;
use ottla_e2e::wire::{Body, Cursor, Header, request};

use crate::transactions::observer::eventually;

pub const TOPIC: &str = "t";
const SESSION_MS: i32 = 300_000;
/// The errors of a coordinator that has not loaded its groups.
const LOADING: [i16; 3] = [14, 15, 16];

/// Sends a request until the coordinator has loaded. `error_at` is the position of the response's error code.
fn call(node: &Node, frame: &[u8], error_at: impl Fn(&[u8]) -> usize) -> Result<(i16, Vec<u8>)> {
    eventually(|| {
        let response = node.connect(TIMEOUT)?.query(frame)?;
        let error = Cursor(&response[error_at(&response)..]).i16()?;
        ensure!(!LOADING.contains(&error), "the coordinator returns error {error}");
        Ok((error, response))
    })
}

fn last_field(response: &[u8]) -> usize {
    response.len() - 2
}

/// A member of either protocol. One without an id stands for a client outside the group.
pub struct Member {
    group: &'static str,
    id: String,
    epoch: i32,
}

impl Member {
    pub fn new(group: &'static str) -> Self {
        Self { group, id: String::new(), epoch: -1 }
    }

    /// Joins a classic group as its only member, and assigns itself these partitions. Returns how many it gets.
    pub fn rebalance(&mut self, node: &Node, partitions: &[i32]) -> Result<i32> {
        let subscription = Body::new().i16(0).i32(1).string(TOPIC).i32(-1);
        let join = Body::new().string(self.group).i32(SESSION_MS).i32(SESSION_MS).string(&self.id);
        let join = join.string("consumer").i32(1).string("range").bytes(&subscription.0);
        let (error, response) = call(node, &request(11, 2, 1, Header::Plain, join), |_| 4)?;
        ensure!(error == 0, "JoinGroup: error {error}");
        let mut fields = Cursor(&response[6..]);
        self.epoch = fields.i32()?;
        (_, _, self.id) = (fields.string()?, fields.string()?, fields.string()?);

        let assignment = Body::new().i16(0).i32(1).string(TOPIC).i32(partitions.len() as i32);
        let assignment = partitions.iter().fold(assignment, |body, partition| body.i32(*partition)).i32(-1);
        let sync = self.identify().i32(1).string(&self.id).bytes(&assignment.0);
        let (error, response) = call(node, &request(14, 1, 1, Header::Plain, sync), |_| 4)?;
        ensure!(error == 0, "SyncGroup: error {error}");
        let mut assigned = Cursor(&Cursor(&response[6..]).bytes()?[2..]);
        if assigned.i32()? == 0 { Ok(0) } else { assigned.string().and_then(|_| assigned.i32()) }
    }

    fn identify(&self) -> Body {
        Body::new().string(self.group).i32(self.epoch).string(&self.id)
    }

    /// Returns the error code of a classic heartbeat.
    pub fn heartbeat(&self, node: &Node) -> Result<i16> {
        Ok(call(node, &request(12, 1, 1, Header::Plain, self.identify()), last_field)?.0)
    }

    /// Sends a heartbeat of the consumer protocol, which owns nothing. The first one joins. Returns the member epoch.
    pub fn beat(&mut self, node: &Node, id: &str) -> Result<i32> {
        (self.id, self.epoch) = (id.to_owned(), self.epoch.max(0));
        let body =
            Body::new().compact(self.group).compact(id).i32(self.epoch).varint(0).varint(0).i32(SESSION_MS);
        let body = body.varint(2).compact(TOPIC).varint(0).compact("range").varint(1).varint(0);
        let (error, response) = call(node, &request(68, 1, 1, Header::Flexible, body), |_| 5)?;
        ensure!(error == 0, "ConsumerGroupHeartbeat: error {error}");
        let mut fields = Cursor(&response[7..]);
        (_, _, self.epoch) = (fields.short()?, fields.short()?, fields.i32()?);
        Ok(self.epoch)
    }

    /// Returns the error code of a commit in this version, which is 8 or 9.
    pub fn commit(&self, node: &Node, version: i16, partition: i32, offset: i64) -> Result<i16> {
        let body = Body::new().compact(self.group).i32(self.epoch).compact(&self.id).varint(0);
        let body = body.varint(2).compact(TOPIC).varint(2).i32(partition).i64(offset).i32(-1).compact("");
        let frame = request(8, version, 1, Header::Flexible, body.raw(&[0; 3]));
        Ok(call(node, &frame, |response| response.len() - 5)?.0)
    }

    /// Returns the group's committed offset.
    pub fn committed(&self, node: &Node, partition: i32) -> Result<i64> {
        let body = Body::new().string(self.group).i32(1).string(TOPIC).i32(1).i32(partition);
        let (error, response) = call(node, &request(9, 2, 1, Header::Plain, body), last_field)?;
        ensure!(error == 0, "OffsetFetch: error {error}");
        Cursor(&response[4 + 2 + TOPIC.len() + 4 + 4..]).i64()
    }
}
