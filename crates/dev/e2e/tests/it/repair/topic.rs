//! A topic of one partition with known contents. The value of each record is its offset, padded with zeros.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use ottla_client::Record;
use ottla_client::blocking::{Producer, block_on};
use ottla_e2e::batch::{Batch, record};
use ottla_e2e::cluster::batches;
use ottla_e2e::process;
use ottla_e2e::wire::{Body, Cursor, Header, request};

use super::damage::{self, Fault};
use super::site::{self, Site, TIMEOUT, eventually};

pub const ALL: &[i32] = &[1, 2, 3];
/// The base offset of a batch in the middle of the middle segment of [`Topic::filled`].
pub const MIDDLE: i64 = 48;
/// Four such values make a batch that is too large for the broker's copy of the log's tail.
const VALUE_BYTES: usize = 1200;
/// Room for five batches of four records.
const SEGMENT_BYTES: usize = 26_000;

pub struct Topic {
    pub name: String,
    pub replicas: Vec<i32>,
    /// The offsets that a read-committed consumer must receive.
    pub offsets: Vec<i64>,
    /// The batches that each replica must have.
    pub batches: BTreeMap<i64, Vec<u8>>,
    end: i64,
}

pub fn value(offset: i64) -> String {
    format!("{offset:0VALUE_BYTES$}")
}

impl Topic {
    /// Creates a topic that its first replica leads.
    pub fn empty(site: &Site, name: &str, replicas: &[i32]) -> Result<Self> {
        let assignment = Vec::from_iter(replicas.iter().map(i32::to_string)).join(":");
        site.change(&format!(
            "topics create {name} --assignment {assignment} --config internal.segment.bytes={SEGMENT_BYTES} \
             --config min.insync.replicas={}",
            replicas.len().div_ceil(2)
        ))?;
        site.node(replicas[0]).connect(TIMEOUT)?.await_leader(name, 0)?;
        Ok(Self {
            name: name.into(),
            replicas: replicas.into(),
            offsets: Vec::new(),
            batches: BTreeMap::new(),
            end: 0,
        })
    }

    /// Creates a topic with the offsets 0 to 99, in five segments of five batches. All keys differ.
    pub fn filled(site: &Site, name: &str, replicas: &[i32]) -> Result<Self> {
        let mut topic = Self::empty(site, name, replicas)?;
        topic.append(site, 25, |offset| offset)?;
        Ok(topic)
    }

    /// Creates a topic with 12 transactions of four batches and a marker. Every second one is aborted, first 5 to 9.
    pub fn transactional(site: &Site, name: &str, replicas: &[i32]) -> Result<Self> {
        let mut topic = Self::empty(site, name, replicas)?;
        let producer =
            Producer::new(&site.client_config().with("transactional.id", name)?.with("linger.ms", 0)?)?;
        producer.init_transactions()?;
        for first in (0..60).step_by(5) {
            producer.begin_transaction()?;
            for offset in first..first + 4 {
                block_on(producer.send(Record::to(name).value(&value(offset)))?)?;
            }
            if first % 10 == 0 {
                producer.commit_transaction()?;
                topic.offsets.extend(first..first + 4);
            } else {
                producer.abort_transaction()?;
            }
        }
        topic.end = 60;
        topic.await_committed(site)?;
        topic.batches = batches(&topic.log(site, replicas[0]))?;
        Ok(topic)
    }

    /// Appends batches of four records. `key` maps an offset to its key.
    pub fn append(&mut self, site: &Site, count: usize, key: fn(i64) -> i64) -> Result<()> {
        let (mut connection, start) = (site.node(self.replicas[0]).connect(TIMEOUT)?, self.end);
        let now = jiff::Timestamp::now().as_millisecond();
        for _ in 0..count {
            let records = (0..4).zip(self.end..).flat_map(|(delta, offset)| {
                record(delta, Some(format!("{:03}", key(offset)).as_bytes()), value(offset).as_bytes())
            });
            let batch = Batch {
                records: records.collect(),
                base_timestamp: now,
                max_timestamp: now,
                ..Batch::of(&[&b""[..]; 4])
            };
            let body = Body::new().i16(-1).i16(-1).i32(20_000).i32(1).string(&self.name).i32(1).i32(0);
            let response = connection.query(&request(0, 7, 1, Header::Plain, body.bytes(&batch.encode())))?;
            let mut cursor = Cursor(&response);
            let (_topics, _name, _partitions, _index) =
                (cursor.i32()?, cursor.string()?, cursor.i32()?, cursor.i32()?);
            let (error, offset) = (cursor.i16()?, cursor.i64()?);
            ensure!(
                (error, offset) == (0, self.end),
                "a write at {} has error {error} and offset {offset}",
                self.end
            );
            self.end += 4;
        }
        self.offsets.extend(start..self.end);
        self.batches.extend(batches(&self.log(site, self.replicas[0]))?.split_off(&start));
        self.await_committed(site)
    }

    /// Waits until the running replicas have the final high watermark, up to which they are sources.
    fn await_committed(&self, site: &Site) -> Result<()> {
        for node in self.replicas.iter().map(|id| site.node(*id)).filter(|node| node.pid().is_ok()) {
            // Fetch version 11, the first that a follower serves. At the log end it reads no records.
            let body =
                Body::new().i32(-1).i32(0).i32(0).i32(1).i8(0).i32(0).i32(-1).i32(1).string(&self.name);
            let body = body.i32(1).i32(0).i32(-1).i64(self.end).i64(-1).i32(1).i32(0).string("");
            let (fetch, mut connection) = (request(1, 11, 1, Header::Plain, body), node.connect(TIMEOUT)?);
            eventually(|| {
                let response = connection.query(&fetch)?;
                let mut cursor = Cursor(&response);
                let (_head, _name, _partition) = (cursor.take(14)?, cursor.string()?, cursor.take(8)?);
                let state = (cursor.i16()?, cursor.i64()?);
                ensure!(
                    state == (0, self.end),
                    "broker {} has error and high watermark {state:?}",
                    node.id()
                );
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Returns the directory of a replica.
    pub fn log(&self, site: &Site, id: i32) -> PathBuf {
        site.node(id).log_of(&format!("{}-0", self.name))
    }

    /// Flips a bit of the batch with this base offset in these replicas.
    pub fn corrupt(&self, site: &Site, ids: &[i32], offset: i64) -> Result<()> {
        ids.iter().try_for_each(|id| damage::batch(&self.log(site, *id), offset, Fault::Bit))
    }

    /// Runs a pass over all replicas. The command must exit with `status`.
    pub fn scrub(&self, site: &Site, status: i32) -> Result<()> {
        site.ottla(status, &format!("scrub run {} --wait", self.name)).map(drop)
    }

    /// Adds a replica, and waits until it is in sync.
    pub fn add_replica(&mut self, site: &Site, id: i32) -> Result<()> {
        self.replicas.push(id);
        let mut connection = site.node(self.replicas[0]).connect(TIMEOUT)?;
        connection.reassign(&self.name, 0, &self.replicas)?;
        eventually(|| {
            let state = &connection.metadata()?.partitions[&(self.name.clone(), 0)];
            ensure!(state.isr.contains(&id), "the new replica is not in sync: {state:?}");
            Ok(())
        })
    }

    /// Expects these offsets to have been given up. All replicas must cover them with the batches of the first.
    pub fn forget(&mut self, site: &Site, lost: RangeInclusive<i64>) -> Result<()> {
        let mut cover = batches(&self.log(site, self.replicas[0]))?;
        cover.retain(|offset, _| lost.contains(offset));
        ensure!(cover.contains_key(lost.start()), "no batch covers the offsets {lost:?}");
        self.offsets.retain(|offset| !lost.contains(offset));
        self.batches.retain(|offset, _| !lost.contains(offset));
        self.batches.extend(cover);
        Ok(())
    }

    /// Consumes the topic with librdkafka, which must report no error and receive exactly the expected records.
    pub fn check_records(&self, site: &Site) -> Result<()> {
        let mut kcat = process::bound("kcat");
        kcat.args(["-C", "-e", "-q", "-o", "beginning", "-f", "%o %s\n", "-t", &self.name]);
        kcat.args(["-b", &site.node(self.replicas[0]).bootstrap()]);
        for config in ["check.crcs=true", "isolation.level=read_committed", "fetch.wait.max.ms=20"] {
            kcat.args(["-X", config]);
        }
        let outcome = site::run(kcat, 0).context("consume")?;
        ensure!(outcome.stderr.is_empty(), "the consumer reports {}", outcome.stderr);
        self.check_output(&outcome.stdout)
    }

    /// Checks the output of a consumer, which has an offset and a value in each line.
    pub fn check_output(&self, output: &str) -> Result<()> {
        let mut offsets = Vec::new();
        for line in output.lines() {
            let (offset, found) =
                line.split_once([' ', '\t']).with_context(|| format!("parse {line:.80}"))?;
            let offset: i64 = offset.parse()?;
            ensure!(
                found == value(offset),
                "offset {offset} has the value {:?}",
                found.trim_start_matches('0')
            );
            offsets.push(offset);
        }
        ensure!(offsets == self.offsets, "the consumer receives {offsets:?}, not {:?}", self.offsets);
        Ok(())
    }

    /// Waits until every replica has the expected batches, without causing a read on a broker.
    pub fn await_batches(&self, site: &Site) -> Result<()> {
        eventually(|| {
            for id in &self.replicas {
                let found = batches(&self.log(site, *id))?;
                let wrong =
                    found.keys().chain(self.batches.keys()).find(|at| found.get(at) != self.batches.get(at));
                ensure!(wrong.is_none(), "the batch at {wrong:?} differs on broker {id}");
            }
            Ok(())
        })
    }

    /// Waits until the replicas are intact, and then checks them with another pass and with a consumer.
    pub fn await_repair(&self, site: &Site) -> Result<()> {
        self.await_batches(site)?;
        site.await_damage(&self.name, &[])?;
        self.scrub(site, 0)?;
        self.check_records(site)
    }
}
