//! The final audit, after the faults have ended and all producers have exited.
//!
//! Every replica is read as a consumer would read it, and checked against the history. The replicas of a cluster must
//! have the same bytes, and both clusters the same batches up to the last switch, or all of them if a mirror still
//! runs. A failover may leave behind or abort only what the mirror had not reported as readable.

use std::collections::BTreeMap;

use ottla_model::{LeaderEpoch, ProducerId};
use ottla_record::{Batch, BatchHeader, Batches};

use super::counts::{Counts, Event};
use super::history::{Commit, History, Mirror, Progress, primary};
use super::offsets::check_resumptions;
use super::state::{COMPACTED, DATA, DIVERGING_COMPACTED, TRIMMED};
use crate::cluster::allowances::Allowance;
use crate::cluster::batches::{Fetched, Outcome, read, read_committed};
use crate::cluster::findings::Findings;
use crate::cluster::history::{Cause, Content, History as Checker, Loss, Policy};
use crate::cluster::journal;
use crate::cluster::layout::{BROKERS, Site};
use crate::cluster::session::Partition;
use crate::cluster::world::World;
use crate::cluster::world::view;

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

/// Describes a replica that has an open transaction, needs a repair, or lags behind its leader or its source.
pub fn unsettled(worlds: [&World; 2], history: &History) -> Option<String> {
    let offsets = |site: Site, partition: Partition| -> Result<(i64, i64), String> {
        let (world, name) = (worlds[site as usize], site.name());
        if !world.is_whole() {
            return Err(format!("the replicas in the {name} are not in sync"));
        }
        let (mut start, mut ends) = (i64::MAX, Vec::new());
        for host in 1..=BROKERS {
            let view = view(world, host, partition)?;
            // After a log has been replaced, its broker rebuilds the transaction indexes in the background.
            if view.needs_repair() {
                return Err(format!("{partition} in the {name} needs a repair on host {host}"));
            }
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
    let (mut counts, mut allowances) = (Counts::default(), journal::Counts::default());
    let mirrored = mirrored(history);
    for partition in DATA.into_iter().chain(history.diverged) {
        let mut of_site = |site: Site| {
            let checked = check_replicas(worlds[site as usize], site, partition, history, &mut allowances);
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
    history.allowances = allowances;
    Ok(())
}

/// Checks every replica of a partition at one site, and returns the first.
fn check_replicas(
    world: &World,
    site: Site,
    partition: Partition,
    history: &History,
    allowances: &mut journal::Counts<Allowance>,
) -> Result<Log, String> {
    let mut logs = Vec::new();
    for host in 1..=BROKERS {
        let checked = read_log(world, host, partition, history).and_then(|log| {
            // The script has its own checks, and this topic loses records.
            let found = if Some(partition) == history.diverged {
                Findings::default()
            } else {
                check_log(&log, (site, host), partition, history)?
            };
            Ok((log, found))
        });
        let (log, found) = checked.map_err(|error| format!("on host {host}, {error}"))?;
        if host == 1 {
            allowances.add(&found.allowances);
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

/// Checks a replica against the common history, in which each switch is a cause for missing records.
fn check_log(
    log: &Log,
    (site, host): (Site, i32),
    partition: Partition,
    history: &History,
) -> Result<Findings, String> {
    let (mut checker, last_term) = (Checker::default(), history.last_term(site));
    checker.causes.policies.insert(COMPACTED.topic, Policy { is_compacted: true, ..Policy::default() });
    // The checker numbers the records by term, and gives each a transaction of its own.
    let (mut numbers, mut losses) = (BTreeMap::new(), Vec::new());
    for (index, term) in history.terms[..=last_term].iter().enumerate() {
        let is_failed_over = term.mirror == Mirror::Forced && index < last_term;
        let records = history
            .records
            .iter()
            .enumerate()
            .filter(|(_, it)| (it.partition, it.term) == (partition, index));
        for (number, record) in records {
            let transaction = checker.begin(0, 0, false);
            let content = Content {
                partition,
                key: record.key.into(),
                is_tombstone: false,
                timestamp: 0,
                transaction: Some(transaction),
            };
            numbers.insert(number, checker.add(content));
            let may_be_aborted =
                is_failed_over && record.offset >= Some(term.progress(partition).last_stable_offset);
            if record.commit != Commit::NotRequested {
                checker.request_commit(transaction);
            }
            if record.commit == Commit::Acknowledged && record.offset.is_some() && !may_be_aborted {
                checker.prove(transaction, Outcome::Committed, format_args!("its commit was acknowledged"));
            }
        }
        let loss = |offsets, cause| Loss { partition, offsets, records_before: checker.next_number(), cause };
        losses.extend((partition == TRIMMED).then(|| loss(0..term.trimmed_offset, Cause::Deletion)));
        losses.extend(
            is_failed_over
                .then(|| loss(copied_end(log, partition, history, index)..i64::MAX, Cause::Failover)),
        );
    }
    let renumber = |(number, &(offset, is_visible)): (&usize, &(i64, bool))| {
        let record = *numbers
            .get(number)
            .ok_or_else(|| format!("record {number} was never written to this cluster"))?;
        let outcome = if is_visible { Outcome::Committed } else { Outcome::Aborted };
        Ok(Fetched { offset, record, timestamp: 0, outcome })
    };
    let mut fetched = log.records.iter().map(renumber).collect::<Result<Vec<_>, String>>()?;
    fetched.sort_unstable_by_key(|it| it.offset);
    // A failover excuses no wrong outcome, so these come first.
    checker.check_outcomes(host, partition, &fetched);
    checker.causes.losses = losses;
    let mut acknowledged = Vec::from_iter(
        numbers.iter().filter_map(|(own, number)| Some((*number, history.records[*own].offset?))),
    );
    acknowledged.sort_unstable();
    acknowledged.into_iter().for_each(|(number, offset)| checker.locate(number, partition, offset));
    checker.check_records(host, partition, 0..i64::MAX, &fetched);
    let trimmed_offset =
        history.terms[..=last_term].iter().map(|it| it.trimmed_offset).max().filter(|_| partition == TRIMMED);
    match checker.findings.journal.violation.take() {
        Some(violation) => Err(violation),
        None if log.start > trimmed_offset.unwrap_or(0) => {
            Err(format!("the log starts at offset {}, which no request has deleted", log.start))
        }
        None => Ok(checker.findings),
    }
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
