//! Groups whose members are this client, kafka-clients and librdkafka.

use std::collections::BTreeSet;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Admin, Consumer, Producer};
use ottla_client::model::{Offset, TopicPartition};
use ottla_client::{ClientConfig, Record};
use ottla_e2e::node::Node;

use super::rebalances::CallbackLog;
use super::{LIMIT, java, librdkafka, of, topic};

const PARTITIONS: i32 = 6;
const RECORDS: i32 = 300;
/// The end offset of each partition: after its records and an end marker. A member that gets a partition which others
/// have read completely sees none of them.
const END: i64 = (RECORDS / PARTITIONS) as i64 + 1;

/// The assignors and the clients that implement them. librdkafka has no sticky assignor for the eager protocol.
const ASSIGNORS: [(&str, &[&str]); 4] = [
    ("range", &["ottla-client", "kafka-clients", "librdkafka"]),
    ("roundrobin", &["ottla-client", "kafka-clients", "librdkafka"]),
    ("sticky", &["ottla-client", "kafka-clients"]),
    ("cooperative-sticky", &["ottla-client", "librdkafka", "kafka-clients"]),
];

/// Each assignor shares the partitions evenly among the clients that know it, in a group that this client leads and in
/// one that the last of the others leads, and every record is read once.
pub fn assignors(node: &Node) -> Result<()> {
    for (assignor, clients) in ASSIGNORS {
        for leader in [clients[0], clients[clients.len() - 1]] {
            share(node, assignor, clients, leader)
                .with_context(|| format!("group with assignor {assignor}, led by {leader}"))?;
        }
    }
    Ok(())
}

fn share(node: &Node, assignor: &str, clients: &[&str], leader: &str) -> Result<()> {
    let (name, bootstrap) = (format!("suite-{assignor}-{leader}"), node.bootstrap());
    topic(node, &name, PARTITIONS)?;
    // With committed offsets no member has to reset its position. If a rebalance interrupts such a reset, librdkafka
    // 2.16 repeats it later, even after OffsetFetch has returned an offset, and reads the partition again.
    let start = of(&name, PARTITIONS).into_iter().map(|partition| (partition, Offset(0).into())).collect();
    Admin::new(&ClientConfig::new(&bootstrap))?.commit_offsets(&name, &start)?;
    let arguments = ["member", &bootstrap, &name, &name, assignor, &END.to_string()];
    let member = |client: &str| match client {
        "ottla-client" => our_member(&bootstrap, &name, assignor),
        "kafka-clients" => seen(&java(&arguments)?),
        _ => seen(&librdkafka(&arguments)?),
    };
    let read = std::thread::scope(|scope| {
        // The first member to join becomes the group leader, and remains it when others join.
        let mut members = vec![scope.spawn(|| member(leader))];
        let alone = await_shares(&bootstrap, &name, 1);
        let others = clients.iter().filter(|client| **client != leader);
        members.extend(others.map(|client| scope.spawn(|| member(client))));
        let shared = alone.and_then(|()| await_shares(&bootstrap, &name, clients.len()));
        // Stop the members, whatever the outcome.
        fill(&bootstrap, &name)?;
        let read = members.into_iter().map(|member| member.join().expect("a member does not panic"));
        let read: Vec<Vec<(i32, i64)>> = read.collect::<Result<_>>()?;
        shared?;
        anyhow::Ok(read)
    })?;
    for (member, records) in read.iter().enumerate() {
        ensure!(!records.is_empty(), "member {member} has read nothing");
    }
    let all: Vec<_> = read.iter().flatten().collect();
    let different: BTreeSet<_> = all.iter().collect();
    ensure!(
        all.len() == different.len(),
        "{} records were read, {} of them different; records by partition for each member, leader first: {:?}",
        all.len(),
        different.len(),
        read.iter().map(|records| by_partition(records)).collect::<Vec<_>>()
    );
    ensure!(all.len() == RECORDS as usize, "{} of {RECORDS} records were read", all.len());
    Ok(())
}

fn by_partition(records: &[(i32, i64)]) -> [usize; PARTITIONS as usize] {
    std::array::from_fn(|index| records.iter().filter(|(partition, _)| *partition as usize == index).count())
}

fn seen(lines: &str) -> Result<Vec<(i32, i64)>> {
    let pair = |line: &str| {
        let (partition, offset) =
            line.split_once(' ').with_context(|| format!("cannot parse {line:?} as a record"))?;
        Ok((partition.parse()?, offset.parse()?))
    };
    lines.lines().map(pair).collect()
}

pub fn config(bootstrap: &str, group: &str, assignor: &str) -> Result<ClientConfig> {
    let settings = [
        ("bootstrap.servers", bootstrap),
        ("group.id", group),
        ("auto.offset.reset", "earliest"),
        ("enable.auto.commit", "false"),
        ("session.timeout.ms", "10000"),
        ("heartbeat.interval.ms", "300"),
        ("partition.assignment.strategy", assignor),
    ];
    Ok(ClientConfig::from_pairs(settings)?)
}

/// As the members of the other clients: reads until its partitions are at their end.
fn our_member(bootstrap: &str, topic: &str, assignor: &str) -> Result<Vec<(i32, i64)>> {
    let mut consumer = Consumer::new(&config(bootstrap, topic, assignor)?)?;
    consumer.subscribe([topic])?;
    let mut read = Vec::new();
    let deadline = Instant::now() + LIMIT;
    loop {
        ensure!(
            Instant::now() < deadline,
            "the end markers of {topic} did not arrive; {} records were read",
            read.len()
        );
        for record in &consumer.poll(Duration::from_millis(100))? {
            if record.value() != Some(b"stop") {
                read.push((record.partition(), record.offset().0));
            }
        }
        match consumer.commit() {
            // The rebalance discards the records that were just read. The partition's next owner reads them again.
            Err(error) if error.code().is_some() => {
                eprintln!("e2e: our member cannot commit: {error}");
                continue;
            }
            committed => committed?,
        }
        let assigned: Vec<TopicPartition> = consumer.assignment().into_iter().collect();
        // In a rebalance there may be none, and records left all the same.
        if !assigned.is_empty() && is_at_end(&mut consumer, &assigned)? {
            consumer.close()?;
            return Ok(read);
        }
    }
}

fn is_at_end(consumer: &mut Consumer, assigned: &[TopicPartition]) -> Result<bool> {
    for partition in assigned {
        if consumer.position(partition)?.0 < END {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Waits until so many members have an equal share each.
fn await_shares(bootstrap: &str, group: &str, members: usize) -> Result<()> {
    let admin = Admin::new(&ClientConfig::new(bootstrap))?;
    let deadline = Instant::now() + LIMIT;
    loop {
        let described = admin.describe_group(group);
        if let Ok(described) = &described
            && described.state == "Stable"
            && described.members.len() == members
            && described.members.iter().all(|member| member.partitions.len() == PARTITIONS as usize / members)
        {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the assignment is not balanced: {described:?}");
        ottla_e2e::cluster::pause();
    }
}

fn fill(bootstrap: &str, topic: &str) -> Result<()> {
    let producer = Producer::new(&ClientConfig::new(bootstrap))?;
    for i in 0..RECORDS {
        producer.send(Record::to(topic).value("v").partition(i % PARTITIONS))?;
    }
    // A member that finishes early must not disturb those that are still reading.
    producer.flush()?;
    for partition in 0..PARTITIONS {
        producer.send(Record::to(topic).value("stop").partition(partition))?;
    }
    producer.close(Duration::from_secs(20))?;
    Ok(())
}

/// A static member that comes back within its session gets what it had, and the other hears nothing of it.
pub fn static_membership(node: &Node) -> Result<()> {
    topic(node, "suite-static", 4)?;
    let member = |instance: &str| {
        let config =
            config(&node.bootstrap(), "suite-static", "range")?.with("group.instance.id", instance)?;
        let mut consumer = Consumer::new(&config)?;
        consumer.subscribe(["suite-static"])?;
        anyhow::Ok(consumer)
    };
    let (sender, receiver) = channel();
    let (mut first, mut second) = (member("one")?, member("two")?);
    first.set_listener(CallbackLog(sender));
    let deadline = Instant::now() + LIMIT;
    while first.assignment().len() != 2 || second.assignment().len() != 2 {
        ensure!(Instant::now() < deadline, "the assignment is not balanced");
        first.poll(Duration::from_millis(50))?;
        second.poll(Duration::from_millis(50))?;
    }
    while receiver.try_recv().is_ok() {}
    let had = second.assignment();
    second.close()?;
    let mut second = member("two")?;
    while second.assignment().is_empty() {
        ensure!(Instant::now() < deadline, "the restarted member got no partitions");
        first.poll(Duration::from_millis(50))?;
        second.poll(Duration::from_millis(50))?;
    }
    ensure!(second.assignment() == had, "{:?} instead of {had:?}", second.assignment());
    let callbacks: Vec<_> = receiver.try_iter().collect();
    ensure!(callbacks.is_empty(), "the other member's rebalance callbacks were {callbacks:?}");
    let all: BTreeSet<_> = first.assignment().union(&had).cloned().collect();
    ensure!(all == of("suite-static", 4).into_iter().collect(), "not all partitions have a member: {all:?}");
    Ok(())
}
