//! Writes the topics of the matrix, and remembers what has been acknowledged.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_commit_log::SimDisk;
use ottla_model::{Millis, ProducerEpoch, ProducerId};
use ottla_protocol::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_record::BatchBuilder;

use super::site::{COMPACTED, DAMAGED, FSYNC, PLAIN, Site, TOPICS, TRANSACTIONS};
use super::{Replicas, Setting, Stop};
use crate::cluster::host::BEGIN_MS;

/// The producer whose transaction is open when the node stops, and is aborted afterwards.
pub const OPEN: i64 = 1000;

/// An acknowledged record.
#[derive(Clone, Debug)]
pub struct Written {
    pub key: Bytes,
    pub value: Option<Bytes>,
    pub is_aborted: bool,
}

/// What clients know of one topic.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub records: BTreeMap<i64, Written>,
    /// The records below it have been deleted.
    pub log_start: i64,
    /// The end of the records at the last checkpoint.
    pub synced_end: i64,
}

#[derive(Clone, Debug, Default)]
pub struct History {
    pub topics: BTreeMap<&'static str, Ledger>,
    rounds: i64,
}

/// A cluster whose nodes have all stopped.
pub struct Stopped {
    pub setting: Setting,
    pub now_ms: u64,
    pub history: History,
    pub disks: Vec<SimDisk>,
    /// Earlier states of the damaged node's disk, oldest first.
    pub copies: Vec<SimDisk>,
}

impl Stopped {
    /// Writes several synced segments to each topic, and then one and a half that are not synced.
    pub fn prepare(setting: Setting) -> Result<Self, String> {
        let (mut site, mut history, mut copies) = (Site::new(setting, 0), History::default(), Vec::new());
        site.start(|_| true);
        site.wait("all nodes run", |site| site.hosts.iter().all(|host| host.node().is_some()))?;
        create_topics(&mut site)?;
        // The second run has another broker epoch and leader epoch.
        for round in 1..=23 {
            history.write_round(&mut site)?;
            match round {
                6 => {
                    site.stop(DAMAGED, Stop::Clean)?;
                    copies.push(site.host(DAMAGED).disk.kill());
                    site.start(|_| true);
                    site.elect_damaged()?;
                }
                9 => history.delete_records(&mut site, 1)?,
                10 | 15 => history.checkpoint(&mut site)?,
                16 => history.delete_records(&mut site, 2)?,
                _ => {}
            }
            copies.extend((round > 6).then(|| site.host(DAMAGED).disk.kill()));
        }
        history.stop_damaged(&mut site)?;
        let disks = site.hosts.iter().map(|host| host.disk.kill()).collect();
        Ok(Self { setting, now_ms: site.now_ms, history, disks, copies })
    }

    /// Returns hosts with copies of the disks.
    pub fn site(&self) -> Site {
        let mut site = Site::new(self.setting, self.now_ms);
        site.hosts.iter_mut().zip(&self.disks).for_each(|(host, disk)| host.disk = disk.kill());
        site
    }
}

fn create_topics(site: &mut Site) -> Result<(), String> {
    let topic = |name: &str| {
        let own: &[_] = match name {
            COMPACTED => &[
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0"),
                ("delete.retention.ms", "0"),
            ],
            FSYNC => &[("acks.durability", "fsync")],
            _ => &[],
        };
        let config = |&(name, value): &(&str, &str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        };
        CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment {
                partition_index: 0,
                broker_ids: site.brokers.clone().collect(),
            }],
            configs: own.iter().chain(&[("internal.segment.bytes", "350")]).map(config).collect(),
        }
    };
    let request = CreateTopicsRequest { topics: TOPICS.map(topic).into(), ..Default::default() };
    site.call(DAMAGED, request, 7)?;
    site.elect_damaged()
}

impl Ledger {
    pub fn end(&self) -> i64 {
        self.records.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }
}

impl History {
    /// Writes a record to each topic, and fails if one is rejected.
    pub fn write_round(&mut self, site: &mut Site) -> Result<(), String> {
        match &self.try_round(site)?[..] {
            [] => Ok(()),
            rejected => Err(format!("{rejected:?} accept no writes")),
        }
    }

    /// Writes a record to each topic, and returns those that reject it. Fails if an offset is used twice.
    pub fn try_round(&mut self, site: &mut Site) -> Result<Vec<&'static str>, String> {
        self.rounds += 1;
        let round = self.rounds;
        // Most aborted transactions end in the next segment.
        let producer = match round {
            14 => Some(OPEN),
            3 | 7 | 11 | 18 => Some(round),
            _ => None,
        };
        let written = TOPICS.map(|topic| {
            // Each third key is deleted by a later round, the last one in the active segment.
            let is_tombstone = topic == COMPACTED && round % 3 == 2 && (8..=23).contains(&round);
            Written {
                key: format!("{:03}", if is_tombstone { round - 7 } else { round }).into(),
                value: (!is_tombstone).then(|| format!("value {round:03}").into()),
                is_aborted: topic == TRANSACTIONS && producer.is_some(),
            }
        });
        let mut rejected = Vec::new();
        for (topic, written) in TOPICS.into_iter().zip(written) {
            let ledger = self.topics.entry(topic).or_default();
            match produce(site, topic, &written, producer.filter(|_| written.is_aborted), -1)? {
                None => rejected.push(topic),
                Some(offset) if offset < ledger.end() => {
                    return Err(format!("offset {offset} of {topic} is used twice"));
                }
                Some(offset) => _ = ledger.records.insert(offset, written),
            }
        }
        if matches!(round, 5 | 9 | 13 | 20) {
            abort(site, round - 2)?;
        }
        Ok(rejected)
    }

    pub fn checkpoint(&mut self, site: &mut Site) -> Result<(), String> {
        site.advance(400);
        site.scrub()?;
        self.topics.values_mut().for_each(|ledger| ledger.synced_end = ledger.end());
        Ok(())
    }

    fn delete_records(&mut self, site: &mut Site, offset: i64) -> Result<(), String> {
        for name in [PLAIN, FSYNC] {
            let topics = vec![DeleteRecordsTopic {
                name: name.into(),
                partitions: vec![DeleteRecordsPartition { partition_index: 0, offset }],
            }];
            let response = site.call(DAMAGED, DeleteRecordsRequest { topics, timeout_ms: 3000 }, 2)?;
            if response.topics[0].partitions[0].low_watermark != offset {
                return Err(format!("DeleteRecords has failed: {response:?}"));
            }
            self.topics.entry(name).or_default().log_start = offset;
        }
        Ok(())
    }

    /// Stops the damaged node as the setting says, after a checkpoint of its high watermarks.
    pub fn stop_damaged(&mut self, site: &mut Site) -> Result<(), String> {
        let Setting { replicas, stop, .. } = site.setting;
        site.advance(1100);
        if replicas == Replicas::LeadsNext {
            site.brokers.clone().skip(1).try_for_each(|id| site.stop(id, Stop::Clean))?;
        }
        site.stop(DAMAGED, stop)?;
        site.await_partitions("the damaged node is fenced", |it| it.leader.0 != DAMAGED)
    }
}

/// Returns the offset of the record, unless it is rejected.
pub fn produce(
    site: &mut Site,
    topic: &str,
    written: &Written,
    producer: Option<i64>,
    acks: i16,
) -> Result<Option<i64>, String> {
    let mut batch = producer.map_or_else(BatchBuilder::default, |id| {
        BatchBuilder::default().producer(ProducerId(id), ProducerEpoch(0), 0).transactional()
    });
    batch.append(Millis(BEGIN_MS + site.now_ms as i64), Some(&written.key), written.value.as_deref());
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.build().into()) }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest {
        transactional_id: producer.map(|_| "id".into()),
        acks,
        timeout_ms: 1000,
        topic_data,
    };
    let response = &site.call(DAMAGED, request, 11)?.responses[0].partition_responses[0];
    Ok((response.error_code == 0).then_some(response.base_offset))
}

pub fn abort(site: &mut Site, producer_id: i64) -> Result<(), String> {
    let topics = vec![WritableTxnMarkerTopic { name: TRANSACTIONS.into(), partition_indexes: vec![0] }];
    let markers = vec![WritableTxnMarker { producer_id, topics, ..Default::default() }];
    match site.call(DAMAGED, WriteTxnMarkersRequest { markers }, 1)?.markers[0].topics[0].partitions[0]
        .error_code
    {
        0 => Ok(()),
        code => Err(format!("an abort fails with the error {code}")),
    }
}
