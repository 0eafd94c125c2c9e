//! What the changes to many partitions share: the choice of partitions, their review, and the report of the results.

use ottla_admin::{selection, units};
use ottla_client::admin::PartitionResults;
use ottla_client::metadata::TopicMetadata;
use ottla_model::TopicPartition;

use crate::controls::form::Field;
use crate::failure::Failure;
use crate::visit::Visit;

/// The most partitions that a review lists.
pub const REVIEWED_MAX: usize = 200;

pub fn partitions_field() -> Field {
    Field::text("partitions", "Partitions").placeholder("All").help("Such as 0,3-5.")
}

/// Splits a field at commas and whitespace.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| it == ',' || it.is_whitespace()).filter(|word| !word.is_empty())
}

/// Returns the partitions of a topic that [`partitions_field`] names.
pub fn partitions(visit: &Visit, topic: &TopicMetadata) -> Result<Vec<TopicPartition>, Failure> {
    let mut is_named = vec![false; topic.partitions.len()];
    for word in words(visit.params.get("partitions")) {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        let range =
            first.parse::<usize>().ok().zip(last.parse::<usize>().ok()).filter(|(first, last)| first <= last);
        let (first, last) =
            range.ok_or_else(|| Failure::invalid("Partitions: expected numbers such as 0,3-5."))?;
        let missing = || Failure::invalid(format!("Topic {} has no partition {last}.", topic.name));
        is_named.get_mut(first..=last).ok_or_else(missing)?.fill(true);
    }
    let wants_all = !is_named.contains(&true);
    let all = selection::partitions_of(topic).zip(is_named);
    Ok(all.filter(|(_, is_named)| wants_all || *is_named).map(|(of, _)| of).collect())
}

/// Returns the number of partitions, or an error that says how many have failed and why the first one has.
pub fn count_done(results: PartitionResults) -> Result<usize, Failure> {
    let all = results.len();
    let mut failed = results.into_iter().filter_map(|(of, result)| Some((of, Failure::from(result.err()?))));
    let Some((of, first)) = failed.next() else { return Ok(all) };
    let (failed, all) = (failed.count() + 1, units::plural(all, "partition"));
    Err(Failure { message: format!("This failed for {failed} of {all}. {of}: {}", first.message), ..first })
}
