//! The table property `ottla.offsets`, which is a table's position in its topic. Each snapshot has a copy.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::error::{Error, Result, member};

pub(crate) const PROPERTY: &str = "ottla.offsets";

/// The records that a table has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offsets {
    /// The topic that the offsets belong to.
    pub source: Source,
    /// The position in each partition. A partition without an entry was added to the topic later, and starts at 0.
    pub positions: BTreeMap<i32, Position>,
    /// The time of the commit, or `None` for a new table. It always grows, so no value of the property recurs.
    pub committed_ms: Option<i64>,
    /// By partition, the number of offsets that were deleted before they were copied.
    pub skipped: BTreeMap<i32, i64>,
    /// Whether the table has restarted from the beginning of another log, so that it may have older rows past its
    /// positions. It is `None` for a table of version 0.4.0, which did not record this.
    pub has_restarted: Option<bool>,
    /// Whether a writer of the table has been able to use the group `ottla-iceberg`. The group may then have the only
    /// evidence of a truncated log.
    pub uses_group: bool,
}

/// The identity of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The name.
    pub topic: String,
    /// The id of its cluster.
    pub cluster_id: String,
    /// Its id, which brokers before Kafka 2.8 do not have.
    pub topic_id: Option<String>,
}

/// The position in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The offset of the next record.
    pub offset: i64,
    /// The leader epoch of the record before it, by which a truncation of the log is detected.
    pub leader_epoch: Option<i32>,
    /// The last record that was copied, by which a truncation is detected if the leader epoch is the same.
    pub last_record: Option<LastRecord>,
}

/// Fields of a copied record that compaction does not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRecord {
    /// Markers and aborted records may lie between this offset and the position.
    pub offset: i64,
    /// In milliseconds since 1970.
    pub timestamp_ms: i64,
}

impl From<i64> for Position {
    fn from(offset: i64) -> Self {
        Self { offset, ..Self::default() }
    }
}

impl Source {
    /// Checks that offsets which were stored for this source apply to the topic as it is now.
    pub fn check(&self, now: &Self) -> Result<()> {
        let topic = &now.topic;
        let (what, stored, current) = if self.topic != *topic {
            return Err(Error(format!(
                "the table belongs to the topic {}, whose name collides with {topic}; copy {topic} with another \
                 iceberg.namespace",
                self.topic
            )));
        } else if self.cluster_id != now.cluster_id {
            ("cluster id", &self.cluster_id, now.cluster_id.as_str())
        } else if let Some(stored) = self.topic_id.as_ref().filter(|_| self.topic_id != now.topic_id) {
            ("topic id", stored, now.topic_id.as_deref().unwrap_or("unknown"))
        } else {
            return Ok(());
        };
        Err(Error(format!(
            "the table's offsets belong to the {what} {stored}, but the {what} is now {current}. If the topic has the \
             same records at the same offsets, as after a mirror's failover, run `ottla iceberg adopt FILE {topic}`; \
             if it has other records, add --to-earliest"
        )))
    }
}

impl Offsets {
    /// Returns the offsets of a new table.
    pub fn new(source: Source, positions: BTreeMap<i32, Position>) -> Self {
        Self {
            source,
            positions,
            committed_ms: None,
            skipped: BTreeMap::new(),
            has_restarted: Some(false),
            uses_group: false,
        }
    }

    /// Returns the position in a partition.
    pub fn position(&self, partition: i32) -> Position {
        self.positions.get(&partition).copied().unwrap_or_default()
    }

    /// Checks that a partition's log does not end before its position.
    pub fn check_end(&self, partition: i32, log_end: i64) -> Result<()> {
        match self.position(partition).offset {
            next if next > log_end => Err(Error(format!(
                "the table's next offset {next} is past the log end {log_end} of partition {partition}, so new records \
                 would be skipped. To copy the whole topic again, run `ottla iceberg adopt FILE {} --to-earliest`; omit \
                 that option once the topic has its earlier records again",
                self.source.topic
            ))),
            _ => Ok(()),
        }
    }

    /// Returns these offsets with the time of a new commit.
    pub fn stamped(&self, now_ms: i64) -> Self {
        Self {
            committed_ms: self.committed_ms.map(|it| it.saturating_add(1)).max(Some(now_ms)),
            ..self.clone()
        }
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        let json: Value = text.parse().map_err(|error| Error(format!("it is not JSON: {error}")))?;
        member(&json, "version", |it| (*it == 1).then_some(()))?;
        let position = |(partition, offset): (&String, &Value)| {
            let leader_epoch = json["leader_epochs"][partition].as_i64().and_then(|it| it.try_into().ok());
            let (offset, last) = (offset.as_i64().filter(|it| *it >= 0)?, &json["last_records"][partition]);
            let last = last[0].as_i64().filter(|it| (0..offset).contains(it)).zip(last[1].as_i64());
            let last_record = last.map(|(offset, timestamp_ms)| LastRecord { offset, timestamp_ms });
            Some((partition.parse().ok()?, Position { offset, leader_epoch, last_record }))
        };
        let text = |name| member(&json, name, Value::as_str).map(String::from);
        let topic_id =
            if json.get("topic_id") == Some(&Value::Null) { None } else { Some(text("topic_id")?) };
        Ok(Self {
            source: Source { topic: text("topic")?, cluster_id: text("cluster_id")?, topic_id },
            positions: member(&json, "offsets", |it| it.as_object()?.iter().map(position).collect())?,
            committed_ms: json["committed_ms"].as_i64(),
            skipped: (json["skipped"].as_object().into_iter().flatten())
                .filter_map(|(partition, count)| partition.parse().ok().zip(count.as_i64()))
                .collect(),
            has_restarted: json["restarted"].as_bool(),
            uses_group: json["uses_group"] == true,
        })
    }

    /// Returns the field `last_records`. Only the property has it, which keeps the snapshots' summaries small.
    pub(crate) fn last_records(&self) -> Value {
        let entry = |(partition, it): (&i32, &Position)| {
            it.last_record.map(|last| (partition.to_string(), json!([last.offset, last.timestamp_ms])))
        };
        self.positions.iter().filter_map(entry).collect()
    }

    pub(crate) fn to_json(&self) -> Value {
        let by_partition = |value: fn(&Position) -> Option<i64>| -> Value {
            self.positions
                .iter()
                .filter_map(|(partition, it)| Some((partition.to_string(), value(it)?)))
                .collect()
        };
        let Source { topic, cluster_id, topic_id } = &self.source;
        let mut json = json!({
            "version": 1, "cluster_id": cluster_id, "topic": topic, "topic_id": topic_id,
            "offsets": by_partition(|it| Some(it.offset)),
            "leader_epochs": by_partition(|it| it.leader_epoch.map(i64::from)),
            "committed_ms": self.committed_ms, "skipped": self.skipped, "restarted": self.has_restarted,
        });
        if self.uses_group {
            json["uses_group"] = true.into();
        }
        json
    }
}
