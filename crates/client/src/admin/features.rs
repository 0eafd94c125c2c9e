//! Feature levels of the cluster, such as `metadata.version`, and the API versions of its nodes.

use std::collections::BTreeMap;

use ottla_model::NodeId;
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::{Admin, checked};
use crate::client::{Target, probe};
use crate::error::{Error, Result};

/// The feature levels that a node supports and those that the cluster has finalized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Features {
    /// The minimum and maximum level of each feature that the responding node supports.
    pub supported: BTreeMap<String, (i16, i16)>,
    /// The finalized level of each feature. Disabled features are absent.
    pub finalized: BTreeMap<String, i16>,
    /// The metadata offset at which the finalized levels were read. `None` if the node does not know them yet.
    pub epoch: Option<i64>,
}

/// The direction in which a feature level may change. The discriminants are Kafka's wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    /// Allows only an upgrade.
    Upgrade = 1,
    /// Allows a downgrade that loses no metadata.
    SafeDowngrade = 2,
    /// Allows a downgrade even if it loses metadata.
    UnsafeDowngrade = 3,
}

/// A new level for one feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The feature name, such as `metadata.version`.
    pub feature: String,
    /// The level to finalize. Level 0 disables the feature.
    pub level: i16,
    /// The permitted direction. The controller rejects a change that it does not permit.
    pub upgrade: UpgradeType,
}

impl Admin {
    /// Returns the finalized feature levels, and the levels that one arbitrary node supports.
    pub async fn describe_features(&self) -> Result<Features> {
        self.describe_features_at(Target::Any).await
    }

    /// Returns the finalized feature levels as this node knows them, and the levels that it supports.
    pub async fn describe_features_of(&self, node: NodeId) -> Result<Features> {
        self.metadata().await?;
        self.describe_features_at(Target::Node(node)).await
    }

    /// Returns the API versions that a node of [`Self::metadata`] supports. The request is not retried.
    pub async fn api_versions(&self, node: NodeId) -> Result<Vec<ApiVersion>> {
        let response = self.client.request(Target::Node(node), probe()).await?;
        checked(response.error_code).map(|()| response.api_keys)
    }

    async fn describe_features_at(&self, target: Target) -> Result<Features> {
        let check = |response: &ApiVersionsResponse| checked(response.error_code);
        let response = self.request(target, probe(), check).await?;
        let supported = response
            .supported_features
            .into_iter()
            .map(|feature| (feature.name.as_str().to_owned(), (feature.min_version, feature.max_version)));
        let finalized = response
            .finalized_features
            .into_iter()
            .map(|feature| (feature.name.as_str().to_owned(), feature.max_version_level));
        Ok(Features {
            supported: supported.collect(),
            finalized: finalized.collect(),
            epoch: (response.finalized_features_epoch >= 0).then_some(response.finalized_features_epoch),
        })
    }

    /// Changes feature levels, either all of them or none. With `validate_only`, checks the updates without applying
    /// them. Controllers before Apache Kafka 4.0 may apply some updates and reject others.
    pub async fn update_features(&self, updates: &[FeatureUpdate], validate_only: bool) -> Result<()> {
        let updates = updates.iter().map(|update| FeatureUpdateKey {
            feature: update.feature.as_str().into(),
            max_version_level: update.level,
            allow_downgrade: false,
            upgrade_type: update.upgrade as i8,
        });
        let request = UpdateFeaturesRequest {
            timeout_ms: self.timeout_ms(),
            feature_updates: updates.collect(),
            validate_only,
        };
        let check = |response: &UpdateFeaturesResponse| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            let mut features = response.results.iter();
            features
                .try_for_each(|feature| Error::check(feature.error_code, feature.error_message.as_deref()))
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }
}
