//! The part of the metadata image that a new cluster needs.
//!
//! It has no registrations, leaders, ISRs, directories or delegation tokens, and no value of a config that may be a
//! secret. It does have the salted keys of SCRAM.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::{BufMut, Bytes};
use ottla_metadata::{ConfigResource, MetadataDelta, MetadataImage, Provenance, configs};
use ottla_model::{ConfigResourceType, NodeId};
use ottla_protocol::records::metadata::{ConfigRecord, MetadataRecord, PartitionRecord};
use ottla_protocol::{Decoder, EncodeError};

use crate::object::{Content, ObjectError, read_bytes, read_list, write_bytes};
use crate::origin::Origin;

/// The backup of a metadata image.
pub struct ImageBackup {
    /// The brokers that are registered or have replicas, ascending.
    pub brokers: Vec<NodeId>,
    /// Encoded metadata records. A config without a value has been withheld.
    values: Vec<Bytes>,
    /// `None` in a backup of version 0.3.0.
    pub origin: Option<Origin>,
}

/// A dynamic config that an operator must set again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WithheldConfig {
    pub resource: ConfigResource,
    pub name: String,
}

impl ImageBackup {
    /// Returns the backup of `image`, without an origin.
    pub fn of(image: &MetadataImage) -> Result<Self, EncodeError> {
        let version = image.metadata_version();
        let mut brokers: BTreeSet<NodeId> = image.cluster.brokers().map(|broker| broker.id).collect();
        let mut values = Vec::new();
        for record in image.write(version) {
            let record = match record {
                MetadataRecord::Partition(partition) => {
                    let partition = assignment(partition);
                    brokers.extend(partition.replicas.iter().copied().map(NodeId));
                    partition.into()
                }
                MetadataRecord::Config(config) if configs::ownership::is_hidden(&config.name) => continue,
                MetadataRecord::Config(config) if may_be_secret(&config) => {
                    ConfigRecord { value: None, ..config }.into()
                }
                MetadataRecord::FeatureLevel(_)
                | MetadataRecord::Topic(_)
                | MetadataRecord::Config(_)
                | MetadataRecord::ClientQuota(_)
                | MetadataRecord::ProducerIds(_)
                | MetadataRecord::AccessControlEntry(_)
                | MetadataRecord::UserScramCredential(_) => record,
                _ => continue,
            };
            values.push(record.encode(version.record_version(&record))?);
        }
        Ok(Self { brokers: brokers.into_iter().collect(), values, origin: None })
    }

    /// Returns a hash of everything except the writer's defaults and receipt. It is valid only in this process.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let origin = self.origin.as_ref().map(|it| (it.marker, &it.incarnations));
        (&self.brokers, &self.values, origin).hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the image, and the configs whose values it lacks.
    pub fn replay(&self) -> Result<(MetadataImage, Vec<WithheldConfig>), ObjectError> {
        let (mut delta, mut withheld) = (MetadataDelta::new(&MetadataImage::default()), Vec::new());
        for value in &self.values {
            let (_, record) = MetadataRecord::decode(value.clone())?;
            if let MetadataRecord::Config(config @ ConfigRecord { value: None, .. }) = &record
                && let Some(kind) = ConfigResourceType::from_number(config.resource_type)
            {
                let resource = ConfigResource::new(kind, &config.resource_name);
                withheld.push(WithheldConfig { resource, name: config.name.to_string() });
            }
            delta.replay(&record)?;
        }
        match delta.image().features.metadata_version() {
            Some(_) => Ok((delta.apply(Provenance::NONE), withheld)),
            None => Err(ObjectError::Invalid("it has no metadata.version")),
        }
    }
}

impl Content for ImageBackup {
    const KIND: i16 = 1;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_u32(self.brokers.len() as u32);
        self.brokers.iter().for_each(|broker| out.put_i32(broker.0));
        out.put_u32(self.values.len() as u32);
        self.values.iter().for_each(|value| write_bytes(out, value));
        self.origin.iter().for_each(|origin| origin.write(out));
    }

    fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        let (brokers, values) = (read_list(d, |d| Ok(NodeId(d.i32()?)))?, read_list(d, read_bytes)?);
        Ok(Self { brokers, values, origin: (d.remaining() > 0).then(|| Origin::read(d)).transpose()? })
    }
}

/// Returns whether topics, partition counts, configs, quotas, ACLs, users or the processes of brokers differ. Such a
/// change is backed up without waiting for the interval, because a restore cannot use the segments of a topic that the
/// backup lacks.
pub fn has_administrative_change(before: &MetadataImage, after: &MetadataImage) -> bool {
    let [old, new] =
        [before, after].map(|it| it.topics.iter().map(|topic| (topic.id, topic.partitions.len())));
    !old.eq(new)
        || before.configs != after.configs
        || before.client_quotas != after.client_quotas
        || before.acls != after.acls
        || before.scram != after.scram
        || !before
            .cluster
            .brokers()
            .map(|it| it.incarnation)
            .eq(after.cluster.brokers().map(|it| it.incarnation))
}

/// Keeps only the leader epoch of a partition, and the replicas that it has once any reassignment has completed.
fn assignment(partition: PartitionRecord) -> PartitionRecord {
    let PartitionRecord { topic_id, partition_id, mut replicas, removing_replicas, leader_epoch, .. } =
        partition;
    if replicas.iter().any(|id| !removing_replicas.contains(id)) {
        replicas.retain(|id| !removing_replicas.contains(id));
    }
    PartitionRecord { topic_id, partition_id, replicas, leader_epoch, ..PartitionRecord::default() }
}

/// Returns whether a config is sensitive, or belongs to a plug-in and so may be. Only brokers have such configs.
fn may_be_secret(config: &ConfigRecord) -> bool {
    config.resource_type == ConfigResourceType::Broker as i8
        && configs::broker_or_listener(&config.name).is_none_or(|def| def.is_sensitive())
}

#[cfg(test)]
mod tests {
    use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
    use ottla_model::{Millis, Uuid};
    use ottla_protocol::records::metadata::{
        DelegationTokenRecord, FeatureLevelRecord, PartitionChangeRecord, TopicRecord,
    };

    use super::*;
    use crate::object::Object;

    const TOPIC: Uuid = Uuid::from_u128(500);

    fn image(more: impl IntoIterator<Item = MetadataRecord>) -> MetadataImage {
        let partition = PartitionRecord {
            topic_id: TOPIC,
            partition_id: 0,
            replicas: vec![1, 2, 3],
            isr: vec![1, 2, 3],
            removing_replicas: vec![3],
            leader: 1,
            leader_epoch: 7,
            ..PartitionRecord::default()
        };
        let records: [MetadataRecord; 3] = [
            FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level: MetadataVersion::LATEST.0 }
                .into(),
            TopicRecord { name: "orders".into(), topic_id: TOPIC }.into(),
            partition.into(),
        ];
        let mut delta = MetadataDelta::new(&MetadataImage::default());
        records.into_iter().chain(more).for_each(|record| delta.replay(&record).unwrap());
        delta.apply(Provenance::NONE)
    }

    fn broker_config(name: &str, value: &str) -> MetadataRecord {
        let (resource_type, value) = (ConfigResourceType::Broker as i8, Some(value.into()));
        ConfigRecord { resource_type, resource_name: "1".into(), name: name.into(), value }.into()
    }

    fn object(image: &MetadataImage) -> Object {
        Object::of(&ImageBackup::of(image).unwrap())
    }

    #[test]
    fn backup_names_secret_configs_but_has_neither_their_values_nor_tokens() {
        let token = DelegationTokenRecord {
            owner: "User:a".into(),
            requester: "User:a".into(),
            token_id: "hunter3".into(),
            ..Default::default()
        };
        let image = image([
            broker_config("listener.name.ssl.ssl.key.password", "hunter1"),
            broker_config("plugin.key", "hunter2"),
            broker_config("log.retention.ms", "5"),
            token.into(),
        ]);
        let bytes = object(&image).encode(Millis(0));
        assert!(!String::from_utf8_lossy(&bytes).contains("hunter"));
        let (backup, _) = Object::decode::<ImageBackup>(bytes).unwrap();
        let (restored, withheld) = backup.replay().unwrap();
        let names: Vec<_> = withheld.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["listener.name.ssl.ssl.key.password", "plugin.key"]);
        assert_eq!(restored.configs.of(&ConfigResource::broker(NodeId(1))).len(), 1);
        let partition = restored.topics.partition(TOPIC, 0).unwrap();
        assert_eq!((&partition.replicas, partition.leader_epoch.0), (&backup.brokers, 7));
        assert_eq!(backup.brokers, [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn isr_change_leaves_the_backup_unchanged_but_a_config_change_is_urgent() {
        let shrink = PartitionChangeRecord {
            topic_id: TOPIC,
            partition_id: 0,
            isr: Some(vec![1]),
            ..Default::default()
        };
        let (before, shrunk) = (image([]), image([shrink.into()]));
        assert_eq!(object(&before).fingerprint(), object(&shrunk).fingerprint());
        assert!(!has_administrative_change(&before, &shrunk));
        let topic = TopicRecord { name: "new".into(), topic_id: Uuid::from_u128(501) };
        for changed in [image([broker_config("log.retention.ms", "5")]), image([topic.into()])] {
            assert_ne!(object(&before).fingerprint(), object(&changed).fingerprint());
            assert!(has_administrative_change(&before, &changed));
        }
    }
}
