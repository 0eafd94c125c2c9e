//! Compares what nodes with default configs advertise. The only allowed difference is Ottla's Diagnose API.

use anyhow::{Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::recording;
use ottla_protocol::{ApiKey, Listener};
use serde_json::{Value, json};

use super::session::Session;
use super::{SILENCE, codec, outcome};

/// Compares the APIs, their versions, and the supported and finalized features on both kinds of listener.
pub fn compare() -> Result<()> {
    let ours = responses(Implementation::under_test())?;
    recording::compare("api-versions", &ours, || responses(Implementation::Apache))
}

/// Returns the response to each version of ApiVersions, with a line for each entry of a list.
fn responses(implementation: Implementation) -> Result<Vec<String>> {
    let mut session = Session::of(Node::start(implementation, "")?, None);
    session.await_metadata()?;
    let (key, mut lines) = (ApiKey::ApiVersions, Vec::new());
    let client = json!({"ClientSoftwareName": "test", "ClientSoftwareVersion": "1.0"});
    for listener in [Listener::Broker, Listener::Controller] {
        // Version 3 added the features, and version 4 those whose lowest supported level is 0.
        for version in [0, 3, key.stable_versions().max] {
            let request = codec::complete(key.request_schema().body, version, &client)?;
            let response = session.exchange(listener, key, version, &request, SILENCE)?;
            ensure!(response["ErrorCode"] == 0, "ApiVersions v{version} on {listener:?} returns {response}");
            let response = outcome::comparable(outcome::mask(response, &session.variables));
            for (field, value) in response.as_object().into_iter().flatten() {
                let entries = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
                let line = |entry: &Value| format!("{listener:?} v{version} {field}: {entry}");
                lines.extend(entries.iter().map(line));
            }
        }
    }
    Ok(lines)
}
