//! The blocking consumer.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use ottla_model::{Millis, Offset, TopicPartition};

use super::block_on;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::consumer::{Committed, ConsumerRecord, OffsetAndTimestamp, Records};
use crate::error::{Error, Result};

/// The blocking version of [`crate::Consumer`]. It dereferences to the async consumer for methods that never wait, such
/// as `subscribe` and `seek`.
///
/// It is also an [`Iterator`] that blocks until the next record arrives. Errors are yielded as items, and iteration
/// ends only after a [fatal](crate::Error::is_fatal) error. Positions, and therefore commits, advance only past the
/// records that the iterator has returned.
#[derive(Debug)]
pub struct Consumer {
    inner: crate::Consumer,
    is_over: bool,
}

impl Consumer {
    /// Creates a consumer with its own connections. See [`crate::Consumer::new`].
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Self::with_client(Client::new(config)?, config)
    }

    /// Creates a consumer that shares the connections of `client`. See [`crate::Consumer::with_client`].
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        Ok(Self { inner: crate::Consumer::with_client(client, config)?, is_over: false })
    }

    /// Returns the next records, blocking for up to `timeout`. See [`crate::Consumer::poll`].
    pub fn poll(&mut self, timeout: Duration) -> Result<Records> {
        block_on(self.inner.poll(timeout))
    }

    /// Commits the current positions. See [`crate::Consumer::commit`].
    pub fn commit(&mut self) -> Result<()> {
        block_on(self.inner.commit())
    }

    /// Commits the given offsets. See [`crate::Consumer::commit_offsets`].
    pub fn commit_offsets(&mut self, offsets: BTreeMap<TopicPartition, Committed>) -> Result<()> {
        block_on(self.inner.commit_offsets(offsets))
    }

    /// Returns the group's committed offsets. See [`crate::Consumer::committed`].
    pub fn committed(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Committed>> {
        block_on(self.inner.committed(of))
    }

    /// Returns the offset of the next record to be consumed. See [`crate::Consumer::position`].
    pub fn position(&mut self, partition: &TopicPartition) -> Result<Offset> {
        block_on(self.inner.position(partition))
    }

    /// Returns the log start offsets. See [`crate::Consumer::beginning_offsets`].
    pub fn beginning_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        block_on(self.inner.beginning_offsets(of))
    }

    /// Returns the end offsets. See [`crate::Consumer::end_offsets`].
    pub fn end_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        block_on(self.inner.end_offsets(of))
    }

    /// Looks up offsets by timestamp. See [`crate::Consumer::offsets_for_times`].
    pub fn offsets_for_times(
        &self,
        times: &[(TopicPartition, Millis)],
    ) -> Result<BTreeMap<TopicPartition, OffsetAndTimestamp>> {
        block_on(self.inner.offsets_for_times(times))
    }

    /// Clears the subscription or assignment. See [`crate::Consumer::unsubscribe`].
    pub fn unsubscribe(&mut self) -> Result<()> {
        block_on(self.inner.unsubscribe())
    }

    /// Closes the consumer. See [`crate::Consumer::close`].
    pub fn close(self) -> Result<()> {
        block_on(self.inner.close())
    }
}

impl Iterator for Consumer {
    type Item = Result<ConsumerRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.is_over {
            if let Some(next) = block_on(self.inner.next_record()).transpose() {
                self.is_over = next.as_ref().is_err_and(Error::is_fatal);
                return Some(next);
            }
        }
        None
    }
}

impl Deref for Consumer {
    type Target = crate::Consumer;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl DerefMut for Consumer {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.inner
    }
}
