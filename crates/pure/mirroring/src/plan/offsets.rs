//! The offsets of consumer and share groups.
//!
//! An offset is clamped to the local log. It is never lowered, because consumers often move to the destination first.
//! The exception is the round that ends an alignment, in which the records below an offset may have been deleted.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::mirrors::{MirrorState, SOURCE_TOPIC_ID};
use ottla_model::TopicPartition;

use super::{Commit, OwnTopic, Planner};
use crate::snapshot::{GroupOffset, Source};

impl Planner<'_> {
    /// Plans the commits in `topics`, whose state changes are planned already.
    pub(super) fn copy_offsets(&mut self, source: &Source, topics: &BTreeMap<&str, OwnTopic<'_>>) {
        for (id, local) in self.destination.groups.iter().filter(|(_, group)| !group.has_members) {
            let remote = source.groups.get(id).filter(|_| self.selection.has_group(id));
            let remote =
                remote.filter(|remote| remote.is_share == local.is_share || local.offsets.is_empty());
            let is_share = remote.unwrap_or(local).is_share;
            let places: BTreeSet<_> =
                remote.into_iter().chain([local]).flat_map(|it| it.offsets.keys()).collect();
            let offsets = places.into_iter().filter_map(|of| {
                let (theirs, ours) = (remote.and_then(|it| it.offsets.get(of)), local.offsets.get(of));
                let next = self.next_offset(topics.get(&*of.topic)?, of, theirs, ours)?;
                // Setting a start offset discards delivery counts, and start offsets do not expire.
                let is_refreshed = self.plan.is_recommit && !is_share && theirs.is_some();
                (ours != Some(&next) || is_refreshed).then(|| (of.clone(), next))
            });
            let offsets: BTreeMap<_, _> = offsets.collect();
            if !offsets.is_empty() {
                self.plan.commits.push(Commit { group: id.clone(), is_share, offsets });
            }
        }
    }

    /// Returns the offset that a group should have, or `None` to leave it alone.
    fn next_offset(
        &self,
        topic: &OwnTopic<'_>,
        of: &TopicPartition,
        theirs: Option<&GroupOffset>,
        ours: Option<&GroupOffset>,
    ) -> Option<GroupOffset> {
        let report = topic.local.partitions.get(usize::try_from(of.partition).ok()?)?.as_ref();
        // Until the leader has found its log to be a prefix of the source's, an offset may refer to other records.
        let is_fetching = topic.state == MirrorState::Mirroring;
        let report = report.filter(|it| !it.is_failed && (it.source_end_offset >= 0 || !is_fetching))?;
        let clamp = |it: &GroupOffset| GroupOffset {
            offset: it.offset.min(report.high_watermark).max(report.log_start_offset),
            metadata: it.metadata.clone(),
        };
        let theirs = theirs.filter(|it| it.offset >= 0).map(clamp);
        if topic.state == MirrorState::LogAlignment {
            self.plan.changes.get(topic.name)?.to?;
            // The offsets in an adopted or re-created topic are left from other records.
            let is_adopted = topic.local.get(SOURCE_TOPIC_ID).is_none();
            if is_adopted && theirs.is_some() {
                return theirs;
            } else if let Some(ours) = ours.filter(|ours| ours.offset > report.log_end_offset) {
                return Some(clamp(ours));
            }
        }
        match ours {
            Some(ours) if theirs.as_ref().is_none_or(|theirs| theirs.offset < ours.offset) => {
                Some(ours.clone())
            }
            _ => theirs,
        }
    }
}
