//! The syntax of `ottla consume --offset`: where to start, and where to stop.

use std::collections::BTreeMap;

use ottla_admin::start::Start;
use ottla_client::Consumer;
use ottla_client::consumer::OffsetSpec;
use ottla_model::{Millis, Offset, TopicPartition};

use crate::utc::Timestamp;

/// The records to read from each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Range {
    pub start: Option<Start>,
    pub stop: Option<Stop>,
}

/// The first record that is not read. It is never past the end that the partition has when reading starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    End,
    Offset(Offset),
    /// The first record at or after this time.
    Time(Millis),
}

impl Stop {
    /// Returns the offset at which to stop in each partition.
    pub async fn offsets(
        self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> ottla_client::Result<BTreeMap<TopicPartition, Offset>> {
        let mut ends = consumer.end_offsets(partitions).await?;
        match self {
            Self::End => {}
            Self::Offset(offset) => ends.values_mut().for_each(|end| *end = offset.min(*end)),
            Self::Time(time) => {
                let times: Vec<_> = partitions.iter().map(|partition| (partition.clone(), time)).collect();
                for (partition, found) in consumer.offsets_for_times(&times).await? {
                    ends.entry(partition).and_modify(|end| *end = found.offset.min(*end));
                }
            }
        }
        Ok(ends)
    }
}

/// Parses `START`, `START:STOP` or `:STOP`, or kcat's `s@TIME` and `e@TIME`.
pub fn parse(text: &str) -> Result<Range, String> {
    if let Some(time) = text.strip_prefix("e@") {
        return Ok(Range { start: None, stop: Some(Stop::Time(millis(time)?)) });
    }
    let text = text.strip_prefix('s').filter(|rest| rest.starts_with('@')).unwrap_or(text);
    let error = match start(text) {
        Ok(start) => return Ok(Range { start: Some(start), stop: None }),
        Err(error) => error,
    };
    // A time has colons too. The last one that separates two valid parts is the right one.
    let split = |(at, _): (usize, &str)| {
        let start = if at == 0 { None } else { Some(start(&text[..at]).ok()?) };
        Some(Range { start, stop: Some(stop(&text[at + 1..])?) })
    };
    text.rmatch_indices(':').find_map(split).ok_or(error)
}

fn millis(time: &str) -> Result<Millis, String> {
    Ok(Millis(time.parse::<Timestamp>()?.0))
}

fn number(text: &str) -> Option<i64> {
    text.parse::<u64>().ok().and_then(|number| i64::try_from(number).ok())
}

pub fn start(text: &str) -> Result<Start, String> {
    let found = match (text, text.split_at_checked(1)) {
        ("beginning" | "earliest" | "start" | "oldest", _) => Some(Start::Spec(OffsetSpec::Earliest)),
        ("end" | "latest" | "newest", _) => Some(Start::Spec(OffsetSpec::Latest)),
        (_, Some(("@", time))) => Some(Start::Spec(OffsetSpec::At(millis(time)?))),
        (_, Some(("-", count))) => number(count).map(Start::BeforeEnd),
        _ => number(text).map(Start::Checked),
    };
    found.ok_or_else(|| {
        "expected beginning, end, N, -N (N records before the end) or @TIME, or a range such as 5:10".into()
    })
}

pub fn stop(text: &str) -> Option<Stop> {
    match start(text).ok()? {
        Start::Spec(OffsetSpec::Latest) => Some(Stop::End),
        Start::Spec(OffsetSpec::At(time)) => Some(Stop::Time(time)),
        Start::Checked(offset) => Some(Stop::Offset(Offset(offset))),
        _ => None,
    }
}
