//! Deleting the oldest records of a topic. The review fixes the offsets, so records that arrive after it are kept.

use futures_util::future::join_all;
use ottla_admin::offsets::{self, Leaderless};
use ottla_admin::{selection, units};
use ottla_client::admin::OffsetSpec;
use ottla_model::{Offset, TopicPartition};

use super::selection::{REVIEWED_MAX, count_done, partitions, partitions_field, words};
use super::topic::Topic;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Id, Number};
use crate::controls::table::Table;
use crate::failure::Failure;
use crate::ui::cell::Cell;
use crate::visit::{Outcome, Reply, Visit};

/// The most partitions of one deletion. Their offsets must fit into a field.
const PARTITIONS_MAX: usize = 1000;
const TITLE: &str = "Delete records";

pub async fn delete(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    let choices = [("time", "Before a time"), ("offset", "Before an offset"), ("end", "All records")];
    let form = Form::new(visit, "Review", topic.url("/partitions"))
        .field(Field::select("before", "Records", choices).half())
        .field(
            Field::text("at", "Time or offset")
                .help("A time is such as -7d or 2026-11-22 18:00, in UTC.")
                .half(),
        )
        .field(partitions_field());
    let change = async {
        if visit.session().internal_topics(&topic.metadata).await.contains(topic.known()) {
            return Err(Failure::invalid("The records of an internal topic cannot be deleted."));
        }
        if visit.is_confirmed() { apply(visit, &topic).await } else { review(visit, &topic).await }
    };
    form.submit(topic.subpage(TITLE), change).await
}

fn check_count(partitions: usize) -> Result<(), Failure> {
    let message = || format!("Choose at most {PARTITIONS_MAX} partitions, or use ottla records delete.");
    if partitions > PARTITIONS_MAX { Err(Failure::too_large(message())) } else { Ok(()) }
}

async fn review(visit: &Visit, topic: &Topic) -> Outcome {
    let (admin, chosen) = (visit.admin(), partitions(visit, topic.known())?);
    check_count(chosen.len())?;
    selection::require_leaders(&topic.metadata, &chosen)?;
    let (offset, time) = match visit.params.get("before") {
        "end" => (None, None),
        "offset" => (Some(visit.params.required_number::<u64>("at", "Offset")?), None),
        _ => (None, Some(OffsetSpec::At(visit.params.time("at")?))),
    };
    // The ends are read first, so that a record that arrives after the search for the time is kept.
    let ranges = offsets::ranges(admin, &chosen, Leaderless::Wait).await?;
    let found = match time {
        Some(time) => offsets::lookup(admin, &chosen, time, Leaderless::Wait).await?,
        None => Default::default(),
    };
    let mut cuts = Vec::new();
    for (of, (start, end)) in ranges {
        let (start, end) = start.zip(end).ok_or_else(|| ottla_admin::Error::NoLeader(vec![of.clone()]))?;
        let kept = match offset {
            Some(offset) if offset > end as u64 => {
                return Err(Failure::invalid(format!(
                    "Offset {offset} is past the end offset {end} of {of}."
                )));
            }
            Some(offset) => offset as i64,
            None => found.get(&of).copied().flatten().map_or(end, |found| found.offset.0),
        };
        cuts.extend((kept > start).then_some((of.partition, start, kept, end)));
    }
    if cuts.is_empty() {
        return Err(Failure::invalid("There are no such records to delete."));
    }
    let rows = cuts.iter().map(|&(partition, start, kept, end)| {
        vec![
            Cell::text(partition),
            Cell::count(start),
            Cell::count(kept),
            Cell::count(kept - start),
            Cell::count(end - kept),
        ]
    });
    let columns = [
        Id("Partition"),
        Number("Start offset"),
        Number("New start offset"),
        Number("Deleted"),
        Number("Kept"),
    ];
    let offsets: Vec<_> = cuts.iter().map(|(partition, _, kept, _)| format!("{partition}:{kept}")).collect();
    Form::review(visit, TITLE, visit.url().with("csrf", ""))
        .dangerous()
        .text("This cannot be undone. A group that has not read these records will miss them.")
        .hidden("offsets", offsets.join(","))
        .hidden("topic-id", topic.known().id)
        .fact("Topic", Cell::code(&topic.name))
        .fact(
            "Records to delete",
            Cell::count(cuts.iter().map(|(_, start, kept, _)| kept - start).sum::<i64>()),
        )
        .confirm_on(
            topic.subpage(TITLE),
            Some(Table::capped("partitions", "Partitions", &columns, rows, REVIEWED_MAX)),
        )
}

async fn apply(visit: &Visit, topic: &Topic) -> Outcome {
    if visit.params.get("topic-id") != topic.known().id.to_string() {
        return Err(Failure::invalid("The topic was created again since the review. Nothing was deleted."));
    }
    let cuts = words(visit.params.required("offsets", "The review")?).map(|word| {
        let (partition, offset) = word.split_once(':')?;
        let (partition, offset) = (partition.parse().ok()?, offset.parse().ok().filter(|it: &i64| *it >= 0)?);
        topic.metadata.partition(&topic.name, partition)?;
        Some((TopicPartition::new(&*topic.name, partition), Offset(offset)))
    });
    let cuts: Vec<_> =
        cuts.collect::<Option<_>>().ok_or_else(|| Failure::invalid("The offsets are not valid."))?;
    check_count(cuts.len())?;
    let calls = cuts.into_iter().map(|(of, offset)| async move {
        let deleted = visit.admin().delete_records(&of, Some(offset)).await;
        (of, deleted.map(drop))
    });
    let done = count_done(join_all(calls).await.into_iter().collect())?;
    Reply::done(topic.url("/partitions"), format!("Deleted records of {}.", units::plural(done, "partition")))
}
