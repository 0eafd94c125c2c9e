//! `ottla acls`, `users`, `quotas` and `tokens`, logins of commands, and `ottla dev` with security.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::commands::{command, file};
use crate::node::Home;
use crate::{ottla, stderr, stdout};

/// Runs commands with the client file of one user.
struct User(PathBuf);

impl User {
    fn command(&self, words: &str) -> Command {
        let mut command = command("", words);
        command.env_remove("OTTLA_BOOTSTRAP").env("OTTLA_CLIENT_CONFIG", &self.0);
        command
    }

    fn run_with_input(&self, words: &str, input: &str) -> Output {
        let mut child = self.command(words).stdin(Stdio::piped()).spawn().unwrap();
        // A command that fails early does not read its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        child.wait_with_output().unwrap()
    }

    /// Checks the exit code, and returns stdout.
    fn exits(&self, code: i32, words: &str) -> String {
        let output = self.command(words).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{words}: {}{}", stdout(&output), stderr(&output));
        stdout(&output).to_owned()
    }

    fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.exits(0, &format!("{words} --output json"))).unwrap()
    }

    /// Checks that the command fails with this exit code and with one line that contains `cause`.
    fn fails(&self, code: i32, words: &str, cause: &str) {
        let output = self.command(words).output().unwrap();
        let error = stderr(&output);
        assert_eq!((output.status.code(), error.lines().count()), (Some(code), 1), "{words}: {error}");
        assert!(error.contains(cause) && !error.contains("hunter2"), "{words}: {error}");
    }
}

/// Starts a broker with TLS, SASL and ACLs, and returns it with `admin` and `alice`.
fn secured() -> (TestBroker, User, User) {
    let broker = block_on(TestBroker::builder().tls().user("alice", "wonder").authorizer().start());
    let [admin, alice] = ["admin", "alice"].map(|user| User(broker.client_file(user)));
    (broker, admin, alice)
}

/// Returns a client file for the broker that has no credentials.
fn anonymous(broker: &TestBroker) -> (tempfile::NamedTempFile, User) {
    let configs = broker.client_configs().into_iter().filter(|(name, _)| name != "sasl.jaas.config");
    let file = file(&configs.map(|(name, value)| format!("{name}={value}\n")).collect::<String>());
    let user = User(file.path().to_owned());
    (file, user)
}

#[test]
fn role_acls_let_a_user_produce_and_consume_until_they_are_removed() {
    let (_broker, admin, alice) = secured();
    admin.exits(0, "topics create shop-orders");
    for words in
        ["produce shop-orders", "consume shop-orders", "topics describe shop-orders", "offsets shop-orders"]
    {
        alice.fails(1, words, "topic shop-orders: TOPIC_AUTHORIZATION_FAILED");
    }
    for words in ["acls list", "acls add alice --producer --topic t", "users list", "quotas list"] {
        alice.fails(1, words, "CLUSTER_AUTHORIZATION_FAILED");
    }
    let added = admin.exits(0, "acls add alice --producer --consumer --topic shop- --prefixed");
    assert_eq!(added.lines().count(), 4, "{added}");
    assert!(alice.run_with_input("produce shop-orders", "one\n").status.success());
    alice.fails(1, "consume shop-orders --group g -n 1", "GROUP_AUTHORIZATION_FAILED");
    admin.exits(0, "acls add User:alice --group g --operation READ");
    assert_eq!(alice.exits(0, "consume shop-orders --group g -n 1"), "one\n");

    admin.exits(0, "acls add User:* --topic shop-orders -o write --deny --host 10.0.0.0/8");
    assert_eq!(admin.json("acls list --topic shop-orders").as_array().unwrap().len(), 5);
    let denial = json!([{"resource_type": "TOPIC", "resource": "shop-orders", "pattern": "LITERAL",
        "principal": "User:*", "host": "10.0.0.0/8", "operation": "WRITE", "permission": "DENY"}]);
    assert_eq!(admin.json("acls list --deny"), denial);
    admin.fails(1, "acls remove --topic shop-orders --yes", "no ACL matches");
    admin.fails(2, "acls remove alice", "remove 5 ACLs: stdin is not a terminal");
    admin.exits(0, "acls remove alice --yes");
    assert_eq!(admin.json("acls list"), denial);
    alice.fails(1, "consume shop-orders", "TOPIC_AUTHORIZATION_FAILED");
}

#[test]
fn acls_that_would_never_apply_are_rejected_or_rewritten() {
    let (_broker, admin, _) = secured();
    for (words, cause) in [
        ("add --topic t -o read", "name a principal"),
        ("add alice -o read", "and a resource"),
        ("add alice --topic t", "choose the operations"),
        ("add alice --group g -o write", "write is no operation on a GROUP"),
        ("add alice --producer --topic t --group g", "needs no ACL on a GROUP"),
        ("add alice --topic t* --prefixed -o read", "no wildcard"),
        ("add alice --topic t -o read --host localhost", "expected an IP address"),
        ("remove --yes", "name a principal or a resource"),
        ("check alice -o read --topic t --group g", "exactly one resource"),
    ] {
        admin.fails(2, &format!("acls {words}"), cause);
    }
    assert_eq!(admin.json("acls list"), json!([]));
    admin.exits(0, "acls add alice --topic t -o read --host ::1");
    admin.exits(0, "acls check alice --topic t -o read --host ::1");
}

#[test]
fn check_names_the_deciding_acl_and_what_it_cannot_know() {
    let (_broker, admin, _) = secured();
    admin.exits(0, "acls add alice --topic shop- --prefixed -o read");
    admin.exits(0, "acls add alice --topic shop-orders -o all --deny --host 10.1.2.3");
    let check = |code, words: &str| admin.exits(code, &format!("acls check {words}"));
    assert_eq!(
        check(0, "alice -o describe --topic shop-orders --host 10.9.9.9"),
        "allowed: ACL ALLOW User:alice READ on Topic:PREFIXED:shop- from *\n"
    );
    assert!(
        check(0, "alice -o read --topic shop-orders")
            .contains("note: the resource has ACLs for single hosts")
    );
    let denied = check(1, "alice -o read --topic shop-orders --host 10.1.2.3 --output json");
    let expected = json!({
        "decision": "denied",
        "reason": "ACL DENY User:alice ALL on Topic:LITERAL:shop-orders from 10.1.2.3",
        "acl": admin.json("acls list --deny")[0],
        "caveats": ["User:alice is allowed if it is in super.users, which cannot be read"],
    });
    assert_eq!(serde_json::from_str::<Value>(&denied).unwrap(), expected);
    assert_eq!(
        check(1, "bob -o alter --cluster --super-users User:admin"),
        "denied: the resource has no ACL\n"
    );
    assert!(check(0, "admin -o alter --cluster --super-users User:admin").contains("super user"));

    let lenient = TestBroker::builder().authorizer().property("allow.everyone.if.no.acl.found", true);
    let (lenient, open) = (block_on(lenient.start()), block_on(TestBroker::start()));
    let words = "acls check bob -o read --topic t";
    assert!(User(lenient.client_file("admin")).exits(1, words).starts_with("unknown: "));
    assert_eq!(User(open.client_file("admin")).exits(0, words), "allowed: the cluster has no authorizer\n");
}

#[test]
fn passwords_come_from_stdin_a_file_the_environment_or_an_argument() {
    let (broker, admin, _) = secured();
    let (_file, carol) = anonymous(&broker);
    let login = |password: &str| {
        let mut command = carol.command("cluster id -X sasl.username=carol");
        command.env("OTTLA_SASL_PASSWORD", password).output().unwrap().status.code()
    };
    assert_eq!(stdout(&admin.run_with_input("users set carol", "a, \"b\" ü\r\n")), "set carol\n");
    assert_eq!(login("a, \"b\" ü"), Some(0));
    let second = file("second\n");
    admin.exits(0, &format!("users set carol --password-file {}", second.path().display()));
    assert_eq!((login("second"), login("a, \"b\" ü")), (Some(0), Some(4)));
    assert!(admin.command("users set carol --password-env P").env("P", "third").status().unwrap().success());
    assert_eq!(login("third"), Some(0));
    admin.exits(0, "users set carol --password fourth --mechanism scram-sha-256 --iterations 5000");
    let credential = |mechanism, count| json!({"user": "carol", "mechanism": mechanism, "iterations": count});
    let both = json!([credential("SCRAM-SHA-256", 5000), credential("SCRAM-SHA-512", 4096)]);
    assert_eq!(admin.json("users list carol"), both);

    admin.fails(2, "users set carol", "the password of carol is empty");
    admin.fails(2, "users set carol --password-env OTTLA_UNSET", "OTTLA_UNSET is not set");
    assert_eq!(admin.run_with_input("users set carol", "a\nb\n").status.code(), Some(2));
    admin.fails(2, "users delete carol", "pass --yes");
    assert_eq!(admin.exits(0, "users delete carol --yes"), "deleted carol\n");
    assert_eq!(login("third"), Some(4));
    admin.fails(1, "users delete carol --yes", "carol: no such SCRAM credential");
    admin.fails(1, "users list carol", "carol: no such SCRAM credential");
}

#[test]
fn failed_login_prints_one_line_that_names_the_cause() {
    let (broker, admin, _) = secured();
    let (_file, stranger) = anonymous(&broker);
    let wrong = "-X sasl.username=alice -X sasl.password=hunter2";
    for words in ["topics list", "produce t", "consume t", "perf produce t"] {
        stranger.fails(4, &format!("{words} {wrong}"), "invalid credentials");
    }
    let other = block_on(TestBroker::builder().tls().start());
    let ca = other.ca_file().unwrap();
    admin.fails(4, &format!("topics list -X ssl.truststore.location={}", ca.display()), "certificate");
    admin.fails(2, "topics list -X ssl.truststore.location=/missing.pem", "/missing.pem");
    admin.fails(3, "topics list -X security.protocol=PLAINTEXT", "security.protocol");

    let script = format!("kafka-configs --bootstrap-server {} --command-config", broker.bootstrap_servers());
    let alter = "--alter --user bob --add-config SCRAM-SHA-512=[password=hunter2]";
    let output =
        admin.command(&format!("{script} {} {alter}", broker.client_file("alice").display())).output();
    let error = stderr(&output.unwrap()).to_owned();
    assert!(error.contains("ClusterAuthorizationException") && !error.contains("hunter2"), "{error}");
}

#[test]
fn quotas_are_set_listed_and_deleted_for_each_kind_of_entity() {
    let broker = block_on(TestBroker::start());
    let admin = User(broker.client_file("admin"));
    let set = admin.exits(0, "quotas set --user alice --default-client-id producer_byte_rate=1e6");
    assert_eq!(set, "altered user=alice,client-id=<default>\n");
    admin.exits(0, "quotas set --user alice request_percentage=12.5 consumer_byte_rate=2048");
    admin.exits(0, "quotas set --ip 10.0.0.1 connection_creation_rate=5");
    assert_eq!(admin.json("quotas list").as_array().unwrap().len(), 4);
    assert_eq!(admin.json("quotas list --user alice").as_array().unwrap().len(), 3);
    assert_eq!(
        admin.json("quotas list --default-client-id"),
        json!([{"user": "alice", "client_id": "<default>", "ip": null, "quota": "producer_byte_rate", "value": 1000000}])
    );
    admin.fails(2, "quotas set producer_byte_rate=1", "name the entity");
    admin.fails(1, "quotas set --default-ip producer_byte_rate=1", "INVALID_REQUEST");
    admin.fails(1, "quotas delete --user alice producer_byte_rate --yes", "has no quota producer_byte_rate");
    admin.exits(0, "quotas delete --user alice --default-client-id --yes");
    admin.exits(0, "quotas delete --user alice consumer_byte_rate --yes");
    assert_eq!(admin.json("quotas list --user alice")[0]["value"], 12.5);
    assert_eq!(admin.json("quotas list").as_array().unwrap().len(), 2);
}

#[test]
fn tokens_are_named_by_id_and_show_their_hmac_only_on_request() {
    let (_broker, admin, alice) = secured();
    let token = admin.json("tokens create --owner alice --renewer bob --max-lifetime 2h")[0].clone();
    let fields =
        ["token_id", "owner", "requester", "renewers", "issue_time", "expiry_time", "max_time", "hmac"];
    assert_eq!(Vec::from_iter(token.as_object().unwrap().keys()), fields);
    assert_eq!((&token["owner"], &token["renewers"]), (&json!("User:alice"), &json!(["User:bob"])));
    assert_eq!(alice.json("tokens list --show-hmac"), json!([token]));
    assert_eq!(alice.json("tokens list")[0]["hmac"], Value::Null);
    let id = token["token_id"].as_str().unwrap();
    let renewed = alice.json(&format!("tokens renew {id} --period 30m"));
    assert!(renewed[0]["expiry_time"].as_str() < token["expiry_time"].as_str());
    assert_eq!(alice.exits(0, &format!("tokens expire {id} --yes")), format!("expired {id}\n"));
    alice.fails(1, &format!("tokens renew {id}"), "DELEGATION_TOKEN_NOT_FOUND");
    alice.fails(1, "tokens create --owner admin", "DELEGATION_TOKEN_AUTHORIZATION_FAILED");
}

#[test]
fn dev_node_keeps_its_certificate_and_takes_new_users_after_a_restart() {
    let home = Home::new();
    let directory = home.path().join("ottla-dev-security");
    let user = |name: &str| User(directory.join(format!("client{name}.properties")));
    let mut certificates = Vec::new();
    for (name, argument) in [("alice", "alice:\"hunter2\\ ü:"), ("bob", "bob")] {
        let mut node = home.dev(&["--port", "0", "--tls", "--authorizer", "--user", argument]);
        node.wait_for("client configs are in");
        user("").exits(0, &format!("topics create of-{name}"));
        user(&format!("-{name}")).fails(1, "topics create other", "TOPIC_AUTHORIZATION_FAILED");
        certificates.push(std::fs::read_to_string(directory.join("ca.pem")).unwrap());
        assert!(node.stop(Signal::TERM).success() && !node.log.contains("hunter2"), "{}", node.log);
        assert!(!node.log.contains("WARN"), "{}", node.log);
    }
    assert_eq!(certificates[0], certificates[1]);
    let mode = |name| std::fs::metadata(directory.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(["node.pem", "client.properties", "bob.password"].map(mode), [0o600; 3]);
    let mut node = home.dev(&["--port", "0", "--user", "../x"]);
    assert_eq!(node.end().code(), Some(2), "{}", node.log);
}

#[test]
fn format_adds_users_without_the_key_store_or_the_jaas_file() {
    let home = Home::new();
    let config = file(&format!(
        "process.roles=broker,controller\nnode.id=1\nlog.dirs={}\ncontroller.listener.names=CONTROLLER\n\
         listeners=SASL_SSL://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\ninter.broker.listener.name=SASL_SSL\n\
         controller.quorum.bootstrap.servers=127.0.0.1:9093\n\
         listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SSL\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
         sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\nssl.keystore.location=/missing.jks\n\
         ssl.keystore.password=x\n",
        home.data().display()
    ));
    let words = format!(
        "kafka-storage format -t 4L6g3nShT-eMCtK--X86sw -s -c {} --add-scram SCRAM-SHA-256=[name=alice,password=x] \
         --add-user carol --password y",
        config.path().display()
    );
    let output =
        command("", &words).env("KAFKA_OPTS", "-Djava.security.auth.login.config=/missing").output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    let dump = ottla([Path::new("dump"), Path::new("--records"), &home.data()]);
    assert_eq!((stdout(&dump).matches("carol").count(), stdout(&dump).matches("alice").count()), (2, 1));
}

#[test]
fn producer_that_may_only_write_keeps_the_default_size_limit() {
    let (_broker, admin, alice) = secured();
    admin.exits(0, "topics create t -p 1 --config max.message.bytes=3MB");
    admin.exits(0, "acls add alice --topic t --operation WRITE");
    let output = alice.run_with_input("produce t", &format!("a\n{}\nb\n", "x".repeat(2 << 20)));
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
    assert!(stderr(&output).contains("-X max.request.size="), "{}", stderr(&output));
    assert_eq!(admin.exits(0, "consume t -e"), "a\nb\n");
}
