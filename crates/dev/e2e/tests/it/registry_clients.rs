//! Clients in Python, Go and JavaScript use the schema registry of a node. `clients/registry/README.md` describes their
//! commands.
//!
//! Confluent's Java serializers are not among them, because they are not on Maven Central. Nor are rules or encryption.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::node::{Implementation, Node, free_ports};
use ottla_e2e::{artifacts, process};
use serde_json::{Value, json};

use crate::Named;
use crate::standalone::Standalone;

pub const TESTS: &[Named] = &[
    ("each_client_reads_what_all_have_written", each_client_reads_what_all_have_written),
    ("python_evolves_schemas", || run_alone(Client::Python, "evolve")),
    ("python_api", || run_alone(Client::Python, "api")),
    ("franz_go_api", || run_alone(Client::FranzGo, "api")),
    ("confluent_javascript_api", || run_alone(Client::ConfluentJavaScript, "api")),
    ("kafkajs_api", || run_alone(Client::KafkaJs, "api")),
    ("competing_instances_apache", competing_instances_apache),
    ("javascript_is_well_typed", javascript_is_well_typed),
];

const TIMEOUT: Duration = Duration::from_secs(120);
const FORMATS: [&str; 3] = ["avro", "protobuf", "json"];

#[derive(Clone, Copy, Debug)]
enum Client {
    Python,
    FranzGo,
    ConfluentJavaScript,
    KafkaJs,
}

impl Client {
    const ALL: [Self; 4] = [Self::Python, Self::FranzGo, Self::ConfluentJavaScript, Self::KafkaJs];

    fn command(self) -> Result<Command> {
        let (program, script) = match self {
            Self::Python => (artifacts::registry_python()?, Some(PathBuf::from("confluent.py"))),
            Self::FranzGo => (artifacts::go_registry_client()?, None),
            Self::ConfluentJavaScript => {
                ("node".into(), Some(artifacts::registry_node()?.join("confluent.js")))
            }
            Self::KafkaJs => ("node".into(), Some(artifacts::registry_node()?.join("kafkajs.js"))),
        };
        let mut command = process::bound(&program.display().to_string());
        command.args(script).current_dir(artifacts::crate_dir().join("clients/registry"));
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        Ok(command)
    }
}

/// A node with an empty registry and a topic for each format.
struct Registry {
    node: Node,
    url: String,
}

impl Registry {
    fn start() -> Result<Self> {
        let [address] = free_ports()?;
        let configs = format!("schema.registry.listener={address}\ngroup.initial.rebalance.delay.ms=0");
        let registry =
            Self { node: Node::start(Implementation::Ottla, &configs)?, url: format!("http://{address}") };
        registry.node.explained(eventually_within(TIMEOUT, || registry.get("/subjects")))?;
        for format in FORMATS {
            registry.node.connect(TIMEOUT)?.create_topic(&format!("orders-{format}"), 1, &[])?;
        }
        Ok(registry)
    }

    fn get(&self, path: &str) -> Result<Value> {
        let mut response = ureq::get(format!("{}{path}", self.url)).config().proxy(None).build().call()?;
        Ok(serde_json::from_str(&response.body_mut().read_to_string()?)?)
    }

    /// Runs a command of a client, and returns what it has printed.
    fn run(&self, client: Client, arguments: &[&str]) -> Result<String> {
        let mut command = client.command()?;
        command.args([&self.node.bootstrap(), &self.url]).args(arguments);
        let outcome = process::output(command, TIMEOUT).and_then(|output| {
            ensure!(
                output.status.success(),
                "{}:\n{}",
                output.status,
                String::from_utf8_lossy(&output.stderr)
            );
            Ok(String::from_utf8(output.stdout)?)
        });
        self.node.explained(outcome.with_context(|| format!("run {arguments:?} with {client:?}")))
    }
}

fn run_alone(client: Client, command: &str) -> Result<()> {
    Registry::start()?.run(client, &[command]).map(drop)
}

/// Apache Kafka's partitions fence the writers as Ottla's do.
fn competing_instances_apache() -> Result<()> {
    let node = Node::start(Implementation::Apache, "")?;
    let instances = [Standalone::start("registry", &node)?, Standalone::start("registry", &node)?];
    let register = |n: usize| {
        let schema =
            json!({ "schema": json!({ "type": "fixed", "name": format!("F{n}"), "size": 1 }).to_string() });
        let request = ureq::post(format!("{}/subjects/s{n}/versions", instances[n % 2].url));
        let request = request.config().proxy(None).build().content_type("application/json");
        let response = request.send(schema.to_string())?.body_mut().read_to_string()?;
        serde_json::from_str::<Value>(&response)?["id"].as_i64().context(response)
    };
    let ids: Result<BTreeSet<_>> = thread::scope(|scope| {
        let requests = Vec::from_iter((0..40).map(|n| scope.spawn(move || register(n))));
        requests.into_iter().map(|request| request.join().expect("a request does not panic")).collect()
    });
    let ids = node.explained(ids)?;
    ensure!(ids == (1..=40).collect(), "the ids are {ids:?}");
    Ok(())
}

fn each_client_reads_what_all_have_written() -> Result<()> {
    let registry = Registry::start()?;
    let names = Client::ALL.map(|client| format!("{client:?}"));
    for (client, name) in Client::ALL.into_iter().zip(&names) {
        registry.run(client, &["write", name])?;
    }
    // The libraries print a schema in different ways, and two of them send Protobuf as a descriptor.
    let schemas = registry.get("/schemas")?;
    ensure!(
        schemas.as_array().map(Vec::len) == Some(2 * FORMATS.len()),
        "a schema has two versions: {schemas:#}"
    );

    let written = names.map(
        |name| json!({"client": name, "quantity": 3, "tags": {"gift": "yes"}, "customer": {"name": "Zoë"}}),
    );
    for client in Client::ALL {
        let printed = registry.run(client, &["read", &written.len().to_string()])?;
        for format in FORMATS {
            let orders = printed.lines().filter_map(|line| line.strip_prefix(format));
            let read = orders.map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
            ensure!(read == written, "{client:?} read other orders in {format}:\n{printed}");
        }
    }
    Ok(())
}

/// The types of the libraries are in their packages, so this check cannot run with the other lints.
fn javascript_is_well_typed() -> Result<()> {
    artifacts::run(Command::new("tsc").current_dir(artifacts::registry_node()?))
}
