//! The blocking share consumer.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use ottla_model::TopicPartition;

use super::block_on;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::consumer::Records;
use crate::error::Result;

/// The blocking version of [`crate::ShareConsumer`]. It dereferences to the async consumer for methods that never wait,
/// such as `subscribe` and `acknowledge`.
#[derive(Debug)]
pub struct ShareConsumer(crate::ShareConsumer);

impl ShareConsumer {
    /// Creates a share consumer with its own connections. See [`crate::ShareConsumer::new`].
    pub fn new(config: &ClientConfig) -> Result<Self> {
        crate::ShareConsumer::new(config).map(Self)
    }

    /// Creates a share consumer that shares the connections of `client`. See [`crate::ShareConsumer::with_client`].
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        crate::ShareConsumer::with_client(client, config).map(Self)
    }

    /// Returns the next records, blocking for up to `timeout`. See [`crate::ShareConsumer::poll`].
    pub fn poll(&mut self, timeout: Duration) -> Result<Records> {
        block_on(self.0.poll(timeout))
    }

    /// Sends the acknowledgements and returns the result for each partition. See [`crate::ShareConsumer::commit`].
    pub fn commit(&mut self) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        block_on(self.0.commit())
    }

    /// Clears the subscription. See [`crate::ShareConsumer::unsubscribe`].
    pub fn unsubscribe(&mut self) -> Result<()> {
        block_on(self.0.unsubscribe())
    }

    /// Closes the consumer. See [`crate::ShareConsumer::close`].
    pub fn close(self) -> Result<()> {
        block_on(self.0.close())
    }
}

impl Deref for ShareConsumer {
    type Target = crate::ShareConsumer;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for ShareConsumer {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
