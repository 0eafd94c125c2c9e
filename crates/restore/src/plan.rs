//! Derives the metadata and the logs of the new cluster. Performs no I/O, and uses no clock or randomness.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use ottla_backup::{GroupOffset, WithheldConfig};
use ottla_commit_log::producer_state::{SnapshotEntry, decode_snapshot};
use ottla_commit_log::{EpochEntry, LocalStart};
use ottla_metadata::configs::mirrors;
use ottla_metadata::configs::{self, UpdateMode, ownership};
use ottla_metadata::{
    ConfigResource, MetadataDelta, MetadataImage, Provenance, TopicImage, broker_key, topic_key,
};
use ottla_model::{ConfigResourceType, LeaderEpoch, Millis, NodeId, Offset, TopicPartition, Uuid};
use ottla_protocol::records::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord, TopicRecord,
};
use ottla_tier::{METADATA_TOPIC, PartitionId, RemoteSegment};

use crate::clusters;
use crate::contents::{CONSUMER_OFFSETS, Contents, RestoredTier};
use crate::error::Error;
use crate::internal_logs::{TopicBatches, abort_markers};
use crate::omissions;
use crate::placement::Placement;
use crate::schemas::RestoredSchemas;

/// Added to the highest known leader epoch. A client that outlives the cluster ignores metadata with an epoch below one
/// that it has seen, which may be from after the backup.
const EPOCH_MARGIN: i32 = 1_000;
/// Added to the highest known producer id, for the ids that were issued after the backup.
const PRODUCER_ID_MARGIN: i64 = 1_000_000;
/// Producer ids from here on were not issued by a controller.
const FOREIGN_PRODUCER_IDS: i64 = 1 << 40;
/// The shape of `__remote_log_metadata` if the backup is older than that topic.
const METADATA_PARTITIONS: usize = 50;
const METADATA_REPLICAS: usize = 3;
const TIERING: &str = topic_key!("remote.storage.enable").name();
/// The dynamic configs that would make the new cluster move replicas by the old broker ids, or copy from another one.
const AUTOMATION_PREFIXES: [&str; 2] = ["balancer.", "mirrors."];

/// The state with which the new cluster begins.
pub struct Plan {
    pub cluster_id: String,
    /// Ascending.
    pub brokers: Vec<NodeId>,
    pub image: MetadataImage,
    /// The encoded records of `image`.
    pub snapshot: Vec<Bytes>,
    /// The partitions of the selected topics by name, and then those of the internal topics.
    pub partitions: Vec<PartitionPlan>,
    pub groups: usize,
    pub group_offsets: usize,
    /// The versions of all subjects in the schema registry.
    pub schemas: usize,
    /// The dynamic configs that are not restored: secrets, those of former machines, the balancer's and the mirrors'.
    pub withheld: Vec<WithheldConfig>,
    /// What the restore changes or leaves out.
    pub warnings: Vec<String>,
}

/// The log of one partition, which is the same on all its replicas.
#[derive(Debug)]
pub struct PartitionPlan {
    pub name: TopicPartition,
    pub topic_id: Uuid,
    pub is_internal: bool,
    pub replicas: Vec<NodeId>,
    pub leader_epoch: LeaderEpoch,
    /// The offsets that are read from the tier. The local log begins at their end.
    pub offsets: Range<Offset>,
    pub segments: Vec<Arc<RemoteSegment>>,
    /// The number of abort markers with which the local log begins.
    pub aborted_transactions: usize,
    /// The offset of the first record that the new cluster writes.
    pub end: Offset,
    /// `None` if there are no segments.
    pub(crate) start: Option<LocalStart>,
    /// The content of the local log. Only the batches of the registry's topic have offsets.
    pub(crate) batches: Vec<Bytes>,
}

impl Plan {
    /// Plans a cluster with these brokers.
    ///
    /// # Panics
    /// Panics if there is no broker.
    pub fn new(contents: &Contents, brokers: &[NodeId]) -> Result<Self, Error> {
        let brokers = Vec::from_iter(BTreeSet::from_iter(brokers.iter().copied()));
        assert!(!brokers.is_empty(), "a cluster needs a broker");
        let mut planner = Planner {
            contents,
            brokers: &brokers,
            placement: Placement::new(&contents.brokers, &brokers),
            delta: MetadataDelta::new(&MetadataImage::default()),
            partitions: Vec::new(),
            next_producer_id: contents.image.producer_ids.next_producer_id,
            narrowed: 0,
            schemas: 0,
            withheld: contents.withheld.clone(),
            warnings: contents.warnings.clone(),
        };
        for topic in contents.image.topics.iter_by_name("").filter(|it| contents.topics.contains(&it.id)) {
            planner.add_topic(topic)?;
        }
        let (groups, group_offsets) = planner.add_group_offsets()?;
        planner.add_tier_metadata()?;
        planner.add_remaining_records()?;
        planner.add_replaced_clusters()?;
        let Planner { delta, partitions, narrowed, schemas, mut withheld, mut warnings, .. } = planner;
        if narrowed > 0 {
            let count = brokers.len();
            warnings.push(format!(
                "lowering the replication factor of {narrowed} partitions to {count}, the number of brokers"
            ));
        }
        withheld.sort();
        let image = delta.apply(Provenance::NONE);
        let version = image.metadata_version();
        let snapshot =
            image.write(version).into_iter().map(|record| record.encode(version.record_version(&record)));
        let snapshot = snapshot.collect::<Result<Vec<_>, _>>()?;
        let cluster_id = cluster_id(contents, &snapshot, &partitions);
        Ok(Self {
            cluster_id,
            brokers,
            image,
            snapshot,
            partitions,
            groups,
            group_offsets,
            schemas,
            withheld,
            warnings,
        })
    }

    /// Returns the number of restored dynamic configs.
    pub fn configs(&self) -> usize {
        self.image.configs.iter().flat_map(|(_, it)| it.keys()).filter(|it| !ownership::is_hidden(it)).count()
    }
}

impl PartitionPlan {
    /// Returns the greatest timestamp in the tier.
    pub fn max_timestamp(&self) -> Option<Millis> {
        self.segments.iter().map(|it| it.max_timestamp).max()
    }
}

struct Planner<'a> {
    contents: &'a Contents,
    brokers: &'a [NodeId],
    placement: Placement<'a>,
    delta: MetadataDelta,
    partitions: Vec<PartitionPlan>,
    /// Above all ids in the backup and in the tiers so far.
    next_producer_id: i64,
    /// The number of partitions that have fewer replicas than before.
    narrowed: usize,
    schemas: usize,
    withheld: Vec<WithheldConfig>,
    warnings: Vec<String>,
}

impl Planner<'_> {
    /// Adds a selected topic. It is tiered if it has a tier, even if the backup is older than that.
    fn add_topic(&mut self, topic: &TopicImage) -> Result<(), Error> {
        let id = |index| PartitionId { topic_id: topic.id, index };
        let last_tier = self.contents.tiers.range(id(0)..=id(i32::MAX)).next_back().map(|(id, _)| id.index);
        let count = last_tier.map_or(0, |index| index as usize + 1).max(topic.partitions.len());
        if count > topic.partitions.len() {
            self.warnings.push(format!(
                "topic {} has grown after the backup, and gets {count} partitions",
                topic.name
            ));
        }
        self.add_partitions(topic, count, TopicBatches::default())?;
        let own = self.contents.image.configs.topic(&topic.name);
        if last_tier.is_some() && !own.get(TIERING).is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) {
            self.warnings.push(format!(
                "topic {} has been tiered after the backup, and gets {TIERING}=true",
                topic.name
            ));
            self.set_config(&topic.name, TIERING, "true")?;
        }
        Ok(())
    }

    /// Adds `__consumer_offsets` with the offsets of the restored partitions, limited to their records. Returns the
    /// numbers of groups and of offsets.
    fn add_group_offsets(&mut self) -> Result<(usize, usize), Error> {
        let contents = self.contents;
        let Some(topic) = contents.image.topics.by_name(CONSUMER_OFFSETS) else { return Ok((0, 0)) };
        let (mut batches, mut groups, mut count) = (TopicBatches::default(), BTreeSet::new(), 0);
        for (index, offsets) in &contents.group_offsets {
            for known in &offsets.0 {
                let topics = &self.delta.image().topics;
                let Some(topic_id) = topics.id(&known.topic).filter(|id| {
                    [*id, Uuid::ZERO].contains(&known.topic_id)
                        && topics.partition(*id, known.partition).is_some()
                }) else {
                    continue;
                };
                let tier = contents.tiers.get(&PartitionId { topic_id, index: known.partition });
                let Range { start, end } = tier.map(|it| it.lineage.offsets.clone()).unwrap_or_default();
                // A negative offset means that the group has none.
                let offset =
                    if known.offset < Offset::ZERO { known.offset } else { known.offset.clamp(start, end) };
                batches.add_group_offset(
                    *index,
                    GroupOffset { topic_id, offset, ..known.clone() },
                    contents.last_seen_at,
                )?;
                groups.insert(&known.group);
                count += 1;
            }
        }
        self.add_partitions(topic, topic.partitions.len(), batches)?;
        Ok((groups.len(), count))
    }

    /// Adds `__remote_log_metadata` with the restored segments, unless nothing was ever tiered.
    fn add_tier_metadata(&mut self) -> Result<(), Error> {
        let contents = self.contents;
        let known = contents.image.topics.by_name(METADATA_TOPIC);
        let count = known.map_or(METADATA_PARTITIONS, |topic| topic.partitions.len());
        let mut batches = TopicBatches::default();
        contents
            .tiers
            .values()
            .for_each(|tier| batches.add_segments(&tier.lineage, count, contents.last_seen_at));
        match known {
            Some(topic) => self.add_partitions(topic, count, batches),
            None if contents.tiers.is_empty() => Ok(()),
            None => {
                let id = clusters::derived_id(&contents.cluster_id, METADATA_TOPIC);
                let topic = TopicImage { id, name: METADATA_TOPIC.into(), partitions: Default::default() };
                self.add_partitions(&topic, count, batches)?;
                let min_isr = if self.brokers.len() < METADATA_REPLICAS { "1" } else { "2" };
                let configs = [
                    ("cleanup.policy", "delete"),
                    ("retention.ms", "-1"),
                    ("retention.bytes", "-1"),
                    ("min.insync.replicas", min_isr),
                ];
                configs.iter().try_for_each(|(name, value)| self.set_config(METADATA_TOPIC, name, value))
            }
        }
    }

    /// Adds a topic with its configs and `count` partitions.
    fn add_partitions(
        &mut self,
        topic: &TopicImage,
        count: usize,
        mut batches: TopicBatches,
    ) -> Result<(), Error> {
        let (contents, topic_id) = (self.contents, topic.id);
        self.delta.replay(&TopicRecord { name: (&*topic.name).into(), topic_id }.into())?;
        let configs = contents.image.configs.topic(&topic.name);
        // Its mirror is not restored, so nothing could stop the topic or make it writable.
        for (name, value) in configs.iter().filter(|(name, _)| !mirrors::is_topic_config(name)) {
            self.set_config(&topic.name, name, value)?;
        }
        if let Some(mirror) = configs.get(mirrors::NAME) {
            self.warnings.push(format!("topic {} no longer belongs to mirror {mirror}", topic.name));
        }
        let factor = topic.partitions.values().next().map_or(METADATA_REPLICAS, |it| it.replicas.len());
        for index in 0..count as i32 {
            let known = topic.partitions.get(&index);
            let replicas = match known {
                Some(known) => self.placement.replace(&known.replicas),
                None => self.placement.add(factor),
            };
            self.narrowed += usize::from(known.is_some_and(|known| known.replicas.len() > replicas.len()));
            let tier = contents.tiers.get(&PartitionId { topic_id, index });
            let epochs =
                known.map(|it| it.leader_epoch).into_iter().chain(tier.map(|it| it.lineage.highest_epoch));
            let mut plan = PartitionPlan {
                name: TopicPartition::new(topic.name.clone(), index),
                topic_id,
                is_internal: !contents.topics.contains(&topic_id),
                replicas,
                leader_epoch: LeaderEpoch(epochs.max().unwrap_or_default().0.saturating_add(EPOCH_MARGIN)),
                offsets: Range::default(),
                segments: Vec::new(),
                aborted_transactions: 0,
                end: Offset::ZERO,
                start: None,
                batches: batches.take(index),
            };
            if let Some(tier) = tier {
                self.continue_tier(&mut plan, tier);
                plan.end = plan.offsets.end + plan.aborted_transactions as i64;
            } else if index == 0 {
                self.add_schemas(&mut plan);
            }
            self.delta.replay(&partition_record(&plan).into())?;
            self.partitions.push(plan);
        }
        Ok(())
    }

    /// Fills a partition with the records of the schema registry, if it had them.
    fn add_schemas(&mut self, plan: &mut PartitionPlan) {
        let default_topic = broker_key!("schema.registry.topic").default_value();
        if let Some(log) = self.contents.schemas.get(&plan.topic_id) {
            let restored = RestoredSchemas::new(log, self.contents.last_seen_at);
            (plan.batches, plan.end) = (restored.batches, restored.end);
            self.schemas += restored.versions;
        } else if &*plan.name.topic == default_topic.as_str() {
            self.warnings.push(format!(
                "the backup has no records of {default_topic}, so a schema registry on it would give out the old ids \
                 again. Import the schemas with their ids before any producer starts"
            ));
        }
    }

    /// Makes a partition begin after its tier.
    fn continue_tier(
        &mut self,
        plan: &mut PartitionPlan,
        RestoredTier { lineage, producer_snapshot }: &RestoredTier,
    ) {
        self.warnings.extend(omissions::describe(&plan.name, lineage));
        let Range { start, end } = lineage.offsets;
        plan.offsets = start..end;
        plan.segments.clone_from(&lineage.segments);
        let Some(last) = lineage.last() else { return };
        let producers: Vec<SnapshotEntry> = decode_snapshot(producer_snapshot)
            .expect("invariant: the snapshot was verified when it was read");
        let ids = producers.iter().map(|it| it.producer_id).filter(|id| *id < FOREIGN_PRODUCER_IDS);
        self.next_producer_id = ids.map(|id| id + 1).fold(self.next_producer_id, i64::max);
        plan.batches = abort_markers(&producers, last.copied_at);
        plan.aborted_transactions = plan.batches.len();
        plan.start = Some(LocalStart {
            log_start: start,
            offset: end,
            epochs: lineage
                .epochs
                .iter()
                .map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset })
                .collect(),
            producer_snapshot: producer_snapshot.clone(),
        });
    }

    /// Adds features, quotas, ACLs, users, the configs of other resources than topics, and the next producer id.
    fn add_remaining_records(&mut self) -> Result<(), Error> {
        let image = &self.contents.image;
        for record in image.write(image.metadata_version()) {
            match &record {
                MetadataRecord::Topic(_) | MetadataRecord::Partition(_) | MetadataRecord::ProducerIds(_) => {}
                MetadataRecord::Config(config) if config.resource_type == ConfigResourceType::Topic as i8 => {
                }
                MetadataRecord::Config(config)
                    if self.describes_former_machine(config) || is_automation(config) =>
                {
                    let resource = ConfigResource::new(ConfigResourceType::Broker, &config.resource_name);
                    self.withheld.push(WithheldConfig { resource, name: config.name.to_string() });
                }
                _ => self.delta.replay(&record)?,
            }
        }
        let next_producer_id = self.next_producer_id.saturating_add(PRODUCER_ID_MARGIN);
        Ok(self
            .delta
            .replay(&ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into())?)
    }

    /// Names the clusters from which the new one takes the store over.
    fn add_replaced_clusters(&mut self) -> Result<(), Error> {
        let Contents { cluster_id, clusters: all, .. } = self.contents;
        let related = all.iter().map(String::as_str).filter(|id| clusters::are_related(id, cluster_id, all));
        let record = ConfigRecord {
            resource_type: ConfigResourceType::Broker as i8,
            resource_name: "".into(),
            name: ownership::REPLACES.into(),
            value: Some(related.collect::<Vec<_>>().join(",").into()),
        };
        Ok(self.delta.replay(&record.into())?)
    }

    /// Returns whether a config is for a broker that no longer exists, or is one such as listeners and key stores,
    /// which would override the new node's own file.
    fn describes_former_machine(&self, config: &ConfigRecord) -> bool {
        let exists = config.resource_name.parse().is_ok_and(|id| self.brokers.contains(&NodeId(id)));
        let is_portable =
            configs::broker(&config.name).is_some_and(|def| def.mode == UpdateMode::ClusterWide);
        config.resource_type == ConfigResourceType::Broker as i8
            && !config.resource_name.is_empty()
            && !(exists && is_portable)
    }

    fn set_config(&mut self, topic: &str, name: &str, value: &str) -> Result<(), Error> {
        let (resource_type, value) = (ConfigResourceType::Topic as i8, Some(value.into()));
        let record = ConfigRecord { resource_type, resource_name: topic.into(), name: name.into(), value };
        Ok(self.delta.replay(&record.into())?)
    }
}

fn is_automation(config: &ConfigRecord) -> bool {
    config.resource_type == ConfigResourceType::Broker as i8
        && AUTOMATION_PREFIXES.iter().any(|prefix| config.name.starts_with(prefix))
}

/// Returns a partition without a leader, whose ISR is its preferred replica.
///
/// The controller removes each broker that registers from the ISRs. With all replicas in them, the last broker to start
/// would lead everything. The followers have the same log, and join at their first fetch.
fn partition_record(plan: &PartitionPlan) -> PartitionRecord {
    PartitionRecord {
        topic_id: plan.topic_id,
        partition_id: plan.name.partition,
        replicas: plan.replicas.iter().map(|id| id.0).collect(),
        isr: vec![plan.replicas[0].0],
        leader: NodeId::NONE.0,
        leader_epoch: plan.leader_epoch.0,
        partition_epoch: 0,
        // Each broker reports where its replicas are.
        directories: vec![Uuid::ONE; plan.replicas.len()],
        ..PartitionRecord::default()
    }
}

/// Returns the new cluster's id. The other clusters are part of the hash, so that a repeated restore does not continue
/// the backup of an earlier one.
fn cluster_id(contents: &Contents, snapshot: &[Bytes], partitions: &[PartitionPlan]) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(contents.clusters.join("\0").as_bytes());
    snapshot.iter().for_each(|value| hash.update(value));
    for partition in partitions {
        hash.update(&partition.offsets.start.0.to_be_bytes());
        partition.batches.iter().for_each(|batch| hash.update(batch));
    }
    clusters::restored_id(&contents.cluster_id, hash.finish().as_ref()).to_string()
}
