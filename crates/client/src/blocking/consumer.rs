//! The consumer for programs without an executor.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use ottla_model::{Millis, Offset, TopicPartition};

use super::block_on;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::consumer::{Committed, ConsumerRecord, OffsetAndTimestamp, Records};
use crate::error::{Error, Result};

/// A [`crate::Consumer`] whose calls wait on the thread that makes them. What needs no waiting is the async consumer's
/// own: this one dereferences to it.
///
/// It is an iterator over records too, one by one. An error is an item, after which it goes on, or ends if the error is
/// [fatal](crate::Error::is_fatal). Positions, and so commits, are behind the last record that was taken.
#[derive(Debug)]
pub struct Consumer {
    inner: crate::Consumer,
    is_over: bool,
}

impl Consumer {
    /// As [`crate::Consumer::new`].
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Self::with_client(Client::new(config)?, config)
    }

    /// As [`crate::Consumer::with_client`].
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        Ok(Self { inner: crate::Consumer::with_client(client, config)?, is_over: false })
    }

    /// As [`crate::Consumer::poll`].
    pub fn poll(&mut self, timeout: Duration) -> Result<Records> {
        block_on(self.inner.poll(timeout))
    }

    /// As [`crate::Consumer::commit`].
    pub fn commit(&mut self) -> Result<()> {
        block_on(self.inner.commit())
    }

    /// As [`crate::Consumer::commit_offsets`].
    pub fn commit_offsets(&mut self, offsets: BTreeMap<TopicPartition, Committed>) -> Result<()> {
        block_on(self.inner.commit_offsets(offsets))
    }

    /// As [`crate::Consumer::committed`].
    pub fn committed(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Committed>> {
        block_on(self.inner.committed(of))
    }

    /// As [`crate::Consumer::position`].
    pub fn position(&mut self, partition: &TopicPartition) -> Result<Offset> {
        block_on(self.inner.position(partition))
    }

    /// As [`crate::Consumer::beginning_offsets`].
    pub fn beginning_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        block_on(self.inner.beginning_offsets(of))
    }

    /// As [`crate::Consumer::end_offsets`].
    pub fn end_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        block_on(self.inner.end_offsets(of))
    }

    /// As [`crate::Consumer::offsets_for_times`].
    pub fn offsets_for_times(
        &self,
        times: &[(TopicPartition, Millis)],
    ) -> Result<BTreeMap<TopicPartition, OffsetAndTimestamp>> {
        block_on(self.inner.offsets_for_times(times))
    }

    /// As [`crate::Consumer::unsubscribe`].
    pub fn unsubscribe(&mut self) -> Result<()> {
        block_on(self.inner.unsubscribe())
    }

    /// As [`crate::Consumer::close`].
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
