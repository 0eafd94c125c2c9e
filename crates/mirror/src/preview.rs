//! What mirroring existing topics would delete: at the end of each log, at its start, and through new configs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ottla_admin::coordinator_roles::Roles;
use ottla_admin::mirror_topics::{describe_topic_configs, everything};
use ottla_admin::reach::Coordinated;
use ottla_admin::{Result, selection};
use ottla_client::Admin;
use ottla_mirroring::configs::{DELETING, follow, is_compacted};
use ottla_mirroring::status::{HAS_FULL_PREVIEW, SOURCE_CONFIGS_PREFIX, parse_source_configs, some_of};
use ottla_model::{ErrorCode, TopicPartition};
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorsRequest, MirrorsResponse};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use crate::groups::{entry, read_offsets};
use crate::rejected;
use crate::view::{Mirror, describe};

/// How long a preview is repeated while a leader on either side is unavailable.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_millis(500);

/// What mirroring would delete of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The partition.
    pub of: TopicPartition,
    /// The offsets of the log.
    pub log: Range<i64>,
    /// The offsets that stay. The source has deleted the earlier ones, and does not have the later ones.
    pub kept: Range<i64>,
}

impl Cut {
    /// Returns the number of offsets to delete.
    pub fn count(&self) -> i64 {
        (self.kept.start - self.log.start) + (self.log.end - self.kept.end)
    }

    /// Returns whether it deletes every offset that `other` does.
    fn includes(&self, other: &Self) -> bool {
        let deleted = [other.log.start..other.kept.start, other.kept.end..other.log.end];
        deleted.iter().filter(|it| !it.is_empty()).all(|it| {
            let is_kept = it.start.max(self.kept.start) < it.end.min(self.kept.end);
            it.end <= self.log.end && !is_kept
        })
    }
}

/// A config that decides about deletions, and that would get the source's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    /// The topic.
    pub topic: String,
    /// The config.
    pub name: &'static str,
    /// Its effective value now.
    pub current: String,
    /// Its next value, or `None` if the source has not described it.
    pub next: Option<String>,
}

/// Everything that mirroring some existing topics would cause to be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preview {
    /// One for each partition.
    pub cuts: Vec<Cut>,
    /// The configs that would change.
    pub configs: Vec<ConfigChange>,
    /// The compacted topics. Their logs are copied again if the source's cleaner removes the last common batch first.
    pub compacted: Vec<String>,
}

impl Preview {
    /// Has the leaders compare the logs of `topics` with the source of `mirror`.
    pub(crate) async fn of(admin: &Admin, mirror: &Mirror, topics: &[&str]) -> Result<Self> {
        let (request, began) = (request(&mirror.name, topics), Instant::now());
        while !topics.is_empty() {
            let metadata = admin.metadata().await?;
            let mut reports = BTreeMap::new();
            for name in topics {
                reports.extend(
                    selection::partitions_of(selection::topic(&metadata, name)?).map(|of| (of, None)),
                );
            }
            let responses = describe(admin, &request, admin.client().api_timeout()).await?;
            let is_old = |it: &&MirrorsResponse| {
                it.mirrors.iter().flat_map(|it| &it.configs).all(|it| it.key != HAS_FULL_PREVIEW)
            };
            if responses.iter().filter(is_old).flat_map(|it| &it.topics).any(|it| !it.partitions.is_empty()) {
                return rejected(
                    "a broker's version cannot show all that would be deleted; upgrade all brokers first",
                );
            }
            for topic in responses.iter().flat_map(|response| &response.topics) {
                let of = |report: &MirrorPartition| {
                    TopicPartition::new(topic.name.as_str(), report.partition_index)
                };
                reports.extend(topic.partitions.iter().map(|report| (of(report), Some(report))));
            }
            match reports.into_iter().map(|(of, report)| cut(of, report)).collect() {
                Ok(cuts) => {
                    let mut preview = Self { cuts, ..Self::default() };
                    return preview.add_configs(admin, mirror, topics, &responses).await.map(|()| preview);
                }
                Err(reason) if began.elapsed() > Timer::MirrorObstacle.or(RETRY_TIMEOUT) => {
                    return rejected(reason);
                }
                Err(_) => sleep(BACKOFF).await,
            }
        }
        Ok(Self::default())
    }

    async fn add_configs(
        &mut self,
        admin: &Admin,
        mirror: &Mirror,
        topics: &[&str],
        responses: &[MirrorsResponse],
    ) -> Result<()> {
        let entries = responses.iter().flat_map(|it| &it.mirrors).flat_map(|it| &it.configs);
        let described = entries
            .filter_map(|it| Some((it.key.strip_prefix(SOURCE_CONFIGS_PREFIX)?, it.value.as_deref()?)));
        let (described, selection) = (BTreeMap::from_iter(described), mirror.selection()?);
        for (topic, local) in describe_topic_configs(admin, topics).await {
            let local = local?;
            self.compacted
                .extend(is_compacted(local.get("cleanup.policy").map(|it| &*it.0)).then(|| topic.clone()));
            let own = local
                .iter()
                .filter(|(_, (_, is_own))| *is_own)
                .map(|(name, it)| (name.clone(), it.0.clone()));
            let source = described.get(&*topic).map(|value| parse_source_configs(value));
            let edits = source.map(|source| follow(&selection, source.as_ref(), &own.collect()).edits);
            for name in DELETING.into_iter().filter(|name| !selection.excludes_config(name)) {
                let current = local.get(name).map(|it| it.0.clone()).unwrap_or_default();
                let next = edits
                    .as_ref()
                    .map(|it| it.get(name).cloned().flatten().unwrap_or_else(|| current.clone()));
                if next.as_ref() != Some(&current) {
                    self.configs.push(ConfigChange { topic: topic.clone(), name, current, next });
                }
            }
        }
        Ok(())
    }

    /// Returns whether this preview shows all that `later` does.
    pub(crate) fn covers(&self, later: &Self) -> bool {
        let shown: BTreeMap<_, _> = self.cuts.iter().map(|cut| (&cut.of, cut)).collect();
        later.cuts.iter().all(|cut| cut.count() == 0 || shown.get(&cut.of).is_some_and(|it| it.includes(cut)))
            && later.configs.iter().all(|change| self.configs.contains(change))
    }

    /// Fails if a group has members and an offset past a cut. They would continue there, in other records.
    pub(crate) async fn require_idle_groups(&self, admin: &Admin) -> Result<()> {
        let cuts = self.cuts.iter().filter(|cut| cut.kept.end < cut.log.end);
        let (ends, mut blocking) =
            (BTreeMap::from_iter(cuts.map(|cut| (&cut.of, cut.kept.end))), BTreeSet::new());
        // An alignment does not end before all groups have been read.
        let omission =
            Coordinated::Groups.omission(&admin.client().metadata()).filter(|_| !self.cuts.is_empty());
        if let Some(omission) = omission {
            return rejected(format!("{omission}; try again when all coordinators are available"));
        } else if ends.is_empty() {
            return Ok(());
        }
        let roles = Roles::ask(admin, Coordinated::Groups, &*admin.metadata().await?).await;
        let listed = admin.list_groups().await?;
        if let Some(partition) = roles.unconfirmed(admin).await {
            return rejected(format!(
                "{partition} has no stable leader, so groups may be missing; try again"
            ));
        }
        for (id, group) in listed.iter().map(entry) {
            if group.has_members {
                let offsets = match read_offsets(admin, &id, group.is_share).await {
                    // The sync loop keeps the correction pending until the members have left.
                    Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => continue,
                    offsets => offsets?,
                };
                // A share group may be anywhere past its start offset.
                let is_past = offsets
                    .iter()
                    .any(|(of, it)| ends.get(of).is_some_and(|end| group.is_share || it.offset > *end));
                blocking.extend(is_past.then_some(id));
            }
        }
        match blocking.is_empty() {
            true => Ok(()),
            false => rejected(format!(
                "these groups have members, and offsets in records that would be deleted: {}; stop their consumers \
                 first, or wait for their sessions to expire",
                some_of(blocking)
            )),
        }
    }
}

/// Returns the request with which leaders compare the logs of `topics` with the source of `mirror`.
pub(crate) fn request(mirror: &str, topics: &[&str]) -> MirrorsRequest {
    let topics = Some(topics.iter().map(|name| (*name).into()).collect());
    MirrorsRequest { mirror: Some(mirror.into()), topics, preview_alignment: true, ..everything() }
}

fn cut(of: TopicPartition, report: Option<&MirrorPartition>) -> Result<Cut, String> {
    match report {
        Some(it) if it.alignment_offset >= 0 => {
            let (log, end) =
                (it.log_start_offset..it.log_end_offset, it.alignment_offset.min(it.log_end_offset));
            Ok(Cut { of, kept: (log.start + it.skipped_offsets).min(end)..end, log })
        }
        report => {
            let cause = report.and_then(|it| it.error.as_deref()).unwrap_or("its leader does not respond");
            Err(format!("cannot compare {of} with the source: {cause}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preview_covers_a_later_one_only_if_it_has_shown_all_its_offsets() {
        let preview = |log, kept| Preview {
            cuts: vec![Cut { of: TopicPartition::new("t", 0), log, kept }],
            ..Preview::default()
        };
        let shown = preview(0..100, 10..80);
        for (log, kept, is_covered) in
            [(5..100, 10..80, true), (0..101, 9..80, false), (0..100, 11..81, false), (0..120, 0..120, true)]
        {
            assert_eq!(shown.covers(&preview(log, kept.clone())), is_covered, "{kept:?}");
        }
    }
}
