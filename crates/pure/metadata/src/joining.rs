//! Decides whether this software can join a cluster of Apache Kafka, from its feature levels or its metadata records.

use ottla_protocol::records::metadata::MetadataRecord;

use crate::features::{KRAFT_VERSION, METADATA_VERSION, MetadataVersion, SupportedFeature};

/// The states of ZkMigrationStateRecord in which ZooKeeper is still in use: MIGRATION and PRE_MIGRATION.
const ZOOKEEPER_IN_USE: [i8; 2] = [1, 2];

/// The reason why this software cannot join a cluster. Its text names the release that it needs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("the cluster has no metadata.version, as before Apache Kafka 3.3; {}", oldest())]
    Unversioned,
    #[error("the cluster has level {0} of metadata.version; {needed}", needed = oldest())]
    TooOld(i16),
    #[error(
        "metadata.version has been raised, but the newest metadata snapshot is from before that; {}",
        oldest()
    )]
    SnapshotTooOld,
    #[error(
        "the cluster has level {level} of {name}; this release of Ottla needs the features of Apache Kafka {} or \
         earlier, where the highest level is {max}",
        MetadataVersion::LATEST.release()
    )]
    TooNew { name: String, level: i16, max: i16 },
    #[error(
        "the cluster has not finished its migration from ZooKeeper; Ottla needs Apache Kafka 3.3 or later in \
         KRaft mode only"
    )]
    UsesZooKeeper,
}

fn oldest() -> String {
    let min = MetadataVersion::MIN;
    format!("Ottla needs Apache Kafka {} or later, with at least {min} (level {})", min.release(), min.0)
}

impl Obstacle {
    /// Returns what the operator can do about it.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Unversioned | Self::TooOld(_) => {
                "upgrade Apache Kafka if necessary, and raise metadata.version with `kafka-features upgrade`"
            }
            Self::SnapshotTooOld => "run Apache Kafka on this node until it has written another snapshot",
            Self::TooNew { .. } => "use a newer release of Ottla, or migrate with a mirror",
            Self::UsesZooKeeper => {
                "finish that migration with Apache Kafka, and remove zookeeper.metadata.migration.enable"
            }
        }
    }
}

/// Checks a finalized level. A feature that this software does not know is supported at level 0 only.
pub fn check_level(name: &str, level: i16) -> Result<(), Obstacle> {
    let (min, max) = SupportedFeature::named(name).map_or((0, 0), |feature| (feature.min, feature.max));
    if (min..=max).contains(&level) {
        Ok(())
    } else if name == METADATA_VERSION && level < min {
        Err(Obstacle::TooOld(level))
    } else {
        Err(Obstacle::TooNew { name: name.escape_debug().to_string(), level, max })
    }
}

/// Returns whether [`check_records`] depends on the records of this type: RegisterBroker, FeatureLevel and
/// ZkMigrationState.
pub fn is_relevant(record_type: i16) -> bool {
    matches!(record_type, 0 | 12 | 21)
}

/// Checks the records of a node's newest snapshot and those after it. A node without any can join.
pub fn check_records(records: &[MetadataRecord]) -> Result<(), Obstacle> {
    let (mut versions, mut has_brokers, mut uses_zookeeper) = (Vec::new(), false, false);
    for record in records {
        match record {
            MetadataRecord::FeatureLevel(it) if it.name == METADATA_VERSION => {
                versions.push(it.feature_level)
            }
            // These are the other features that a replay checks.
            MetadataRecord::FeatureLevel(it)
                if it.name != KRAFT_VERSION && SupportedFeature::named(&it.name).is_some() =>
            {
                check_level(&it.name, it.feature_level)?;
            }
            MetadataRecord::RegisterBroker(_) => has_brokers = true,
            MetadataRecord::ZkMigrationState(it) => {
                uses_zookeeper = ZOOKEEPER_IN_USE.contains(&it.zk_migration_state);
            }
            _ => {}
        }
    }
    let Some(current) = versions.pop() else {
        return if has_brokers { Err(Obstacle::Unversioned) } else { Ok(()) };
    };
    check_level(METADATA_VERSION, current)?;
    for earlier in versions {
        match check_level(METADATA_VERSION, earlier) {
            Err(Obstacle::TooOld(_)) => return Err(Obstacle::SnapshotTooOld),
            checked => checked?,
        }
    }
    match uses_zookeeper && MetadataVersion(current).is_of_kafka_3() {
        true => Err(Obstacle::UsesZooKeeper),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::metadata::{
        FeatureLevelRecord, RegisterBrokerRecord, ZkMigrationStateRecord,
    };

    use super::*;

    #[test]
    fn records_of_unsupported_releases_and_of_unfinished_migrations_are_obstacles() {
        let level = |name: &str, feature_level| {
            MetadataRecord::from(FeatureLevelRecord { name: name.into(), feature_level })
        };
        let version = |number| level(METADATA_VERSION, number);
        let zookeeper =
            |zk_migration_state| MetadataRecord::from(ZkMigrationStateRecord { zk_migration_state });
        let broker = || MetadataRecord::from(RegisterBrokerRecord::default());
        let too_new = |name: &str, level, max| Err(Obstacle::TooNew { name: name.into(), level, max });
        for (records, expected) in [
            (vec![], Ok(())),
            (vec![broker(), version(7)], Ok(())),
            (vec![broker()], Err(Obstacle::Unversioned)),
            (vec![version(6)], Err(Obstacle::TooOld(6))),
            (vec![version(6), version(7)], Err(Obstacle::SnapshotTooOld)),
            (vec![version(33), version(34)], too_new(METADATA_VERSION, 34, 33)),
            (vec![version(33), level("group.version", 2)], too_new("group.version", 2, 1)),
            (vec![version(21), zookeeper(2)], Err(Obstacle::UsesZooKeeper)),
            (vec![version(21), zookeeper(2), zookeeper(1)], Err(Obstacle::UsesZooKeeper)),
            (vec![version(21), zookeeper(1), zookeeper(3)], Ok(())),
        ] {
            assert!(records.iter().all(|record| is_relevant(record.record_type())));
            assert_eq!(check_records(&records), expected, "{records:?}");
        }
    }
}
