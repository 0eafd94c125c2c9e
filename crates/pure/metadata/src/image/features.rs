//! Finalized feature levels.

use std::sync::Arc;

use imbl::OrdMap;
use ottla_model::ConfigResourceType;
use ottla_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord};

use crate::features::{KRAFT_VERSION, METADATA_VERSION, MetadataVersion, SupportedFeature};
use crate::{ReplayError, joining};

/// Levels by feature name; a feature that is not there has level 0. kraft.version is not kept here.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FeaturesImage {
    finalized: OrdMap<Arc<str>, i16>,
}

impl FeaturesImage {
    /// Returns `None` until the log has set a version.
    pub fn metadata_version(&self) -> Option<MetadataVersion> {
        self.finalized.get(METADATA_VERSION).copied().map(MetadataVersion)
    }

    /// The finalized level, 0 when there is none.
    pub fn level(&self, name: &str) -> i16 {
        self.finalized.get(name).copied().unwrap_or(0)
    }

    /// All features with a level, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16)> {
        self.finalized.iter().map(|(name, level)| (&**name, *level))
    }

    /// Returns the metadata.version that the configs of a resource type need, if the cluster may have nodes of an
    /// earlier release. Those write a type that they do not know to their snapshots as 0.
    pub fn missing_for_configs(&self, kind: ConfigResourceType) -> Option<MetadataVersion> {
        let needed = match kind {
            ConfigResourceType::ClientMetrics => MetadataVersion(15),
            ConfigResourceType::Group => MetadataVersion(22),
            _ => return None,
        };
        // Apache Kafka 3 supports no other feature.
        (self.metadata_version()? < needed && self.finalized.len() == 1).then_some(needed)
    }

    /// Fails for a level that this software does not run; features unknown to it are kept.
    pub(crate) fn replay(&mut self, record: &FeatureLevelRecord) -> Result<(), ReplayError> {
        let name: &str = &record.name;
        if name == KRAFT_VERSION {
            return Ok(());
        }
        if SupportedFeature::named(name).is_some() {
            joining::check_level(name, record.feature_level).map_err(ReplayError::Unsupported)?;
        }
        match record.feature_level {
            0 => drop(self.finalized.remove(name)),
            level => drop(self.finalized.insert(name.into(), level)),
        }
        Ok(())
    }

    pub(super) fn write(&self, version: MetadataVersion, records: &mut Vec<MetadataRecord>) {
        let mut level = |name: &str, level: i16| {
            records.push(FeatureLevelRecord { name: name.into(), feature_level: level }.into());
        };
        if self.finalized.contains_key(METADATA_VERSION) {
            level(METADATA_VERSION, version.0);
        }
        self.iter().filter(|(name, _)| *name != METADATA_VERSION).for_each(|(name, at)| level(name, at));
    }
}
