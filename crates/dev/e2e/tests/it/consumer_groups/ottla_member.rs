//! The member on Ottla's client. The test binary runs it in a process of its own, so that it can be killed.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use ottla_client::ClientConfig;
use ottla_client::blocking::Consumer;
use ottla_client::consumer::{Committed, Rebalance, RebalanceListener};
use ottla_client::model::{Offset, TopicPartition};

/// The first argument that makes the test binary a member. `clients/groups/README.md` describes the others.
pub const OPTION: &str = "--group-member";

/// Consumes until stdin ends.
pub fn run(arguments: &[String]) -> Result<()> {
    let [bootstrap, group, topic, name, protocol] = arguments else {
        bail!("expected BOOTSTRAP GROUP TOPIC NAME PROTOCOL");
    };
    let mut config = ClientConfig::new(bootstrap);
    config.set("group.id", group)?.set("client.id", name)?.set("group.protocol", protocol)?;
    config.set("enable.auto.commit", "false")?.set("auto.offset.reset", "earliest")?;
    if protocol == "classic" {
        config.set("heartbeat.interval.ms", 300)?;
    }
    let member = Member { name: name.clone(), pending: Arc::default() };
    let mut consumer = Consumer::new(&config)?;
    consumer.set_listener(member.clone());
    consumer.subscribe([topic.as_str()])?;
    let input = thread::spawn(|| io::stdin().lines().count());
    while !input.is_finished() {
        if let Err(error) = member.poll_and_commit(&mut consumer) {
            member.print(&format!("error {error}"));
        }
    }
    Ok(consumer.close()?)
}

#[derive(Clone)]
struct Member {
    name: String,
    /// The offsets after the records that were read and are not committed yet.
    pending: Arc<Mutex<BTreeMap<TopicPartition, Committed>>>,
}

impl Member {
    fn poll_and_commit(&self, consumer: &mut Consumer) -> Result<()> {
        for record in &consumer.poll(Duration::from_millis(200))? {
            let partition = TopicPartition::new(record.topic(), record.partition());
            let (offset, value) = (record.offset().0, record.value().unwrap_or_default().escape_ascii());
            self.print(&format!("read {} {offset} {value}", format(&partition)));
            self.pending().insert(partition, Offset(offset + 1).into());
        }
        let offsets = self.pending().clone();
        if !offsets.is_empty() {
            consumer.commit_offsets(offsets.clone())?;
        }
        for (partition, committed) in offsets {
            self.print(&format!("committed {} {}", format(&partition), committed.offset.0));
            self.pending().remove(&partition);
        }
        Ok(())
    }

    fn report(&self, event: &str, partitions: &[TopicPartition]) {
        self.print(&format!("{event} {}", partitions.iter().map(format).collect::<Vec<_>>().join(" ")));
        self.pending().retain(|partition, _| !partitions.contains(partition));
    }

    fn print(&self, event: &str) {
        io::stdout().write_all(format!("{} {event}\n", self.name).as_bytes()).expect("the test reads events");
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Committed>> {
        self.pending.lock().expect("pending lock")
    }
}

impl RebalanceListener for Member {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.report("assigned", partitions);
    }

    async fn revoked(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.report("revoked", partitions);
    }

    async fn lost(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.report("lost", partitions);
    }
}

fn format(partition: &TopicPartition) -> String {
    format!("{}:{}", partition.topic, partition.partition)
}
