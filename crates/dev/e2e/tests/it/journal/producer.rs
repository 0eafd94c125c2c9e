//! A producer to the topics that the node leads, with a ledger of what was acknowledged.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::node::Node;
use ottla_e2e::wire::Connection;
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Records;
use ottla_protocol::api::delete_topics::DeleteTopicsRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_record::{Batch, BatchBuilder};

use super::typed::{PARTITIONS, call, create_topic};

const COMPACTED: &str = "compacted";
const RECREATED: &str = "recreated";
const KEYS: u64 = 200;

/// Each record's value starts with the number of its request, which also determines its key.
#[derive(Default)]
pub struct Producer {
    /// The request of each acknowledged record, by partition and offset.
    ledger: BTreeMap<(String, i32), BTreeMap<i64, u64>>,
    requests: u64,
    /// The requests before the last creation of [`RECREATED`]. `None` while the topic may be deleted.
    recreated_after: Option<u64>,
    pub acknowledged: usize,
    pub compacted: usize,
    pub recreations: usize,
    /// Whether all records are too large for the journal.
    pub is_large: bool,
}

impl Producer {
    pub fn create_topics(node: &Node) -> Result<Self> {
        let mut connection = node.connect(TIMEOUT)?;
        let configs =
            [("cleanup.policy", "compact"), ("segment.ms", "300"), ("min.cleanable.dirty.ratio", "0.01")];
        create_topic(&mut connection, COMPACTED, &[1], &configs)?;
        create_topic(&mut connection, RECREATED, &[1], &[])?;
        Ok(Self { recreated_after: Some(0), ..Self::default() })
    }

    pub fn step(&mut self, connection: &mut Connection) -> Result<()> {
        if self.recreated_after.is_none() || self.requests % 150 == 149 {
            self.recreated_after = None;
            self.ledger.retain(|(topic, _), _| topic != RECREATED);
            let request = DeleteTopicsRequest {
                topic_names: vec![RECREATED.into()],
                timeout_ms: 30_000,
                ..Default::default()
            };
            let error = ErrorCode::from_wire(call(connection, &request, 5)?.responses[0].error_code);
            ensure!(
                matches!(error, ErrorCode::None | ErrorCode::UnknownTopicOrPartition),
                "delete the topic: {error}"
            );
            create_topic(connection, RECREATED, &[1], &[])?;
            (self.recreated_after, self.recreations) = (Some(self.requests), self.recreations + 1);
        }
        self.produce(connection)
    }

    /// Sends a record to every partition. A few are too large for the journal.
    pub fn produce(&mut self, connection: &mut Connection) -> Result<()> {
        self.requests += 1;
        let now = Millis(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64);
        let data = |index| {
            let mut batch = BatchBuilder::default();
            let value = self.requests.to_be_bytes().repeat(if self.is_large || fastrand::u8(..50) == 0 {
                1200
            } else {
                20
            });
            batch.append(now, Some(&(self.requests % KEYS).to_be_bytes()), Some(&value));
            PartitionProduceData { index, records: Some(Records::Bytes(batch.build())) }
        };
        let topic = |name: &str| TopicProduceData {
            name: name.into(),
            partition_data: (0..PARTITIONS).map(data).collect(),
            ..Default::default()
        };
        let topic_data = vec![topic(COMPACTED), topic(RECREATED)];
        let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 30_000, topic_data };
        for topic in call(connection, &request, 9)?.responses {
            for partition in topic.partition_responses {
                ensure!(
                    partition.error_code == 0,
                    "produce to {}: error {}",
                    topic.name,
                    partition.error_code
                );
                let ledger = self.ledger.entry((topic.name.to_string(), partition.index)).or_default();
                ensure!(
                    ledger.insert(partition.base_offset, self.requests).is_none(),
                    "an offset was assigned twice"
                );
                self.acknowledged += 1;
            }
        }
        Ok(())
    }

    /// Checks that each acknowledged record is at its offset or compacted, and that none of a deleted topic is back.
    pub fn verify(&mut self, node: &Node) -> Result<()> {
        let mut connection = node.connect(TIMEOUT)?;
        for ((topic, partition), ledger) in &mut self.ledger {
            let found = read(&mut connection, topic, *partition)?;
            ensure!(
                found.values().is_sorted_by(|a, b| a < b),
                "{topic}-{partition} is out of order: {found:?}"
            );
            let is_current = |request: &u64| topic != RECREATED || Some(*request) > self.recreated_after;
            ensure!(found.values().all(is_current), "{topic}-{partition} has a record of the deleted topic");
            for (offset, request) in
                ledger.extract_if(.., |offset, request| found.get(offset) != Some(request))
            {
                let is_replaced = found.range(offset..).any(|(_, later)| later % KEYS == request % KEYS);
                ensure!(
                    topic == COMPACTED && is_replaced && !found.contains_key(&offset),
                    "{topic}-{partition} has lost the acknowledged offset {offset}, and ends with {:?}",
                    found.last_key_value()
                );
                self.compacted += 1;
            }
        }
        Ok(())
    }
}

/// Returns the request of each record in a partition, by offset.
fn read(connection: &mut Connection, topic: &str, partition: i32) -> Result<BTreeMap<i64, u64>> {
    connection.await_leader(topic, partition)?;
    let (mut found, mut offset) = (BTreeMap::new(), 0);
    loop {
        let (error, bytes) = connection.fetch(topic, partition, offset)?;
        ensure!(error == 0, "fetch {topic}-{partition} at {offset}: error {error}");
        if bytes.is_empty() {
            return Ok(found);
        }
        let mut rest = bytes.into();
        while let Some((batch, after)) = Batch::split_first(&rest)? {
            batch.verify_crc()?;
            for record in batch.records()? {
                let record = record?;
                let request =
                    record.value.and_then(|value| value.first_chunk().copied()).context("no value")?;
                found.insert(record.offset.0, u64::from_be_bytes(request));
            }
            (offset, rest) = (batch.header.next_offset().0, after);
        }
    }
}
