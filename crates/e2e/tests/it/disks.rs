//! One node whose disk runs full, or whose consumers stall while it has few file descriptors.

use std::fs::{self, File};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use ottla_e2e::batch::Batch;
use ottla_e2e::cluster::{TIMEOUT, pause};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::wire::{self, Body, Connection, Cursor, Header, framed, request};
use ottla_e2e::{artifacts, process};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("full_tmpfs", || full_disk(Disk::Memory(16))),
    ("full_ext4", || full_disk(Disk::Loop(32))),
    ("stalled_consumers", stalled_consumers),
];

const KAFKA_STORAGE_ERROR: i16 = 56;
const KEPT: &str = "kept";

/// Sends a request that names one partition of one topic. Returns the response from the end of that partition's index.
fn call(
    connection: &mut Connection,
    (key, version): (i16, i16),
    skipped: usize,
    body: Body,
) -> Result<Vec<u8>> {
    let response = connection.query(&request(key, version, 1, Header::Plain, body))?;
    let mut cursor = Cursor(&response[skipped..]);
    let (_topics, _name, _partitions, _index) =
        (cursor.i32()?, cursor.string()?, cursor.i32()?, cursor.i32()?);
    Ok(cursor.0.to_vec())
}

/// Produces one record of `size` bytes and returns the error code.
fn produce(connection: &mut Connection, topic: &str, partition: i32, size: usize) -> Result<i16> {
    let batch = Batch::of(&[&vec![b'x'; size]]).encode();
    let body = Body::new().i16(-1).i16(-1).i32(5000).i32(1).string(topic).i32(1).i32(partition).bytes(&batch);
    Cursor(&call(connection, (0, 4), 0, body)?).i16()
}

/// Produces until the node accepts a record.
fn await_write(connection: &mut Connection, topic: &str) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match produce(connection, topic, 0, 10_000)? {
            0 => return Ok(()),
            error => ensure!(Instant::now() < deadline, "writes to {topic} still fail with error {error}"),
        }
        pause();
    }
}

/// Produces until the disk is full, and gives the remaining space to another program.
fn fill(node: &Node, connection: &mut Connection, topic: &str) -> Result<()> {
    loop {
        match produce(connection, topic, 0, 200_000)? {
            0 => {}
            KAFKA_STORAGE_ERROR => return node.disk()?.fill(),
            error => bail!("a write to {topic} fails with error {error}"),
        }
    }
}

/// Checks that the topic [`KEPT`] has `count` records, and that a group can commit their end offset.
fn consume(connection: &mut Connection, count: i64) -> Result<()> {
    let (error, batches) = connection.fetch(KEPT, 0, 0)?;
    let expected = count as usize * Batch::of(&[&[b'x'; 10_000]]).encode().len();
    ensure!((error, batches.len()) == (0, expected), "error {error}, {} of {expected} bytes", batches.len());
    let commit = Body::new().string("group").i32(-1).string("").i64(-1);
    let commit = commit.i32(1).string(KEPT).i32(1).i32(0).i64(count).string("");
    let error = Cursor(&call(connection, (8, 2), 0, commit)?).i16()?;
    ensure!(error == 0, "a commit fails with error {error}");
    Ok(())
}

fn delete_records(connection: &mut Connection, topic: &str) -> Result<i16> {
    let body = Body::new().i32(1).string(topic).i32(1).i32(0).i64(-1).i32(5000);
    Cursor(&call(connection, (21, 0), 4, body)?[8..]).i16()
}

fn lower_retention(connection: &mut Connection, topic: &str) -> Result<i16> {
    let body =
        Body::new().i32(1).i8(2).string(topic).i32(1).string("retention.bytes").i8(0).string("0").i8(0);
    Cursor(&connection.query(&request(44, 0, 1, Header::Plain, body))?[8..]).i16()
}

fn delete_topic(connection: &mut Connection, topic: &str) -> Result<i16> {
    let response =
        connection.query(&request(20, 1, 1, Header::Plain, Body::new().i32(1).string(topic).i32(5000)))?;
    Cursor(&response[response.len() - 2..]).i16()
}

/// A full disk rejects writes and nothing else. Each way to free space works, also after a restart on the full disk.
fn full_disk(disk: Disk) -> Result<()> {
    let config = "offsets.topic.num.partitions=1\nlog.retention.ms=-1";
    let mut node = Node::formatted_on(disk, Implementation::Ottla, config, &[])?;
    node.launch()?;
    let outcome = fill_and_free(&mut node);
    outcome.map_err(|error| error.context(format!("the node's log:\n{}", node.log_tail())))
}

fn fill_and_free(node: &mut Node) -> Result<()> {
    let connect = |node: &Node| {
        wire::await_coordinators(node.address())?;
        Connection::open(node.address(), TIMEOUT)
    };
    let mut connection = connect(node)?;
    connection.create_topic(KEPT, 1, &[])?;
    await_write(&mut connection, KEPT)?;
    let mut count = 1;
    type Remedy = fn(&mut Connection, &str) -> Result<i16>;
    type Stop = fn(&mut Node) -> Result<()>;
    let remedies: [(&str, Remedy, Option<Stop>); 4] = [
        ("records", delete_records, None),
        ("retention", lower_retention, None),
        ("stopped", delete_topic, Some(|node| node.stop().map(drop))),
        ("killed", delete_topic, Some(Node::kill)),
    ];
    for (topic, remedy, stop) in remedies {
        connection.create_topic(topic, 1, &[])?;
        fill(node, &mut connection, topic)?;
        if let Some(stop) = stop {
            stop(node)?;
            node.disk()?.fill()?;
            node.launch()?;
            connection = connect(node)?;
        }
        let error = produce(&mut connection, KEPT, 0, 10_000)?;
        ensure!(error == KAFKA_STORAGE_ERROR, "{topic}: a write to the full disk ends with error {error}");
        consume(&mut connection, count)?;
        let error = remedy(&mut connection, topic)?;
        ensure!(error == 0, "{topic}: freeing space fails with error {error}");
        await_write(&mut connection, KEPT)?;
        count += 1;
    }
    // The reserve is too small for all these partitions, so the last ones are created when there is space.
    node.disk()?.fill()?;
    connection.request_topic("late", 300, 1, &[])?;
    node.disk()?.free()?;
    delete_topic(&mut connection, "retention")?;
    await_write(&mut connection, "late")?;
    let deadline = Instant::now() + TIMEOUT;
    while produce(&mut connection, "late", 299, 10)? != 0 {
        ensure!(Instant::now() < deadline, "a partition that was created on the full disk accepts no writes");
        pause();
    }
    consume(&mut connection, count)?;
    node.stop().map(drop)
}

/// Forty consumers fetch more partitions than the node has descriptors, and never read their responses.
fn stalled_consumers() -> Result<()> {
    let node = Node::formatted(Implementation::Ottla, "", &[])?;
    let mut command = process::bound("prlimit");
    command.args(["--nofile=1024", "--"]).arg(artifacts::ottla_binary()?);
    command.arg("server").arg(node.properties()).stderr(File::create(node.log_file())?);
    let mut child = process::spawn(command)?;
    let outcome = stall(&node, child.id());
    child.kill()?;
    child.wait()?;
    outcome.map_err(|error| error.context(format!("the node's log:\n{}", node.log_tail())))
}

fn stall(node: &Node, pid: u32) -> Result<()> {
    const PARTITIONS: i32 = 1200;
    const RECORD_BYTES: usize = 20_000;
    let deadline = Instant::now() + TIMEOUT;
    while !node.responds() {
        ensure!(Instant::now() < deadline, "the node does not start");
        pause();
    }
    let connect = || Connection::open(node.address(), Duration::from_secs(120));
    let mut connection = connect()?;
    connection.create_topic("wide", PARTITIONS, &[])?;
    for partition in 0..PARTITIONS {
        ensure!(
            produce(&mut connection, "wide", partition, RECORD_BYTES)? == 0,
            "cannot write to {partition}"
        );
    }
    let body = Body::new().i32(-1).i32(0).i32(1).i32(50 << 20).i8(0).i32(1).string("wide").i32(PARTITIONS);
    let body = (0..PARTITIONS).fold(body, |body, partition| body.i32(partition).i64(0).i32(1 << 20));
    let fetch = request(1, 4, 1, Header::Plain, body);
    let mut stalled = Vec::new();
    for _ in 0..40 {
        let mut consumer = connect()?;
        consumer.send(&framed(&fetch));
        // The response has begun, and is larger than the socket's buffers.
        consumer.stream.peek(&mut [0])?;
        stalled.push(consumer);
    }
    let open_files = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    ensure!(open_files < 400, "the node has {open_files} open files");
    connection.create_topic("later", 1, &[])?;
    await_write(&mut connection, "later")?;
    // A response with an error for any partition would be shorter.
    let complete = PARTITIONS as usize * RECORD_BYTES;
    let expected = connection.query(&fetch)?;
    ensure!(expected.len() > complete + 90 * PARTITIONS as usize, "a fetch returns {} bytes", expected.len());
    match stalled[0].read() {
        wire::Reply::Frame(frame) => {
            ensure!(frame.ends_with(&expected), "a stalled consumer gets other bytes")
        }
        other => bail!("a stalled consumer that resumes gets {other:?}"),
    }
    Ok(())
}
