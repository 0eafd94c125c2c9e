//! The offsets of consumer and share groups.
//!
//! An offset that the mirror has copied follows the source in both directions. One that the group's own consumers have
//! committed here is lowered only if its records have been truncated, because consumers often move first. The
//! [receipts](crate::receipts) tell the two apart, and keep a correction pending while the group has members.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::configs::mirrors::{MirrorState, OFFSETS_PENDING, SOURCE_TOPIC_ID};
use ottla_model::{Offset, TopicPartition};
use ottla_protocol::api::mirrors::MirrorPartition;

use super::{Commit, OwnTopic, Planner, TopicChange};
use crate::evidence::Evidence;
use crate::receipts::{Origin, Receipt};
use crate::snapshot::{Group, GroupOffset, Source};
use crate::status::Finding;

/// What a round may do with the offsets in one partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Mirroring,
    /// The round ends an alignment, which may have removed records.
    Aligned,
    /// As `Aligned`, in an adopted or re-created topic. All its offsets are left from other records.
    Adopted,
    /// The log is final, and has no local writes yet.
    Stopping,
    /// The partition accepts writes, so the source's offsets refer to other records.
    Writable,
}

impl Phase {
    /// Returns whether the mirror appends no more records.
    fn is_final(self) -> bool {
        matches!(self, Self::Stopping | Self::Writable)
    }
}

/// One of the mirror's partitions.
#[derive(Clone, Copy)]
struct Log<'a> {
    phase: Phase,
    report: &'a MirrorPartition,
    /// Whether an offset refers to the same record in both clusters.
    is_prefix: bool,
}

impl Log<'_> {
    /// Returns the source's offset within the records that both logs are known to share.
    fn clamp(&self, theirs: &GroupOffset, position: &Position<'_>) -> GroupOffset {
        let end = match self.phase {
            // The leader no longer compares the logs by itself, and may not have for long.
            Phase::Stopping => self.report.alignment_offset.max(position.offset()).max(0),
            _ => i64::MAX,
        };
        // A new leader's high watermark can be behind the one that an earlier copy was clamped to.
        let reached = position.offset().min(position.pending().map_or(i64::MAX, |it| it.offset));
        let committed = match self.phase {
            Phase::Mirroring | Phase::Stopping if reached <= self.report.log_end_offset => {
                self.report.high_watermark.max(reached)
            }
            _ => self.report.high_watermark,
        };
        let offset = theirs.offset.min(end).min(committed).max(self.report.log_start_offset);
        GroupOffset { offset, metadata: theirs.metadata.clone() }
    }
}

/// The partitions of each topic.
type Logs<'a> = BTreeMap<&'a str, Vec<Option<Log<'a>>>>;

/// What is known about a group in one partition.
struct Position<'a> {
    ours: Option<&'a GroupOffset>,
    /// The source's offset, clamped to the local log.
    theirs: Option<GroupOffset>,
    receipt: Option<&'a Receipt>,
}

impl Position<'_> {
    /// Returns the receipt whose commit has not happened.
    fn pending(&self) -> Option<&Receipt> {
        self.receipt.filter(|it| it.replaces == Some(self.offset()))
    }

    fn offset(&self) -> i64 {
        self.ours.map_or(Offset::NONE.0, |it| it.offset)
    }

    fn origin(&self) -> Origin {
        let Some(ours) = self.ours else { return Origin::Source };
        match self.receipt.filter(|it| it.offset == ours.offset).or(self.pending()) {
            Some(receipt) => receipt.origin,
            None => Origin::Consumers,
        }
    }

    /// Returns the offset that the group should have, or `None` if it has none in either cluster.
    fn wanted(&self, Log { phase, report, .. }: Log<'_>) -> Option<(GroupOffset, Origin)> {
        let origin = if phase == Phase::Adopted { Origin::Source } else { self.origin() };
        let Some(ours) = self.ours else {
            let pending =
                self.pending().map(|it| it.offset.min(report.high_watermark).max(report.log_start_offset));
            let pending = pending.map(|offset| GroupOffset { offset, metadata: String::new() });
            return Some((self.theirs.clone().or(pending)?, origin));
        };
        // The consumers have seen a copy of the source's offset, unless it has changed since.
        let overtakes = |theirs: &GroupOffset| match self.receipt {
            Some(it) => {
                theirs.offset > ours.offset && (it.origin, it.offset) != (Origin::Source, theirs.offset)
            }
            None => theirs.offset >= ours.offset,
        };
        if let Some(theirs) = self.theirs.clone().filter(|it| origin == Origin::Source || overtakes(it)) {
            return Some((theirs, Origin::Source));
        }
        // A pending raise stays too once the log is final, because a new leader may report an earlier log start.
        let pending = self.pending().filter(|it| phase.is_final() || it.offset < ours.offset);
        let mut offset = pending.map_or(ours.offset, |it| it.offset);
        if matches!(phase, Phase::Aligned | Phase::Adopted | Phase::Stopping)
            && offset > report.log_end_offset
        {
            offset = report.high_watermark;
        }
        // The default `auto.offset.reset` would skip the whole log.
        if origin == Origin::Source || phase.is_final() {
            offset = offset.max(report.log_start_offset);
        }
        Some((GroupOffset { offset, metadata: ours.metadata.clone() }, origin))
    }
}

impl Planner<'_> {
    /// Plans the commits in `topics`, whose state changes are planned already.
    pub(super) fn copy_offsets(&mut self, source: Option<&Source>, topics: &BTreeMap<&str, OwnTopic<'_>>) {
        let logs: BTreeMap<_, _> = topics.iter().map(|(name, topic)| (*name, self.logs(topic))).collect();
        let mut unsettled = BTreeSet::new();
        for (id, local) in &self.destination.groups {
            let remote =
                source.and_then(|it| it.groups.get(id)).filter(|_| self.scope.selection.has_group(id));
            self.copy_group(id, (remote, local), &logs, &mut unsettled);
        }
        for (name, topic) in topics {
            let is_known = self.destination.has_all_groups && logs[name].iter().all(Option::is_some);
            self.track_corrections(topic, is_known && !unsettled.contains(*name));
        }
        let verified = || logs.iter().filter(|(name, _)| self.scope.verifies(name, topics[*name].state));
        let Some(source) = source.filter(|_| verified().next().is_some()) else { return };
        let mut unknown = Vec::new();
        for (name, logs) in verified() {
            let is_whole = topics[name].remote.is_some_and(|it| it.partition_count as usize == logs.len());
            if !is_whole || !logs.iter().all(|log| log.is_some_and(|it| it.is_prefix)) {
                unknown.push(format!("a partition of {name} has not been compared with the source"));
            }
        }
        let has_offsets =
            |group: &Group| group.offsets.keys().any(|of| verified().any(|it| **it.0 == *of.topic));
        for (id, group) in
            source.groups.iter().filter(|(id, it)| self.scope.selection.has_group(id) && has_offsets(it))
        {
            if !self.destination.groups.contains_key(id) {
                unknown.push(format!("the offsets of group {id} are unknown here"));
            } else if group.has_members {
                let note = format!("group {id} has members in the source, whose next commits are not copied");
                self.plan.verification.notes.push(note);
            }
        }
        for (id, group) in source.groups.iter().filter(|(_, it)| !it.missing_configs.is_empty()) {
            let configs = group.missing_configs.join(" ");
            self.plan
                .verification
                .notes
                .push(format!("group {id} lacks configs that it has in the source: {configs}"));
        }
        if !source.has_all_groups {
            unknown.push("the source's groups are not all known".to_owned());
        }
        self.plan.verification.differences.extend(unknown);
    }

    /// Returns the partitions of a topic. One is `None` while its offsets must be left alone.
    fn logs<'a>(&self, topic: &OwnTopic<'a>) -> Vec<Option<Log<'a>>> {
        let (local, writable) = (topic.local, topic.local.writable());
        let is_moving = self.plan.changes.get(topic.name).is_some_and(|it| it.to.is_some());
        let log = |(index, report): (i32, &'a Option<MirrorPartition>)| {
            let report = report.as_ref()?;
            let (phase, is_prefix) = match topic.state {
                MirrorState::Mirroring => (Phase::Mirroring, report.source_end_offset >= 0),
                MirrorState::LogAlignment if !is_moving => return None,
                MirrorState::LogAlignment if local.get(SOURCE_TOPIC_ID).is_none() => (Phase::Adopted, true),
                MirrorState::LogAlignment => (Phase::Aligned, true),
                MirrorState::Stopping if !writable.contains(index) => {
                    (Phase::Stopping, Evidence::read(|name| local.get(name), index).failure.is_none())
                }
                _ => (Phase::Writable, false),
            };
            Some(Log {
                phase,
                report,
                is_prefix: is_prefix && !report.is_failed && topic.original().is_some(),
            })
        };
        (0..).zip(&local.partitions).map(log).collect()
    }

    /// Plans the commit of one group. Adds the topics in which it needs a new offset to `unsettled`.
    fn copy_group(
        &mut self,
        id: &str,
        (remote, local): (Option<&Group>, &Group),
        logs: &Logs<'_>,
        unsettled: &mut BTreeSet<String>,
    ) {
        let remote = remote.filter(|remote| self.has_same_type(id, (remote, local), logs));
        let mut commit =
            Commit { group: id.to_owned(), is_share: remote.unwrap_or(local).is_share, ..Commit::default() };
        let (mut is_skipped, mut keeps_own, mut is_orphaned, mut difference) = (false, false, false, None);
        let places = remote.into_iter().chain([local]).flat_map(|it| it.offsets.keys());
        for of in BTreeSet::from_iter(places.chain(local.receipts.keys())) {
            let Some(log) = log_of(logs, of) else { continue };
            let ours = local.offsets.get(of);
            let theirs =
                remote.and_then(|it| it.offsets.get(of)).filter(|it| log.is_prefix && it.offset >= 0);
            let mut position = Position { ours, theirs: None, receipt: local.receipts.get(of) };
            position.theirs = theirs.map(|it| log.clamp(it, &position));
            let wanted = self.plan_position(of, (&position, log), local, &mut commit);
            let ours = position.ours.map(|it| it.offset);
            if self.verifies(&of.topic) && wanted.is_none_or(|it| Some(it) == ours) {
                let theirs = position.theirs.as_ref().map(|it| it.offset);
                keeps_own |= theirs.is_some() && theirs != ours;
                is_orphaned |= theirs.is_none() && ours.is_some() && position.origin() == Origin::Source;
            }
            if let Some(wanted) = wanted.filter(|it| Some(*it) != ours) {
                unsettled.insert(of.topic.to_string());
                is_skipped = local.has_members;
                if difference.is_none() && self.verifies(&of.topic) {
                    let ours = ours.map_or("no offset".to_owned(), |offset| format!("offset {offset}"));
                    let members = if local.has_members { ", and has members here" } else { "" };
                    difference = Some(format!("group {id} has {ours} instead of {wanted} in {of}{members}"));
                }
            }
        }
        if is_skipped {
            self.find(Finding::GroupsSkipped, format!("{id}, which has members here"));
        }
        self.plan.verification.differences.extend(difference);
        if self.scope.selection.has_group(id) {
            let notes = [
                (
                    keeps_own,
                    "keeps offsets that differ from the source's, because they were not copied from it",
                ),
                (is_orphaned, "keeps offsets that the source does not have"),
            ];
            let notes = notes.into_iter().filter(|(applies, _)| *applies);
            self.plan.verification.notes.extend(notes.map(|(_, note)| format!("group {id} {note}")));
        }
        if !commit.offsets.is_empty() || !commit.receipts.is_empty() {
            self.plan.commits.push(commit);
        }
    }

    /// Returns whether the source's offsets suit the local group, and reports those that do not.
    fn has_same_type(&mut self, id: &str, (remote, local): (&Group, &Group), logs: &Logs<'_>) -> bool {
        if remote.is_share == local.is_share || !local.exists {
            return true;
        }
        if remote.offsets.keys().any(|of| logs.contains_key(&*of.topic)) {
            self.find(Finding::GroupsSkipped, format!("{id}, which has another type here"));
        }
        if remote.offsets.keys().any(|of| self.verifies(&of.topic)) {
            self.plan.verification.obstacles.push(format!("group {id} has another type here"));
        }
        false
    }

    /// Adds a group's offset and receipt in one partition to `commit`. Returns the offset that it should have.
    fn plan_position(
        &self,
        of: &TopicPartition,
        (position, log): (&Position<'_>, Log<'_>),
        local: &Group,
        commit: &mut Commit,
    ) -> Option<i64> {
        let (wanted, origin) = position.wanted(log)?;
        let (ours, offset) = (position.ours.map(|it| it.offset), wanted.offset);
        let is_overtaken =
            position.origin() == Origin::Consumers && origin == Origin::Source && ours != Some(offset);
        // The group's members are responsible for an offset that they have committed.
        if local.has_members && is_overtaken && log.phase != Phase::Adopted {
            return None;
        }
        let new =
            Receipt { offset, replaces: Some(position.offset()).filter(|ours| *ours != offset), origin };
        let is_untouched = origin == Origin::Consumers
            && new.replaces.is_none()
            && position.receipt.is_none_or(|it| it.replaces.is_none());
        if !is_untouched && (position.receipt != Some(&new) || self.plan.is_recommit) {
            commit.receipts.insert(of.clone(), new);
        }
        // A copy expires only once the source is known not to have it. Setting a start offset discards delivery counts,
        // and start offsets do not expire.
        let is_needed = position.theirs.is_some() || origin == Origin::Source && !log.is_prefix;
        let is_refreshed =
            self.plan.is_recommit && !commit.is_share && is_needed && log.phase != Phase::Writable;
        // A share group may have acknowledged truncated records past its start offset. Setting that discards them.
        let is_stale = commit.is_share && matches!(log.phase, Phase::Aligned | Phase::Adopted);
        if !local.has_members && (position.ours != Some(&wanted) || is_refreshed || is_stale) {
            // The consumers are likely to reach the old offset again.
            if new.replaces.is_some_and(|old| old > offset || log.phase.is_final()) {
                commit.confirmations.insert(of.clone(), Receipt { replaces: None, ..new });
            }
            commit.offsets.insert(of.clone(), wanted);
        }
        Some(offset)
    }

    /// Marks a topic that becomes `STOPPED` while an offset may be outside its log, and removes the mark afterwards.
    fn track_corrections(&mut self, topic: &OwnTopic<'_>, is_settled: bool) {
        let name = OFFSETS_PENDING.to_owned();
        match self.plan.changes.get_mut(topic.name) {
            Some(change) if change.to == Some(MirrorState::Stopped) && !is_settled => {
                change.configs.insert(name, Some("true".to_owned()));
            }
            None if topic.state == MirrorState::Stopped && is_settled => {
                let change = TopicChange {
                    from: topic.state,
                    to: None,
                    configs: [(name, None)].into(),
                    if_rejected: [].into(),
                };
                self.plan.changes.insert(topic.name.to_owned(), change);
            }
            _ => {}
        }
    }
}

fn log_of<'a>(logs: &Logs<'a>, of: &TopicPartition) -> Option<Log<'a>> {
    *logs.get(&*of.topic)?.get(usize::try_from(of.partition).ok()?)?
}
