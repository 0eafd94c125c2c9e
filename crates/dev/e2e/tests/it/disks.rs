//! Nodes whose disks run full, or whose consumers stall while they have few file descriptors.

use std::fs::{self, File};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use ottla_e2e::batch::Batch;
use ottla_e2e::cluster::{Cluster, Shape, TIMEOUT, eventually_within, pause};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{Implementation, Node, Roles};
use ottla_e2e::wire::{self, Body, Connection, Cursor, Header, framed, request};
use ottla_e2e::{artifacts, process};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("full_tmpfs", || full_disk(Disk::Memory(16))),
    ("full_ext4", || full_disk(Disk::Loop(32))),
    ("full_inodes", full_inodes),
    ("full_replica", || full_replica(Implementation::Ottla)),
    ("full_replica_under_apache", || full_replica(Implementation::Apache)),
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

/// Without inodes, only writes that need a new segment fail, one error says why, and the node can restart.
fn full_inodes() -> Result<()> {
    let config = "offsets.topic.num.partitions=1\nlog.retention.ms=-1";
    let mut node = Node::formatted_on(Disk::Loop(32), Implementation::Ottla, config, &[])?;
    node.launch()?;
    let outcome = use_up_inodes(&mut node);
    node.explained(outcome)
}

fn use_up_inodes(node: &mut Node) -> Result<()> {
    wire::await_coordinators(node.address())?;
    let mut connection = node.connect(TIMEOUT)?;
    connection.create_topic(KEPT, 1, &[])?;
    connection.create_topic("rolling", 1, &[("segment.bytes", "1048576")])?;
    node.disk()?.use_up_inodes()?;
    while produce(&mut connection, "rolling", 0, 600_000)? == 0 {}
    for count in 1..=20 {
        ensure!(
            produce(&mut connection, "rolling", 0, 600_000)? == KAFKA_STORAGE_ERROR,
            "a segment was created"
        );
        ensure!(produce(&mut connection, KEPT, 0, 10_000)? == 0, "a write to an existing segment fails");
        consume(&mut connection, count)?;
    }
    let log = node.logged();
    let errors: Vec<_> = log.lines().filter(|line| line.contains("ERROR")).collect();
    ensure!(matches!(errors[..], [error] if error.contains("no free inodes")), "the errors are {errors:?}");
    node.kill()?;
    let files = node.disk()?.use_up_inodes()?;
    node.launch()?;
    wire::await_coordinators(node.address())?;
    let mut connection = node.connect(TIMEOUT)?;
    consume(&mut connection, 20)?;
    fs::remove_dir_all(files)?;
    eventually_within(TIMEOUT, || {
        ensure!(produce(&mut connection, "rolling", 0, 600_000)? == 0, "no segment is created");
        Ok(())
    })
}

/// A broker with a full disk leaves every ISR, and returns when records are deleted. If all disks are full, every
/// partition keeps a leader. The lag check is too slow to have any part in that.
fn full_replica(controller: Implementation) -> Result<()> {
    let mut members = vec![(Implementation::Ottla, Roles::Broker); 3];
    members.push((controller, Roles::Controller));
    let extra = "min.insync.replicas=2\nreplica.lag.time.max.ms=600000\nlog.retention.ms=-1\n".to_owned();
    let mut cluster = Cluster::start(&Shape { members, extra, disk: Disk::Memory(64), ..Shape::of(&[]) })?;
    let outcome = fill_replicas(&mut cluster);
    cluster.explained(outcome)
}

fn fill_replicas(cluster: &mut Cluster) -> Result<()> {
    let leader = |cluster: &mut Cluster, partition| {
        let id = cluster.leader(KEPT, partition)?;
        cluster.node(id).connect(TIMEOUT)
    };
    let write = |cluster: &mut Cluster, partition| {
        eventually_within(TIMEOUT, || {
            match produce(&mut leader(cluster, partition)?, KEPT, partition, 500_000)? {
                0 => Ok(()),
                error => bail!("writes to partition {partition} fail with error {error}"),
            }
        })
    };
    cluster.create_topic(KEPT, 3, 3)?;
    (0..20).try_for_each(|_| write(cluster, 0))?;
    write(cluster, 1)?;
    (1..=3).try_for_each(|id| cluster.node(id).disk()?.fill())?;
    eventually_within(TIMEOUT, || {
        let has_noticed = |id| cluster.node(id).logged().contains("is full");
        ensure!((1..=3).all(has_noticed), "not every broker has found its disk full");
        Ok(())
    })?;
    // This spans several of the checks in which replicas withdraw.
    let until = Instant::now() + Duration::from_secs(5);
    while Instant::now() < until {
        ensure!(produce(&mut leader(cluster, 1)?, KEPT, 1, 500_000)? != 0, "a full disk accepts a write");
        pause();
    }
    let (error, batches) = leader(cluster, 1)?.fetch(KEPT, 1, 0)?;
    ensure!(error == 0 && !batches.is_empty(), "a fetch from full disks fails with error {error}");
    (1..=3).try_for_each(|id| cluster.node(id).disk()?.free())?;
    (0..3).try_for_each(|partition| write(cluster, partition))?;
    cluster.await_in_sync()?;

    cluster.node(1).disk()?.fill()?;
    (0..3).try_for_each(|partition| write(cluster, partition))?;
    eventually_within(TIMEOUT, || {
        let metadata = cluster.metadata()?;
        ensure!(metadata.brokers.contains_key(&1), "the full broker is fenced");
        ensure!(metadata.partitions.values().all(|it| !it.isr.contains(&1)), "the full broker is in an ISR");
        Ok(())
    })?;
    ensure!(delete_records(&mut leader(cluster, 0)?, KEPT)? == 0, "the full replica deletes no records");
    cluster.await_in_sync()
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
    // Files with unsynced writes stay open, and may borrow descriptors for that.
    connection.create_topic("wide", PARTITIONS, &[("flush.ms", "1")])?;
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
    eventually_within(TIMEOUT, || {
        let open_files = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
        ensure!(open_files < 400, "the node has {open_files} open files");
        Ok(())
    })?;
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
