//! `ottla registry`, and the registry and the proxy of a node.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Child;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use ottla_poll::until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::commands::{command, prints, run};
use crate::node::{Home, Node};
use crate::stderr;

/// Sends `METHOD /path`. Returns the status and the body, or `None` if the connection fails.
pub fn call(url: &str, line: &str, content_type: &str, body: &Value) -> Option<(u16, Value)> {
    let (host, body, mut response) =
        (url.trim().trim_start_matches("http://"), body.to_string(), String::new());
    let head = format!(
        "Host: {host}\r\nConnection: close\r\nContent-Type: {content_type}\r\nContent-Length: {}",
        body.len()
    );
    let mut socket = TcpStream::connect(host).ok()?;
    socket.write_all(format!("{line} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).ok()?;
    socket.read_to_string(&mut response).ok()?;
    Some((response.get(9..12)?.parse().ok()?, serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?))
}

fn get(url: &str, path: &str) -> Value {
    let (status, body) = call(url, &format!("GET {path}"), "application/json", &Value::Null).unwrap();
    assert_eq!(status, 200, "{path}: {body}");
    body
}

fn schema(name: &str) -> Value {
    json!({ "schema": json!({ "type": "fixed", "name": name, "size": 1 }).to_string() })
}

pub fn register(url: &str, name: &str) -> Option<(u16, Value)> {
    call(url, &format!("POST /subjects/{name}/versions"), "application/json", &schema(name))
}

pub fn url_of(node: &mut Node, service: &str) -> String {
    let start = format!("the {service} is at ");
    node.wait_for(&start);
    node.log.rsplit_once(&start).unwrap().1.trim().to_owned()
}

/// A process of `ottla registry`, killed when it is dropped.
pub struct Instance(Child, pub String);

impl Instance {
    pub fn start(bootstrap: &str) -> Self {
        let (mut child, mut url) =
            (command(bootstrap, "registry --listen 127.0.0.1:0").spawn().unwrap(), String::new());
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut url).unwrap();
        Self(child, url)
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn dev_node_serves_the_registry_and_the_proxy_and_creates_no_topic_before_the_first_write() {
    let home = Home::new();
    let mut node = home.dev(&["--ephemeral", "--port", "0", "--override", "rest.proxy.listener=127.0.0.1:0"]);
    let (registry, proxy) = (url_of(&mut node, "schema registry"), url_of(&mut node, "HTTP proxy"));
    assert_eq!((get(&registry, "/subjects"), get(&proxy, "/topics")), (json!([]), json!([])));
    assert_eq!(register(&registry, "a").unwrap().1["id"], 1);
    prints(node.address(), "topics create orders");
    let records = json!({ "records": [{ "value": { "id": 1 } }] });
    assert_eq!(
        call(&proxy, "POST /topics/orders", "application/vnd.kafka.json.v2+json", &records).unwrap().0,
        200
    );
    assert_eq!(prints(node.address(), "consume orders -e -o beginning"), "{\"id\":1}\n");
    assert!(node.stop(Signal::TERM).success());
}

#[test]
fn secured_node_serves_https_and_writes_with_its_own_credentials_for_an_authorized_user() {
    let (home, https) = (Home::new(), "schema.registry.listener=https://127.0.0.1:0");
    let secured = ["--port", "0", "--tls", "--authorizer", "--user", "bob:b", "--override", https];
    let mut node = home.dev(&secured);
    let url = url_of(&mut node, "schema registry");
    node.wait_for("client configs are in");
    let register = |user: &str| {
        let login = format!(
            "-c ottla-dev-security/client-{user}.properties -X basic.auth.credentials.source=SASL_INHERIT"
        );
        home.shell(&format!("echo '\"int\"' | ottla schemas register t-value - --registry {url} {login}"))
            .output()
            .unwrap()
    };
    let denied = register("bob");
    assert!(!denied.status.success() && stderr(&denied).contains("WRITE on the topic t"), "{denied:?}");
    let allowed = register("admin");
    assert!(url.starts_with("https://") && allowed.status.success(), "{allowed:?}");
}

#[test]
fn taken_port_stops_the_start_only_if_it_is_configured() {
    // If this fails, another process has the port, which serves as well.
    let (_customary, taken) =
        (TcpListener::bind("127.0.0.1:8081"), TcpListener::bind("127.0.0.1:0").unwrap());
    let (home, address) = (Home::new(), taken.local_addr().unwrap());
    let error = home.startup_error(&["--override", &format!("schema.registry.listener={address}")]);
    assert!(error.contains(&address.to_string()), "{error}");
    let mut node = Node::spawn(&mut home.unconfigured_command(&[]));
    node.wait_for("(CONTROLLER)");
    assert!(node.log.contains("no schema registry: ") && node.log.contains("127.0.0.1:8081"), "{}", node.log);
}

#[test]
fn no_id_is_given_twice_and_no_schema_is_lost_while_instances_and_the_broker_are_killed() {
    let (home, port) = (Home::new(), ottla_ports::free_ports::<1>().unwrap()[0].port());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0");
    let arguments = ["--override", &listeners, "--override", "transaction.state.log.num.partitions=1"];
    let (mut node, bootstrap) = (home.start(&arguments), format!("127.0.0.1:{port}"));
    let instances = [0; 3].map(|_| Mutex::new(Instance::start(&bootstrap)));
    let (acknowledged, is_done) = (Mutex::new(BTreeMap::new()), AtomicBool::new(false));
    thread::scope(|scope| {
        let writers = Vec::from_iter((0..6).map(|writer| {
            let (instance, acknowledged, is_done) = (&instances[writer % 3], &acknowledged, &is_done);
            scope.spawn(move || {
                for name in
                    (0..).map(|n| format!("w{writer}_{n}")).take_while(|_| !is_done.load(Ordering::Relaxed))
                {
                    let url = instance.lock().unwrap().1.clone();
                    if let Some((200, response)) = register(&url, &name) {
                        acknowledged.lock().unwrap().insert(name, response["id"].as_i64().unwrap());
                    }
                }
            })
        }));
        for round in 0..8 {
            let count = || acknowledged.lock().unwrap().len();
            let before = count();
            until(|| count() >= before + 12 || writers.iter().any(|it| it.is_finished()));
            if round == 4 {
                node.stop(Signal::KILL);
                node = home.start(&arguments);
            } else {
                let mut instance = instances[round % 3].lock().unwrap();
                instance.0.kill().unwrap();
                *instance = Instance::start(&bootstrap);
            }
        }
        is_done.store(true, Ordering::Relaxed);
    });
    let fresh = Instance::start(&bootstrap);
    let stored = get(&fresh.1, "/schemas");
    let ids =
        BTreeMap::from_iter(stored.as_array().unwrap().iter().map(|it| (it["id"].as_i64().unwrap(), it)));
    assert_eq!(ids.len(), stored.as_array().unwrap().len(), "an id has two schemas");
    for (name, id) in acknowledged.into_inner().unwrap() {
        assert_eq!((&ids[&id]["subject"], &ids[&id]["schema"]), (&json!(name), &schema(&name)["schema"]));
    }
}

#[test]
fn command_rejects_options_that_would_expose_a_credential_or_cannot_work() {
    let unused = TcpListener::bind("127.0.0.1:0").unwrap();
    for (options, expected) in [
        ("--listen https://127.0.0.1:0", "HTTPS needs --tls-certificate"),
        ("--compatibility-level sideways", "Invalid compatibility level"),
        ("--proxy 127.0.0.1:0 -X security.protocol=SSL -X ssl.key.location=key.pem", "--anonymous-proxy"),
    ] {
        let output = run(&unused.local_addr().unwrap().to_string(), &format!("registry {options}"));
        assert!(output.status.code() == Some(2) && stderr(&output).contains(expected), "{}", stderr(&output));
    }
}
