//! `ottla records`: deletes the oldest records of partitions.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::Result;
use ottla_admin::internal_topics::TIER_METADATA;
use ottla_admin::offsets::{self, Leaderless};
use ottla_admin::selection::{self, Selection};
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, Error};
use ottla_model::{ErrorCode, Millis, Offset, TopicPartition};

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::Failures;
use crate::select;
use crate::table::{Format, Table};
use crate::utc::Timestamp;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Delete the records before an offset or a time
    Delete {
        /// Topics with optional partitions: orders, orders:0,3-5
        #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        /// The first offset to keep; a time such as -7d, 2026-11-22 or @MILLISECONDS; or `end` to delete all records
        #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
        before: Before,
        #[command(flatten)]
        consent: Consent,
    },
}

/// The first record to keep.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Before {
    End,
    Offset(Offset),
    /// The first record at or after this time, or the end if there is none.
    Time(Timestamp),
}

impl FromStr for Before {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected an offset, end, or a time such as -7d, 2026-11-22 or @MILLISECONDS";
        match (text, text.parse()) {
            ("end", _) => Ok(Self::End),
            (_, Ok(offset @ 0..)) => Ok(Self::Offset(Offset(offset))),
            _ => text.strip_prefix('@').unwrap_or(text).parse().map(Self::Time).map_err(|_| EXPECTED),
        }
    }
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, Action::Delete { topics, before, consent }, format| {
        let partitions = selection::resolve(&admin, &topics).await?;
        let which = match before {
            Before::End => "all records".to_owned(),
            Before::Offset(offset) => format!("the records before offset {offset}"),
            Before::Time(time) => format!("the records before {time}"),
        };
        consent.confirm(&format!("delete {which} of {}", select::describe(&partitions)))?;
        delete(&admin, &partitions, before, format).await
    })
}

async fn delete(admin: &Admin, partitions: &[TopicPartition], before: Before, format: Format) -> Result<()> {
    // These only improve the messages.
    let ranges = offsets::ranges(admin, partitions, Leaderless::Skip).await.unwrap_or_default();
    let mut table = Table::new(&["topic", "partition", "log_start_offset"]);
    let (mut failures, mut unchanged) = (Failures::default(), Vec::new());
    for (of, offset) in first_kept(admin, partitions, before).await? {
        let (start, end) = ranges.get(&of).copied().unwrap_or_default();
        let deleted =
            admin.delete_records(&of, offset).await.map_err(|error| match (error.code(), offset, end) {
                (Some(code @ ErrorCode::OffsetOutOfRange), Some(offset), Some(end)) if offset.0 > end => {
                    Error::broker(code, Some(format!("offset {offset} is past the end offset {end}")))
                }
                (Some(code @ ErrorCode::PolicyViolation), ..) if &*of.topic == TIER_METADATA => {
                    let reason = "it lists the remote segments, so its records are kept while a topic is tiered; \
                                  without them, the records that are only in the object store could not be read";
                    Error::broker(code, Some(reason))
                }
                _ => error,
            });
        let Some(new_start) = failures.check(&of, deleted) else { continue };
        table.row([(&*of.topic).into(), of.partition.into(), new_start.0.into()]);
        if start == Some(new_start.0) {
            unchanged.push(of);
        }
    }
    if !unchanged.is_empty() {
        note!("there was nothing to delete in {}", select::describe(&unchanged));
    }
    failures.or(if table.is_empty() && format == Format::Table { Ok(()) } else { table.print(format) })
}

/// Returns the first offset to keep in each partition. `None` is the end at the time of the deletion.
async fn first_kept(
    admin: &Admin,
    partitions: &[TopicPartition],
    before: Before,
) -> Result<BTreeMap<TopicPartition, Option<Offset>>> {
    let everywhere = |offset| Ok(partitions.iter().map(|of| (of.clone(), offset)).collect());
    let time = match before {
        Before::End => return everywhere(None),
        Before::Offset(offset) => return everywhere(Some(offset)),
        Before::Time(Timestamp(ms)) => OffsetSpec::At(Millis(ms)),
    };
    // The ends are read first, so that a record that arrives after the search for the time is kept.
    let ends = offsets::lookup(admin, partitions, OffsetSpec::Latest, Leaderless::Wait).await?;
    let found = offsets::lookup(admin, partitions, time, Leaderless::Wait).await?;
    let kept = found.into_iter().map(|(of, found)| match found.or(ends[&of]) {
        Some(kept) => Ok((of, Some(kept.offset))),
        None => Err(ottla_admin::Error::NoLeader(vec![of]).into()),
    });
    kept.collect()
}
