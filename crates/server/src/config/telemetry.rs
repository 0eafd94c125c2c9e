//! The configs of client telemetry (KIP-714).

use ottla_metadata::broker_key;
use ottla_metadata::configs::BrokerKey;
use ureq::http::Uri;

use super::values::Values;

const ENDPOINT: BrokerKey<Option<String>> = broker_key!("telemetry.otlp.endpoint");

/// The `telemetry.*` configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TelemetryConfig {
    /// The URL to which metrics are sent, with its path. Only a broker has one.
    pub endpoint: Option<Uri>,
    pub push_bytes_max: usize,
}

impl TelemetryConfig {
    pub(super) fn read(values: &Values<'_>, is_broker: bool, problems: &mut Vec<String>) -> Self {
        let text = values.text(ENDPOINT);
        // The message omits the value, which may hold a token.
        let mut report = |cause| problems.push(format!("{}: {ENDPOINT} {cause}", values.place(ENDPOINT)));
        let endpoint = text.and_then(|text| metrics_url(&text).map_err(&mut report).ok());
        Self {
            endpoint: endpoint.filter(|_| is_broker),
            push_bytes_max: values.get(broker_key!("telemetry.max.bytes")) as usize,
        }
    }
}

/// Parses a collector's URL. One without a path gets OTLP's path for metrics.
pub fn metrics_url(text: &str) -> Result<Uri, &'static str> {
    const INVALID: &str = "is not an http or https URL, such as http://localhost:4318";
    let url: Uri = text.parse().map_err(|_| INVALID)?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return Err(INVALID);
    };
    if authority.as_str().contains('@') {
        return Err("must not contain a user or a password");
    }
    if authority.host().is_empty() || (authority.as_str() != authority.host() && authority.port().is_none()) {
        return Err(INVALID);
    }
    let path = if url.path() == "/" { "/v1/metrics" } else { url.path() };
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{scheme}://{authority}{path}{query}").parse().map_err(|_| INVALID)
}
