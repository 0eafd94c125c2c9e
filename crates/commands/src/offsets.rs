//! `ottla offsets`: prints the start and end offsets of partitions, or the offset for a time.

use std::str::FromStr;

use anyhow::Result;
use ottla_admin::offsets::{self, Leaderless};
use ottla_admin::selection::{self, Selection};
use ottla_client::consumer::OffsetSpec;
use ottla_model::{Millis, TopicPartition};
use serde_json::Value;

use crate::connect::{self, Options};
use crate::diagnosis::named;
use crate::table::{Severity, Table};
use crate::utc::Timestamp;
use crate::{select, withheld};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    /// Topics with optional partitions: orders, orders:0,3-5 [default: all topics]
    #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    /// Print one offset per partition: beginning, end, max-timestamp, or the first record at or after a time
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    at: Option<At>,
    /// End at the last stable offset: the first offset of the oldest open transaction, if there is one
    #[arg(long, conflicts_with = "at")]
    read_committed: bool,
}

/// The value of `--at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct At(pub OffsetSpec);

impl FromStr for At {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self(match text {
            "beginning" | "earliest" => OffsetSpec::Earliest,
            "end" | "latest" => OffsetSpec::Latest,
            "max-timestamp" => OffsetSpec::MaxTimestamp,
            time => {
                let time = time.parse();
                let Timestamp(ms) = time.map_err(|why: String| {
                    format!("expected beginning, end, max-timestamp or a time: {why}")
                })?;
                OffsetSpec::At(Millis(ms))
            }
        }))
    }
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let admin = args.connection.admin().await?;
        let partitions = selection::resolve(&admin, &args.topics).await?;
        let mut table;
        if let Some(At(spec)) = args.at {
            table = Table::new(&["topic", "partition", "offset", "timestamp", "time"]);
            for (TopicPartition { topic, partition }, found) in
                offsets::lookup(&admin, &partitions, spec, Leaderless::Skip).await?
            {
                let ms = found.map(|found| found.timestamp.0).filter(|ms| *ms >= 0);
                let time = ms.map(|ms| Timestamp(ms).to_string());
                let offset = found.map(|found| found.offset.0);
                table.row([(&*topic).into(), partition.into(), offset.into(), ms.into(), time.into()]);
            }
        } else {
            table = Table::new(&["topic", "partition", "beginning", "end", "records"]);
            let mut ranges = offsets::ranges(&admin, &partitions, Leaderless::Skip).await?;
            if args.read_committed {
                let led: Vec<_> = partitions.into_iter().filter(|of| ranges[of].1.is_some()).collect();
                withheld::note(&admin, &led).await;
                for (of, stable) in offsets::last_stable(&admin, &led).await? {
                    ranges.entry(of).and_modify(|(_, end)| *end = Some(stable.0));
                }
            }
            let unknown = ranges.iter().filter(|(_, (_, end))| end.is_none());
            let unknown: Vec<_> = unknown.map(|(of, _)| of.clone()).collect();
            if !unknown.is_empty() {
                warning!("the records of {} are not counted, because no leader responds", named(&unknown));
            }
            for (of, (begin, end)) in ranges {
                let count: Value = end.zip(begin).map(|(end, begin)| end - begin).into();
                table.row([(&*of.topic).into(), of.partition.into(), begin.into(), end.into(), count]);
                table.mark_if(end.is_none(), Severity::Error);
            }
            table.total(&["records"]);
        }
        table.print(args.connection.output)
    })
}
