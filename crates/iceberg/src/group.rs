//! The group `ottla-iceberg`. Its offsets show the lag to other tools, and are never a table's position.
//!
//! When a writer stops a table, it stores the reason in the metadata of the offset that it commits for partition 0.
//! `ottla iceberg status` reads it there. The reason is not stored in the table, because a failure of the catalog or
//! the store may be what stopped it. For the same reason, the metadata has a second copy of a table's divergence.

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_client::consumer::Committed;
use ottla_model::{Offset, TopicPartition};
use ottla_tables::Offsets;
use serde_json::{Value, json};

use crate::cluster::TIMEOUT;
use crate::config::Config;
use crate::system::now_ms;

const GROUP: &str = "ottla-iceberg";
/// The most characters of a stored cause. `offset.metadata.max.bytes` is 4096 by default.
const CAUSE_CHARS_MAX: usize = 900;

/// The group, as the writers of one namespace use it.
pub struct Group {
    admin: Admin,
    /// A digest of the catalog and the namespace. Other writers may copy the same topic elsewhere.
    destination: String,
}

/// The time and the reason of a table's stop, as a writer has stored them in the group.
#[derive(Clone, Debug)]
pub struct Stop {
    /// The time of the last attempt.
    pub at_ms: i64,
    /// The error, without control characters.
    pub cause: String,
    /// The time of the table's last commit of offsets, as the writer knew it.
    committed_ms: Option<i64>,
}

impl Stop {
    /// Returns whether the table has committed again since this stop. `offsets` are the table's current offsets.
    pub(crate) fn is_over(&self, offsets: &Offsets) -> bool {
        offsets.committed_ms > self.committed_ms.or(Some(self.at_ms))
    }
}

impl Group {
    pub fn new(admin: Admin, config: &Config) -> Self {
        let catalog = match &config.rest {
            Some(rest) => format!("{} {:?}", rest.uri, rest.warehouse),
            None => config.store.to_string(),
        };
        let text = format!("{catalog} {}", config.namespace);
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
        Self { admin, destination: digest.as_ref()[..8].iter().map(|it| format!("{it:02x}")).collect() }
    }

    /// Commits a table's offsets to the group. That also removes a stored stop.
    pub async fn show_lag(&self, offsets: &Offsets) -> Result<(), String> {
        let topic = offsets.source.topic.as_str();
        let all = offsets
            .positions
            .iter()
            .map(|(index, it)| (TopicPartition::new(topic, *index), Offset(it.offset).into()));
        self.commit(&all.collect()).await
    }

    /// Stores why a table has stopped. `offsets` are its committed ones, and `divergence` is the cause of its
    /// divergence. If the table could not be opened, both stay as they are stored.
    pub async fn store_stop(
        &self,
        topic: &str,
        (offsets, divergence): (Option<&Offsets>, Option<&str>),
        cause: &str,
    ) -> Result<(), String> {
        let first = TopicPartition::new(topic, 0);
        let (offset, divergence) = match offsets {
            Some(offsets) => {
                let note =
                    divergence.map(|cause| json!({"committed_ms": offsets.committed_ms, "cause": cause}));
                (Offset(offsets.position(0).offset), note)
            }
            None => match self.fetch().await?.get(&first) {
                Some(stored) => (stored.offset, self.own_metadata(stored).map(|it| it["divergence"].clone())),
                None => (Offset::ZERO, None),
            },
        };
        let metadata = json!({
            "version": 1, "destination": self.destination, "stopped_ms": now_ms(),
            "committed_ms": offsets.and_then(|it| it.committed_ms),
            "cause": format!("{:.CAUSE_CHARS_MAX$}", printable(cause)),
            "divergence": divergence,
        });
        self.commit(&[(first, Committed { metadata: metadata.to_string(), ..offset.into() })].into()).await
    }

    /// Removes the stop of a table, if one is stored.
    pub async fn remove_stop(&self, offsets: &Offsets) -> Result<(), String> {
        match self.stops().await?.contains_key(&offsets.source.topic) {
            true => self.show_lag(offsets).await,
            false => Ok(()),
        }
    }

    /// Returns the stored stops by topic.
    pub async fn stops(&self) -> Result<BTreeMap<String, Stop>, String> {
        let parse = |(of, committed): (TopicPartition, Committed)| {
            let json = self.own_metadata(&committed)?;
            let (at_ms, cause) = (json["stopped_ms"].as_i64()?, printable(json["cause"].as_str()?));
            Some((of.topic.to_string(), Stop { at_ms, cause, committed_ms: json["committed_ms"].as_i64() }))
        };
        Ok(self.fetch().await?.into_iter().filter_map(parse).collect())
    }

    /// Returns the cause of a divergence that was stored for a table with these offsets.
    pub async fn divergence(&self, offsets: &Offsets) -> Result<Option<String>, String> {
        let first = TopicPartition::new(offsets.source.topic.as_str(), 0);
        let Some(json) = self.fetch().await?.get(&first).and_then(|it| self.own_metadata(it)) else {
            return Ok(None);
        };
        let note = &json["divergence"];
        let is_current = offsets.committed_ms.is_some_and(|ms| note["committed_ms"] == ms);
        Ok(note["cause"].as_str().filter(|_| is_current).map(printable))
    }

    /// Returns the metadata of an offset, if a writer with this destination has stored it.
    fn own_metadata(&self, committed: &Committed) -> Option<Value> {
        committed.metadata.parse::<Value>().ok().filter(|it| it["destination"] == self.destination)
    }

    async fn fetch(&self) -> Result<BTreeMap<TopicPartition, Committed>, String> {
        let fetched =
            self.admin.client().within(TIMEOUT, "OffsetFetch", self.admin.committed_offsets(GROUP)).await;
        fetched.map_err(|error| {
            format!("cannot read the group {GROUP}, which shows why a writer has stopped: {error}")
        })
    }

    async fn commit(&self, offsets: &BTreeMap<TopicPartition, Committed>) -> Result<(), String> {
        let commit =
            self.admin.client().within(TIMEOUT, "OffsetCommit", self.admin.commit_offsets(GROUP, offsets));
        commit.await.map_err(|error| {
            format!("cannot commit offsets to the group {GROUP}, which only shows the lag and stopped tables: {error}")
        })
    }
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
