//! `kafka-broker-api-versions`: prints the API versions of each broker.

use std::collections::BTreeMap;

use ottla_client::blocking::block_on;
use ottla_protocol::api::api_versions::ApiVersion;
use ottla_protocol::{ApiKey, Listener, RequestKey};

use super::options::{Options, Outcome};
use super::{java, session};

/// Health checks call this script, and Apache Kafka's gives up within seconds too.
const TIMEOUTS: [&str; 2] = ["request.timeout.ms", "default.api.timeout.ms"];
const TIMEOUT_MS: &str = "5000";

pub fn run(options: &Options) -> Outcome {
    options.require(&["bootstrap-server"])?;
    let file = session::file(options)?;
    let timeout = file.iter().rfind(|(name, _)| name == TIMEOUTS[0]).map_or(TIMEOUT_MS, |(_, ms)| ms);
    let defaults = TIMEOUTS.map(|name| (name.to_owned(), timeout.to_owned()));
    let admin = session::at_brokers(options.value("bootstrap-server")?, [defaults.to_vec(), file].concat())?;
    let metadata = block_on(admin.metadata()).map_err(java::request_failed)?;
    for broker in metadata.brokers.values() {
        let rack = broker.rack.as_deref().unwrap_or("null");
        let node =
            format!("{}:{} (id: {} rack: {rack} isFenced: false)", broker.host, broker.port, broker.id.0);
        match block_on(admin.api_versions(broker.id)) {
            Ok(versions) => println!("{node} -> (\n\t{}\n)", lines(&versions).join(",\n\t")),
            Err(error) => println!("{node} -> ERROR: {}", java::message(&error)),
        }
    }
    Ok(())
}

/// Returns a line for each API that the broker has or that a current broker can have, sorted by key.
pub fn lines(versions: &[ApiVersion]) -> Vec<String> {
    let expected = ApiKey::ALL.iter().filter(|key| key.is_served_on(Listener::Broker));
    let mut lines: BTreeMap<_, _> =
        expected.map(|key| (*key as i16, format!("{key}({}): UNSUPPORTED", *key as i16))).collect();
    // Without Ottla's private APIs, the output is the same as for an Apache Kafka broker.
    let is_public =
        |api: &&ApiVersion| !matches!(RequestKey::from_i16(api.api_key), Some(RequestKey::Private(_)));
    lines.extend(versions.iter().filter(is_public).map(|api| (api.api_key, line(api))));
    lines.into_values().collect()
}

fn line(api: &ApiVersion) -> String {
    let (id, min, max) = (api.api_key, api.min_version, api.max_version);
    let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
    let Some(key) = ApiKey::from_i16(id) else { return format!("UNKNOWN({id}): {range}") };
    let verdict = match key.versions() {
        own if own.max < min => "unusable: node too new".to_owned(),
        own if max < own.min => "unusable: node too old".to_owned(),
        own => format!("usable: {}", own.max.min(max)),
    };
    format!("{key}({id}): {range} [{verdict}]")
}
