//! One attempt at one segment. It carries out the choices for each damaged range, and records the result in the log.

mod refresh;
mod retained;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_commit_log::{
    Damage, DamageKind, DamagedSegment, Doubt, Flaw, Holes, LogDir, Outcomes, Proof, Repair, RepairState,
    RepairStatus, SourceBatch, StorageError,
};
use ottla_model::{LeaderEpoch, NodeId, Offset};
use ottla_record::control::TransactionResult;
use ottla_replication::REPEATED_COPIES_MAX;
use ottla_replication::repair::{
    Choice, Consent, DamagedRange, Fill, FillOutcome, Offered, RangeKind, RangeRepair, Reply, Rule, Source,
};
use ottla_runtime::loops::{interleave, run_long_here};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::rewrite::{close_segments_below, rewrite, swap};
use super::sources::{Batches, POLL_INTERVAL, READ_BYTES_MIN, Sources};
use super::{Blockers, LossOutcome, RepairMethod, Repairs};
use crate::broker::partition::PartitionHandle;

/// How long a first attempt waits for a follower's truncation, for a source's high watermark, and for the cleaner.
const GRACE: Duration = Duration::from_secs(2);
/// How often an attempt starts again because the log has changed.
const ROUNDS_MAX: usize = 4;

pub(super) struct Attempt<'a> {
    repairs: &'a Repairs,
    handle: &'a Arc<PartitionHandle>,
    dir: &'a LogDir,
    consent: Option<&'a Consent>,
    blockers: &'a mut Blockers,
    sources: Sources<'a>,
    /// What the coordinators know of the transactions whose markers are given up.
    outcomes: Outcomes,
}

/// What has become of a range, or will with the rewrite.
enum RangeOutcome {
    /// It has batches from these sources, or else local ones.
    Patched(RepairMethod, Vec<Source>),
    /// The log's prefix has been copied, which covers all ranges.
    Replaced(Source),
    /// No source has these offsets of a gap. Any others are from the sources.
    Confirmed(Vec<Source>, Vec<Range<Offset>>),
    GivenUp {
        is_compacted: bool,
    },
    Unrepaired(RepairStatus),
}

/// What a fill does with the batches that it accepts.
enum Target<'t> {
    /// Adds them to the repair of this range.
    Repair(&'t mut Repair, &'t Damage),
    /// Adds the batches to the new copy of an outdated log.
    Refresh(&'t mut Repair),
    Nothing,
}

impl<'a> Attempt<'a> {
    pub fn new(
        repairs: &'a Repairs,
        handle: &'a Arc<PartitionHandle>,
        dir: &'a LogDir,
        consent: Option<&'a Consent>,
        blockers: &'a mut Blockers,
    ) -> Self {
        Self {
            repairs,
            handle,
            dir,
            consent,
            blockers,
            sources: Sources::new(repairs, handle),
            outcomes: Outcomes::new(),
        }
    }

    pub async fn run(mut self, base_offset: Offset, outcome: &mut LossOutcome) {
        let mut cause =
            "the log has changed during the repair, or its cleaning has not stopped yet".to_owned();
        for _ in 0..ROUNDS_MAX {
            let Some(segment) = self.segment(base_offset) else { return };
            match self.round(segment, outcome).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    if error.is_failed_disk() {
                        self.repairs.log_dirs.fail(self.handle.dir_id, &error);
                    }
                    cause = error.to_string();
                    break;
                }
            }
        }
        if let Some(segment) = self.segment(base_offset) {
            segment
                .ranges
                .iter()
                .for_each(|damage| self.set_status(&segment, damage, waiting(&cause, Vec::new())));
        }
    }

    #[cfg(feature = "planted-bugs")]
    fn has_bug(&self, bug: super::RepairBug) -> bool {
        self.repairs.planted_bug.get() == Some(&bug)
    }

    fn segment(&self, base_offset: Offset) -> Option<DamagedSegment> {
        self.handle.view().damage().into_iter().find(|segment| segment.base_offset == base_offset)
    }

    /// Returns false if the attempt should start again.
    async fn round(
        &mut self,
        mut segment: DamagedSegment,
        losses: &mut LossOutcome,
    ) -> Result<bool, StorageError> {
        let Some(mut repair) = self.handle.repair(segment.base_offset) else { return Ok(true) };
        if segment.ranges.iter().all(|it| it.repair.state != RepairState::Repairing) {
            run_long_here(|| repair.reopen());
        }
        segment.ranges = run_long_here(|| repair.survey())?;
        interleave().await;
        if self.consent.is_some() || segment.ranges.iter().any(Damage::is_due) {
            self.sources.grace_end = Instant::now() + GRACE;
        }
        let (epoch, sources) = match self.list_sources(&repair).await {
            Ok(listed) => listed,
            Err(status) => {
                segment.ranges.iter().for_each(|damage| self.set_status(&segment, damage, status.clone()));
                return Ok(true);
            }
        };
        let mut outcomes = Vec::new();
        for damage in &segment.ranges {
            match self.repair_range(&mut repair, damage, &sources).await? {
                RangeOutcome::Replaced(source) => {
                    outcomes = segment.ranges.iter().map(|_| RangeOutcome::Replaced(source)).collect();
                    break;
                }
                outcome => outcomes.push(outcome),
            }
        }
        interleave().await;
        // In another epoch, the sources may no longer be in sync, or this log may have diverged.
        let is_complete = !outcomes.iter().any(|it| matches!(it, RangeOutcome::Unrepaired(_)));
        if is_complete && repair.has_patches() {
            if self.handle.leadership().epoch != epoch {
                return Ok(false);
            } else if self.dir.is_full() {
                return Err(StorageError::Full(self.dir.path().to_owned()));
            }
            repair.set_outcomes(self.outcomes.clone());
            let Some(rewritten) =
                run_long_here(|| rewrite(self.handle, self.dir, segment.base_offset, repair))?
            else {
                return Ok(false);
            };
            let doubts = rewritten.doubts().to_vec();
            if self.learn_outcomes(&doubts).await {
                return Ok(false);
            } else if !doubts.is_empty() && !self.consent.is_some_and(|consent| consent.is_forced) {
                losses.doubts.extend(doubts);
                return Ok(true);
            }
            let Some(lost) = run_long_here(|| swap(self.handle, rewritten))? else { return Ok(false) };
            for Doubt { offsets, guess, .. } in &doubts {
                let is_committed = *guess == TransactionResult::Commit;
                error!(partition = %self.handle.name, offsets = %show(offsets), is_committed,
                    "guessed the outcome of a transaction at an operator's request");
            }
            for loss in &lost {
                let (partition, offsets, kept_file) =
                    (&self.handle.name, show(&loss.offsets), loss.kept_file.display());
                error!(%partition, %offsets, %kept_file, "gave up lost records at an operator's request");
            }
            losses.losses.extend(lost);
        } else if !is_complete {
            // An operator may replace the file once it is reported, which would lose all later appends to it.
            match run_long_here(|| close_segments_below(self.handle, segment.base_offset + 1)) {
                Err(error) if !error.is_full() => return Err(error),
                // If the disk is full, the next attempt closes the segment.
                _ => {}
            }
        }
        let left = self.segment(segment.base_offset).map(|it| it.ranges).unwrap_or_default();
        for (damage, outcome) in segment.ranges.iter().zip(outcomes) {
            match outcome {
                RangeOutcome::Unrepaired(status) => self.set_status(&segment, damage, status),
                _ if is_complete && left.contains(damage) => return Ok(false),
                _ if left.iter().any(|it| it.bytes == damage.bytes) => {
                    self.set_status(
                        &segment,
                        damage,
                        waiting("another range of the segment is not repaired", Vec::new()),
                    );
                }
                RangeOutcome::GivenUp { is_compacted } => losses.keys_can_return |= is_compacted,
                outcome => self.report(&segment, damage, outcome),
            }
        }
        Ok(true)
    }

    /// Queries the coordinators of these transactions, and returns whether any has known an outcome.
    async fn learn_outcomes(&mut self, doubts: &[Doubt]) -> bool {
        let known = self.outcomes.len();
        for doubt in doubts {
            let outcome = self.repairs.outcome_of(&self.handle.name, doubt).await;
            self.outcomes.extend(outcome.map(|outcome| (doubt.offsets.start, outcome)));
        }
        self.outcomes.len() > known
    }

    /// Returns the leader epoch and the sources, once this replica's log is known not to diverge from the leader's.
    async fn list_sources(&self, repair: &Repair) -> Result<(LeaderEpoch, Vec<Source>), RepairStatus> {
        let matched = loop {
            let matched = self.handle.run(|partition| Ok(partition.matched_epoch())).await.ok().flatten();
            if matched.is_some() && !repair.awaits_cleaner() || Instant::now() >= self.sources.grace_end {
                break matched;
            }
            sleep(POLL_INTERVAL).await;
        };
        if matched.is_none() && !self.consent.is_some_and(|consent| consent.is_forced) {
            let image = self.repairs.broker.image();
            let known = image
                .topics
                .by_id(self.handle.topic_id)
                .and_then(|it| it.partitions.get(&self.handle.name.partition));
            let leader = known.map(|known| known.leader).filter(|leader| leader.is_some());
            return Err(waiting(
                "the replica has yet to compare its log with a leader's",
                Vec::from_iter(leader),
            ));
        }
        let replicas = self.handle.replicas.load();
        let others = replicas.all.iter().filter(|id| **id != self.repairs.broker.node_id);
        let source = |id: &NodeId| match matched.is_some() && replicas.in_sync.contains(id) {
            true => Source::InSync(*id),
            false => Source::OutOfSync(*id),
        };
        let sources = others.map(source).chain(self.handle.view().is_tiered().then_some(Source::Tier));
        Ok((matched.unwrap_or(self.handle.leadership().epoch), sources.collect()))
    }

    async fn repair_range(
        &mut self,
        repair: &mut Repair,
        damage: &Damage,
        sources: &[Source],
    ) -> Result<RangeOutcome, StorageError> {
        if run_long_here(|| repair.patch_from_cache(damage))? {
            return Ok(RangeOutcome::Patched(RepairMethod::PageCache, Vec::new()));
        } else if damage.offsets.start.max(self.handle.log_start_offset()) >= damage.offsets.end {
            repair.patch(damage, Holes::None);
            return Ok(RangeOutcome::Patched(RepairMethod::Rewrite, Vec::new()));
        } else if self.is_still_missing(damage, sources).await? {
            return Ok(RangeOutcome::Unrepaired(damage.repair.clone()));
        }
        let view = self.handle.view();
        let kind = match damage.flaw {
            Flaw::Epoch => RangeKind::Epoch,
            Flaw::Gap if damage.proof == Proof::None => RangeKind::Gap,
            // An operator may delete a log's oldest segments to make room, so missing files at its start are only a
            // gap. That does not apply if tiered records precede them.
            Flaw::MissingFile
                if view.known_gaps().covers(&(view.log_start_offset()..damage.offsets.start)) =>
            {
                RangeKind::Gap
            }
            _ => RangeKind::Batches,
        };
        let (is_compacted, is_compacted_topic) =
            (repair.is_compacted(damage), self.handle.rules.load().compacted);
        let range = DamagedRange { offsets: damage.offsets.clone(), kind, is_compacted, is_compacted_topic };
        let (mut choices, mut choice) = RangeRepair::new(range, sources, self.consent.cloned());
        let (mut last, mut incomplete) = (None, Vec::new());
        loop {
            if choice == Choice::Fill(Rule::Salvage)
                && let Some(source) = self.copy_retained_prefix(repair, damage, &incomplete).await?
            {
                return Ok(RangeOutcome::Replaced(source));
            }
            let outcome = match choice {
                Choice::Fill(rule) => {
                    let (outcome, _) = self
                        .fill(rule, damage.offsets.clone(), sources, Target::Repair(repair, damage))
                        .await?;
                    if rule == Rule::Same && repair.patch_as_stored(damage) {
                        return Ok(RangeOutcome::Patched(RepairMethod::SameBatches, outcome.used));
                    } else if rule == Rule::Same
                        && !(outcome.saw_gap || outcome.saw_compacted_batch || damage.bytes.is_empty())
                        && let Some(used) = self.patch_uncompacted(repair, damage, sources).await?
                    {
                        return Ok(RangeOutcome::Patched(RepairMethod::SameBatches, used));
                    }
                    outcome
                }
                #[cfg(feature = "planted-bugs")]
                Choice::CopyPrefix(source) if self.has_bug(super::RepairBug::SpliceCompacted) => {
                    self.fill(Rule::Copy, damage.offsets.clone(), &[source], Target::Repair(repair, damage))
                        .await?;
                    repair.patch(damage, Holes::AsStored);
                    return Ok(RangeOutcome::Patched(RepairMethod::Splice, vec![source]));
                }
                Choice::CopyPrefix(source) => {
                    match self.copy_prefix(repair, damage, (source, Offset::ZERO)).await? {
                        Ok(()) => return Ok(RangeOutcome::Replaced(source)),
                        Err(outcome) => {
                            incomplete.push(source);
                            outcome
                        }
                    }
                }
                choice => {
                    let last = last.expect("invariant: the first choice is a fill");
                    return self.conclude(repair, damage, choice, last, choices.is_compacted());
                }
            };
            choice = choices.filled(last.insert(outcome));
        }
    }

    /// Patches a range of a compacted log whose checksums are gone, and returns the sources. If batches with a record
    /// for each offset have the size of the damaged bytes, compaction had removed nothing there.
    async fn patch_uncompacted(
        &mut self,
        repair: &mut Repair,
        damage: &Damage,
        sources: &[Source],
    ) -> Result<Option<Vec<Source>>, StorageError> {
        let (outcome, _) =
            self.fill(Rule::Splice, damage.offsets.clone(), sources, Target::Repair(repair, damage)).await?;
        Ok((outcome.missing.is_empty() && repair.patch_as_stored(damage)).then_some(outcome.used))
    }

    /// Carries out a choice that needs no source. `last` is the outcome of the last fill.
    fn conclude(
        &self,
        repair: &mut Repair,
        damage: &Damage,
        choice: Choice,
        last: FillOutcome,
        is_compacted: bool,
    ) -> Result<RangeOutcome, StorageError> {
        let (holes, outcome) = match choice {
            Choice::Splice if damage.kind() == DamageKind::Gap => {
                (Holes::None, RangeOutcome::Patched(RepairMethod::GapFill, last.used))
            }
            Choice::Splice => (Holes::None, RangeOutcome::Patched(RepairMethod::Splice, last.used)),
            Choice::ConfirmGap => (Holes::Confirmed, RangeOutcome::Confirmed(last.used, last.missing)),
            Choice::GiveUp(offsets) => (Holes::Lost(offsets), RangeOutcome::GivenUp { is_compacted }),
            choice => {
                repair.discard();
                if choice == Choice::RestoreEpoch && run_long_here(|| repair.patch_epoch(damage))? {
                    return Ok(RangeOutcome::Patched(RepairMethod::Rewrite, Vec::new()));
                }
                return Ok(RangeOutcome::Unrepaired(self.status_of(choice, is_compacted)));
            }
        };
        repair.patch(damage, holes);
        Ok(outcome)
    }

    fn status_of(&self, choice: Choice, is_compacted: bool) -> RepairStatus {
        let (state, missing, sources) = match choice {
            Choice::Lost(missing) => (RepairState::Lost, missing, Vec::new()),
            Choice::Wait { missing, sources } => (RepairState::Waiting, missing, sources),
            _ => return waiting("the batch has changed since it was read", Vec::new()),
        };
        let cause_of = |it: &Source| {
            format!("{it} {}", self.sources.causes.get(it).map_or("is not in sync", String::as_str))
        };
        let cause = match &sources[..] {
            [] if is_compacted => {
                "the range is compacted, and no in-sync replica has an intact copy of the log".to_owned()
            }
            [] => "no other copy has these offsets".to_owned(),
            sources => sources.iter().map(cause_of).collect::<Vec<_>>().join("; "),
        };
        let waiting_for = sources.iter().filter_map(|source| source.replica()).collect();
        RepairStatus { state, missing, waiting_for, cause: Some(cause), is_compacted, is_requested: false }
    }

    /// Returns whether a retry would end as the last attempt did. This reads only the offsets that were missing.
    async fn is_still_missing(&mut self, damage: &Damage, sources: &[Source]) -> Result<bool, StorageError> {
        let status = &damage.repair;
        let mut is_same = self.consent.is_none() && !status.is_compacted && !status.missing.is_empty();
        for offsets in status.missing.iter().filter(|it| **it != damage.offsets) {
            if is_same {
                let (outcome, _) = self.fill(Rule::Splice, offsets.clone(), sources, Target::Nothing).await?;
                is_same = outcome.missing == [offsets.clone()]
                    && outcome.silent.is_empty() == (status.state == RepairState::Lost)
                    && outcome
                        .silent
                        .iter()
                        .filter_map(|it| it.replica())
                        .eq(status.waiting_for.iter().copied());
            }
        }
        Ok(is_same && status.missing != [damage.offsets.clone()])
    }

    /// Copies the log from `start` to the first segment after both the damage and the compacted part.
    async fn copy_prefix(
        &mut self,
        repair: &mut Repair,
        damage: &Damage,
        (source, start): (Source, Offset),
    ) -> Result<Result<(), FillOutcome>, StorageError> {
        if let Some(outcome) = self.blocked_copy(source, start).await {
            return Ok(Err(outcome));
        }
        let view = self.handle.view();
        let end = run_long_here(|| {
            close_segments_below(self.handle, view.known_gaps().compacted_end.max(damage.offsets.end))
        })?;
        let offsets = view.segment_sizes()[0].0.max(start)..end;
        let outcome = self.copy(offsets, source, Target::Repair(repair, damage)).await?;
        Ok(outcome.is_intact(source).then(|| repair.replace_prefix(end)).ok_or(outcome))
    }

    /// Reads all batches that `source` has in `offsets`, as one consistent copy. A slow copy is read a second time to
    /// check that the source has not changed.
    async fn copy(
        &mut self,
        offsets: Range<Offset>,
        source: Source,
        target: Target<'_>,
    ) -> Result<FillOutcome, StorageError> {
        let (began, is_refresh) = (Instant::now(), matches!(target, Target::Refresh(_)));
        let (mut outcome, hash) = self.fill(Rule::Copy, offsets.clone(), &[source], target).await?;
        // Within that time, the source cannot drop the tombstone of a record that has been copied. A slower copy is
        // right if the source has not changed.
        let limit_ms = self.handle.run(|it| Ok(it.log.config().delete_retention_ms)).await.unwrap_or(0);
        // A follower must not stay out of the ISR for good because its source compacts all the time.
        let is_last_try =
            is_refresh && self.handle.view().outdated().is_some_and(|it| it.failures >= REPEATED_COPIES_MAX);
        if outcome.is_intact(source) && began.elapsed().as_millis() as i64 >= limit_ms / 2 && !is_last_try {
            let (again, second_hash) = self.fill(Rule::Copy, offsets, &[source], Target::Nothing).await?;
            outcome = again;
            if second_hash != hash && outcome.is_intact(source) {
                self.sources.causes.insert(source, "has compacted its log during the copy".to_owned());
                outcome.silent.push(source);
            }
        }
        let (topic_id, partition) = (self.handle.topic_id, self.handle.name.partition);
        self.blockers
            .extend(outcome.incomplete.iter().map(|(_, offset)| ((topic_id, partition, source), *offset)));
        Ok(outcome)
    }

    /// Checks whether a copy that begins at `start` would fail again where the last copy from `source` failed. If so,
    /// returns the outcome of that failure.
    async fn blocked_copy(&mut self, source: Source, start: Offset) -> Option<FillOutcome> {
        let offset = *self.blockers.get(&(self.handle.topic_id, self.handle.name.partition, source))?;
        if offset < start.max(self.handle.log_start_offset()) {
            return None;
        }
        let reply = self.sources.read(source, (offset, offset + 1), Rule::Copy).await.err()?;
        let mut fill = Fill::new(Rule::Copy, offset..offset + 1, &[source], offset, Vec::new());
        fill.apply(reply);
        Some(fill.finish())
    }

    /// Reads `offsets` from the sources. Also returns a hash of the accepted batches.
    async fn fill(
        &mut self,
        rule: Rule,
        offsets: Range<Offset>,
        sources: &[Source],
        mut target: Target<'_>,
    ) -> Result<(FillOutcome, u64), StorageError> {
        let (view, end) = (self.handle.view(), offsets.end);
        let confirmed = match target {
            // What an operator has given up on the in-sync replicas stays lost.
            Target::Refresh(_) => vec![offsets.clone()],
            _ => view.known_gaps().confirmed,
        };
        let mut fill = Fill::new(rule, offsets, sources, view.log_start_offset(), confirmed);
        let (epochs, mut hasher, mut unread) =
            (view.epochs(), DefaultHasher::new(), BTreeMap::<Source, Batches>::new());
        // Once a batch has shown that an epoch began earlier than recorded, one of the previous epoch has diverged.
        let mut lowest_epoch = LeaderEpoch::NONE;
        self.sources.read_bytes = READ_BYTES_MIN;
        if let Target::Repair(repair, _) | Target::Refresh(repair) = &mut target {
            repair.discard();
        }
        while let Some((source, offset)) = fill.next_read() {
            match self.sources.read(source, (offset, end), rule).await {
                Ok(batches) => _ = unread.insert(source, batches),
                Err(reply) => _ = fill.apply(reply),
            }
            run_long_here(|| {
                while let Some((source, offset)) = fill.next_read()
                    && let Some(batches) = unread.get_mut(&source)
                {
                    batches.drain(..batches.partition_point(|(batch, _)| batch.offsets.end <= offset));
                    let Some((batch, content)) = batches.front() else { break };
                    let epoch = batch.header.leader_epoch;
                    let has_local_epoch = epochs.is_own(&batch.header) && epoch >= lowest_epoch;
                    #[cfg(feature = "planted-bugs")]
                    let has_local_epoch = has_local_epoch || self.has_bug(super::RepairBug::AcceptDiverged);
                    let offered = Offered {
                        offsets: batch.offsets.clone(),
                        content: *content,
                        has_local_epoch,
                        is_stored_next: rule == Rule::Same && target.is_stored_next(batch)?,
                    };
                    if fill.apply(Reply::Batch(offered)) {
                        (batch.offsets.start.0, batch.header.crc).hash(&mut hasher);
                        target.add(batch)?;
                        lowest_epoch = if epochs.contradicts(&batch.header) { epoch } else { lowest_epoch };
                    }
                }
                Ok::<_, StorageError>(())
            })?;
        }
        Ok((fill.finish(), hasher.finish()))
    }

    /// Logs and counts a range that is no longer damaged.
    fn report(&self, segment: &DamagedSegment, damage: &Damage, outcome: RangeOutcome) {
        let (path, offsets, counts) = (segment.path.display(), show(&damage.offsets), &self.repairs.counts);
        let (method, sources, what) = match outcome {
            RangeOutcome::Replaced(source) => (
                RepairMethod::PrefixCopy,
                vec![source],
                "repaired a compacted range by copying the log's prefix",
            ),
            RangeOutcome::Confirmed(sources, missing) => {
                let offsets = missing.iter().map(show).collect::<Vec<_>>().join(", ");
                warn!(%path, %offsets, "no other copy has the missing offsets; serving the log with a gap");
                if let Err(error) =
                    missing.iter().try_for_each(|it| self.dir.note_missing(&self.handle.name, it))
                {
                    warn!(%path, %error, "cannot record the missing offsets");
                }
                if sources.is_empty() {
                    return;
                }
                (RepairMethod::GapFill, sources, "repaired a part of a gap")
            }
            RangeOutcome::Patched(method, sources) => (method, sources, "repaired a damaged range"),
            RangeOutcome::GivenUp { .. } | RangeOutcome::Unrepaired(_) => return,
        };
        let (count, source) = match sources.iter().map(Source::to_string).collect::<Vec<_>>().join(", ") {
            _ if sources.is_empty() => (&counts.local, "this broker".to_owned()),
            names if sources[0] == Source::Tier => (&counts.tier, names),
            names => (&counts.replica, names),
        };
        count.fetch_add(1, Ordering::Relaxed);
        counts.by_method[method as usize].fetch_add(1, Ordering::Relaxed);
        info!(%path, %offsets, %source, "{what}");
    }

    /// Records why a range is not repaired, and logs that if it is new.
    fn set_status(&self, segment: &DamagedSegment, damage: &Damage, status: RepairStatus) {
        let (name, path, cause) =
            (&self.handle.name, segment.path.display(), status.cause.as_deref().unwrap_or_default());
        if (status.state, &status.cause) == (damage.repair.state, &damage.repair.cause) {
            // Nothing has changed since the last attempt.
        } else if status.state == RepairState::Lost {
            let offsets = status.missing.iter().map(show).collect::<Vec<_>>().join(", ");
            error!(%path, %offsets, "records are lost: {cause}. Stop the broker and restore the file, or let consumers pass with `ottla scrub accept-loss {}:{}`", name.topic, name.partition);
        } else {
            warn!(%path, offsets = %show(&damage.offsets), "cannot repair a damaged range yet: {cause}");
        }
        self.handle.view().set_repair_status(segment.base_offset, damage, status);
    }
}

impl Target<'_> {
    fn is_stored_next(&self, batch: &SourceBatch) -> Result<bool, StorageError> {
        if let Self::Repair(repair, damage) = self { repair.is_stored_next(damage, batch) } else { Ok(false) }
    }

    fn add(&mut self, batch: &SourceBatch) -> Result<(), StorageError> {
        if let Self::Repair(repair, _) | Self::Refresh(repair) = self { repair.add(batch) } else { Ok(()) }
    }
}

fn waiting(cause: &str, waiting_for: Vec<NodeId>) -> RepairStatus {
    RepairStatus {
        state: RepairState::Waiting,
        waiting_for,
        cause: Some(cause.to_owned()),
        ..Default::default()
    }
}

fn show(offsets: &Range<Offset>) -> String {
    format!("{}-{}", offsets.start, offsets.end + -1)
}
