//! What the tables of one run share.

use std::sync::Arc;

use tokio::sync::watch;

use crate::catalog::Catalog;
use crate::cluster::Cluster;
use crate::config::{Config, Mode};
use crate::decoder::{Decoder, Registry};
use crate::error::{Error, Result};
use crate::group::Group;
use crate::memory::Memory;
use crate::monitor::Monitor;
use crate::reader::Turns;

/// When a run ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The run ends only when all tables have stopped. Topics that are created later are copied too.
    Stopped,
    /// The run ends when the tables have reached the last stable offsets from the start of the run. It waits however
    /// long the brokers withhold records.
    End,
}

pub(crate) struct Context {
    pub config: Config,
    pub until: Until,
    pub cluster: Cluster,
    pub group: Group,
    pub catalog: Arc<Catalog>,
    pub registry: Option<Arc<Registry>>,
    pub memory: Arc<Memory>,
    pub turns: Turns,
    pub monitor: Monitor,
    /// Whether the tables are to commit and end.
    pub shutdown: watch::Sender<bool>,
}

impl Context {
    /// Returns a decoder if the topic's mode has schemas.
    pub fn decoder(&self, topic: &str) -> Option<Decoder> {
        let registry =
            self.registry.clone().filter(|_| self.config.of_topic(topic).mode != Mode::KeyValue)?;
        Some(Decoder::new(registry, topic, self.config.of_topic(topic).converts_times))
    }

    /// Returns the constructor of the error for a missing prerequisite, such as a subject in the registry. A run
    /// without an end waits for the prerequisite as in an outage; a run with an end fails.
    pub fn missing(&self) -> fn(String) -> Error {
        if self.until == Until::End { Error::Permanent } else { Error::Outage }
    }

    /// Runs work that can be cancelled at any point, unless the shutdown begins first.
    pub async fn interruptible<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut shutdown = self.shutdown.subscribe();
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|it| *it) => Err(Error::Changed("the process is shutting down".into())),
            result = work => result,
        }
    }
}
