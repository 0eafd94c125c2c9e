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
use tracing::{debug, warn};

use crate::cluster::TIMEOUT;
use crate::config::Config;
use crate::error::Error;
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

/// What the group shows of a table's divergence.
#[derive(Debug)]
pub enum Divergence {
    /// A writer has stored one for the table's offsets. Contains the cause.
    Stored(String),
    /// The group has none for these offsets.
    Absent,
    /// The group cannot be read, and the table's writers have not used it, or this user may not. Rights on the group
    /// are optional.
    Unused,
    /// The group cannot be read, and may have one. Contains the outage, which a writer waits out.
    Unknown(Error),
}

impl Divergence {
    /// Decides for a table with these `offsets`. `stored` is the entry of its destination, or the group's error.
    fn decide(stored: ottla_client::Result<Option<i64>>, offsets: &Offsets) -> Self {
        let topic = offsets.source.topic.as_str();
        match stored {
            Ok(Some(ms)) if Some(ms) == offsets.committed_ms => Self::Stored(truncated(topic)),
            Ok(_) => Self::Absent,
            Err(_) if !offsets.uses_group => Self::Unused,
            Err(error) => {
                let text = format!(
                    "cannot rule out a truncated log, because the group {GROUP} cannot be read: {error}"
                );
                if Error::Client(error).is_permanent() {
                    warn!(topic, "{text}");
                    return Self::Unused;
                }
                Self::Unknown(Error::Outage(format!(
                    "{text}. The table continues once it can be read, or after `ottla iceberg adopt FILE {topic}`"
                )))
            }
        }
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

    /// Returns whether a divergence was stored for a table with these offsets.
    pub async fn divergence(&self, offsets: &Offsets) -> Divergence {
        let topic = offsets.source.topic.as_str();
        let fetched = self.fetch_first(topic).await;
        if let Err(error) = &fetched {
            debug!(topic, "cannot read the group {GROUP}: {error}");
        }
        Divergence::decide(fetched.map(|(_, all)| all.get(&self.destination).copied()), offsets)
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
        fetched.map_err(|error| {
            format!("cannot read the group {GROUP}, which shows why a writer has stopped: {error}")
        })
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

fn cannot_commit(error: ottla_client::Error) -> String {
    format!(
        "cannot commit offsets to the group {GROUP}, which only shows the lag and stopped tables: {error}"
    )
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use ottla_model::ErrorCode;
    use ottla_tables::Source;

    use super::*;

    fn decide(stored: ottla_client::Result<Option<i64>>, uses_group: bool) -> Divergence {
        let source = Source { topic: "orders".into(), cluster_id: "c".into(), topic_id: None };
        let offsets = Offsets { committed_ms: Some(7), uses_group, ..Offsets::new(source, BTreeMap::new()) };
        Divergence::decide(stored, &offsets)
    }

    #[test]
    fn stored_divergence_applies_only_to_the_commit_that_it_names() {
        for uses_group in [false, true] {
            assert!(matches!(decide(Ok(Some(7)), uses_group), Divergence::Stored(_)));
            assert!(matches!(decide(Ok(Some(6)), uses_group), Divergence::Absent));
            assert!(matches!(decide(Ok(None), uses_group), Divergence::Absent));
        }
    }

    #[test]
    fn only_an_outage_of_a_group_that_the_table_uses_is_waited_out() {
        let outage = ottla_client::Error::TimedOut { what: "OffsetFetch".into(), after: TIMEOUT, last: None };
        let denial = ottla_client::Error::from(ErrorCode::GroupAuthorizationFailed);
        assert!(matches!(decide(Err(outage.clone()), true), Divergence::Unknown(Error::Outage(_))));
        assert!(matches!(decide(Err(denial.clone()), true), Divergence::Unused));
        for error in [outage, denial] {
            assert!(matches!(decide(Err(error), false), Divergence::Unused));
        }
    }
}
