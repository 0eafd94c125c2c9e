//! The one call to a schema registry that tests of other features need.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use serde_json::{Value, json};

/// Registers a schema of the type `AVRO`, `PROTOBUF` or `JSON` under a topic's value subject, and returns its id.
pub fn register(registry: SocketAddr, topic: &str, schema_type: &str, schema: &str) -> Result<u32> {
    let request = ureq::post(format!("http://{registry}/subjects/{topic}-value/versions"));
    let request = request.config().proxy(None).http_status_as_error(false).build();
    let body = json!({ "schemaType": schema_type, "schema": schema }).to_string();
    let response = request.content_type("application/json").send(body)?.body_mut().read_to_string()?;
    let id = serde_json::from_str::<Value>(&response).ok().and_then(|it| it["id"].as_u64()?.try_into().ok());
    id.with_context(|| format!("register a schema for {topic}: {response}"))
}
