//! One interface to the share consumers of kafka-clients, of librdkafka and of Ottla's client.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ottla_client::model::{Offset, TopicPartition};
use ottla_client::{Acknowledgement, ClientConfig, blocking};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::{artifacts, process};

use crate::transactions::program;
use crate::transactions::worker::{Library, Worker};

/// A record as a poll returns it.
#[derive(Debug)]
pub struct Delivery {
    pub partition: i32,
    pub offset: i64,
    pub count: i16,
    pub value: String,
}

/// For each partition, the confirmation of its acknowledgements or the name of their error.
pub type Confirmations = BTreeMap<i32, Result<(), String>>;

/// A subscribed share consumer.
pub trait ShareConsumer: Send {
    fn poll(&mut self, timeout: Duration) -> Result<Vec<Delivery>>;

    /// Acknowledges the records of the last poll, in their order, and commits.
    fn try_acknowledge(&mut self, acknowledgements: &[Acknowledgement]) -> Result<Confirmations>;

    fn close(self: Box<Self>) -> Result<()>;

    /// Like [`Self::try_acknowledge`], but fails unless partition 0 confirms.
    fn acknowledge(&mut self, acknowledgements: &[Acknowledgement]) -> Result<()> {
        let confirmations = self.try_acknowledge(acknowledgements)?;
        ensure!(confirmations == [(0, Ok(()))].into(), "{acknowledgements:?} returned {confirmations:?}");
        Ok(())
    }

    /// Fails unless the next records have exactly these offsets and delivery counts.
    fn receive(&mut self, expected: &[(i64, i16)]) -> Result<()> {
        let received = offsets_and_counts(&self.poll(TIMEOUT)?);
        ensure!(received == expected, "the offsets and delivery counts are {received:?}, not {expected:?}");
        Ok(())
    }

    /// Accepts records until it has as many as expected. Fails unless they have these offsets and delivery counts.
    fn accept_all(&mut self, expected: &[(i64, i16)]) -> Result<()> {
        let mut received = Vec::new();
        while received.len() < expected.len() {
            let deliveries = self.poll(TIMEOUT)?;
            ensure!(!deliveries.is_empty(), "only {received:?} of {expected:?} were delivered");
            self.acknowledge(&vec![Acknowledgement::Accept; deliveries.len()])?;
            received.extend(offsets_and_counts(&deliveries));
        }
        received.sort_unstable();
        ensure!(received == expected, "the offsets and delivery counts are {received:?}, not {expected:?}");
        Ok(())
    }
}

fn offsets_and_counts(deliveries: &[Delivery]) -> Vec<(i64, i16)> {
    deliveries.iter().map(|delivery| (delivery.offset, delivery.count)).collect()
}

/// A client library that creates share consumers.
pub enum ShareClient {
    /// `ShareWorker.java` or `share_worker.py`, which makes one call at a time for all its consumers.
    Process(Arc<Mutex<Worker>>),
    Ottla(ClientConfig),
}

impl ShareClient {
    /// Starts a JVM.
    pub fn java(bootstrap: &str) -> Result<ShareClient> {
        let worker = Worker::start_with(Library::Java, bootstrap, |_| {
            program::java_with(&artifacts::group_classes()?, &artifacts::client_api_jars()?, "ShareWorker")
        })?;
        Ok(ShareClient::Process(Arc::new(Mutex::new(worker))))
    }

    /// Starts a Python process.
    pub fn librdkafka(bootstrap: &str) -> Result<ShareClient> {
        let worker = Worker::start_with(Library::Librdkafka, bootstrap, |_| {
            let mut python = process::bound(&artifacts::python()?.display().to_string());
            python.arg(artifacts::crate_dir().join("clients/groups/share_worker.py"));
            Ok(python)
        })?;
        Ok(ShareClient::Process(Arc::new(Mutex::new(worker))))
    }

    pub fn ottla(bootstrap: &str) -> ShareClient {
        ShareClient::Ottla(ClientConfig::new(bootstrap))
    }

    /// Subscribes to the topic with the name of the group. Acknowledgements are explicit, unless `configs` changes
    /// that.
    pub fn subscribe(&self, group: &str, configs: &[(&str, &str)]) -> Result<Box<dyn ShareConsumer>> {
        static CONSUMERS: AtomicUsize = AtomicUsize::new(0);
        let defaults =
            [("group.id", group), ("share.acknowledgement.mode", "explicit"), ("fetch.max.wait.ms", "100")];
        let mut configs = defaults.iter().chain(configs);
        match self {
            ShareClient::Process(worker) => {
                let number = CONSUMERS.fetch_add(1, Ordering::Relaxed);
                let consumer = WorkerConsumer { worker: Arc::clone(worker), number };
                let pairs: String = configs.map(|(name, value)| format!(" {name}={value}")).collect();
                consumer.call("subscribe", &format!(" {group}{pairs}"))?;
                Ok(Box::new(consumer))
            }
            ShareClient::Ottla(config) => {
                let config =
                    configs.try_fold(config.clone(), |config, (name, value)| config.with(name, value))?;
                let mut consumer = blocking::ShareConsumer::new(&config)?;
                consumer.subscribe([group])?;
                Ok(Box::new(OttlaConsumer { consumer, polled: Vec::new() }))
            }
        }
    }
}

struct WorkerConsumer {
    worker: Arc<Mutex<Worker>>,
    /// Its name in the worker.
    number: usize,
}

impl WorkerConsumer {
    /// Runs a command. Each of the `arguments` follows a space.
    fn call(&self, command: &str, arguments: &str) -> Result<Vec<String>> {
        self.worker.lock().expect("worker lock").call(&format!("{command} {}{arguments}", self.number))
    }
}

impl ShareConsumer for WorkerConsumer {
    fn poll(&mut self, timeout: Duration) -> Result<Vec<Delivery>> {
        let parse = |record: &String| {
            let [partition, offset, count, value] = record.splitn(4, ':').collect::<Vec<_>>()[..] else {
                bail!("unexpected record {record:?}");
            };
            Ok(Delivery {
                partition: partition.parse()?,
                offset: offset.parse()?,
                count: count.parse()?,
                value: value.into(),
            })
        };
        self.call("poll", &format!(" {}", timeout.as_millis()))?.iter().map(parse).collect()
    }

    fn try_acknowledge(&mut self, acknowledgements: &[Acknowledgement]) -> Result<Confirmations> {
        let types: String = acknowledgements.iter().map(|kind| format!(" {kind:?}").to_uppercase()).collect();
        let parse = |result: &String| {
            let (partition, outcome) = result.split_once(':').context("expected PARTITION:OUTCOME")?;
            Ok((partition.parse()?, if outcome == "ok" { Ok(()) } else { Err(outcome.into()) }))
        };
        self.call("acknowledge", &types)?.iter().map(parse).collect()
    }

    fn close(self: Box<Self>) -> Result<()> {
        self.call("close", "").map(drop)
    }
}

struct OttlaConsumer {
    consumer: blocking::ShareConsumer,
    /// The records of the last poll.
    polled: Vec<(TopicPartition, Offset)>,
}

impl ShareConsumer for OttlaConsumer {
    fn poll(&mut self, timeout: Duration) -> Result<Vec<Delivery>> {
        let records = self.consumer.poll(timeout)?;
        self.polled =
            records.iter().map(|record| (record.topic_partition().clone(), record.offset())).collect();
        let deliveries = records.iter().map(|record| {
            Ok(Delivery {
                partition: record.partition(),
                offset: record.offset().0,
                count: record.delivery_count().context("a record has no delivery count")?,
                value: String::from_utf8_lossy(record.value().unwrap_or_default()).into_owned(),
            })
        });
        deliveries.collect()
    }

    fn try_acknowledge(&mut self, acknowledgements: &[Acknowledgement]) -> Result<Confirmations> {
        for ((partition, offset), acknowledgement) in self.polled.iter().zip(acknowledgements) {
            self.consumer.acknowledge_offset(partition, *offset, *acknowledgement)?;
        }
        let name =
            |error: ottla_client::Error| error.code().map_or(error.to_string(), |code| format!("{code:?}"));
        let results = self.consumer.commit()?.into_iter();
        Ok(results.map(|(partition, result)| (partition.partition, result.map_err(name))).collect())
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(self.consumer.close()?)
    }
}
