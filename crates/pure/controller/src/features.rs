//! Feature levels: which may be finalized, and what that takes.

use std::collections::BTreeMap;

use ottla_metadata::broker_key;
use ottla_metadata::configs::{BrokerKey, Layers};
use ottla_metadata::features::{
    self, ELIGIBLE_LEADER_REPLICAS_VERSION, KRAFT_VERSION, METADATA_VERSION, MetadataVersion,
    SupportedFeature,
};
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::Str;
use ottla_protocol::api::update_features::{
    UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ottla_protocol::records::metadata::{ConfigRecord, FeatureLevelRecord, MetadataRecord};

use crate::{Outcome, Rejection, State};

const BROKER: i8 = 4;
const MIN_INSYNC_REPLICAS: BrokerKey<i32> = broker_key!("min.insync.replicas");

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

pub(crate) struct FeatureControl<'a> {
    pub state: State<'a>,
    /// The level that the quorum keeps itself.
    pub kraft_version: i16,
    pub voters: &'a [NodeId],
}

/// What an UpdateFeatures leads to: records, and a new kraft.version for the quorum to write.
pub struct FeatureOutcome {
    pub outcome: Outcome<UpdateFeaturesResponse>,
    pub kraft_version: Option<i16>,
}

impl FeatureControl<'_> {
    /// Applies all updates or none. If a feature is named twice, its last update applies.
    pub fn update(&self, request: &UpdateFeaturesRequest) -> FeatureOutcome {
        let mut proposed: BTreeMap<&str, i16> = self.state.image.features.iter().collect();
        let mut last: BTreeMap<&str, usize> = BTreeMap::new();
        for (position, update) in request.feature_updates.iter().enumerate() {
            proposed.insert(&update.feature, update.max_version_level);
            last.insert(&update.feature, position);
        }
        let (mut records, mut kraft_version) = (Vec::new(), None);
        for (position, update) in request.feature_updates.iter().enumerate() {
            if last[update.feature.as_str()] != position {
                continue;
            }
            // Version 0 of the request has a flag instead of the type. The flag does not forbid an upgrade.
            let is_downgrade =
                update.allow_downgrade && update.max_version_level < self.level(&update.feature);
            let upgrade_type = if is_downgrade { SAFE_DOWNGRADE } else { update.upgrade_type };
            let result = self.update_one(&update.feature, update.max_version_level, upgrade_type, &proposed);
            match result {
                Ok(Change::Records(more)) => records.extend(more),
                Ok(Change::KRaftVersion(level)) => kraft_version = Some(level),
                Ok(Change::Nothing) => {}
                Err(rejection) => return failure(&rejection),
            }
        }
        // `kraft_version` is returned in either case, because the quorum validates it.
        if request.validate_only {
            records.clear();
        }
        let results = request.feature_updates.iter().map(|update| UpdatableFeatureResult {
            feature: update.feature.clone(),
            error_code: 0,
            error_message: Some(Str::from("NONE")),
        });
        let response = UpdateFeaturesResponse { results: results.collect(), ..Default::default() };
        FeatureOutcome { outcome: Outcome::new(records, response), kraft_version }
    }

    /// Returns the finalized level of a feature, or 0 if it has none.
    fn level(&self, name: &str) -> i16 {
        match name {
            METADATA_VERSION => self.state.metadata_version().0,
            KRAFT_VERSION => self.kraft_version,
            _ => self.state.image.features.level(name),
        }
    }

    fn update_one(
        &self,
        name: &str,
        level: i16,
        upgrade_type: i8,
        proposed: &BTreeMap<&str, i16>,
    ) -> Result<Change, Rejection> {
        let invalid = |why: String| invalid(name, level, &why);
        if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&upgrade_type) {
            return Err(invalid("The controller does not support the given upgrade type.".into()));
        }
        let current = self.level(name);
        if level < 0 {
            return Err(invalid("A feature version cannot be less than 0.".into()));
        }
        if let Some(why) = self.not_supported(name, level) {
            return Err(invalid(why));
        }
        if SupportedFeature::named(name).is_none() {
            return Err(invalid(format!("Feature {name} not found.")));
        }
        if level < current && upgrade_type == UPGRADE {
            return Err(invalid(
                "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
                 downgrade."
                    .into(),
            ));
        }
        if level > current && upgrade_type != UPGRADE {
            return Err(invalid("Can't downgrade to a newer version.".into()));
        }
        if let Some((needed, at_least)) = features::dependency(name, level) {
            let found = proposed.get(needed).copied().unwrap_or(0);
            if found < at_least {
                return Err(invalid(format!(
                    "{name} could not be set to {level} because it depends on {needed} level {at_least}"
                )));
            }
        }
        match name {
            KRAFT_VERSION if level < current => {
                Err(invalid("Can't downgrade the version of this feature.".into()))
            }
            KRAFT_VERSION if level == current => Ok(Change::Nothing),
            KRAFT_VERSION => Ok(Change::KRaftVersion(level)),
            METADATA_VERSION => {
                let (from, to) = (self.state.metadata_version(), MetadataVersion(level));
                if level < current && from.downgrade_loses_metadata(to) {
                    let why = match upgrade_type {
                        UNSAFE_DOWNGRADE => "Unsafe metadata downgrade is not supported in this version.",
                        _ => {
                            "Refusing to perform the requested downgrade because it might delete metadata \
                             information."
                        }
                    };
                    return Err(Rejection::new(
                        ErrorCode::InvalidUpdateVersion,
                        format!("Unsupported metadata.version downgrade from {current} to {level}. {why}"),
                    ));
                }
                Ok(Change::Records(vec![level_record(name, level)]))
            }
            ELIGIBLE_LEADER_REPLICAS_VERSION if level > 0 => {
                let mut records = min_isr_records(self.state);
                records.push(level_record(name, level));
                Ok(Change::Records(records))
            }
            _ => Ok(Change::Records(vec![level_record(name, level)])),
        }
    }

    /// Why some node of the cluster cannot run the level; `None` if all can.
    fn not_supported(&self, name: &str, level: i16) -> Option<String> {
        let reason = |what: String, min: i16, max: i16| match (min..=max).contains(&level) {
            true => None,
            false if max == 0 => Some(format!("{what} does not support this feature.")),
            false if min == max => Some(format!("{what} only supports versions {min}")),
            false => Some(format!("{what} only supports versions {min}-{max}")),
        };
        let own = self.state.config.node_id;
        let (min, max) = SupportedFeature::named(name).map_or((0, 0), |feature| (feature.min, feature.max));
        let local = reason(format!("Local controller {own}"), min, max);
        let range = |ranges: &[ottla_metadata::SupportedRange]| {
            ranges.iter().find(|range| *range.name == *name).map_or((0, 0), |range| (range.min, range.max))
        };
        let brokers = || {
            self.state.brokers().find_map(|broker| {
                let (min, max) = range(&broker.features);
                reason(format!("Broker {}", broker.id), min, max)
            })
        };
        let controllers = || {
            self.state.image.cluster.controllers().filter(|controller| controller.id != own).find_map(
                |controller| {
                    let (min, max) = range(&controller.features);
                    reason(format!("Controller {}", controller.id), min, max)
                },
            )
        };
        let unknown = || {
            let is_unknown =
                |id: &&NodeId| **id != own && self.state.image.cluster.controller(**id).is_none();
            let registers = self.state.metadata_version().supports_controller_registration();
            let voter = self.voters.iter().find(is_unknown).filter(|_| registers)?;
            Some(format!("controller {voter} has not registered, and may not support this feature"))
        };
        local.or_else(brokers).or_else(controllers).or_else(unknown)
    }
}

/// The records that leave `min.insync.replicas` set for the cluster and for no broker.
pub(crate) fn min_isr_records(state: State<'_>) -> Vec<MetadataRecord> {
    let record = |name: &str, value: Option<Str>| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: BROKER,
            resource_name: Str::from(name),
            name: Str::from(MIN_INSYNC_REPLICAS.name()),
            value,
        })
    };
    let mut records = Vec::new();
    if !state.configs(BROKER, "").contains_key(MIN_INSYNC_REPLICAS.name()) {
        // The file's: what is set for this node alone is not meant for others.
        let file = Layers { static_broker: state.config.static_broker.clone(), ..Layers::default() };
        let value = file.get(MIN_INSYNC_REPLICAS).to_string();
        records.push(record("", Some(Str::from(value))));
    }
    for (resource, configs) in state.image.configs.iter() {
        let per_broker = resource.kind as i8 == BROKER && !resource.name.is_empty();
        if per_broker && configs.contains_key(MIN_INSYNC_REPLICAS.name()) {
            records.push(record(&resource.name, None));
        }
    }
    records
}

enum Change {
    Nothing,
    Records(Vec<MetadataRecord>),
    KRaftVersion(i16),
}

fn level_record(name: &str, feature_level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(FeatureLevelRecord { name: Str::from(name), feature_level })
}

/// The quorum cannot take the level that was decided on.
pub fn kraft_version_rejected(level: i16, why: &str) -> FeatureOutcome {
    failure(&invalid(KRAFT_VERSION, level, why))
}

fn invalid(name: &str, level: i16, why: &str) -> Rejection {
    let message = format!("Invalid update version {level} for feature {name}. {why}");
    Rejection::new(ErrorCode::InvalidUpdateVersion, message)
}

fn failure(rejection: &Rejection) -> FeatureOutcome {
    let message = format!(
        "The update failed for all features since the following feature had an error: {}",
        rejection.message.as_deref().unwrap_or("")
    );
    let error_code = rejection.code.code();
    let response =
        UpdateFeaturesResponse { error_code, error_message: Some(Str::from(message)), ..Default::default() };
    FeatureOutcome { outcome: Outcome::answer(response), kraft_version: None }
}
