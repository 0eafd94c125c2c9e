//! The group `ottla-iceberg`. Its offsets show the lag to other tools, and are never a table's position.
//!
//! When a writer stops a table, it stores the reason in the metadata of the offset that it commits for partition 0.
//! `ottla iceberg status` reads it there. The reason is not stored in the table, because a failure of the catalog or
//! the store may be what stopped it. For the same reason, the metadata has a second copy of a table's divergence.
//!
//! The writers of all destinations share that metadata. So a writer reads it before each commit to the group, and keeps
//! the divergences of the others.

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

/// By destination, the `committed_ms` that a topic's table had when a writer found its log truncated.
type Divergences = BTreeMap<String, i64>;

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
        let (_, mut divergences) = self.fetch_first(topic).await.map_err(cannot_commit)?;
        self.remove_ended(&mut divergences, offsets);
        let mut all = BTreeMap::new();
        for (index, position) in &offsets.positions {
            let mut committed = Committed::from(Offset(position.offset));
            if *index == 0 && !divergences.is_empty() {
                committed.metadata = json!({"version": 1, "divergences": divergences}).to_string();
            }
            all.insert(TopicPartition::new(topic, *index), committed);
        }
        self.commit(&all).await
    }

    /// Stores why a table has stopped. `offsets` are its committed ones, and `divergence` is the cause of its
    /// divergence. If the table could not be opened, both stay as they are stored.
    pub async fn store_stop(
        &self,
        topic: &str,
        (offsets, divergence): (Option<&Offsets>, Option<&str>),
        cause: &str,
    ) -> Result<(), String> {
        let (mut offset, mut divergences) = self.fetch_first(topic).await.map_err(cannot_commit)?;
        if let Some(offsets) = offsets {
            offset = Offset(offsets.position(0).offset);
            self.remove_ended(&mut divergences, offsets);
            if let (Some(_), Some(committed_ms)) = (divergence, offsets.committed_ms) {
                divergences.insert(self.destination.clone(), committed_ms);
            }
        }
        let metadata = json!({
            "version": 1, "destination": self.destination, "stopped_ms": now_ms(),
            "committed_ms": offsets.and_then(|it| it.committed_ms),
            "cause": format!("{:.CAUSE_CHARS_MAX$}", printable(cause)),
            "divergences": divergences,
        });
        let first = TopicPartition::new(topic, 0);
        self.commit(&[(first, Committed { metadata: metadata.to_string(), ..offset.into() })].into()).await
    }

    /// Removes the divergence of this destination, if its table has committed since.
    fn remove_ended(&self, divergences: &mut Divergences, offsets: &Offsets) {
        if divergences.get(&self.destination).copied() < offsets.committed_ms {
            divergences.remove(&self.destination);
        }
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
        let topic = offsets.source.topic.as_str();
        let (_, divergences) = self.fetch_first(topic).await.map_err(cannot_read)?;
        let is_current =
            divergences.get(&self.destination).is_some_and(|ms| Some(*ms) == offsets.committed_ms);
        Ok(is_current.then(|| truncated(topic)))
    }

    /// Returns the metadata of an offset, if a writer with this destination has stored it.
    fn own_metadata(&self, committed: &Committed) -> Option<Value> {
        committed.metadata.parse::<Value>().ok().filter(|it| it["destination"] == self.destination)
    }

    /// Returns the offset that the group has for a topic's partition 0, or else 0, and the divergences in its metadata.
    async fn fetch_first(&self, topic: &str) -> ottla_client::Result<(Offset, Divergences)> {
        let first = [TopicPartition::new(topic, 0)];
        let fetch = self.admin.stable_offsets(GROUP, &first);
        let fetched = self.admin.client().within(TIMEOUT, "OffsetFetch", fetch).await?;
        let Some(stored) = fetched.get(&first[0]) else { return Ok((Offset::ZERO, Divergences::new())) };
        let json = stored.metadata.parse::<Value>().unwrap_or_default();
        let entries = json["divergences"].as_object().into_iter().flatten();
        let divergences: Divergences =
            entries.filter_map(|(destination, ms)| Some((destination.clone(), ms.as_i64()?))).collect();
        Ok((stored.offset, divergences))
    }

    async fn fetch(&self) -> Result<BTreeMap<TopicPartition, Committed>, String> {
        let fetched =
            self.admin.client().within(TIMEOUT, "OffsetFetch", self.admin.committed_offsets(GROUP)).await;
        fetched.map_err(cannot_read)
    }

    async fn commit(&self, offsets: &BTreeMap<TopicPartition, Committed>) -> Result<(), String> {
        let commit =
            self.admin.client().within(TIMEOUT, "OffsetCommit", self.admin.commit_offsets(GROUP, offsets));
        commit.await.map_err(cannot_commit)
    }
}

/// Returns the cause of a divergence that only the group has.
fn truncated(topic: &str) -> String {
    format!(
        "a writer has found that the log has been truncated below the table's offsets. To continue at those offsets, \
         without any new records before them, run `ottla iceberg adopt FILE {topic}`; to copy the whole topic again, \
         add --to-earliest"
    )
}

fn cannot_read(error: ottla_client::Error) -> String {
    format!("cannot read the group {GROUP}, which shows why a writer has stopped: {error}")
}

fn cannot_commit(error: ottla_client::Error) -> String {
    format!(
        "cannot commit offsets to the group {GROUP}, which only shows the lag and stopped tables: {error}"
    )
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
