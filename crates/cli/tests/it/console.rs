//! `ottla console`, and the console of a node.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;

use crate::commands::{command, file, prints, run, terminate};
use crate::node::Home;
use crate::stderr;

/// Returns the whole response to a GET request.
pub fn get(url: &str, path: &str) -> String {
    let host = url.trim().trim_start_matches("http://");
    let mut socket = TcpStream::connect(host).unwrap();
    write!(socket, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn node_serves_the_console_beside_its_metrics_and_with_its_registry() {
    let home = Home::new();
    let mut node = home.dev(&["--ephemeral", "--port", "0"]);
    node.wait_for("the console is at ");
    let url = node.log.rsplit_once("the console is at ").unwrap().1.to_owned();
    prints(node.address(), "topics create orders");
    assert!(get(&url, "/topics").contains(r#"<a href="/topics/orders">orders</a>"#));
    assert!(get(&url, "/metrics").contains("kafka_server_"));
    let registry =
        node.log.split_once("the schema registry is at ").unwrap().1.split_whitespace().next().unwrap();
    let schema = file(r#"{"type":"record","name":"Order","fields":[{"name":"count","type":"int"}]}"#);
    prints(node.address(), &format!("schemas register s {} --registry {registry}", schema.path().display()));
    prints(
        node.address(),
        &format!(r#"produce orders --schema s --value {{"count":4711}} --registry {registry}"#),
    );
    assert!(get(&url, "/topics/orders?q=4711").contains("{&#34;count&#34;:4711}"));
    assert!(get(&url, "/schemas").contains(r#"<a href="/schema?subject=s">s</a>"#));
    assert!(node.stop(rustix::process::Signal::TERM).success());
}

/// Sends a request with further header lines, and returns the whole response.
fn send(url: &str, line: &str, headers: &str, body: &str) -> String {
    let (host, mut response) = (url.trim().trim_start_matches("http://"), String::new());
    let (mut socket, length) = (TcpStream::connect(host).unwrap(), body.len());
    let head = format!("Host: {host}\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}");
    socket.write_all(format!("{line} HTTP/1.1\r\n{head}\r\n{body}").as_bytes()).unwrap();
    socket.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn user_changes_schemas_in_the_console_with_their_own_rights_and_not_through_an_alias() {
    let home = Home::new();
    let options = "--port 0 --authorizer --user alice:pw --security-dir . --ready-file ready";
    let mut node = home.dev(&Vec::from_iter(options.split(' ')));
    node.wait_for("the console is at ");
    ottla_poll::until(|| home.path().join("ready").exists());
    let url_of =
        |service: &str| node.log.split_once(service).unwrap().1.split_whitespace().next().unwrap().to_owned();
    let (console, registry) = (url_of("the console is at "), url_of("the schema registry is at "));
    let admin = home.path().join("client.properties");
    prints(node.address(), &format!("acls add alice --topic own --operation WRITE -c {}", admin.display()));
    let as_alice = "Authorization: Basic YWxpY2U6cHc=\r\nContent-Type: application/json\r\n";
    let alias = || send(&registry, "PUT /config/own-key", as_alice, r#"{"alias": "secret-key"}"#);
    ottla_poll::until(|| alias().starts_with("HTTP/1.1 200"));

    let mut cookie = String::new();
    let mut exchange = |line: &str, body: &str| {
        let headers = format!("Cookie: {cookie}\r\nContent-Type: application/x-www-form-urlencoded\r\n");
        let response = send(&console, line, &headers, body);
        let mut set =
            response.lines().filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
        cookie = set.rfind(|it| !it.contains("notice")).map_or(cookie.clone(), str::to_owned);
        response
    };
    let mut submit = |path: &str, fields: &str| {
        let form = exchange(if path == "/login" { "GET /login" } else { "GET /schema/register" }, "");
        let token = form.rsplit_once(r#"name="csrf" value=""#).unwrap().1.split('"').next().unwrap();
        exchange(&format!("POST {path}"), &format!("csrf={token}&{fields}"))
    };
    assert!(submit("/login", "user=alice&password=pw&mechanism=PLAIN").starts_with("HTTP/1.1 303"));
    for (subject, expected) in
        [("other-key", "WRITE on the topic other"), ("own-key", "is an alias"), ("own-value", "HTTP/1.1 303")]
    {
        let response = submit(
            "/schema/register",
            &format!("subject={subject}&type=AVRO&schema=%22int%22&confirmed=yes"),
        );
        assert!(response.contains(expected), "{subject}: {response}");
    }
    node.wait_for("registered schema");
    assert!(node.log.lines().last().is_some_and(|line| line.contains("alice") && line.contains("127.0.0.1")));

    let register = format!("schemas register other-value - --registry {registry} -c {}", admin.display());
    let as_admin = "-X basic.auth.credentials.source=SASL_INHERIT";
    crate::commands::produce(node.address(), &format!("{register} {as_admin}"), "\"int\"");
    for path in ["/schema/compatibility", "/schema/delete"] {
        for (subject, expected) in
            [("other-value", "HTTP/1.1 403"), ("own-key", "is an alias"), ("own-value", "HTTP/1.1 303")]
        {
            let response = submit(path, &format!("subject={subject}&level=FULL&confirmed=yes"));
            assert!(response.contains(expected), "{path} {subject}: {response}");
        }
    }
    node.wait_for("deleted the subject");
    assert!(node.log.lines().last().is_some_and(|line| line.contains("alice") && line.contains("own-value")));
}

#[test]
fn console_does_not_write_to_a_registry_that_is_read_only_on_its_own_port() {
    let home = Home::new();
    let listener = "schema.registry.listener=0.0.0.0:0";
    let mut node = home.dev(&["--port", "0", "--ready-file", "ready", "--override", listener]);
    node.wait_for("the console is at ");
    ottla_poll::until(|| home.path().join("ready").exists());
    let console = node.log.split_once("the console is at ").unwrap().1.split_whitespace().next().unwrap();
    let get = || send(console, "GET /schema/register", "", "");
    let form = ottla_poll::until_value(get, |form| form.contains(r#"name="csrf""#));
    let token = form.rsplit_once(r#"name="csrf" value=""#).unwrap().1.split('"').next().unwrap();
    let cookies = form.lines().filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let headers = format!(
        "Cookie: {}\r\nContent-Type: application/x-www-form-urlencoded\r\n",
        Vec::from_iter(cookies).join("; ")
    );
    let fields = format!("csrf={token}&subject=s&type=AVRO&schema=%22int%22&confirmed=yes");
    let response = send(console, "POST /schema/register", &headers, &fields);
    assert!(response.contains("schema.registry.anonymous.writes"), "{response}");
}

#[test]
fn command_asks_for_a_login_even_if_its_config_has_credentials() {
    let broker = block_on(TestBroker::builder().user("alice", "secret").start());
    let (bootstrap, file) = (broker.bootstrap_servers(), broker.client_file("alice"));
    for (option, expected) in [("", "303 See Other"), (" --no-login", "200 OK")] {
        let words = format!("console --listen 127.0.0.1:0 -c {}{option}", file.display());
        let (mut child, mut url) = (command(&bootstrap, &words).spawn().unwrap(), String::new());
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut url).unwrap();
        let response = get(&url, "/topics");
        assert!(terminate(child).status.success());
        assert!(response.starts_with(&format!("HTTP/1.1 {expected}")), "{response}");
    }
}

#[test]
fn command_rejects_options_that_would_expose_a_credential_or_cannot_work() {
    let unused = TcpListener::bind("127.0.0.1:0").unwrap();
    let bootstrap = unused.local_addr().unwrap().to_string();
    for (options, expected) in [
        ("--listen https://127.0.0.1:0", "HTTPS needs --tls-certificate"),
        ("--listen 127.0.0.1:0 --tls-certificate /no/such.pem --tls-key /no/such.pem", "/no/such.pem"),
        ("--listen 127.0.0.1:0 -X security.protocol=SASL_SSL -X sasl.mechanism=GSSAPI", "or add --no-login"),
        (
            "--listen 127.0.0.1:0 --host proxy.test -X security.protocol=SSL -X ssl.key.location=key.pem",
            "--no-login",
        ),
    ] {
        let output = run(&bootstrap, &format!("console {options}"));
        assert!(output.status.code() == Some(2) && stderr(&output).contains(expected), "{}", stderr(&output));
    }
}
