//! The registry and the proxy against real brokers.

mod access;
mod addresses;
mod api;
mod internals;
mod limits;
mod parameters;
mod proxy;
mod topic;

use std::net::Ipv4Addr;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use ottla_admin::login::Identity;
use ottla_client::{Admin, ClientConfig};
use ottla_http::header::HeaderName;
use ottla_http::{Handler, Peer, Request};
use ottla_registry::{AccessConfig, Registry, SchemaTopic, TopicConfig};
use ottla_schemas::store::Level;
use ottla_testing::TestBroker;
use serde_json::{Value, json};

/// A service, and the headers that its caller sends.
#[derive(Clone)]
struct Api {
    handler: Handler,
    headers: Vec<(&'static str, String)>,
    address: [u8; 4],
}

impl Api {
    fn new(handler: Handler) -> Self {
        Self { handler, headers: vec![("host", "localhost".to_owned())], address: [127, 0, 0, 1] }
    }

    fn at(&self, address: [u8; 4]) -> Self {
        Self { address, ..self.clone() }
    }

    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.push((name, value.to_owned()));
        api
    }

    /// Sends `METHOD /path`. Returns the status and the body.
    async fn send_for_bytes(&self, line: &str, body: impl ToString) -> (u16, Bytes) {
        let (method, target) = line.split_once(' ').unwrap();
        let mut request = Request::new(Full::new(Bytes::from(body.to_string())));
        (*request.method_mut(), *request.uri_mut()) = (method.parse().unwrap(), target.parse().unwrap());
        for (name, value) in &self.headers {
            request.headers_mut().insert(HeaderName::from_static(name), value.parse().unwrap());
        }
        request.extensions_mut().insert(Peer { address: (self.address, 1).into(), is_https: false });
        let (head, body) = self.handler.call(request).await.into_parts();
        (head.status.as_u16(), body.collect().await.unwrap().to_bytes())
    }

    /// As [`Self::send_for_bytes`], with the body as JSON or else as a string.
    async fn send(&self, line: &str, body: impl ToString) -> (u16, Value) {
        let (status, body) = self.send_for_bytes(line, body).await;
        (status, serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into()))
    }

    async fn ok(&self, line: &str, body: impl ToString) -> Value {
        let (status, body) = self.send(line, body).await;
        assert_eq!(status, 200, "{line}: {body}");
        body
    }

    async fn get(&self, target: &str) -> Value {
        self.ok(&format!("GET {target}"), "").await
    }

    /// Sends a request that must fail with this `error_code`, and returns the message.
    async fn fails(&self, code: u64, line: &str, body: impl ToString) -> String {
        let (status, body) = self.send(line, body).await;
        assert!(
            body["error_code"] == code && code.to_string().starts_with(&status.to_string()),
            "{line}: {status} {body}"
        );
        body["message"].as_str().unwrap().to_owned()
    }

    async fn register(&self, subject: &str, body: Value) -> i64 {
        self.ok(&format!("POST /subjects/{subject}/versions"), body).await["id"].as_i64().unwrap()
    }
}

fn client_config(broker: &TestBroker) -> ClientConfig {
    ClientConfig::from_pairs(broker.client_configs()).unwrap()
}

fn admin(broker: &TestBroker) -> Admin {
    Admin::new(&client_config(broker)).unwrap()
}

/// Returns the access of a service on loopback without logins.
fn local(client: ClientConfig) -> AccessConfig {
    AccessConfig {
        client,
        identity: Identity::Shared,
        routes: Default::default(),
        address: Ipv4Addr::LOCALHOST.into(),
        allows_anonymous: false,
        local_rights: ottla_registry::LocalRights::OfAnonymous,
        addresses: Default::default(),
    }
}

/// Starts an instance of the registry.
fn start_with(access: AccessConfig) -> Api {
    let (client, name) = (access.client.clone(), "_schemas".to_owned());
    let config = TopicConfig {
        client,
        name,
        level: Level::Backward,
        schema_bytes_max: 1 << 20,
        replication_factor: None,
    };
    let topic = SchemaTopic::new(config);
    tokio::spawn(topic.clone().run());
    Api::new(Registry::new(topic, access).handler())
}

fn start(broker: &TestBroker) -> Api {
    start_with(local(client_config(broker)))
}

/// Returns the body for an Avro record with one field, which has a default.
fn schema(field: &str) -> Value {
    let fields = json!([{ "name": field, "type": "int", "default": 0 }]);
    json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() })
}
