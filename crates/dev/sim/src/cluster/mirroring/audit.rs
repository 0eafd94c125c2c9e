//! The final audit, after the faults have ended and all producers have exited.
//!
//! Every replica is read as a consumer would read it, and checked against the history. The replicas of a cluster must
//! have the same bytes, and both clusters the same batches up to the last switch, or all of them if a mirror still
//! runs. A failover may leave behind or abort only what the mirror had not reported as readable.

use std::collections::BTreeMap;

use ottla_model::{LeaderEpoch, ProducerId};
use ottla_record::{Batch, BatchHeader, Batches};

use super::counts::{Counts, Event};
use super::history::{Commit, History, Mirror, Progress, Record, primary};
use super::offsets::check_resumptions;
use super::state::{COMPACTED, DATA, DIVERGING_COMPACTED, TRIMMED};
use crate::cluster::layout::{BROKERS, Site};
use crate::cluster::session::Partition;
use crate::cluster::transactions::{Outcome, read, read_committed, view};
use crate::cluster::world::World;

/// A replica's log.
struct Log {
    start: i64,
    batches: Vec<Batch>,
    /// The offset of each record by its number, and whether a read-committed consumer sees it.
    records: BTreeMap<usize, (i64, bool)>,
}

/// Returns the partitions that are mirrored to the end, each with its source.
fn mirrored(history: &History) -> Vec<(Partition, Site)> {
    let last = history.terms.len() - 1;
    let data = DATA.into_iter().filter(|_| history.terms[last].mirror == Mirror::Running);
    let diverging = history.diverged.map(|partition| (partition, Site::East));
    data.map(|partition| (partition, primary(last))).chain(diverging).collect()
}

/// Describes a replica that has an open transaction, or that has not caught up with its leader or its source.
pub fn unsettled(worlds: [&World; 2], history: &History) -> Option<String> {
    let offsets = |site: Site, partition: Partition| -> Result<(i64, i64), String> {
        let (world, name) = (worlds[site as usize], site.name());
        if !world.is_whole() {
            return Err(format!("the replicas in the {name} are not in sync"));
        }
        let (mut start, mut ends) = (i64::MAX, Vec::new());
        for host in 1..=BROKERS {
            let view = view(world, host, partition)?;
            start = start.min(view.log_start_offset().0);
            ends.extend([view.last_stable_offset().0, view.high_watermark().0, view.log_end_offset().0]);
        }
        match ends.iter().all(|end| *end == ends[0]) {
            true => Ok((start, ends[0])),
            false => Err(format!(
                "the stable, committed and end offsets of {partition} in the {name} are {ends:?}"
            )),
        }
    };
    let stuck =
        Site::ALL.into_iter().find_map(|site| DATA.into_iter().find_map(|it| offsets(site, it).err()));
    stuck.or_else(|| {
        mirrored(history).into_iter().find_map(|(partition, site)| {
            match (offsets(site, partition), offsets(site.other(), partition)) {
                (Ok(source), Ok(copy)) if copy.0 >= source.0 && copy.1 == source.1 => None,
                (source, copy) => {
                    Some(format!("{partition} has the offsets {source:?}, but its mirror {copy:?}"))
                }
            }
        })
    })
}

pub fn check(worlds: [&World; 2], history: &mut History) -> Result<(), String> {
    check_resumptions(history)?;
    let mut counts = Counts::default();
    let mirrored = mirrored(history);
    for partition in DATA.into_iter().chain(history.diverged) {
        let mut of_site = |site: Site| {
            let checked = check_replicas(worlds[site as usize], site, partition, history, &mut counts);
            checked.map_err(|error| format!("{partition} in the {}: {error}", site.name()))
        };
        let (east, west) = (of_site(Site::East)?, of_site(Site::West)?);
        // The cleaner has its own pace on each broker.
        if partition == COMPACTED {
            continue;
        } else if partition == DIVERGING_COMPACTED {
            let [east, west] = [&east, &west].map(|log| last_records(log, history));
            if east != west {
                return Err(format!(
                    "the keys of {partition} have the records {east:?}, but {west:?} in its mirror"
                ));
            }
            continue;
        }
        let common = match mirrored.iter().any(|it| it.0 == partition) {
            true => Progress { high_watermark: i64::MAX, last_stable_offset: i64::MAX },
            false => {
                let term = history.terms.len() - 2;
                let copy = if primary(term) == Site::East { &west } else { &east };
                Progress {
                    high_watermark: copied_end(copy, partition, history, term),
                    ..history.terms[term].progress(partition)
                }
            }
        };
        let equal = compare(&east, &west, common)
            .map_err(|error| format!("{partition} differs between the sites: {error}"))?;
        counts.count(Event::EqualBatch, equal);
    }
    history.counts.add(&counts);
    Ok(())
}

/// Checks every replica of a partition at one site, and returns the first.
fn check_replicas(
    world: &World,
    site: Site,
    partition: Partition,
    history: &History,
    counts: &mut Counts,
) -> Result<Log, String> {
    let mut logs = Vec::new();
    for host in 1..=BROKERS {
        let checked = read_log(world, host, partition, history).and_then(|log| {
            // The script has its own checks, and this topic loses records.
            let found = if Some(partition) == history.diverged {
                Counts::default()
            } else {
                check_log(&log, site, partition, history)?
            };
            Ok((log, found))
        });
        let (log, found) = checked.map_err(|error| format!("on host {host}, {error}"))?;
        if host == 1 {
            counts.add(&found);
        }
        logs.push(log);
    }
    let start = logs.iter().map(|log| log.start).max().unwrap_or(0);
    let differs = |log: &Log| match partition {
        DIVERGING_COMPACTED => last_records(log, history) != last_records(&logs[0], history),
        _ => batches(log, start, i64::MAX) != batches(&logs[0], start, i64::MAX),
    };
    match logs.iter().position(differs).filter(|_| partition != COMPACTED) {
        Some(index) => Err(format!("the logs differ on hosts 1 and {}", index + 1)),
        None => Ok(logs.swap_remove(0)),
    }
}

fn read_log(world: &World, host: i32, partition: Partition, history: &History) -> Result<Log, String> {
    let view = view(world, host, partition)?;
    let mut log = Log { start: view.log_start_offset().0, batches: Vec::new(), records: BTreeMap::new() };
    let mut position = log.start;
    while position < view.log_end_offset().0 {
        let (bytes, aborted) = read(&view, position, view.log_end_offset(), 1 << 20)?;
        let (fetched, next) = read_committed(bytes.clone(), aborted, position)?;
        if next == position {
            break;
        }
        position = next;
        log.batches.extend(Batches::new(bytes).map_while(Result::ok));
        for it in fetched {
            let record = history.records.get(it.record).filter(|record| record.partition == partition);
            let record =
                record.ok_or_else(|| format!("offset {} has a record that no producer sent", it.offset))?;
            let earlier = log.records.insert(it.record, (it.offset, it.outcome == Outcome::Committed));
            // A record without a producer id is never marked as acknowledged, and a retry may duplicate it.
            if let Some((earlier, _)) = earlier.filter(|_| record.offset.is_some()) {
                return Err(format!("record {} is at the offsets {earlier} and {}", it.record, it.offset));
            }
        }
    }
    Ok(log)
}

/// Returns the offset and the number of each key's last record, which no cleaner changes.
fn last_records(log: &Log, history: &History) -> BTreeMap<u8, (i64, usize)> {
    let mut records = Vec::from_iter(log.records.iter().map(|(number, (offset, _))| (*offset, *number)));
    records.sort_unstable();
    records.into_iter().map(|(offset, number)| (history.records[number].key, (offset, number))).collect()
}

/// Returns the offset up to which a log must have the records of a term: those that its mirror reported, and all that
/// precede one that the log has.
fn copied_end(log: &Log, partition: Partition, history: &History, term: usize) -> i64 {
    let of_term = log.records.iter().filter(|(number, _)| history.records[**number].term == term);
    // A record without a producer id may have been sent after the switch.
    let offsets = of_term.filter_map(|(number, _)| history.records[*number].offset);
    offsets.map(|offset| offset + 1).fold(history.terms[term].progress(partition).high_watermark, i64::max)
}

/// Checks a log against the history, and counts the records that it lacks for a valid reason.
fn check_log(log: &Log, site: Site, partition: Partition, history: &History) -> Result<Counts, String> {
    let (mut counts, last_term) = (Counts::default(), history.last_term(site));
    let trimmed_offset = |term: usize| match partition {
        TRIMMED => history.terms[term..=last_term].iter().map(|it| it.trimmed_offset).max().unwrap_or(0),
        _ => 0,
    };
    if log.start > trimmed_offset(0) {
        return Err(format!("the log starts at offset {}, which no request has deleted", log.start));
    }
    let copied_ends: Vec<i64> =
        (0..=last_term).map(|term| copied_end(log, partition, history, term)).collect();
    for (number, record) in history.records.iter().enumerate().filter(|(_, it)| it.partition == partition) {
        let found = log.records.get(&number).copied();
        let violation =
            |what: &str| Err(format!("record {number} {what}: it is {record:?}, and the log has {found:?}"));
        if found.is_some() && record.term > last_term {
            return violation("was never written to this cluster");
        } else if found.is_some_and(|(_, is_visible)| is_visible) && record.commit == Commit::NotRequested {
            return violation("is visible without a commit");
        }
        let Some(offset) = record.offset.filter(|_| record.term <= last_term) else { continue };
        let term = &history.terms[record.term];
        let is_failed_over = term.mirror == Mirror::Forced && record.term < last_term;
        let may_be_aborted = is_failed_over && offset >= term.progress(partition).last_stable_offset;
        match found {
            Some((at, _)) if at != offset => return violation("has another offset"),
            Some((_, false)) if record.commit == Commit::Acknowledged => match may_be_aborted {
                true => counts.count(Event::RecordAbortedByFailover, 1),
                false => return violation("is aborted after its commit"),
            },
            Some(_) => {}
            None if offset < trimmed_offset(record.term) => {}
            None if is_failed_over && offset >= copied_ends[record.term] => {
                counts.count(Event::RecordLeftBehind, 1)
            }
            None if partition == COMPACTED
                && (record.commit != Commit::Acknowledged
                    || may_be_aborted
                    || is_replaced(log, number, history, is_failed_over)) =>
            {
                counts.count(Event::CompactedRecord, 1);
            }
            None => return violation("is lost"),
        }
    }
    Ok(counts)
}

/// Returns whether the cleaner may have removed a record because of a later one with its key. The source's cleaner also
/// saw the records that a failover left behind.
fn is_replaced(log: &Log, number: usize, history: &History, is_failed_over: bool) -> bool {
    let record = &history.records[number];
    let has_same_key = |other: &Record| other.partition == record.partition && other.key == record.key;
    history.records.iter().enumerate().filter(|(_, other)| has_same_key(other)).any(|(number, other)| {
        let is_later = |offset: i64| Some(offset) > record.offset;
        let may_be_left_behind =
            is_failed_over && other.term == record.term && other.commit != Commit::NotRequested;
        log.records.get(&number).is_some_and(|(offset, is_visible)| *is_visible && is_later(*offset))
            || may_be_left_behind && other.offset.is_none_or(is_later)
    })
}

/// Returns the batches that have an offset in a range.
fn batches(log: &Log, start: i64, end: i64) -> Vec<&Batch> {
    log.batches
        .iter()
        .filter(|it| start < end && it.header.last_offset().0 >= start && it.header.base_offset.0 < end)
        .collect()
}

/// Compares the logs of the two clusters below the offsets in `common`, and returns the number of batches.
fn compare(east: &Log, west: &Log, common: Progress) -> Result<usize, String> {
    let start = east.start.max(west.start);
    let [ours, theirs] = [east, west].map(|log| batches(log, start, common.high_watermark));
    let (mut mask, copied) = (None, |batch: &Batch| {
        let (leader_epoch, producer_id) = (LeaderEpoch::NONE, ProducerId(batch.header.producer_id.0.min(0)));
        (BatchHeader { leader_epoch, producer_id, crc: 0, ..batch.header }, batch.payload())
    });
    for (one, other) in ours.iter().zip(&theirs) {
        let difference = one.header.producer_id.0 ^ other.header.producer_id.0;
        if copied(one) != copied(other)
            || one.header.producer_id.0 >= 0 && *mask.get_or_insert(difference) != difference
        {
            return Err(format!("{:?} and {:?}", one.header, other.header));
        }
    }
    if ours.len() != theirs.len() {
        return Err(format!("{} and {} batches from offset {start} to {common:?}", ours.len(), theirs.len()));
    }
    let [ours, theirs] = [east, west].map(|log| {
        let is_stable =
            |(_, (offset, _)): &(&usize, &(i64, bool))| (start..common.last_stable_offset).contains(offset);
        log.records.iter().filter(is_stable).collect::<Vec<_>>()
    });
    match ours.iter().zip(&theirs).find(|(one, other)| one != other) {
        Some((one, other)) => Err(format!("a read-committed consumer sees {one:?} and {other:?}")),
        None => Ok(batches(east, start, common.high_watermark).len()),
    }
}
