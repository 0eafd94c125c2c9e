//! The checker of the matrix.
//!
//! If another copy exists, every committed record is served unchanged, and the replica is repaired. If none exists, the
//! node names the offsets or refuses to start, keeps what is intact, and uses no offset twice before the loss is
//! accepted. No aborted record, deleted key or deleted record returns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_model::ErrorCode;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::api::scrub::{
    ACTION_ACCEPT_LOSS, ACTION_LIST_KEPT, ACTION_STATUS, STATE_LOST, ScrubDamage, ScrubOffsets, ScrubRequest,
    ScrubTopic,
};
use ottla_record::{Batches, Record};

use super::history::{self, History, OPEN};
use super::site::{COMPACTED, DAMAGED, FSYNC, Site, TOPICS};
use super::{Replicas, Stop};

pub const KEY_HAS_RETURNED: &str = "is a missing tombstone, whose key has returned";
pub const RECORD_HAS_RETURNED: &str = "has returned after its deletion";

/// How a cell has kept the promise.
pub enum Outcome {
    Served,
    Reported,
    Refused,
    /// The cell breaks the promise in a way that no evidence can show.
    Excused,
    /// The node has not written or synced the file.
    Missed,
}

/// What the damage of a cell may cost.
pub struct Harm {
    /// Whether it is enough that the node refuses to start and names the procedure.
    pub may_refuse: bool,
    /// Whether the node may have another cluster id, which only the controllers can notice.
    pub may_be_foreign: bool,
    /// The offsets of each topic whose bytes may be gone.
    pub destroyed: BTreeMap<&'static str, Range<i64>>,
}

/// Starts the cluster, and checks what it serves before and after a scrub, further writes and their compaction.
pub fn check(harm: &Harm, mut site: Site, mut history: History) -> Result<Outcome, String> {
    if let Err(error) = start(&mut site) {
        let names_procedure = |reason: String| {
            ["`ottla ", ".md", "restore"].iter().any(|it| reason.contains(it))
                && (harm.may_be_foreign || !reason.contains("could not register"))
        };
        let is_refusal = harm.may_refuse && site.host(DAMAGED).ended().is_some_and(names_procedure);
        return if is_refusal { Ok(Outcome::Refused) } else { Err(error) };
    }
    forget_unsynced(&mut site, &mut history)?;
    let early = TOPICS.map(|topic| Served::read(&mut site, DAMAGED, topic));
    let rejecting = history.try_round(&mut site)?;
    site.scrub()?;
    let damage = site.scrub_action(DAMAGED, ACTION_STATUS)?.damage;
    if let Some(left) =
        damage.iter().find(|it| site.setting.replicas != Replicas::One || *it.state != *STATE_LOST)
    {
        return Err(format!("damage is not repaired: {left:?}"));
    } else if let Some(topic) = rejecting.iter().find(|topic| damage.iter().all(|it| *it.topic != ***topic)) {
        return Err(format!("{topic} accepts no writes, and reports no loss"));
    }
    let mut named = site.scrub_action(DAMAGED, ACTION_LIST_KEPT)?.damage;
    named.extend(damage.iter().cloned());
    named.retain(|_| site.setting.replicas == Replicas::One);
    early.into_iter().try_for_each(|served| served?.check(harm, &history, &named))?;

    damage.iter().try_for_each(|lost| accept_loss(&mut site, lost))?;
    for topic in rejecting {
        let end = log_end(&mut site, topic)?;
        history.topics.entry(topic).or_default().records.split_off(&end);
    }
    history::abort(&mut site, OPEN)?;
    // A tombstone needs a closed segment and two cleanings to expire.
    (0..6).try_for_each(|_| history.write_round(&mut site))?;
    site.advance(500);
    for (id, topic) in site.brokers.clone().flat_map(|id| TOPICS.map(|topic| (id, topic))) {
        let (mut served, end) = (Served::read(&mut site, id, topic)?, history.topics[topic].end());
        if served.end < end {
            // The coordinator would abort a transaction whose marker a power cut has taken.
            history::abort(&mut site, 18)?;
            site.advance(2000);
            served = Served::read(&mut site, id, topic)?;
        }
        if served.end < end {
            return Err(format!("{topic} on node {id} stops at offset {}, before {end}", served.end));
        }
        served.check(harm, &history, &named).map_err(|error| format!("in the end, on node {id}, {error}"))?;
    }
    Ok(if named.is_empty() { Outcome::Served } else { Outcome::Reported })
}

fn start(site: &mut Site) -> Result<(), String> {
    if site.setting.replicas == Replicas::LeadsNext {
        let brokers = site.brokers.clone();
        site.start(|id| id == DAMAGED || !brokers.contains(&id));
        site.wait("the damaged node runs", |site| site.host(DAMAGED).node().is_some())?;
    }
    site.start(|_| true);
    site.elect_damaged()
}

/// Forgets the end of each log that a power cut may take from an only replica without fsync.
pub fn forget_unsynced(site: &mut Site, history: &mut History) -> Result<(), String> {
    if (site.setting.replicas, site.setting.stop) == (Replicas::One, Stop::PowerCut) {
        for (topic, ledger) in history.topics.iter_mut().filter(|(topic, _)| **topic != FSYNC) {
            let served = Served::read_with(site, DAMAGED, topic, ledger.synced_end, false)?.records;
            ledger.records.retain(|offset, _| *offset < ledger.synced_end || served.contains_key(offset));
            // A cleaning may have applied a tombstone of that end.
            ledger.records.retain(|_, it| *topic != COMPACTED || !matches!(&*it.key, b"010" | b"013"));
        }
    }
    Ok(())
}

fn offsets(site: &mut Site, id: i32, topic: &str) -> Result<(i64, i64), String> {
    let handle = site.host(id).node().and_then(|node| node.broker().partitions.by_name(topic, 0).ok());
    handle
        .map(|it| (it.log_start_offset().0, it.view().log_end_offset().0))
        .ok_or(format!("{topic} is offline on node {id}"))
}

fn log_end(site: &mut Site, topic: &str) -> Result<i64, String> {
    Ok(offsets(site, DAMAGED, topic)?.1)
}

fn accept_loss(site: &mut Site, lost: &ScrubDamage) -> Result<(), String> {
    let topics = Some(vec![ScrubTopic { name: lost.topic.clone(), partitions: Some(vec![0]) }]);
    let confirmed = vec![ScrubOffsets { first_offset: lost.first_offset, last_offset: lost.last_offset }];
    let request = ScrubRequest { action: ACTION_ACCEPT_LOSS, topics, force: false, confirmed };
    // No coordinator knows these transactions. The final check finds a guess that exposes aborted records.
    if site.call_scrub(DAMAGED, request.clone())?.error_code == ErrorCode::InvalidTxnState.code() {
        site.call_scrub(DAMAGED, ScrubRequest { force: true, ..request })?;
    }
    Ok(())
}

/// What a consumer has received from one replica, until a fetch returned nothing.
struct Served {
    topic: &'static str,
    records: BTreeMap<i64, Record>,
    end: i64,
}

impl Served {
    fn read(site: &mut Site, id: i32, topic: &'static str) -> Result<Self, String> {
        let (log_start, _) = offsets(site, id, topic)?;
        Self::read_with(site, id, topic, log_start, true)
    }

    fn read_with(
        site: &mut Site,
        id: i32,
        topic: &'static str,
        from: i64,
        is_committed: bool,
    ) -> Result<Self, String> {
        let mut served = Self { topic, records: BTreeMap::new(), end: from };
        loop {
            let fetch_offset = served.end;
            let partitions =
                vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
            let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
            let request = FetchRequest { isolation_level: is_committed.into(), topics, ..Default::default() };
            let data = site.call(id, request, 12)?.responses.remove(0).partitions.remove(0);
            // Each producer has one transaction.
            let aborted = data.aborted_transactions.unwrap_or_default();
            for batch in Batches::new(data.records.and_then(|it| it.to_bytes()).unwrap_or_default()) {
                let batch = batch
                    .and_then(|it| it.verify_crc().map(|()| it))
                    .map_err(|error| format!("{topic}: {error}"))?;
                let header = &batch.header;
                served.end = header.next_offset().0;
                if !header.is_control()
                    && !aborted
                        .iter()
                        .any(|it| it.producer_id == header.producer_id.0 && it.first_offset < served.end)
                {
                    for record in batch.records().map_err(|error| error.to_string())? {
                        let record = record.map_err(|error| error.to_string())?;
                        served.records.insert(record.offset.0, record);
                    }
                }
            }
            if served.end <= fetch_offset {
                return Ok(served);
            }
        }
    }

    /// Compares the records with those that were acknowledged. Only offsets that are `named` may be missing.
    fn check(&self, harm: &Harm, history: &History, named: &[ScrubDamage]) -> Result<(), String> {
        let (topic, ledger) = (self.topic, &history.topics[self.topic]);
        let latest: BTreeMap<_, _> = ledger.records.iter().map(|(offset, it)| (&it.key, *offset)).collect();
        let keys: BTreeSet<_> = self.records.values().filter_map(|it| it.key.as_ref()).collect();
        for (offset, written) in ledger.records.range(..self.end) {
            let is_needed =
                latest[&written.key] == *offset && (written.value.is_some() || keys.contains(&written.key));
            let is_named = named
                .iter()
                .any(|it| *it.topic == *topic && (it.first_offset..=it.last_offset).contains(offset));
            let what = match self.records.get(offset) {
                Some(_) if written.is_aborted => "is served although it is not committed",
                Some(_) if *offset < ledger.log_start => RECORD_HAS_RETURNED,
                Some(it) if (it.key.as_ref(), &it.value) != (Some(&written.key), &written.value) => {
                    "has changed"
                }
                None if is_needed && !written.is_aborted && *offset >= ledger.log_start => match is_named {
                    true if harm.destroyed[topic].contains(offset) => continue,
                    true => "is given up although it was intact",
                    false if written.value.is_none() => KEY_HAS_RETURNED,
                    false => "is missing in silence",
                },
                _ => continue,
            };
            return Err(format!("offset {offset} of {topic} {what}"));
        }
        Ok(())
    }
}
