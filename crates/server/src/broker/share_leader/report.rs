//! The waiting records and the dead letters of share-partitions, for DescribeDelivery and the metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_delivery::{DeliveryConfig, SharePartition, Waiting};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{ConfigResourceType, LeaderEpoch, Now, Offset};
use ottla_runtime::clock;
use tokio::time::{Instant, timeout_at};

use super::ShareLeader;
use super::group::GroupConfig;
use super::kept_pauses::ShareKey;

/// How long one report waits for the share coordinators.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl ShareLeader {
    /// Returns the number of dead letters by their result.
    pub fn dead_letter_counts(&self) -> [(&'static str, u64); 3] {
        self.services.dead_letters.counts()
    }

    /// Returns a note for each dead-letter topic whose creation a topic policy would reject.
    pub async fn rejected_dead_letter_topics(&self) -> Vec<String> {
        let (image, mut notes) = (self.broker.image().clone(), Vec::new());
        let topics = image.configs.of_kind(ConfigResourceType::Group);
        let topics = topics.filter_map(|(it, _)| {
            GroupConfig::read(&self.broker, &image, &it.name).dead_letter_topic.clone()
        });
        for topic in BTreeSet::from_iter(topics) {
            notes.extend(self.services.dead_letters.check_creation(&topic).await);
        }
        notes
    }

    /// Returns the configs of a group, which need not have a session here.
    pub fn config_of(&self, group_id: &str) -> DeliveryConfig {
        GroupConfig::read(&self.broker, &self.broker.image(), group_id).delivery
    }

    /// Returns the share-partitions in which records may be waiting for a pause, a delivery time or their key.
    pub fn with_waiting_records(&self) -> BTreeSet<ShareKey> {
        let loaded: Vec<_> = {
            let table = self.table.lock();
            table
                .groups
                .values()
                .flat_map(|entry| entry.partitions.values())
                .map(|(it, _)| it.clone())
                .collect()
        };
        let wide = loaded.iter().filter(|it| it.inspect(SharePartition::is_wide) == Some(true));
        let mut keys: BTreeSet<_> = wide.map(|it| it.share_key()).collect();
        let mut kept = self.services.kept_pauses.lock();
        kept.expire(clock::steady());
        keys.extend(kept.pausing(clock::steady()).cloned());
        keys
    }

    /// Returns the waiting records of a share-partition that this broker leads, if it knows them.
    ///
    /// For a group without a session here, it reads the stored state, because the offsets may have been reset. That
    /// does not show scheduled records.
    pub async fn waiting(&self, share_key: &ShareKey, deadline: Instant) -> Option<Waiting> {
        let (group_id, key) = share_key;
        let loaded =
            self.table.lock().groups.get(group_id).and_then(|it| Some(it.partitions.get(key)?.0.clone()));
        if let Some(waiting) = loaded.and_then(|it| it.waiting()) {
            return Some(waiting);
        }
        let handle = self.services.partitions.by_id(key.topic_id, key.index).ok()?;
        let (epoch, config) = (handle.check_leader_epoch(LeaderEpoch::NONE).ok()?, self.config_of(group_id));
        let is_derivable = match handle.timing() {
            Timing::Immediate => {
                config.backoff.is_on() || self.services.kept_pauses.lock().contains(share_key)
            }
            Timing::Delayed(_) => true,
            Timing::Scheduled => false,
        };
        let read = is_derivable.then(|| self.services.persister.read(group_id, *key, epoch))?;
        let stored =
            timeout_at(deadline, read).await.ok()?.ok().filter(|it| it.start_offset >= Offset::ZERO)?;
        let (mut state, now) = (SharePartition::load(stored, epoch, &config), clock::steady());
        self.services.kept_pauses.lock().resume(share_key, &mut state, handle.leader_since(), &config);
        state.end_waits(Now { wall: clock::now(), steady: now }, &config);
        state.skip_deleted(now, handle.log_start_offset(), &config);
        Some(state.waiting(&config))
    }
}
