//! Reads a backup and the manifests of its topics. It downloads no records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_backup::{BackupKeys, GroupOffsets, ImageBackup, LogStarts, SchemaLog, Series, WithheldConfig};
use ottla_controller::invalid_topic_name;
use ottla_metadata::configs::Layers;
use ottla_metadata::{MetadataImage, topic_key};
use ottla_model::{Millis, NodeId, Uuid};
use ottla_remote_log::{RemoteConfig, RemoteStorage};
use ottla_store::StoreErrorKind;
use ottla_tier::{METADATA_TOPIC, Manifest, ObjectKeys, PartitionId, RemoteSegment, SegmentObject};
use tokio::runtime::Handle;

use crate::clusters;
use crate::error::Error;
use crate::lineage::{Lineage, Stored};
use crate::source::Source;

pub(crate) const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The topics that a restore rebuilds or leaves for the new cluster to create, whatever the selection.
const INTERNAL_TOPICS: [&str; 4] =
    [CONSUMER_OFFSETS, METADATA_TOPIC, "__transaction_state", "__share_group_state"];

const READS_IN_FLIGHT_MAX: usize = 16;
/// The most partitions that a topic may have gained after the backup. A key with a higher index is not its own.
const ADDED_PARTITIONS_MAX: usize = 10_000;
/// The length of a topic id in a key.
const ID_CHARS: usize = 22;

/// Everything that a [`Plan`](crate::Plan) is derived from.
pub struct Contents {
    /// The brokers of the source cluster, ascending.
    pub brokers: Vec<NodeId>,
    /// When the metadata image was written. An unchanged image is not written again.
    pub written_at: Millis,
    /// When the source cluster was last known to run.
    pub last_seen_at: Millis,
    pub(crate) cluster_id: String,
    /// The ids of all clusters that have written to the store.
    pub(crate) clusters: Vec<String>,
    pub(crate) prefix: String,
    /// The keys and sizes of all objects below `prefix`.
    pub(crate) objects: BTreeMap<String, u64>,
    /// The retention and the cleanup policy that topics inherited. Version 0.3.0 has not backed them up.
    pub(crate) defaults: Vec<(String, String)>,
    pub(crate) image: MetadataImage,
    pub(crate) withheld: Vec<WithheldConfig>,
    /// The selected topics and that of the schema registry, but no internal one.
    pub(crate) topics: BTreeSet<Uuid>,
    pub(crate) tiers: BTreeMap<PartitionId, RestoredTier>,
    /// By partition of `__consumer_offsets`.
    pub(crate) group_offsets: BTreeMap<i32, GroupOffsets>,
    /// By topic id. There are several only if brokers have had different values of `schema.registry.topic`.
    pub(crate) schemas: BTreeMap<Uuid, SchemaLog>,
    pub(crate) warnings: Vec<String>,
}

/// The tier of one partition.
#[derive(Default)]
pub(crate) struct RestoredTier {
    pub lineage: Lineage,
    /// The producers at the end of the last segment. It is valid if there is a segment.
    pub producer_snapshot: Bytes,
}

impl Contents {
    /// Reads the backup, and the tiers of the topics for which `selects` returns true.
    pub async fn read(source: &Source, selects: &dyn Fn(&str) -> bool) -> Result<Self, Error> {
        let listings = source.list().await?;
        let all: Vec<_> = listings.keys().cloned().collect();
        let newest = |cluster: &str| listings.get(cluster).into_iter().flat_map(|listing| &listing.newest);
        let image_key = newest(&source.cluster_id).find(|(series, _)| **series == Series::Image);
        let (_, image_key) = image_key.ok_or_else(|| Error::NoBackup(BackupKeys::root(&source.prefix)))?;
        let Image { backup, written_at, image, withheld } = match read_image(source, image_key).await {
            Ok(image) => image,
            Err(error) => return Err(source.offer_earlier_image(error).await),
        };

        let (mut group_offsets, mut schemas) = (BTreeMap::new(), BTreeMap::new());
        for (series, key) in newest(&source.cluster_id) {
            match *series {
                Series::GroupOffsets(topic_id, index)
                    if image.topics.id(CONSUMER_OFFSETS) == Some(topic_id) =>
                {
                    group_offsets.insert(index, source.read_newest(key).await?.0);
                }
                Series::Schemas(topic_id) if image.topics.by_id(topic_id).is_some() => {
                    schemas.insert(topic_id, source.read_newest(key).await?.0);
                }
                _ => {}
            }
        }
        // A restored cluster has not backed up the log start offset of a partition that never had a leader.
        let mut log_starts = LogStarts::default();
        for (series, key) in clusters::ancestry(&source.cluster_id, &all).into_iter().flat_map(newest) {
            if matches!(series, Series::LogStarts(_)) {
                log_starts.merge(source.read_newest(key).await?.0);
            }
        }

        let own: Vec<_> = image.topics.iter().filter(|it| !INTERNAL_TOPICS.contains(&&*it.name)).collect();
        let mut topics: BTreeSet<_> = own.iter().filter(|it| selects(&it.name)).map(|it| it.id).collect();
        if topics.is_empty() && !own.is_empty() {
            return Err(Error::NoTopic);
        }
        // The selected records cannot be read without their schemas.
        topics.extend(own.iter().map(|it| it.id).filter(|id| schemas.contains_key(id)));
        let mut contents = Self {
            brokers: backup.brokers,
            written_at,
            last_seen_at: source.last_seen_at().max(written_at),
            cluster_id: source.cluster_id.clone(),
            clusters: all,
            prefix: source.prefix.clone(),
            objects: source.store.list(&source.prefix).await?.into_iter().collect(),
            defaults: backup.origin.map(|it| it.defaults).unwrap_or_default(),
            image,
            withheld,
            topics,
            tiers: BTreeMap::new(),
            group_offsets,
            schemas,
            warnings: Vec::new(),
        };
        let mut stored = contents.read_manifests(source).await?;
        for ((topic_id, index), start) in log_starts.0 {
            if contents.keeps_tier(PartitionId { topic_id, index }) {
                stored.entry(PartitionId { topic_id, index }).or_default().log_start = Some(start);
            }
        }
        // Only its reads of indexes are used, which bypass the cache.
        let config = RemoteConfig { prefix: source.prefix.clone(), chunk_bytes: 1, cache_bytes: 0 };
        let storage = RemoteStorage::new(source.store.clone(), config, &Handle::current());
        let tiers = stream::iter(stored).map(|(id, stored)| read_tier(&storage, id, stored));
        contents.tiers = tiers.buffered(READS_IN_FLIGHT_MAX).try_collect().await?;
        Ok(contents)
    }

    /// Returns whether the segments of a partition are restored. A topic that the backup has as untiered was switched
    /// on afterwards, unless it cannot be tiered or was deleting its tier.
    fn keeps_tier(&self, partition: PartitionId) -> bool {
        let Some(topic) = self.image.topics.by_id(partition.topic_id) else { return false };
        let (layers, own) = (Layers::default(), self.image.configs.topic(&topic.name));
        let configs = layers.of_topic(&own);
        let is_compacted = configs.get(topic_key!("cleanup.policy")).iter().any(|it| it == "compact");
        self.topics.contains(&topic.id)
            && usize::try_from(partition.index)
                .is_ok_and(|index| index < topic.partitions.len() + ADDED_PARTITIONS_MAX)
            && !is_compacted
            && (configs.get(topic_key!("remote.storage.enable"))
                || !configs.get(topic_key!("remote.log.delete.on.disable")))
    }

    async fn read_manifests(&mut self, source: &Source) -> Result<BTreeMap<PartitionId, Stored>, Error> {
        let objects = &self.objects;
        let (mut wanted, mut skipped) = (Vec::new(), BTreeMap::<(&str, Uuid), usize>::new());
        for key in objects.keys() {
            match key.strip_prefix(&source.prefix).and_then(parse_manifest_key) {
                Some((_, partition)) if self.keeps_tier(partition) => wanted.push(key),
                Some((topic, partition)) => *skipped.entry((topic, partition.topic_id)).or_default() += 1,
                None => {}
            }
        }
        for ((topic, id), count) in skipped {
            let reason = match self.image.topics.by_id(id) {
                None => {
                    "the backup does not have it: it was deleted, is newer, or belongs to another cluster"
                }
                Some(_) if self.topics.contains(&id) => "it is no longer tiered",
                Some(_) => continue,
            };
            self.warnings.push(format!(
                "leaving out {count} segments of topic {topic} with id {id}, because {reason}"
            ));
        }
        let mut stored = BTreeMap::<PartitionId, Stored>::new();
        let mut manifests =
            stream::iter(wanted).map(|key| read_manifest(source, key)).buffered(READS_IN_FLIGHT_MAX);
        while let Some(found) = manifests.next().await {
            let Some((segment, manifest)) = found? else { continue };
            let keys = ObjectKeys::new(&source.prefix, &segment);
            let sizes = [
                (keys.of(SegmentObject::Log), manifest.chunks.stored_bytes()),
                (keys.of(SegmentObject::Indexes), manifest.indexes.size_bytes()),
            ];
            let partition = stored.entry(segment.partition).or_default();
            match sizes.iter().find(|(key, size)| objects.get(key).is_none_or(|found| found < size)) {
                None => partition.complete.push(segment),
                Some((key, _)) => {
                    self.warnings
                        .push(format!("leaving out a segment: the object {key} is missing or too short"));
                    partition.incomplete.push(segment);
                }
            }
        }
        Ok(stored)
    }
}

/// The backup of a metadata image, with its content.
struct Image {
    backup: ImageBackup,
    written_at: Millis,
    image: MetadataImage,
    withheld: Vec<WithheldConfig>,
}

async fn read_image(source: &Source, listed: &str) -> Result<Image, Error> {
    let (backup, written_at, key) = source.read_newest::<ImageBackup>(listed).await?;
    let (image, withheld) = backup.replay().map_err(|error| Error::damaged(&key, error))?;
    // A topic's name becomes part of a path in the log directories.
    if let Some(topic) = image.topics.iter().find(|it| invalid_topic_name(&it.name).is_some()) {
        let name = format!("{:.300}", topic.name);
        return Err(Error::damaged(&key, format_args!("it has a topic with the invalid name {name:?}")));
    }
    Ok(Image { backup, written_at, image, withheld })
}

/// Returns the topic and the partition in `<topic>-<topic id>/<partition>/<segment>.rsm-manifest`.
fn parse_manifest_key(key: &str) -> Option<(&str, PartitionId)> {
    let parts: Vec<_> = key.strip_suffix(SegmentObject::Manifest.suffix())?.split('/').collect();
    let [folder, index, _] = parts[..] else { return None };
    let (topic, id) = folder.split_at_checked(folder.len().checked_sub(ID_CHARS)?)?;
    Some((topic.strip_suffix('-')?, PartitionId { topic_id: id.parse().ok()?, index: index.parse().ok()? }))
}

/// Returns `None` if a running cluster has just deleted the manifest.
async fn read_manifest(source: &Source, key: &str) -> Result<Option<(Arc<RemoteSegment>, Manifest)>, Error> {
    let bytes = match source.store.get(key, None).await {
        Err(error) if error.kind == StoreErrorKind::Missing => return Ok(None),
        result => result?,
    };
    let mut manifest = Manifest::parse(&bytes).map_err(|error| Error::damaged(key, error))?;
    let is_own = |it: &RemoteSegment| ObjectKeys::new(&source.prefix, it).of(SegmentObject::Manifest) == key;
    let segment = manifest.segment.take().filter(is_own);
    let segment =
        segment.ok_or_else(|| Error::damaged(key, "it does not describe the segment of its key"))?;
    Ok(Some((Arc::new(segment), manifest)))
}

async fn read_tier(
    storage: &RemoteStorage,
    id: PartitionId,
    stored: Stored,
) -> Result<(PartitionId, RestoredTier), Error> {
    let Some(newest) = stored.newest() else {
        return Ok((
            id,
            RestoredTier { lineage: stored.select(Vec::new()), producer_snapshot: Bytes::new() },
        ));
    };
    let mut start = storage.start_after(newest, newest.start).await?;
    let lineage = stored.select(start.epochs.iter().map(|it| (it.epoch, it.start_offset)).collect());
    if let Some(last) = lineage.last().filter(|last| last.id != newest.id) {
        start = storage.start_after(last, last.start).await?;
    }
    Ok((id, RestoredTier { lineage, producer_snapshot: start.producer_snapshot }))
}
