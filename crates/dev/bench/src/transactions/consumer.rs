//! A `read_committed` consumer that checks each batch against the one that the producers send.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ottla_model::ProducerId;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::{Batch, Batches};

use crate::connection::{Connection, FETCH_VERSION, Topic, fetch_request};

/// How long the consumer waits for the next commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A consumer of a topic's first partition, from its first offset.
pub struct Consumer {
    connection: Connection,
    topic: Topic,
    /// The records of every batch.
    records: Bytes,
    offset: i64,
    /// The next sequence number of each producer that has an open transaction.
    open: HashMap<ProducerId, i32>,
    batches: usize,
}

impl Consumer {
    pub fn open(address: SocketAddr, topic: &Topic, batch: &Batch) -> Result<Self> {
        let (connection, topic) = (Connection::open(address)?, topic.clone());
        Ok(Self { connection, topic, records: batch.payload(), offset: 0, open: HashMap::new(), batches: 0 })
    }

    /// Reads this many transactions, and returns the time at which each one's commit marker arrived.
    pub fn read(&mut self, transactions: usize) -> Result<Vec<Instant>> {
        let begun = Instant::now();
        let mut times = Vec::with_capacity(transactions);
        while times.len() < transactions {
            let waited = times.last().unwrap_or(&begun).elapsed();
            ensure!(
                waited < COMMIT_TIMEOUT,
                "only {} of {transactions} transactions are visible",
                times.len()
            );
            let request =
                FetchRequest { isolation_level: 1, ..fetch_request(&self.topic, 0, self.offset, 1 << 20) };
            let response = self.connection.call(&request, FETCH_VERSION)?;
            let now = Instant::now();
            ensure!(response.error_code == 0, "fetch: {}", response.error_code);
            for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
                ensure!(partition.error_code == 0, "fetch: {}", partition.error_code);
                let aborted = partition.aborted_transactions.as_deref().unwrap_or_default();
                ensure!(aborted.is_empty(), "transactions are reported as aborted: {aborted:?}");
                let bytes = partition.records.as_ref().and_then(|records| records.to_bytes());
                for batch in Batches::new(bytes.unwrap_or_default()) {
                    let batch = batch?;
                    self.check(&batch).with_context(|| format!("the batch at offset {}", self.offset))?;
                    self.offset = batch.header.next_offset().0;
                    times.extend(batch.header.is_control().then_some(now));
                }
            }
        }
        Ok(times)
    }

    /// Fails unless exactly this many batches of records were read, all of them committed.
    pub fn check_batches(&self, expected: usize) -> Result<()> {
        ensure!(self.batches == expected, "read {} batches, but {expected} were sent", self.batches);
        ensure!(self.open.is_empty(), "transactions have no marker: {:?}", self.open);
        Ok(())
    }

    fn check(&mut self, batch: &Batch) -> Result<()> {
        let header = &batch.header;
        batch.verify_crc()?;
        ensure!(header.base_offset.0 == self.offset, "it has offset {}", header.base_offset);
        ensure!(header.is_transactional(), "it is not transactional");
        if header.is_control() {
            let record = batch.records()?.next().context("it is empty")??;
            let marker =
                EndTxnMarker::parse(&record.key.unwrap_or_default(), &record.value.unwrap_or_default());
            ensure!(marker.is_some_and(|it| it.result == TransactionResult::Commit), "it is {marker:?}");
            return self.open.remove(&header.producer_id).map(drop).context("it ends no transaction");
        }
        let sequence = self.open.entry(header.producer_id).or_default();
        ensure!(
            header.base_sequence == *sequence,
            "it has sequence {}, not {sequence}",
            header.base_sequence
        );
        ensure!(batch.payload() == self.records, "its records differ from those that were sent");
        *sequence += header.record_count;
        self.batches += 1;
        Ok(())
    }
}
