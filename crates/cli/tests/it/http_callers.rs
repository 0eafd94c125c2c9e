//! The callers of a node's registry, proxy and console: their addresses, their shares and their lines in the log.
//! Only Linux has more than one loopback address by default.

#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::{fs, thread};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_poll::until;
use ottla_timers::Timer;
use ottla_tls::CertificateAuthority;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::commands::{command, prints, produce, run};
use crate::node::{Home, Node};
use crate::registry::url_of;

const PROXY: &str = "rest.proxy.listener=127.0.0.1:0";
const JSON: &str =
    "Content-Type: application/vnd.kafka.json.v2+json\r\nAccept: application/vnd.kafka.json.v2+json\r\n";

/// A client of one service, at the address 127.0.0.`host`.
#[derive(Clone)]
struct Caller {
    service: SocketAddr,
    host: u8,
    headers: String,
}

impl Caller {
    fn new(url: &str, headers: &str) -> Self {
        Self {
            service: url.trim_start_matches("http://").parse().unwrap(),
            host: 1,
            headers: headers.to_owned(),
        }
    }

    fn at(&self, host: u8) -> Self {
        Self { host, ..self.clone() }
    }

    fn with(&self, name: &str, value: &str) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..self.clone() }
    }

    fn login(&self, credentials: &str) -> Self {
        self.with("Authorization", &format!("Basic {}", STANDARD.encode(credentials)))
    }

    /// Sends a request's line and headers, which `rest` completes.
    fn open(&self, line: &str, rest: &str) -> TcpStream {
        let connect = async {
            let socket = tokio::net::TcpSocket::new_v4()?;
            socket.bind(([127, 0, 0, self.host], 0).into())?;
            socket.connect(self.service).await?.into_std()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let mut stream = runtime.block_on(connect).unwrap();
        stream.set_nonblocking(false).unwrap();
        let head = format!("{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{}", self.headers);
        stream.write_all((head + rest).as_bytes()).unwrap();
        stream
    }

    /// Returns the whole response.
    fn send(&self, line: &str, body: &str) -> String {
        receive(self.open(line, &format!("Content-Length: {}\r\n\r\n{body}", body.len())))
    }

    fn status(&self, line: &str, body: &str) -> u16 {
        self.send(line, body)[9..12].parse().unwrap()
    }

    fn json(&self, line: &str, body: &str) -> Value {
        serde_json::from_str(self.send(line, body).split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    /// Logs in at the console, and returns the caller with its cookie.
    fn browser(&self, user: &str, password: &str) -> Self {
        let find = |text: &str, start: &str, end: char| {
            text.split_once(start).and_then(|it| it.1.split(end).next()).unwrap_or_default().to_owned()
        };
        let page = self.send("GET /login", "");
        let form = format!(
            "csrf={}&mechanism=PLAIN&user={user}&password={password}",
            find(&page, "\"csrf\" value=\"", '"')
        );
        let response = self.with("Cookie", &find(&page, "set-cookie: ", ';')).send("POST /login", &form);
        self.with("Cookie", &find(&response, "set-cookie: ", ';'))
    }
}

fn receive(mut stream: TcpStream) -> String {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Starts a node with the topic `t`, and returns a caller of its proxy.
fn start_open(home: &Home, topic_options: &str) -> (Node, Caller) {
    let mut node = home.dev(&["--ephemeral", "--port", "0", "--override", PROXY]);
    let proxy = Caller::new(&url_of(&mut node, "HTTP proxy"), JSON);
    prints(node.address(), format!("topics create t --partitions 1 {topic_options}").trim_end());
    (node, proxy)
}

/// Starts a node with logins and ACLs, and returns callers of its registry, its proxy and its console.
fn start_secured(home: &Home) -> (Node, [Caller; 3]) {
    let mut node = home.dev(&["--port", "0", "--authorizer", "--user", "bob:b", "--override", PROXY]);
    let services = [("schema registry", ""), ("HTTP proxy", JSON), ("console", "")];
    let callers = services.map(|(name, headers)| Caller::new(&url_of(&mut node, name), headers));
    node.wait_for("client configs are in");
    (node, callers)
}

/// Runs a command as the super user.
fn administer(home: &Home, words: &str) {
    let output =
        home.shell(&format!("ottla {words} -c ottla-dev-security/client-admin.properties")).output().unwrap();
    assert!(output.status.success(), "{words}: {output:?}");
}

fn final_log(mut node: Node) -> String {
    node.signal(Signal::TERM);
    node.wait_for("stopped");
    node.log.clone()
}

#[test]
fn invalid_records_change_no_other_result_in_their_request_or_in_another() {
    let home = Home::new();
    let (_node, proxy) = start_open(&home, "--config cleanup.policy=compact");
    thread::scope(|scope| {
        for (record, error_code) in [(r#"{"key":1,"value":1}"#, json!(null)), (r#"{"value":2}"#, json!(1))]
            .into_iter()
            .cycle()
            .take(6)
        {
            let proxy = &proxy;
            scope.spawn(move || {
                for _ in 0..40 {
                    let response = proxy.json("POST /topics/t", &format!(r#"{{"records":[{record}]}}"#));
                    assert_eq!(response["offsets"][0]["error_code"], error_code, "{response}");
                }
            });
        }
    });
    let response = proxy.json("POST /topics/t", r#"{"records":[{"key":1},{"value":2},{"key":3}]}"#);
    let offsets =
        Value::from_iter(response["offsets"].as_array().unwrap().iter().map(|it| it["offset"].clone()));
    assert_eq!(offsets, json!([120, null, 121]), "{response}");
}

#[test]
fn proxy_keeps_the_digits_of_numbers() {
    let home = Home::new();
    let (_node, proxy) = start_open(&home, "");
    let record = r#""key":123456789012345678901234,"value":{"z":12345678901234567.890,"a":1e400}"#;
    assert_eq!(proxy.status("POST /topics/t", &format!(r#"{{"records":[{{ {record} }}]}}"#)), 200);
    let response = proxy.send("GET /topics/t/partitions/0/records", "");
    assert!(response.contains(record), "{response}");
}

#[test]
fn proxy_describes_topics_partitions_offsets_and_brokers() {
    let home = Home::new();
    let (_node, proxy) = start_open(&home, "--config retention.ms=-1");
    assert_eq!(proxy.status("POST /topics/t", r#"{"records":[{"value":1},{"value":2}]}"#), 200);
    let get = |path: &str| proxy.json(&format!("GET {path}"), "");
    let partition = json!({ "partition": 0, "leader": 1, "replicas": [{ "broker": 1, "leader": true, "in_sync": true }] });
    assert_eq!(get("/brokers"), json!({ "brokers": [1] }));
    assert_eq!(
        (get("/topics/t/partitions"), &get("/topics/t/partitions/0")),
        (json!([partition]), &partition)
    );
    assert_eq!(get("/topics/t/partitions/0/offsets"), json!({ "beginning_offset": 0, "end_offset": 2 }));
    let topic = get("/topics/t");
    assert!(
        topic["name"] == "t"
            && topic["configs"]["retention.ms"] == "-1"
            && topic["partitions"][0] == partition
    );
    for (path, code) in
        [("/topics/u", 40401), ("/topics/a%20b/partitions", 40401), ("/topics/t/partitions/1/offsets", 40402)]
    {
        assert_eq!(get(path)["error_code"], code, "{path}");
    }
    assert_eq!(proxy.status("POST /brokers", ""), 405);
}

#[test]
fn waiting_fetches_hold_nothing_that_other_requests_need() {
    let home = Home::new();
    let (node, proxy) = start_open(&home, "");
    prints(node.address(), "topics create empty");
    let (line, large) = ("GET /topics/empty/partitions/0/records?timeout=30000", "x".repeat(20_000));
    let chunked = format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{large}\r\n0\r\n\r\n", large.len());
    let waiting = Vec::from_iter((0..9).map(|_| proxy.open(line, &chunked)));
    for _ in 0..3 {
        assert_eq!(proxy.status("POST /topics/t", &format!(r#"{{"records":[{{"value":"{large}"}}]}}"#)), 200);
    }
    assert_eq!(proxy.status("POST /topics/empty/partitions/0", r#"{"records":[{"value":"late"}]}"#), 200);
    // A fetch that had delayed those requests would have ended without the record.
    waiting.into_iter().map(receive).for_each(|response| assert!(response.contains("late"), "{response}"));
}

#[test]
fn acls_with_a_host_apply_to_the_caller_in_all_three_services() {
    let home = Home::new();
    let (node, [registry, proxy, console]) = start_secured(&home);
    administer(&home, "topics create t --partitions 1");
    administer(&home, "acls add bob --operation all --topic t");
    let (registry, proxy, console) =
        (registry.login("bob:b"), proxy.login("bob:b"), console.at(9).browser("bob", "b"));
    let statuses = |host| {
        [
            proxy.at(host).status("POST /topics/t", r#"{"records":[{"value":1}]}"#),
            proxy.at(host).status("GET /topics/t/partitions/0/records", ""),
            registry.at(host).status("PUT /config/t-value", r#"{"compatibility":"FULL"}"#),
            console.at(host).status("GET /topics/t/record?partition=0&at=0", ""),
        ]
    };
    assert_eq!(statuses(9), [200; 4]);
    administer(&home, "acls add bob --deny --host 127.0.0.9 --operation all --topic t");
    assert_eq!([9, 8, 9].map(statuses), [[403; 4], [200; 4], [403; 4]]);
    let log = final_log(node);
    assert!(
        log.lines().any(|it| it.contains("changed the config of") && it.ends_with("from 127.0.0.9")),
        "{log}"
    );
}

#[test]
fn failed_logins_are_logged_once_in_ten_seconds_with_the_callers_address() {
    let home = Home::new();
    let (node, [registry, proxy, console]) = start_secured(&home);
    let (before, began) = (node.log.len(), std::time::Instant::now());
    for attempt in 0..4 {
        let user = format!("eve{attempt}");
        for api in [&registry, &proxy] {
            assert_eq!(api.at(9).login(&format!("{user}:x")).status("GET /topics", ""), 401);
        }
        console.at(9).browser(&user, "x");
    }
    let (intervals, log) = (began.elapsed().as_secs() as usize / 10 + 1, final_log(node));
    let count = |text: &str| log[before..].lines().filter(|line| line.contains(text)).count();
    for service in ["schema registry", "HTTP proxy", "console"] {
        assert_eq!(count(&format!("the {service} login of \"eve0\" from 127.0.0.9 failed")), 1, "{log}");
    }
    // The fourth line is the broker's.
    assert!(count("authenticat") <= 4 * intervals, "{log}");
}

#[test]
fn caller_continues_with_its_other_mechanism_until_that_is_deleted_too() {
    let (_timers, home) = ([Timer::HttpLogin.set_ms(0), Timer::CredentialCheck.set_ms(20)], Home::new());
    let (mut node, [registry, ..]) = start_secured(&home);
    administer(&home, "users set two --password 2");
    administer(&home, "acls add two --operation write --topic t");
    let change = || registry.login("two:2").status("PUT /config/t-value", r#"{"compatibility":"FULL"}"#);
    assert_eq!(change(), 200);
    administer(&home, "users delete two --mechanism SCRAM-SHA-512 --yes");
    node.wait_for("closing open connections");
    assert_eq!(change(), 200);
    administer(&home, "users delete two --yes");
    assert_eq!(change(), 401);
}

#[test]
fn names_are_checked_before_they_go_into_a_request() {
    let home = Home::new();
    let (_node, [registry, _, console]) = start_secured(&home);
    administer(&home, "acls add bob --operation write --topic '*'");
    let register = |subject: &str| {
        registry.login("bob:b").json(&format!("POST /subjects/{subject}/versions"), r#"{"schema":"\"int\""}"#)
    };
    assert_eq!(register(&"s".repeat(33_000))["error_code"], 42208);
    for subject in ["shop%2Forder.proto", "-value", "..", &"s".repeat(1024)] {
        assert_eq!(register(subject)["id"], 1, "{subject}");
    }
    let response = console.browser("bob", "b").send(&format!("GET /topics/{}", "t".repeat(33_000)), "");
    assert!(response.contains("longer than 32767 bytes"), "{response:.2000}");
}

#[test]
fn service_that_cannot_start_says_so_on_its_port() {
    let home = Home::new();
    let [proxy, console] = ottla_ports::free_ports().unwrap().map(|address| address.to_string());
    let overrides = [format!("rest.proxy.listener={proxy}"), format!("http.listener={console}")];
    let mut arguments = vec!["--port", "0", "--tls", "--override", "ssl.client.auth=required"];
    arguments.extend(overrides.iter().flat_map(|it| ["--override", it]));
    arguments.extend(["--override", "listener.name.controller.ssl.client.auth=none"]);
    let mut node = home.dev(&arguments);
    node.wait_for("client configs are in");
    let response = Caller::new(&proxy, "").json("GET /topics", "");
    assert_eq!(
        response,
        json!({ "error_code": 50301, "message": "The HTTP proxy is off. The node's log has the cause" })
    );
    assert!(Caller::new(&console, "").send("GET /", "").contains("The console is off"));
}

#[test]
fn standalone_services_warn_if_acls_name_hosts_or_cannot_be_read() {
    let home = Home::new();
    let (node, _) = start_secured(&home);
    administer(&home, "acls add bob --deny --host 127.0.0.9 --operation all --topic t");
    for service in ["registry", "console"] {
        for (user, warning) in
            [("admin", "some ACLs name hosts"), ("bob", "cannot check whether ACLs name hosts")]
        {
            let file = home.path().join(format!("ottla-dev-security/client-{user}.properties"));
            let words = format!("{service} --listen 127.0.0.1:0 -c {}", file.display());
            Node::spawn(&mut command(node.address(), &words)).wait_for(warning);
        }
    }
}

const REGISTER: &str = "POST /subjects/orders-value/versions";
const INT: &str = r#"{"schema":"\"int\""}"#;

/// Starts `ottla dev` with these further configs, and returns a caller of its registry.
fn start_registry(home: &Home, options: &str, configs: &[&str]) -> (Node, Caller) {
    let mut arguments = Vec::from_iter(["--port", "0"].into_iter().chain(options.split_whitespace()));
    arguments.extend(configs.iter().flat_map(|it| ["--override", it]));
    let mut node = home.dev(&arguments);
    let registry = Caller::new(&url_of(&mut node, "schema registry"), "");
    (node, registry)
}

#[test]
fn registry_takes_no_anonymous_change_where_clients_need_certificates_unless_that_is_allowed() {
    let required = ["ssl.client.auth=required", "listener.name.controller.ssl.client.auth=none"];
    for (allowed, status) in [("false", 403), ("true", 200)] {
        let (home, allowed) = (Home::new(), format!("schema.registry.anonymous.writes={allowed}"));
        let (_node, registry) = start_registry(&home, "--tls", &[required[0], required[1], &allowed]);
        assert_eq!([registry.status("GET /subjects", ""), registry.status(REGISTER, INT)], [200, status]);
    }
}

#[test]
fn caller_without_a_login_changes_schemas_with_the_rights_of_the_anonymous_user() {
    let configs = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let home = Home::new();
    let (node, hosted) = start_registry(&home, "", &configs);
    let mut process =
        Node::spawn(&mut command(node.address(), "registry --listen 127.0.0.1:0 --topic other"));
    let standalone = Caller::new(&url_of(&mut process, "schema registry"), "");
    prints(node.address(), "acls add ann --operation write --topic orders");
    for registry in [&hosted, &standalone] {
        let response = registry.send(REGISTER, INT);
        assert!(response.contains("User:ANONYMOUS needs WRITE on the topic orders"), "{response}");
        assert_eq!(registry.status("POST /subjects/open-value/versions", INT), 200);
    }
    prints(node.address(), "acls add ANONYMOUS --operation write --topic orders");
    assert_eq!([hosted.status(REGISTER, INT), standalone.status(REGISTER, INT)], [200; 2]);
}

#[test]
fn closed_listener_stops_no_work_of_a_service() {
    let (home, [plain, staff, controller]) = (Home::new(), ottla_ports::free_ports().unwrap());
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    let properties = format!(
        "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\nlog.dirs=data\n\
         listeners=PLAINTEXT://{plain},STAFF://{staff},CONTROLLER://{controller}\ncontroller.quorum.voters=1@{controller}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,STAFF:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         listener.name.staff.sasl.enabled.mechanisms=OAUTHBEARER\nlistener.name.staff.oauthbearer.sasl.jaas.config={module}\n\
         offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\nschema.registry.listener=127.0.0.1:0\n"
    );
    fs::write(home.path().join("p"), properties).unwrap();
    let start = |before: &str| {
        let mut node = Node::spawn(&mut home.shell(&format!("{before} exec ottla server p")));
        let registry = Caller::new(&url_of(&mut node, "schema registry"), "");
        (node, registry)
    };
    let (mut node, registry) = start("ottla format --cluster-id MkU3OEVBNTcwNTJENDM2Qg --config p &&");
    let (at, claims) = (&plain.to_string(), r#"{"sub":"ann","iat":1,"exp":99999999999}"#);
    let token = [r#"{"alg":"none"}"#, claims, ""].map(|it| URL_SAFE_NO_PAD.encode(it)).join(".");
    let bearer = format!("Bearer {token}");
    assert_eq!(registry.with("Authorization", &bearer).status(REGISTER, INT), 200);
    assert!(
        prints(at, "cluster health --timeout 60s")
            .contains("listener STAFF of broker 1 accepts unsigned tokens")
    );
    prints(at, "topics create orders --config confluent.value.schema.validation=true");
    // A controller stores any config.
    let config = "listener.name.staff.oauthbearer.sasl.jaas.config=broken";
    prints(at, &format!("configs set broker 1 {config} --yes --bootstrap-controller {controller}"));
    node.stop(Signal::TERM);

    let (mut node, registry) = start("");
    assert!(
        crate::stdout(&run(at, "cluster health --timeout 60s"))
            .contains("listener STAFF of broker 1 is not open")
    );
    assert_eq!(registry.with("Authorization", &bearer).status("GET /subjects", ""), 401);
    produce(at, "produce orders", "\0\0\0\0\x01\x02");
    prints(at, "configs set broker default balancer.mode=continuous --yes");
    node.wait_for("the balancer is running on this broker");
    assert!(!node.log.contains(" is off"), "{}", node.log);
}

#[test]
fn services_trust_what_their_listener_trusts_after_a_dynamic_change() {
    let home = Home::new();
    let (first, second) =
        (CertificateAuthority::generate("first").unwrap(), CertificateAuthority::generate("second").unwrap());
    let write = |name: &str, text: &str| {
        fs::write(home.path().join(name), text).unwrap();
        home.path().join(name).display().to_string()
    };
    let keys = |name: &str, ca: &CertificateAuthority| {
        write(name, ca.issue("node", &["127.0.0.1"]).unwrap().key_store_pem().expose())
    };
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required user_bob=b user_ann=a;";
    let configs = [
        "listeners=PLAINTEXT://127.0.0.1:0,APPS://127.0.0.1:0,CONTROLLER://127.0.0.1:0".to_owned(),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,APPS:SASL_SSL,CONTROLLER:PLAINTEXT".to_owned(),
        "listener.name.apps.sasl.enabled.mechanisms=PLAIN".to_owned(),
        format!("listener.name.apps.plain.sasl.jaas.config={module}"),
        "ssl.keystore.type=PEM".to_owned(),
        "ssl.truststore.type=PEM".to_owned(),
        format!("ssl.keystore.location={}", keys("first.pem", &first)),
        format!("ssl.truststore.location={}", write("ca.pem", first.certificate_pem())),
        PROXY.to_owned(),
    ];
    let mut node =
        Node::spawn(&mut home.command(&Vec::from_iter(configs.iter().flat_map(|it| ["--override", it]))));
    let [registry, proxy] =
        ["schema registry", "HTTP proxy"].map(|name| Caller::new(&url_of(&mut node, name), ""));
    let set = |name: &str, path: String| {
        prints(
            node.address(),
            &format!("configs set broker 1 listener.name.apps.ssl.{name}.location={path} --yes"),
        )
    };
    let statuses = |login| {
        [registry.login(login).status("GET /subjects", ""), proxy.login(login).status("GET /topics", "")]
    };
    assert_eq!([statuses("bob:b"), statuses("bob:wrong")], [[200; 2], [401; 2]]);
    set("keystore", keys("second.pem", &second));
    until(|| statuses("bob:wrong") == [503; 2]);
    set("truststore", write("both.pem", &[first.certificate_pem(), second.certificate_pem()].concat()));
    until(|| statuses("ann:a") == [200; 2]);
    assert_eq!(statuses("bob:wrong"), [401; 2]);
}

#[test]
fn proxy_returns_the_due_records_after_an_aborted_one_that_is_not_due() {
    let home = Home::new();
    let (node, proxy) = start_open(&home, "--config delivery.mode=scheduled");
    let at = node.address();
    prints(at, "produce t --value 1");
    let mut aborted = command(at, "produce t --transactional-id a --deliver-at +30m");
    let mut aborted = aborted.stdin(std::process::Stdio::piped()).spawn().unwrap();
    aborted.stdin.as_ref().unwrap().write_all(b"2\n").unwrap();
    until(|| proxy.json("GET /topics/t/partitions/0/offsets", "")["end_offset"] == 2);
    aborted.kill().unwrap();
    aborted.wait().unwrap();
    // A successor aborts the open transaction.
    produce(at, "produce t --transactional-id a", "");
    prints(at, "produce t --value 3");
    prints(at, "produce t --value 4 --deliver-at +30m");
    let fetch = |offset, timeout| {
        proxy.json(&format!("GET /topics/t/partitions/0/records?offset={offset}&timeout={timeout}"), "")
    };
    let records = fetch(1, 10_000);
    assert_eq!((&records[0]["value"], &records[1]), (&json!(3), &Value::Null), "{records}");
    assert_eq!(fetch(1, 0), records);
    assert_eq!(fetch(records[0]["offset"].as_i64().unwrap() + 1, 0), json!([]));
}
