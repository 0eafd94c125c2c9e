//! The checks of the offsets at which groups resume.

use std::ops::RangeInclusive;

use super::history::{History, Mirror};
use super::positions::{Group, Resumption};
use super::state::TRIMMED;
use crate::cluster::layout::Site;
use crate::cluster::session::Partition;

/// Returns the offset below which the DeleteRecords requests up to a term may have deleted records.
pub fn deleted_end(history: &History, partition: Partition, term: usize) -> i64 {
    let terms = history.terms.iter().take(term + 1).filter(|_| partition == TRIMMED);
    terms.map(|it| it.trimmed_offset).fold(0, i64::max)
}

/// Records and checks the offset that a group has at a site in a term.
pub fn resume(
    history: &mut History,
    of @ (group, partition): (Group, Partition),
    (term, site): (usize, Site),
    offset: i64,
) -> Result<(), String> {
    let read_ends = (0..=term).map(|term| history.positions.read_end(of, term)).collect();
    let resumption = Resumption { group, partition, site, offset, read_ends };
    let checked = check_resumption(history, &resumption);
    history.positions.resumptions.push(resumption);
    checked
}

/// Checks all resumptions again, because an offset past the end of a log skips records that are written later.
pub fn check_resumptions(history: &History) -> Result<(), String> {
    history.positions.resumptions.iter().try_for_each(|it| check_resumption(history, it))
}

fn check_resumption(history: &History, resumption: &Resumption) -> Result<(), String> {
    let Resumption { group, partition, site, offset, ref read_ends } = *resumption;
    let deleted_end = deleted_end(history, partition, read_ends.len() - 1);
    let records = history.records.iter().filter(|record| record.partition == partition);
    let mut skipped = records.filter_map(|record| {
        let unread = deleted_end.max(*read_ends.get(record.term)?)..offset;
        record.offset.filter(|at| unread.contains(at)).map(|at| (at, record.term))
    });
    match skipped.next() {
        None => Ok(()),
        Some((at, term)) => Err(format!(
            "group {group} skips the record of term {term} at offset {at} of {partition}: it resumes at offset \
             {offset} in the {}, and has read the terms up to {read_ends:?}",
            site.name()
        )),
    }
}

/// Checks the offset that a group has at `site` after the mirror of a term has stopped there. `log` has the valid
/// offsets.
pub fn check_switch(
    history: &History,
    of @ (group, partition): (Group, Partition),
    (term, site): (usize, Site),
    (found, log): (Option<i64>, RangeInclusive<i64>),
) -> Result<(), String> {
    let [source, own] = [site.other(), site].map(|site| history.positions.committed(of, (term, site)));
    let is_planned = history.terms[term].mirror == Mirror::Stopped;
    let violation = |what: &str| {
        let switch = if is_planned { "a planned switch" } else { "a failover" };
        Err(format!(
            "after {switch}, group {group} {what} in {partition}: it has {found:?} in a log of {log:?}, and its \
             consumers committed {source:?} in the source and {own:?} in the destination"
        ))
    };
    let Some(offset) = found else {
        return if source.or(own).is_some() { violation("has no offset") } else { Ok(()) };
    };
    // An offset whose record has been deleted moves to the log start offset.
    let is_at = |wanted: i64| (wanted..=wanted.max(deleted_end(history, partition, term))).contains(&offset);
    if own.is_some_and(|own| offset < own) {
        violation("has lost its own commit")
    } else if is_planned && !source.into_iter().chain(own).any(is_at) {
        violation("does not resume where it left off")
    } else if !log.contains(&offset) {
        violation("is outside the log")
    } else {
        Ok(())
    }
}
