//! The partitions of a described group as rows, with the lag in time and the rates.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_admin::cautions::Caution;
use ottla_admin::delivery::Deliveries;
use ottla_admin::groups::PartitionLag;
use ottla_admin::pause::Paused;
use ottla_admin::time_lag::{Cause, GroupTimeLag, PartitionTimeLag};
use ottla_admin::utc::Timestamp;
use ottla_client::Admin;
use ottla_client::admin::GroupMember;
use ottla_model::TopicPartition;
use serde_json::Value;

use crate::load;
use crate::table::{Severity, Table};

/// The fields of a partition. The last two need `--sample`.
const FIELDS: &[&str] = &[
    "topic",
    "partition",
    "committed_offset",
    "log_end_offset",
    "lag",
    "waiting",
    "next_due",
    "blocked",
    "full",
    "held_by",
    "paused",
    "paused_until",
    "note",
    "member_id",
    "client_id",
    "host",
    "lag_seconds",
    "cause",
    "transactional_id",
    "last_commit",
    "last_progress",
    "records_in_per_second",
    "records_out_per_second",
];
const OFFSET_FIELDS: usize = 16;
const RATE_FIELDS: usize = 2;
/// The fields that only a share group has.
const OF_SHARE_GROUPS: &[&str] = &["waiting", "next_due", "blocked", "full", "held_by"];
/// The fields that a table has only if a partition is paused.
pub const OF_PAUSES: &[&str] = &["paused", "paused_until"];
/// The fields that a table leaves to the sentences below it.
pub const ONLY_IN_JSON: &[&str] =
    &["transactional_id", "last_progress", "blocked", "full", "held_by", "note"];

/// Returns the time for each step of finding the lag, after which it is shown as unknown.
pub fn timeout(admin: &Admin) -> Duration {
    admin.client().api_timeout().min(Duration::from_secs(10))
}

/// How many of the fields a table has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Offsets,
    Times,
    Rates,
}

/// The offsets of a group's partitions at one time.
pub struct Sample {
    taken: Instant,
    rows: BTreeMap<TopicPartition, Offsets>,
    pub cautions: BTreeMap<TopicPartition, Caution>,
    /// `None` if this client may not read the group's configs.
    pub paused: Option<Paused>,
}

/// A group's offsets in one partition.
struct Offsets {
    committed: Option<i64>,
    end: Option<i64>,
    /// Negative if the commit is past the end.
    lag: Option<i64>,
    /// The member id, client id and host.
    owner: [Value; 3],
}

impl Sample {
    pub fn new(
        rows: &[PartitionLag<'_>],
        cautions: BTreeMap<TopicPartition, Caution>,
        paused: Option<Paused>,
    ) -> Self {
        let offsets = |row: &PartitionLag<'_>| {
            let word = |field: fn(&GroupMember) -> &str| row.owner.map(field).into();
            let owner =
                [word(|member| &member.id), word(|member| &member.client_id), word(|member| &member.host)];
            let committed = row.committed.as_ref().map(|committed| committed.offset.0);
            (row.partition.clone(), Offsets { committed, end: row.end, lag: row.lag(), owner })
        };
        Self { taken: Instant::now(), rows: rows.iter().map(offsets).collect(), cautions, paused }
    }

    /// Returns the total lag; `None` if no partition has a known lag.
    pub fn lag(&self) -> Option<i64> {
        self.rows.values().filter_map(|row| Some(row.lag?.max(0))).reduce(i64::saturating_add)
    }

    /// Returns the rows. The rates are those since `earlier`.
    pub fn table(
        &self,
        times: &GroupTimeLag,
        deliveries: Option<&Deliveries>,
        earlier: Option<&Self>,
        detail: Detail,
    ) -> Table {
        let count = match detail {
            Detail::Offsets => OFFSET_FIELDS,
            Detail::Times => FIELDS.len() - RATE_FIELDS,
            Detail::Rates => FIELDS.len(),
        };
        let (mut table, unknown) = (Table::new(&FIELDS[..count]), PartitionTimeLag::default());
        for (partition, row) in &self.rows {
            let (lag, time) =
                (row.lag.map(|lag| lag.max(0)), times.partitions.get(partition).unwrap_or(&unknown));
            let date = |ms: Option<i64>| ms.map(|ms| Timestamp(ms).to_seconds()).into();
            let rate =
                |offset| load::count(earlier.and_then(|earlier| self.rate(earlier, partition, offset)));
            let mut cells: Vec<Value> = vec![(&*partition.topic).into(), partition.partition.into()];
            cells.extend([row.committed, row.end, lag].map(Value::from));
            let waiting = deliveries.and_then(|it| it.waiting.get(partition));
            let is_blocked = waiting.map(|it| it.is_blocked);
            cells.extend([
                waiting.map(|it| it.records).into(),
                date(waiting.and_then(|it| it.next_due_ms)),
                is_blocked.into(),
                waiting.map(|it| it.is_full).into(),
                waiting.and_then(|it| it.held_by).map(|offset| offset.0).into(),
            ]);
            cells.extend(super::pause::cells(self.paused.as_ref(), partition));
            cells.push(self.cautions.get(partition).map(Caution::to_string).into());
            cells.extend(row.owner.clone());
            cells.extend([
                time.seconds().into(),
                time.cause.map(Cause::name).into(),
                time.transactional_id.clone().into(),
                date(time.last_commit_ms),
                date(time.last_progress_ms),
                rate(|row| row.end),
                // Unlike its start offset, this counts all that a share group has completed.
                rate(|row| row.end?.checked_sub(row.lag?)),
            ]);
            cells.truncate(count);
            table.push(cells);
            table.mark_if(lag > Some(0), Severity::Warning);
            table.mark_if(row.end.is_none() || is_blocked == Some(true), Severity::Error);
        }
        table.total(&["committed_offset", "log_end_offset", "lag", "waiting"]);
        table.without(if deliveries.is_some() { &[] } else { OF_SHARE_GROUPS })
    }

    fn rate(&self, earlier: &Self, of: &TopicPartition, offset: fn(&Offsets) -> Option<i64>) -> Option<f64> {
        let growth = offset(self.rows.get(of)?)?.saturating_sub(offset(earlier.rows.get(of)?)?).max(0);
        Some(growth as f64 / (self.taken - earlier.taken).as_secs_f64())
    }
}
