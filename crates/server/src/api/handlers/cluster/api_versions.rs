//! ApiVersions (18): versions 0 to 5. Lists the API keys and versions that this listener serves, and the features.
//!
//! A request with an unknown version gets a version 0 response, so that every client can negotiate a common version.
//! Version 5 checks that the client reached the intended broker. See KIP-35, KIP-511 and KIP-584.
//! The telemetry APIs are listed only by a broker with `telemetry.otlp.endpoint`.
//!
//! Of the private APIs, Diagnose is always listed, and Mirrors while a mirror exists. DescribeTiering is listed only to
//! Ottla's own client, and only by a broker with a store. So are Scrub and DescribeDelivery, by every broker;
//! CallerAddress, by a broker with an authorizer; and ReportLogs and WatchBroker, by a controller.

use ottla_metadata::ConfigResource;
use ottla_metadata::configs::mirrors;
use ottla_metadata::features::KRAFT_VERSION;
use ottla_model::ErrorCode;
use ottla_protocol::api::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use ottla_protocol::{ApiKey, Listener, PrivateKey, RequestKey, Str, Versions};
use ottla_rpc::SOFTWARE_NAME;

use crate::api::context::RequestContext;
use crate::api::listener::ListenerContext;
use crate::counters::Software;

/// Clients up to this version reject features whose minimum level is zero.
const MIN_LEVEL_ABOVE_ZERO_VERSION: i16 = 3;

pub async fn handle(
    listener: &ListenerContext,
    context: &RequestContext,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    if let Some((meter, software)) = context.meter.as_ref().zip(software_of(&request)) {
        meter.set_software(software);
    }
    match check(listener, context.api_version, &request) {
        ErrorCode::None => offer(listener, context.api_version, &request),
        error => ApiVersionsResponse { error_code: error.code(), ..Default::default() },
    }
}

/// Returns the response to a client that has not logged in with SASL yet. As in Apache Kafka, it is not told whether it
/// has reached the intended broker.
pub fn before_login(
    listener: &ListenerContext,
    version: i16,
    request: &ApiVersionsRequest,
) -> ApiVersionsResponse {
    match check(listener, version, request) {
        ErrorCode::None | ErrorCode::RebootstrapRequired => offer(listener, version, request),
        error => ApiVersionsResponse { error_code: error.code(), ..Default::default() },
    }
}

/// Returns the response to an unknown version of ApiVersions. It must be encoded in version 0.
pub fn unsupported_version(listener: Listener) -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![row(ApiKey::ApiVersions.into(), listener)],
        ..Default::default()
    }
}

/// Returns the client's software, if the request names it validly.
pub fn software_of(request: &ApiVersionsRequest) -> Option<Software> {
    let (name, version) = (&request.client_software_name, &request.client_software_version);
    (is_software_name(name) && is_software_name(version)).then(|| Software::new(name, version))
}

fn check(listener: &ListenerContext, version: i16, request: &ApiVersionsRequest) -> ErrorCode {
    if version >= 3 && software_of(request).is_none() {
        return ErrorCode::InvalidRequest;
    }
    if version >= 5 {
        let node = &listener.node;
        match (&request.cluster_id, request.node_id) {
            (None, -1) => {}
            (Some(cluster_id), node_id) if node_id != -1 => {
                let is_other_node = **cluster_id != *node.cluster_id() || node_id != node.id().0;
                if is_other_node && listener.kind == Listener::Broker {
                    return ErrorCode::RebootstrapRequired;
                }
            }
            _ => return ErrorCode::InvalidRequest,
        }
    }
    ErrorCode::None
}

fn offer(listener: &ListenerContext, version: i16, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let is_ottla = request.client_software_name == SOFTWARE_NAME;
    let image = listener.node.image();
    let keys = listener.advertised.iter().filter(|key| match key {
        RequestKey::Private(PrivateKey::Mirrors) => {
            let configs = image.configs.of(&ConfigResource::default_broker());
            configs.keys().any(|name| mirrors::split_config_name(name).is_some())
        }
        RequestKey::Private(
            PrivateKey::DescribeTiering
            | PrivateKey::RebuildTier
            | PrivateKey::AdoptStore
            | PrivateKey::DescribeBackup,
        ) => is_ottla && listener.node.broker().tiering.is_some(),
        RequestKey::Private(PrivateKey::CallerAddress) => {
            is_ottla && listener.node.broker().context.authorizer.is_some()
        }
        RequestKey::Private(
            PrivateKey::Scrub
            | PrivateKey::DescribeDelivery
            | PrivateKey::ReportLogs
            | PrivateKey::WatchBroker,
        ) => is_ottla,
        RequestKey::Kafka(ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry) => {
            listener.node.telemetry().exporter.is_some()
        }
        _ => true,
    });
    let features = &image.features;
    ApiVersionsResponse {
        api_keys: keys.filter_map(|key| offered(listener, *key)).collect(),
        supported_features: ottla_metadata::features::SUPPORTED
            .iter()
            .filter(|feature| version > MIN_LEVEL_ABOVE_ZERO_VERSION || feature.min > 0)
            .map(|feature| SupportedFeatureKey {
                name: Str::from(feature.name),
                min_version: feature.min,
                max_version: feature.max,
            })
            .collect(),
        finalized_features_epoch: image.provenance.offset.0,
        finalized_features: features
            .iter()
            .chain([(KRAFT_VERSION, listener.node.controller().kraft_version())])
            .filter(|(_, level)| *level != 0)
            .map(|(name, level)| FinalizedFeatureKey {
                name: Str::from(name),
                max_version_level: level,
                min_version_level: level,
            })
            .collect(),
        ..Default::default()
    }
}

/// Returns the versions to advertise for `key`. For a forwarded API, a broker advertises only the versions that the
/// active controller also serves.
fn offered(listener: &ListenerContext, key: RequestKey) -> Option<ApiVersion> {
    let mut row = row(key, listener.kind);
    if listener.kind == Listener::Broker
        && let Some(key) = key.kafka().filter(|key| key.is_forwarded())
        && let Some(served) = listener.node.broker().context.controller.served(key)
    {
        let common = Versions::new(row.min_version, row.max_version).intersect(served);
        if common.is_empty() {
            return None;
        }
        (row.min_version, row.max_version) = (common.min, common.max);
    }
    Some(row)
}

fn row(key: RequestKey, listener: Listener) -> ApiVersion {
    let versions = key.stable_versions();
    ApiVersion {
        api_key: key.number(),
        // Old librdkafka versions fail without version 0: they conclude that the broker does not support batches.
        min_version: if key == ApiKey::Produce && listener == Listener::Broker { 0 } else { versions.min },
        max_version: versions.max,
    }
}

/// Returns whether `text` consists of letters and digits, optionally with dots and dashes between them.
fn is_software_name(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    let outer = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    outer(text.chars().next()) && outer(text.chars().next_back()) && text.chars().all(inner)
}
