//! `ottla schemas`, `consume --decode` and `produce --schema`, against real registries.

mod records;
mod transfer;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Output, Stdio};

use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;
use ottla_tls::CertificateAuthority;
use serde_json::{Value, json};

use crate::commands::{broker, command, terminate};
use crate::console::get;
use crate::node::Home;
use crate::{stderr, stdout};

const FILES: [(&str, &str); 8] = [
    ("money.avsc", r#"{"type":"record","name":"shop.Money","fields":[{"name":"cents","type":"long"}]}"#),
    (
        "order.avsc",
        r#"{"type":"record","name":"Order","fields":[{"name":"item","type":"string"},{"name":"price","type":"shop.Money"}]}"#,
    ),
    ("money.proto", "syntax = \"proto3\";\npackage shop;\nmessage Money {\n  int32 cents = 1;\n}\n"),
    (
        "order.proto",
        "syntax = \"proto3\";\nimport \"money.proto\";\nmessage Order {\n  string item = 1;\n  shop.Money price = 2;\n}\n",
    ),
    ("money.json", r#"{"type":"object","properties":{"cents":{"type":"integer"}}}"#),
    (
        "order.json",
        r#"{"type":"object","properties":{"item":{"type":"string"},"price":{"$ref":"money.json"}}}"#,
    ),
    (
        "wider.avsc",
        r#"{"type":"record","name":"shop.Money","fields":[{"name":"cents","type":"long"},{"name":"unit","type":"string","default":"€"}]}"#,
    ),
    ("broken.avsc", r#"{"type":"record","name":"shop.Money","fields":[{"name":"euros","type":"long"}]}"#),
];
/// The extension of each format's files, and the name by which an order references its money.
const FORMATS: [(&str, &str); 3] = [("avsc", "shop.Money"), ("proto", "money.proto"), ("json", "money.json")];

/// A shell in a directory with [`FILES`], whose client config names a registry. That stops when this is dropped.
struct Shell {
    home: Home,
    bootstrap: String,
    url: String,
    registry: Child,
}

impl Shell {
    /// Starts a registry with these options.
    fn new(broker: &TestBroker, options: &str) -> Self {
        let (home, bootstrap, mut url) = (Home::new(), broker.bootstrap_servers(), String::new());
        let mut registry =
            command(&bootstrap, &format!("registry {options}")).stderr(Stdio::null()).spawn().unwrap();
        BufReader::new(registry.stdout.take().unwrap()).read_line(&mut url).unwrap();
        assert!(url.starts_with("http"), "the registry has not started");
        let shell = Self { home, bootstrap, url: url.trim().to_owned(), registry };
        shell.write("client.properties", format!("schema.registry.url={url}"));
        FILES.iter().for_each(|(name, text)| shell.write(name, text));
        shell
    }

    fn on_topic(broker: &TestBroker, topic: &str) -> Self {
        Self::new(broker, &format!("--listen 127.0.0.1:0 --topic {topic}"))
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.home.path().join(name), content).unwrap();
    }

    fn run(&self, script: &str) -> Output {
        let variables = [("OTTLA_BOOTSTRAP", &*self.bootstrap), ("OTTLA_CLIENT_CONFIG", "client.properties")];
        self.home.shell(&format!("set -e; {script}")).envs(variables).stdin(Stdio::null()).output().unwrap()
    }

    #[track_caller]
    fn prints(&self, script: &str) -> String {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {}{}", stdout(&output), stderr(&output));
        stdout(&output).to_owned()
    }

    #[track_caller]
    fn json(&self, script: &str) -> Value {
        serde_json::from_str(&self.prints(&format!("{script} --output json"))).unwrap()
    }

    /// Checks the exit code, and that the output has each text. Returns stdout and stderr.
    #[track_caller]
    fn fails(&self, script: &str, code: i32, expected: &[&str]) -> String {
        let output = self.run(script);
        let text = [stdout(&output), stderr(&output)].concat();
        assert!(
            output.status.code() == Some(code) && expected.iter().all(|it| text.contains(it)),
            "{script}: {output:?}"
        );
        text
    }

    /// Registers `money-FORMAT`, and `FORMAT-value` with a reference to it, in a context or with an empty prefix.
    fn register_orders(&self, prefix: &str) {
        for (kind, name) in FORMATS {
            self.prints(&format!(
                "ottla schemas register {prefix}money-{kind} money.{kind}
                 ottla schemas register {prefix}{kind}-value order.{kind} --reference {name}=money-{kind}:1"
            ));
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.registry.kill();
        let _ = self.registry.wait();
    }
}

#[test]
fn default_context_keeps_inheriting_from_all_contexts_through_unset_and_export() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    shell.prints("ottla schemas set :.__GLOBAL: compatibility=FULL; ottla schemas set normalize=true");
    assert_eq!(shell.json("ottla schemas describe")["compatibility"], "FULL");
    shell.prints("ottla schemas unset normalize; ottla schemas set :.__GLOBAL: mode=READONLY");
    assert_eq!(shell.json("ottla schemas describe"), json!({"compatibility": "FULL", "mode": "READONLY"}));
    let export = shell.json("ottla schemas export");
    assert_eq!(export["configs"], json!({":.__GLOBAL:": {"compatibility": "FULL"}}));
    assert_eq!(export["modes"], json!({":.__GLOBAL:": "READONLY"}));
}

#[test]
fn subject_is_registered_checked_configured_and_deleted() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    assert_eq!(shell.json("ottla schemas list"), json!([]));
    assert_eq!(
        shell.prints("ottla schemas register 'a/b c' money.avsc"),
        "registered a/b c version 1 with id 1\n"
    );
    assert_eq!(
        shell.json("ottla schemas register m - < money.avsc"),
        json!({"subject": "m", "version": 1, "id": 1})
    );
    assert_eq!(shell.prints("ottla schemas check m wider.avsc"), "wider.avsc is compatible with m\n");
    for action in ["check", "register"] {
        shell.fails(
            &format!("ottla schemas {action} m broken.avsc"),
            1,
            &["euros", "READER_FIELD_MISSING_DEFAULT_VALUE"],
        );
    }
    shell.prints("ottla schemas set m compatibility=none; ottla schemas register m broken.avsc");
    shell.prints("ottla schemas set compatibility=FULL; ottla schemas set m mode=readonly normalize=true");
    shell.fails("ottla schemas register m wider.avsc", 1, &["read-only"]);
    let expected = json!({
        "subject": "m", "type": "AVRO", "version": 2, "id": 2, "deleted": false, "versions": [1, 2],
        "compatibility": "NONE", "mode": "READONLY", "references": [], "metadata": null, "rule_set": null,
        "schema": shell.prints("ottla schemas describe m --schema-only").trim(),
    });
    assert_eq!(shell.json("ottla schemas describe m"), expected);
    assert!(shell.prints("ottla schemas describe m 1").contains("\"name\": \"cents\""));
    assert_eq!(
        shell.json("ottla schemas describe --id 1")["subjects"][1],
        json!({"subject": "m", "version": 1})
    );
    shell.prints("ottla schemas unset m mode compatibility");
    assert_eq!(shell.json("ottla schemas describe m")["compatibility"], "FULL");
    assert_eq!(shell.json("ottla schemas export")["configs"]["m"], json!({"normalize": true}));
    assert_eq!(shell.json("ottla schemas describe"), json!({"compatibility": "FULL", "mode": "READWRITE"}));

    shell.fails("ottla schemas delete m", 2, &["pass --yes"]);
    assert_eq!(shell.prints("ottla schemas delete m latest --yes"), "deleted m version 2\n");
    assert_eq!(shell.json("ottla schemas describe m 2")["deleted"], true);
    shell.fails("ottla schemas delete m 2 --yes", 1, &["--permanent"]);
    shell.prints("ottla schemas delete 'a/b c' --yes");
    let live = json!({"subject": "m", "type": "AVRO", "version": 1, "id": 1, "deleted": false});
    assert_eq!(shell.json("ottla schemas list"), json!([live]));
    assert_eq!(shell.json("ottla schemas list --deleted 'a*'")[0]["deleted"], true);
    let deleted = json!({"subject": "m", "versions": [1, 2], "permanent": true});
    assert_eq!(shell.json("ottla schemas delete m --permanent --yes"), deleted);
    shell.fails("ottla schemas describe m", 1, &["Subject 'm' not found"]);
}

#[test]
fn files_as_people_save_them_give_the_same_schema() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    for (id, (name, clean)) in (1..).zip([FILES[6], FILES[2], FILES[4]]) {
        let text = clean
            .replace(",", ",\n")
            .replace("message", "// An amount.\nmessage")
            .replace(" 1;", " 1; /* ¢ */");
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        shell.write("utf8", &marked);
        shell.write("utf16le", Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes)));
        shell.write("utf16be", Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes)));
        shell.write("cr", text.replace('\n', "\r"));
        for file in [name, "utf8", "utf16le", "- < utf16be", "cr"] {
            let printed = shell.prints(&format!("ottla schemas register {name} {file}"));
            assert_eq!(printed, format!("registered {name} version 1 with id {id}\n"), "{file}");
        }
    }
}

#[test]
fn saved_response_gives_the_schema_inside_it_and_data_is_no_schema() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    shell.register_orders("");
    for (kind, _) in FORMATS {
        let id = shell.json(&format!("ottla schemas describe {kind}-value"))["id"].take();
        let response = get(&shell.url, &format!("/subjects/{kind}-value/versions/1"));
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        shell.write("saved.json", body);
        shell.write("windows.avsc", format!("\u{feff}{}  \r\n", body.replacen(',', ", \r\n", 1)));
        shell.prints(&format!("ottla schemas describe {kind}-value --output json > described.json"));
        for file in ["saved.json", "windows.avsc", "described.json"] {
            assert_eq!(shell.json(&format!("ottla schemas register {kind}-copy {file}"))["id"], id, "{file}");
        }
        shell.fails(&format!("ottla schemas check {kind}-value saved.json"), 0, &["note: ", "is compatible"]);
    }
    shell.write("error.json", r#"{"error_code":40401,"message":"Subject 's' not found."}"#);
    shell.fails("ottla schemas register json-copy error.json", 2, &["has no keyword", "--type json"]);
    shell.write("record.json", r#"{"id":1,"title":"Book"}"#);
    shell.fails("ottla schemas register record record.json", 2, &["has no keyword"]);
    shell.prints("ottla schemas register anything error.json --type json");
}

#[test]
fn mistakes_name_their_cause_and_have_their_exit_code() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    let [closed] = ottla_ports::free_ports().unwrap();
    shell.write("string.txt", r#"{"type":"string"}"#);
    shell.write("cut.avsc", &FILES[0].1[..30]);
    for (words, code, expected) in [
        ("register s missing.avsc", 2, "read missing.avsc"),
        ("register s -", 2, "stdin is empty"),
        ("register s string.txt", 2, "add --type avro or --type json"),
        ("register s cut.avsc", 1, "cut.avsc: Invalid schema"),
        ("register s order.avsc", 1, "shop.Money"),
        ("register s order.avsc --reference shop.Money=none:1", 1, "'none'"),
        ("register s order.avsc --reference shop.Money", 2, "NAME=SUBJECT:VERSION"),
        ("describe s 0", 2, "a number from 1 on"),
        ("describe --id 9", 1, "Schema 9 not found"),
        ("list s", 1, "subject s does not exist"),
        ("set s compatibility=SOME", 2, "Valid values are NONE"),
        ("set s compatability=FULL", 2, "unknown setting compatability"),
        ("set '' mode=READONLY", 2, "the subject is empty"),
        ("set s", 2, "nothing to set"),
        ("import --from money.avsc", 2, "money.avsc is not a valid export"),
        ("list --registry ftp://u:hunter2@127.0.0.1:1", 2, "URL 1 is invalid"),
        (
            &format!("list --registry http://u:hunter2@{closed}"),
            3,
            &format!("a schema registry at http://{closed}"),
        ),
        (&format!("import --from u:hunter2@{closed}"), 3, "read the source"),
    ] {
        assert!(
            !shell.fails(&format!("ottla schemas {words}"), code, &[expected]).contains("hunter2"),
            "{words}"
        );
    }
    assert_eq!(
        shell.json(&format!("ottla schemas list --deleted --registry {closed},{}", shell.url)),
        json!([])
    );
}

#[test]
fn registry_is_reached_over_https_with_each_source_of_credentials() {
    let broker = block_on(TestBroker::builder().user("alice", "hunter2").start());
    let (keys, authority) = (Home::new(), CertificateAuthority::generate("test").unwrap());
    let identity = authority.issue("registry", &["127.0.0.1"]).unwrap();
    let [ca, chain, key] =
        ["ca.pem", "chain.pem", "key.pem"].map(|name| keys.path().join(name).display().to_string());
    fs::write(&ca, authority.certificate_pem()).unwrap();
    fs::write(&chain, &identity.certificate_pem).unwrap();
    fs::write(&key, identity.key_pem.expose()).unwrap();
    let alice = broker.client_file("alice").display().to_string();
    let options =
        format!("--listen https://127.0.0.1:0 --tls-certificate {chain} --tls-key {key} -c {alice}");
    let shell = Shell::new(&broker, &options);
    let (url, trust) = (&shell.url, format!("-X schema.registry.ssl.ca.location={ca}"));
    let with_login = url.replace("://", "://alice:hunter2@");
    for options in [
        format!("{trust} -X basic.auth.user.info=alice:hunter2"),
        format!("-X ssl.ca.location={ca} --registry {with_login}"),
        format!("{trust} -c {alice} --registry {url} -X basic.auth.credentials.source=SASL_INHERIT"),
    ] {
        shell.prints(&format!("ottla schemas list {options}"));
    }
    shell.fails(&format!("ottla schemas list {trust}"), 4, &["basic.auth.user.info"]);
    shell.fails(&format!("ottla schemas list {trust} -X basic.auth.user.info=alice:wrong"), 4, &[]);
    assert!(
        !shell
            .fails(&format!("ottla schemas list --registry {with_login}"), 4, &["certificate"])
            .contains("hunter2")
    );
    // The destination's credentials are not sent to the source.
    shell.write("source.properties", format!("ssl.ca.location={ca}"));
    let import = format!(
        "ottla schemas import {trust} -X basic.auth.user.info=alice:hunter2 --from-config source.properties"
    );
    shell.fails(&format!("{import} --from {url}"), 4, &["read the source"]);
    shell.prints(&format!("{import} --from {with_login}"));
}

#[test]
fn console_command_uses_a_registry_but_lends_its_credentials_to_other_machines_only_if_told_to() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    shell.prints("ottla schemas register money money.avsc");
    for (options, expected) in [
        ("-q", ">money</a>"),
        ("--host proxy.test -X basic.auth.user.info=a:b", "No schema registry"),
        ("--host proxy.test -X basic.auth.user.info=a:b --no-login", ">money</a>"),
    ] {
        let words = format!("console --listen 127.0.0.1:0 --registry {} {options}", shell.url);
        let (mut child, mut url) = (command(&shell.bootstrap, &words).spawn().unwrap(), String::new());
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut url).unwrap();
        let response = get(&url, "/schemas");
        assert!(terminate(child).status.success() && response.contains(expected), "{options}: {response}");
    }
}

#[test]
fn long_numbers_keep_their_digits_in_schemas_and_records() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    let record = r#"{"amount":12345678901234567.89,"wei":123456789012345678901234}"#;
    shell.write("wei.json", r#"{"properties": {"wei": {"const": 123456789012345678901234}}}"#);
    shell.prints("ottla schemas register t-value wei.json; ottla topics create t --partitions 1");
    for script in ["describe t-value", "describe t-value --output json", "export"] {
        assert!(
            shell.prints(&format!("ottla schemas {script}")).contains("123456789012345678901234"),
            "{script}"
        );
    }
    shell.prints(&format!(
        "echo '{record}' | ottla produce t --schema t-value
         ottla consume t --until-end --decode > lines; ottla produce t --json --schema t-value < lines"
    ));
    assert_eq!(shell.prints("ottla consume t --until-end --decode").matches(record).count(), 2);
    let other = record.replace("1234}", "1235}");
    shell.fails(&format!("echo '{other}' | ottla produce t --schema t-value"), 2, &["wei"]);
}

#[test]
fn produce_says_so_if_the_subject_is_found_in_another_context() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    shell.write("int.avsc", r#""int""#);
    shell.prints("ottla schemas register :.dr:t-value int.avsc; ottla topics create t --partitions 1");
    shell.fails("echo 1 | ottla produce t --schema t-value", 0, &["resolves t-value to :.dr:t-value"]);
}
