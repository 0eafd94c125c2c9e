//! The steps `transaction` and `hanging`, which leave a transaction open on a single node. No tool can do that.

use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};

use crate::batch::Batch;
use crate::cluster::pause;
use crate::wire::{Body, Connection, Cursor, Header, request};

/// The age of the records, which exceeds the default of `kafka-transactions find-hanging`.
const AGE: Duration = Duration::from_secs(20 * 60);
const TIMEOUT_MS: i32 = 600_000;
const TRANSACTIONAL: i16 = 0x10;
/// The error codes of a coordinator that is being created or loaded.
const NOT_READY: [i16; 3] = [14, 15, 16];

/// Whether the coordinator learns of the transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Coordinated,
    /// The partition is not added to the transaction. This needs `transaction.partition.verification.enable=false`.
    Hanging,
}

/// Writes two records to the topic's first partition in a transaction, with the original protocol.
pub fn open(address: SocketAddr, kind: Kind, id: &str, topic: &str) -> Result<()> {
    let mut connection = Connection::open(address, Duration::from_secs(20))?;
    let deadline = Instant::now() + Duration::from_secs(60);
    // Returns the part of the response that follows the error code at `error_at`.
    let mut call = |key: i16, version: i16, body: Body, error_at: usize| loop {
        let response = connection.query(&request(key, version, 1, Header::Plain, body.clone()))?;
        let mut cursor = Cursor(&response);
        cursor.take(error_at)?;
        let error = cursor.i16()?;
        if error == 0 {
            return Ok(cursor.0.to_vec());
        }
        ensure!(NOT_READY.contains(&error) && Instant::now() < deadline, "API {key} returns error {error}");
        pause();
    };
    let (find_coordinator, init_producer_id, add_partitions, produce) = (10, 22, 24, 0);
    call(find_coordinator, 1, Body::new().string(id).i8(1), 4)?;
    let granted = call(init_producer_id, 1, Body::new().string(id).i32(TIMEOUT_MS), 4)?;
    let mut granted = Cursor(&granted);
    let (producer_id, producer_epoch) = (granted.i64()?, granted.i16()?);
    // One topic with one partition, in requests and responses alike.
    let partition = Body::new().i32(1).string(topic).i32(1).i32(0).0;
    if kind == Kind::Coordinated {
        let body = Body::new().string(id).i64(producer_id).i16(producer_epoch).raw(&partition);
        call(add_partitions, 1, body, 4 + partition.len())?;
    }
    let time = (SystemTime::now() - AGE).duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let batch = Batch {
        attributes: TRANSACTIONAL,
        base_timestamp: time,
        max_timestamp: time,
        producer_id,
        producer_epoch,
        base_sequence: 0,
        ..Batch::of(&[id.as_bytes(), id.as_bytes()])
    };
    let body = Body::new().string(id).i16(-1).i32(10_000).raw(&partition).bytes(&batch.encode());
    call(produce, 7, body, partition.len()).map(drop)
}
