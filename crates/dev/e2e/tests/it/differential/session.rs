//! One broker with its connections, and the variables and clean-up steps of the current case.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster;
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{CLUSTER_ID, Implementation, Node, Place, Roles, free_ports};
use ottla_e2e::security::{ADMIN, Protocol, Security};
use ottla_e2e::wire::{self, Connection, Reply};
use ottla_protocol::{ApiKey, Listener, PrivateKey};
use serde_json::{Value, json};

use super::{Advertised, codec, outcome};

/// How long a broker may take to respond to the request of a fixture.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Nothing may happen in the background: no topic is created, no leader moves, no records expire, and the brokers that
/// fixtures register are not fenced. The heartbeat that changes a group also computes its assignment.
const CONFIGS: &str = "auto.create.topics.enable=false\n\
                       auto.leader.rebalance.enable=false\n\
                       log.retention.ms=-1\n\
                       broker.session.timeout.ms=600000\n\
                       broker.heartbeat.interval.ms=20000\n\
                       offsets.topic.num.partitions=1\n\
                       transaction.state.log.num.partitions=1\n\
                       share.coordinator.state.topic.num.partitions=1\n\
                       group.consumer.assignor.offload.enable=false\n\
                       group.share.assignor.offload.enable=false\n\
                       group.streams.assignor.offload.enable=false\n\
                       group.consumer.assignment.interval.ms=0\n\
                       group.share.assignment.interval.ms=0\n\
                       group.streams.assignment.interval.ms=0\n\
                       group.streams.initial.rebalance.delay.ms=0";

/// The further configs of a secured cluster. Only invalid topics are created automatically there.
const SECURED_CONFIGS: &str = "auto.create.topics.enable=true\n\
                               delegation.token.secret.key=secret\n\
                               sasl.mechanism.inter.broker.protocol=PLAIN\n\
                               offsets.topic.replication.factor=1\n\
                               transaction.state.log.replication.factor=1\n\
                               transaction.state.log.min.isr=1\n\
                               share.coordinator.state.topic.replication.factor=1\n\
                               share.coordinator.state.topic.min.isr=1";

/// The node id of the controller of a secured cluster.
pub const CONTROLLER_ID: i32 = 9;
/// The user that connects to the PLAINTEXT listener of a secured broker.
pub const ANONYMOUS: &str = "ANONYMOUS";

const NOT_CONTROLLER: i64 = 41;

/// A step that creates or removes state.
pub type Step = fn(&mut Session) -> Result<()>;

pub struct Session {
    pub node: Node,
    /// The controller of a secured cluster. Otherwise `node` has both roles.
    pub controller: Option<Node>,
    /// The sender of the next requests, if the cluster is secured.
    pub user: String,
    /// The values of the placeholders in requests, such as `{topic}`.
    pub variables: BTreeMap<&'static str, Value>,
    /// The open connection to each kind of listener, by user.
    connections: BTreeMap<String, [Option<Connection>; 2]>,
    clean_ups: Vec<Step>,
    /// The number of names that [`Self::new_name`] has returned.
    names: u32,
}

impl Session {
    pub fn start(implementation: Implementation) -> Result<Session> {
        Session::of(Node::start(implementation, CONFIGS)?, None).with_coordinators()
    }

    /// Starts a broker and a controller with an authorizer, these PLAIN users, and extra lines of server.properties.
    pub fn start_secured(
        implementation: Implementation,
        plain_users: Vec<String>,
        extra: &str,
    ) -> Result<Session> {
        let listeners = vec![(ANONYMOUS, Protocol::Plaintext)];
        let security = Security { plain_users, listeners, ..Security::new(Protocol::SaslPlaintext)? };
        let [broker, controller] = free_ports()?;
        let configs = format!(
            "controller.quorum.bootstrap.servers={controller}\n{CONFIGS}\n{SECURED_CONFIGS}\n{extra}"
        );
        let start = |id, roles, voters| -> Result<Node> {
            let place = Place { id, roles, broker, controller, namespace: None, disk: Disk::Plain };
            let mut node = Node::create_with(implementation, place, Some(&security), &configs)?;
            node.format(&[voters])?;
            node.launch()?;
            Ok(node)
        };
        let controller = start(CONTROLLER_ID, Roles::Controller, "--standalone")?;
        Session::of(start(1, Roles::Broker, "--no-initial-controllers")?, Some(controller))
            .with_coordinators()
    }

    /// Returns a session with running nodes.
    pub fn of(node: Node, controller: Option<Node>) -> Session {
        let variables = BTreeMap::from([
            ("{cluster}", json!(CLUSTER_ID)),
            ("{log_dir}", json!(node.data().display().to_string())),
            ("{port}", json!(node.address().port())),
            ("{controller_port}", json!(node.controller().port())),
        ]);
        let (connections, clean_ups) = (BTreeMap::new(), Vec::new());
        Session { node, controller, user: ADMIN.to_owned(), variables, connections, clean_ups, names: 0 }
    }

    fn with_coordinators(self) -> Result<Session> {
        wire::await_coordinators_as(self.node.access(), self.node.address()).map(|()| self)
    }

    pub fn advertised(&mut self) -> Result<Advertised> {
        let mut advertised = Advertised::new();
        for listener in [Listener::Broker, Listener::Controller] {
            let response = self.exchange(listener, ApiKey::ApiVersions, 0, &json!({}), TIMEOUT)?;
            for api in entries(&response["ApiKeys"]) {
                advertised
                    .entry(key_of(api).context("an unknown API is advertised")?)
                    .or_default()
                    .push(listener);
            }
        }
        ensure!(!advertised.is_empty(), "the broker advertises no API");
        // Both brokers serve these without a receiver of the metrics, but do not advertise them then.
        for key in [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry] {
            advertised.insert(key, vec![Listener::Broker]);
        }
        Ok(advertised)
    }

    /// Sets `variable` to a name that no other case uses.
    pub fn new_name(&mut self, variable: &'static str) {
        self.names += 1;
        self.variables.insert(variable, json!(format!("{}{:06}", Session::prefix_of(variable), self.names)));
    }

    /// Returns the prefix of the names of a variable.
    pub fn prefix_of(variable: &str) -> String {
        format!("{}-", variable.trim_matches(['{', '}']))
    }

    /// Registers a step to run at the end of the case. The last one runs first.
    pub fn defer(&mut self, step: Step) {
        self.clean_ups.push(step);
    }

    /// Runs all deferred steps, even if one fails.
    pub fn clean_up(&mut self) -> Result<()> {
        let results: Vec<_> =
            std::mem::take(&mut self.clean_ups).iter().rev().map(|step| step(self)).collect();
        results.into_iter().collect::<Result<()>>().context("clean up")
    }

    /// Sends a [complete](codec::complete) request. Returns the response, `"closed"` or `"silence"`.
    pub fn exchange(
        &mut self,
        listener: Listener,
        key: ApiKey,
        version: i16,
        request: &Value,
        timeout: Duration,
    ) -> Result<Value> {
        const CORRELATION_ID: i32 = 7;
        let mut bytes = codec::encode(key, version, CORRELATION_ID, &self.bind(request))?;
        // Without acks, the response to a following request shows that there is none, sooner than the timeout.
        let is_followed = request["Acks"] == 0;
        if is_followed {
            bytes.extend(wire::framed(&wire::api_versions_request()));
        }
        let open = self.slot(listener).take();
        let mut connection = open.map_or_else(|| self.connect(listener, timeout), Ok)?;
        connection.stream.set_read_timeout(Some(timeout))?;
        connection.send(&bytes);
        match connection.read() {
            Reply::Frame(frame) if frame.starts_with(&CORRELATION_ID.to_be_bytes()) => {
                *self.slot(listener) = (!is_followed).then_some(connection);
                codec::decode(key, version, frame).map(without_diagnose).context("decode the response")
            }
            Reply::Frame(_) => {
                ensure!(is_followed, "the response has the wrong correlation id");
                Ok(json!("silence"))
            }
            Reply::Closed => Ok(json!("closed")),
            Reply::Silence => Ok(json!("silence")),
        }
    }

    fn slot(&mut self, listener: Listener) -> &mut Option<Connection> {
        &mut self.connections.entry(self.user.clone()).or_default()[listener as usize]
    }

    fn connect(&self, listener: Listener, timeout: Duration) -> Result<Connection> {
        let address = if listener == Listener::Broker { self.node.address() } else { self.node.controller() };
        match &self.controller {
            None => Connection::open(address, timeout),
            Some(_) if self.user == ANONYMOUS => Connection::open(self.node.listener(ANONYMOUS)?, timeout),
            Some(controller) => {
                controller.installation()?.security.access(&self.user)?.connect(address, timeout)
            }
        }
    }

    /// Sends a request in its highest version to the listener that handles it, and requires a response.
    pub fn send(&mut self, key: ApiKey, request: &Value) -> Result<Value> {
        self.send_version(key, key.stable_versions().max, request)
    }

    fn send_version(&mut self, key: ApiKey, version: i16, request: &Value) -> Result<Value> {
        let at_broker = key.is_served_on(Listener::Broker) && !key.is_forwarded();
        let listener = if at_broker { Listener::Broker } else { Listener::Controller };
        let request = codec::complete(key.request_schema().body, version, request)?;
        let deadline = Instant::now() + TIMEOUT;
        let mut response = self.exchange(listener, key, version, &request, TIMEOUT)?;
        // Some cases make Kafka's controller resign, after which it elects itself again.
        while outcome::errors(&response).contains(&NOT_CONTROLLER) && Instant::now() < deadline {
            cluster::pause();
            response = self.exchange(listener, key, version, &request, TIMEOUT)?;
        }
        ensure!(response.is_object(), "{key:?} {request}: {response}; the log:\n{}", self.node.log_tail());
        Ok(response)
    }

    /// Like [`Self::send`], but requires success.
    pub fn call(&mut self, key: ApiKey, request: Value) -> Result<Value> {
        self.call_version(key, key.stable_versions().max, request)
    }

    /// Like [`Self::call`], in the given version.
    pub fn call_version(&mut self, key: ApiKey, version: i16, request: Value) -> Result<Value> {
        let response = self.send_version(key, version, &request)?;
        ensure!(outcome::errors(&response).is_empty(), "{key:?} {request} failed: {response}");
        Ok(response)
    }

    /// Repeats a request until it succeeds.
    pub fn await_success(&mut self, key: ApiKey, request: Value) -> Result<Value> {
        self.await_response(key, request, |response| outcome::errors(response).is_empty())
    }

    /// Repeats a request until its response is the expected one.
    pub fn await_response(
        &mut self,
        key: ApiKey,
        request: Value,
        is_expected: impl Fn(&Value) -> bool,
    ) -> Result<Value> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let response = self.send(key, &request)?;
            if is_expected(&response) {
                return Ok(response);
            }
            ensure!(Instant::now() < deadline, "{key:?} {request} still returns {response}");
            // Metadata propagation and transaction markers send no notification (tidy: thread::sleep).
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until the broker has applied all changes to which the controller has responded.
    pub fn await_metadata(&self) -> Result<()> {
        wire::await_applied_as(self.node.access(), &self.node.bootstrap())
    }

    /// Like [`Self::await_metadata`], for ACLs, tokens and the coordinators. Apache Kafka reports an offset before it
    /// has passed the change to these listeners, so it must also report a later one.
    pub fn await_listeners(&mut self) -> Result<()> {
        self.await_metadata()?;
        if self.node.implementation() == Implementation::Ottla {
            return Ok(());
        }
        self.await_later_change()
    }

    /// Makes a change and waits for it, so that every part of the node has applied the earlier ones.
    pub fn await_later_change(&mut self) -> Result<()> {
        // Deleting a config of the brokers writes a record even if it is not set.
        let configs = json!([{"Name": "log.cleaner.backoff.ms", "ConfigOperation": 1}]);
        self.call(
            ApiKey::IncrementalAlterConfigs,
            json!({"Resources": [{"ResourceType": 4, "Configs": configs}]}),
        )?;
        self.await_metadata()
    }

    /// Replaces each placeholder with the value of its variable.
    fn bind(&self, request: &Value) -> Value {
        match request {
            Value::String(text) => self.variables.get(text.as_str()).unwrap_or(request).clone(),
            Value::Array(entries) => entries.iter().map(|entry| self.bind(entry)).collect(),
            Value::Object(fields) => {
                fields.iter().map(|(name, value)| (name.clone(), self.bind(value))).collect()
            }
            _ => request.clone(),
        }
    }
}

/// Returns the entries of a list, and none for any other value.
pub fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the key of an entry of an ApiVersions response.
fn key_of(api: &Value) -> Option<ApiKey> {
    ApiKey::from_i16(api["ApiKey"].as_i64()?.try_into().ok()?)
}

/// Removes the one API that Ottla always advertises beyond those of Apache Kafka.
fn without_diagnose(mut response: Value) -> Value {
    if let Some(apis) = response.get_mut("ApiKeys").and_then(Value::as_array_mut) {
        apis.retain(|api| api["ApiKey"] != PrivateKey::Diagnose as i16);
    }
    response
}
