//! The worker on Ottla's client. The test binary runs it in a process of its own, so that it can be killed.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ottla_client::blocking::{Consumer, Producer};
use ottla_client::consumer::Committed;
use ottla_client::model::{Offset, TopicPartition};
use ottla_client::{ClientConfig, Receipt, Record};

/// The first argument that makes the test binary a worker. The second is the bootstrap servers.
pub const OPTION: &str = "--transactional-worker";

/// Runs the commands on stdin.
pub fn serve(bootstrap: &str) {
    let mut clients = Clients {
        config: ClientConfig::new(bootstrap),
        producers: BTreeMap::new(),
        consumers: BTreeMap::new(),
    };
    for line in std::io::stdin().lines().map_while(Result::ok) {
        match clients.run(&line.split(' ').collect::<Vec<_>>()) {
            Ok(results) => println!("ok {}", results.join(" ")),
            Err(error) => println!("error {}", format!("{error:#}").replace('\n', " ")),
        }
    }
}

struct Clients {
    config: ClientConfig,
    /// Each producer, with the receipts of its current transaction.
    producers: BTreeMap<String, (Producer, Vec<Receipt>)>,
    consumers: BTreeMap<String, Consumer>,
}

impl Clients {
    fn run(&mut self, words: &[&str]) -> Result<Vec<String>> {
        match *words {
            ["init", name, id, timeout_ms] => {
                let config = self.config.clone().with("transactional.id", id)?;
                let producer = Producer::new(&config.with("transaction.timeout.ms", timeout_ms)?)?;
                producer.init_transactions()?;
                self.producers.insert(name.into(), (producer, Vec::new()));
            }
            ["begin", name] => {
                let (producer, receipts) = self.producer(name)?;
                producer.begin_transaction()?;
                receipts.clear();
            }
            ["send", name, topic, ref records @ ..] => {
                let (producer, receipts) = self.producer(name)?;
                for record in records {
                    let (partition, value) = record.split_once(':').context("expected PARTITION:VALUE")?;
                    receipts
                        .push(producer.send(Record::to(topic).partition(partition.parse()?).value(value))?);
                }
            }
            ["flush", name] => {
                let (producer, receipts) = self.producer(name)?;
                producer.flush()?;
                receipts.drain(..).try_for_each(|receipt| receipt.wait().map(drop))?;
            }
            ["offsets", name, group, topic, ref positions @ ..] => {
                let mut offsets = BTreeMap::new();
                for position in positions {
                    let (partition, offset) =
                        position.split_once(':').context("expected PARTITION:OFFSET")?;
                    let committed = Committed::from(Offset(offset.parse()?));
                    offsets.insert(TopicPartition::new(topic, partition.parse()?), committed);
                }
                let metadata = self.consumer(group)?.group_metadata()?;
                self.producer(name)?.0.send_offsets_to_transaction(&offsets, &metadata)?;
            }
            ["commit", name] => self.producer(name)?.0.commit_transaction()?,
            ["abort", name] => self.producer(name)?.0.abort_transaction()?,
            ["subscribe", group, topic] => self.consumer(group)?.subscribe([topic])?,
            ["poll", group] => {
                let records = self.consumer(group)?.poll(Duration::from_millis(200))?;
                let results = records.iter().map(|record| {
                    let value = String::from_utf8_lossy(record.value().unwrap_or_default());
                    format!("{}:{}:{value}", record.partition(), record.offset().0)
                });
                return Ok(results.collect());
            }
            ["rewind", group, ..] => self.consumer(group)?.seek_to_committed(),
            _ => bail!("unknown command {words:?}"),
        }
        Ok(Vec::new())
    }

    fn producer(&mut self, name: &str) -> Result<&mut (Producer, Vec<Receipt>)> {
        self.producers.get_mut(name).with_context(|| format!("unknown producer {name}"))
    }

    fn consumer(&mut self, group: &str) -> Result<&mut Consumer> {
        let entry = match self.consumers.entry(group.into()) {
            Entry::Occupied(entry) => return Ok(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        let mut config = self.config.clone();
        for (name, value) in [
            ("group.id", group),
            ("isolation.level", "read_committed"),
            ("enable.auto.commit", "false"),
            ("auto.offset.reset", "earliest"),
            ("fetch.max.wait.ms", "100"),
            ("session.timeout.ms", "6000"),
            ("heartbeat.interval.ms", "500"),
        ] {
            config.set(name, value)?;
        }
        Ok(entry.insert(Consumer::new(&config)?))
    }
}
