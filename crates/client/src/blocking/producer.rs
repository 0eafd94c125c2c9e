//! The blocking producer.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_model::TopicPartition;

use super::block_on;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::consumer::{Committed, GroupMetadata};
use crate::error::Result;
use crate::producer::{Partitioner, Receipt, TrySendError};
use crate::record::{Record, RecordMetadata};

/// The blocking version of [`crate::Producer`]. Clones share the same buffer and connections.
///
/// ```no_run
/// use ottla_client::{ClientConfig, Record, blocking::Producer};
///
/// let producer = Producer::new(&ClientConfig::new("localhost:9092"))?;
/// let receipt = producer.send(Record::to("orders").key("customer-7").value("two apples"))?;
/// println!("at offset {}", receipt.wait()?.offset);
/// producer.close(std::time::Duration::from_secs(10))?;
/// # Ok::<(), ottla_client::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Producer {
    inner: crate::Producer,
}

impl Producer {
    /// Creates a producer with its own connections. See [`crate::Producer::new`].
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Ok(Self { inner: crate::Producer::new(config)? })
    }

    /// Creates a producer with a custom partitioner. See [`crate::Producer::with_partitioner`].
    pub fn with_partitioner(config: &ClientConfig, partitioner: impl Partitioner + 'static) -> Result<Self> {
        Ok(Self { inner: crate::Producer::with_partitioner(config, partitioner)? })
    }

    /// Creates a producer that shares the connections of `client`. See [`crate::Producer::with_client`].
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        Ok(Self { inner: crate::Producer::with_client(client, config)? })
    }

    /// Adds a record to the send buffer, blocking for up to `max.block.ms`. Call [`Receipt::wait`] for the delivery
    /// result. See [`crate::Producer::send`] for the errors.
    pub fn send(&self, record: Record<'_>) -> Result<Receipt> {
        match self.inner.append(record) {
            Err(TrySendError::WouldWait(_)) => block_on(self.inner.send(record)),
            Err(TrySendError::Failed(error)) => Err(error),
            Ok(receipt) => Ok(receipt),
        }
    }

    /// Sends a record and passes its delivery result to `done`. See [`crate::Producer::send_with`].
    pub fn send_with(
        &self,
        record: Record<'_>,
        done: impl FnOnce(Result<RecordMetadata>) + Send + 'static,
    ) -> Result<()> {
        block_on(self.inner.send_with(record, done))
    }

    /// Blocks until all records sent so far are acknowledged or have failed. See [`crate::Producer::flush`].
    pub fn flush(&self) -> Result<()> {
        block_on(self.inner.flush())
    }

    /// Gets a producer id and fences earlier producers. See [`crate::Producer::init_transactions`].
    pub fn init_transactions(&self) -> Result<()> {
        block_on(self.inner.init_transactions())
    }

    /// Begins a transaction. See [`crate::Producer::begin_transaction`].
    pub fn begin_transaction(&self) -> Result<()> {
        self.inner.begin_transaction()
    }

    /// Adds a group's offsets to the transaction. See [`crate::Producer::send_offsets_to_transaction`].
    pub fn send_offsets_to_transaction(
        &self,
        offsets: &BTreeMap<TopicPartition, Committed>,
        group: &GroupMetadata,
    ) -> Result<()> {
        block_on(self.inner.send_offsets_to_transaction(offsets, group))
    }

    /// Flushes and commits the transaction. See [`crate::Producer::commit_transaction`].
    pub fn commit_transaction(&self) -> Result<()> {
        block_on(self.inner.commit_transaction())
    }

    /// Aborts the transaction. See [`crate::Producer::abort_transaction`].
    pub fn abort_transaction(&self) -> Result<()> {
        block_on(self.inner.abort_transaction())
    }

    /// Flushes for up to `timeout` and closes the producer. See [`crate::Producer::close`].
    pub fn close(&self, timeout: Duration) -> Result<()> {
        block_on(self.inner.close(timeout))
    }

    /// Returns the underlying async producer.
    pub fn as_async(&self) -> &crate::Producer {
        &self.inner
    }
}
