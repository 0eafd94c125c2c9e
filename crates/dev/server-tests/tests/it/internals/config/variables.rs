use std::fs;

use ottla_model::Uuid;
use ottla_server::config::{ServerConfig, Variables, default_node_directory_id};
use ottla_server::internals::{MOUNTED_FILE, SECRET_FILES, SECRETS, unescape};

const BROKER: &[&str] = &[
    "KAFKA_NODE_ID=4",
    "KAFKA_PROCESS_ROLES=broker",
    "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS=1@c:9093",
];
const TLS: &[&str] = &[
    "KAFKA_ADVERTISED_LISTENERS=SSL://b:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=SSL:SSL,CONTROLLER:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME=SSL",
    "KAFKA_SSL_KEYSTORE_FILENAME=key.jks",
    "KAFKA_SSL_KEYSTORE_CREDENTIALS=store",
    "KAFKA_SSL_KEY_CREDENTIALS=key",
    "KAFKA_SSL_TRUSTSTORE_FILENAME=trust.jks",
];

/// The file system of a container.
struct Root(tempfile::TempDir);

impl Root {
    fn with(files: &[(&str, &str)]) -> Self {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Self(root)
    }

    fn variables(&self, lists: &[&[&str]]) -> Variables {
        let pairs = lists.concat().into_iter().map(|variable| variable.split_once('=').unwrap());
        Variables::new(pairs.map(|(name, value)| (name.into(), value.into())), self.0.path())
    }

    fn load(&self, lists: &[&[&str]]) -> (ServerConfig, Vec<String>) {
        self.variables(lists).load(None, &[]).unwrap()
    }

    fn error(&self, lists: &[&[&str]]) -> String {
        self.variables(lists).load(None, &[]).unwrap_err().to_string()
    }
}

fn value<'a>(config: &'a ServerConfig, name: &str) -> Option<&'a str> {
    config.static_broker.get(name).map(|value| &**value)
}

#[test]
fn underscores_become_dots_underscores_and_hyphens() {
    let others = ["KAFKA_A_B__C___D=1", "KAFKA_HEAP_OPTS=-Xmx1g", "KAFKA_BROKER_RACK=", "NUM_PARTITIONS=9"];
    let (config, warnings) = Root::with(&[]).load(&[BROKER, &others]);
    assert_eq!(warnings, ["KAFKA_A_B__C___D: a.b_c-d is not a known config and is ignored"]);
    assert_eq!((config.node_id.0, value(&config, "broker.rack")), (4, Some("")));
}

#[test]
fn value_has_the_escapes_of_a_file_and_keeps_its_line_breaks() {
    for (value, expected) in [
        (r" a\tb\\c\u00e9", "a\tb\\cé"),
        ("a \\\n   b \\\r\n c\n", "a b c"),
        ("a\n#b=c\\\\\r\nd\n\n", "a\n#b=c\\\r\nd"),
        ("=a", "=a"),
    ] {
        assert_eq!(unescape("V", value).unwrap(), expected);
    }
    assert!(unescape("V", r"\u1").unwrap_err().to_string().starts_with("V, line 1: "));
}

#[test]
fn variable_with_a_byte_order_mark_applies_unless_the_node_may_have_run_without_it() {
    let root = Root::with(&[]);
    let first = format!("\u{feff}{}", BROKER[0]);
    assert_eq!(root.load(&[&[&first], &BROKER[1..]]).0.static_broker, root.load(&[BROKER]).0.static_broker);
    let directory = "\u{feff}KAFKA_LOG_DIRS=/own";
    assert!(root.load(&[&[directory, "KAFKA_NUM_PARTITIONS=3"]]).0.log_dirs[0].ends_with("own"));
    for others in [BROKER, &[]] {
        let (config, warnings) = root.load(&[&[directory], others]);
        assert_eq!(config.log_dirs, root.load(&[others]).0.log_dirs);
        assert_eq!(warnings, ["KAFKA_LOG_DIRS is ignored, because its name starts with a byte order mark"]);
    }
}

#[test]
fn cluster_id_is_trimmed_and_may_be_blank() {
    let root = Root::with(&[]);
    assert_eq!(root.variables(&[&["CLUSTER_ID=abc \r"]]).cluster_id(), Some("abc"));
    assert_eq!(root.variables(&[&["CLUSTER_ID=\r"]]).cluster_id(), None);
}

#[test]
fn single_node_defaults_apply_unless_the_node_is_described() {
    let root = Root::with(&[(MOUNTED_FILE, "\n")]);
    let (config, _) = root.load(&[&["KAFKA_HTTP_LISTENER=:9404", "KAFKA_PORT=tcp://10.0.0.1:9092"]]);
    assert_eq!(config.advertised_listeners[0].to_string(), "PLAINTEXT://localhost:9092");
    assert_eq!((config.listeners[0].host.as_str(), config.quorum.voters.len()), ("", 1));
    assert_eq!(config.http.unwrap().address.port, 9404);
    let (config, _) = root.load(&[&["KAFKA_NUM_PARTITIONS=3"]]);
    assert_eq!((config.topic_defaults.num_partitions, config.offsets.topic_replication_factor), (3, 1));
    for variable in ["KAFKA_NODE_ID=1", "KAFKA_BROKER_ID=1", "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1"] {
        let error = root.error(&[&[variable]]);
        assert!(
            error.contains("process.roles is not set") && error.contains("KAFKA_PROCESS_ROLES"),
            "{error}"
        );
    }
}

#[test]
fn node_that_overrides_describe_gets_no_single_node_defaults_beside_a_variable() {
    let overrides = [
        "process.roles=broker",
        "node.id=4",
        "controller.listener.names=C",
        "controller.quorum.voters=1@c:1",
    ];
    let root = Root::with(&[]);
    let (config, _) =
        root.variables(&[&["KAFKA_NUM_PARTITIONS=3"]]).load(None, &overrides.map(String::from)).unwrap();
    assert_eq!(value(&config, "offsets.topic.replication.factor"), None);
}

#[test]
fn single_node_completes_the_listeners_that_variables_set() {
    let root = Root::with(&[]);
    for (variables, listeners, advertised) in [
        (
            &["KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://ssl-test:19"][..],
            "PLAINTEXT://0.0.0.0:19",
            "PLAINTEXT://ssl-test:19",
        ),
        (&["KAFKA_LISTENERS=\"PLAINTEXT://:19\" \r"], "PLAINTEXT://:19", "PLAINTEXT://localhost:19"),
        (
            &[
                "KAFKA_LISTENERS=IN://a:1",
                "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT",
                "KAFKA_INTER_BROKER_LISTENER_NAME=IN",
            ],
            "IN://a:1",
            "IN://a:1",
        ),
    ] {
        let (config, _) = root.load(&[variables]);
        assert_eq!(value(&config, "listeners").unwrap(), format!("{listeners},CONTROLLER://127.0.0.1:9093"));
        assert_eq!(value(&config, "advertised.listeners"), Some(advertised));
    }
}

#[test]
fn variable_of_security_never_starts_the_single_node() {
    let root = Root::with(&[]);
    for variable in [
        "KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=false",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=OUT:sasl_plaintext",
        "KAFKA_ADVERTISED_LISTENERS='SSL://a:1'",
        "KAFKA_SECURITY_INTER_BROKER_PROTOCOL=SSL",
        "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN",
        "KAFKA_DELEGATION_TOKEN_SECRET_KEY=k",
        "KAFKA_SECURITY_PROTOCOL=SASL_SSL",
        "KAFKA_OPTS=-Djava.security.auth.login.config=jaas.conf",
    ] {
        let error = root.error(&[&["KAFKA_NUM_PARTITIONS=3", variable]]);
        assert!(
            error.contains(variable.split('=').next().unwrap()) && error.contains("has no TLS"),
            "{error}"
        );
    }
    assert!(root.error(&[&["\u{feff}KAFKA_AUTHORIZER_CLASS_NAME=a"]]).contains("has no TLS"));
    root.load(&[&[
        "KAFKA_AUTHORIZER_CLASS_NAME=",
        "KAFKA_SSL_CLIENT_AUTH=none",
        "KAFKA_SSL_SERVICE_HOST=10.0.0.1",
    ]]);
}

#[test]
fn node_uses_an_empty_volume_unless_a_directory_is_set_or_in_use() {
    let directory = |files: &[(&str, &str)], variables: &[&str]| {
        Root::with(files).load(&[variables]).0.log_dirs.remove(0)
    };
    let emptied = ("var/lib/kafka/data/.ottla-checks", "");
    assert!(directory(&[emptied], &[]).ends_with("var/lib/kafka/data"));
    let interrupted =
        ("var/lib/kafka/data/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint", "");
    assert!(directory(&[interrupted], &[]).ends_with("var/lib/kafka/data"));
    assert!(directory(&[emptied], &["KAFKA_LOG_DIR=/own"]).ends_with("own"));
    assert!(directory(&[emptied], BROKER).ends_with("var/lib/kafka/data"));
    // The default directory exists only as a mount.
    for used in ["tmp/kafka-logs/meta.properties", "tmp/kafka-logs/.keep"] {
        assert!(directory(&[emptied, (used, "")], BROKER).ends_with("kafka-logs"), "{used}");
    }
    for other in ["var/lib/kafka/data/notes.txt", "tmp/kraft-combined-logs/meta.properties"] {
        assert!(directory(&[emptied, (other, "")], &[]).ends_with("kraft-combined-logs"), "{other}");
    }
}

#[test]
fn single_node_uses_a_formatted_volume_only_if_it_is_its_own() {
    let with = |node: i32, directory: Uuid| {
        let identity = format!("version=1\nnode.id={node}\ncluster.id=c\ndirectory.id={directory}\n");
        Root::with(&[
            ("var/lib/kafka/data/meta.properties", &identity),
            ("var/lib/kafka/data/__cluster_metadata-0/quorum-state", ""),
        ])
    };
    let other = Uuid::from_u128(7 << 64);
    let own = default_node_directory_id(other);
    for variables in [&[][..], &["KAFKA_LOG_DIRS=\r"]] {
        assert!(with(1, own).load(&[variables]).0.log_dirs[0].ends_with("var/lib/kafka/data"));
        assert!(with(1, other).error(&[variables]).contains("has the data of a node other than this one"));
        assert!(with(2, own).error(&[variables]).contains("has the data of a node with the id 2"));
    }
}

#[test]
fn unused_default_directory_gets_a_warning() {
    let root = Root::with(&[("var/lib/kafka/data/.keep", ""), ("tmp/kraft-combined-logs/.keep", "")]);
    let (_, warnings) = root.load(&[]);
    assert!(warnings[0].contains("data, not in /tmp/kraft-combined-logs"), "{warnings:?}");
}

#[test]
fn node_that_only_overrides_describe_does_not_take_the_empty_volume() {
    let root = Root::with(&[("var/lib/kafka/data/.keep", "")]);
    let (config, _) = root.variables(&[]).load(None, &["process.roles=broker,controller".into()]).unwrap();
    assert!(config.log_dirs[0].ends_with("kraft-combined-logs") && !config.is_container_default);
}

#[test]
fn config_of_topics_or_clients_is_named_as_such() {
    let (_, warnings) = Root::with(&[]).load(&[&["KAFKA_MAX_MESSAGE_BYTES=1", "KAFKA_MAX_REQUEST_SIZE=1"]]);
    assert!(warnings[0].contains("a config of topics; write message.max.bytes"), "{warnings:?}");
    assert!(warnings[1].ends_with("a config of producers"), "{warnings:?}");
}

#[test]
fn variables_override_the_mounted_file_and_overrides_the_variables() {
    let root = Root::with(&[(MOUNTED_FILE, "node.id=9\nbroker.rack=a\n"), ("other", "broker.rack=b\n")]);
    let variables = root.variables(&[BROKER]);
    let (config, _) = variables.load(None, &[]).unwrap();
    assert_eq!((config.node_id.0, config.rack.as_deref()), (4, Some("a")));
    let (config, _) = variables.load(Some(&root.0.path().join("other")), &["node.id=5".into()]).unwrap();
    assert_eq!((config.node_id.0, config.rack.as_deref()), (5, Some("b")));
}

#[test]
fn invalid_value_is_reported_with_its_variable() {
    let error = Root::with(&[]).error(&[BROKER, &["KAFKA_NUM_PARTITIONS=0"]]);
    assert!(error.starts_with("KAFKA_NUM_PARTITIONS: num.partitions=0: "), "{error}");
}

#[test]
fn advertised_listeners_are_bound_on_all_addresses_unless_listeners_are_set() {
    let root = Root::with(&[]);
    for (listeners, expected) in [
        ("KAFKA_LISTENERS=", "PLAINTEXT://0.0.0.0:19"),
        ("KAFKA_LISTENERS=PLAINTEXT://a:1", "PLAINTEXT://a:1"),
    ] {
        let (config, _) =
            root.load(&[BROKER, &["KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://[::1]:19", listeners]]);
        assert_eq!(value(&config, "listeners"), Some(expected));
    }
}

#[test]
fn controller_rejects_advertised_listeners_unless_they_are_empty() {
    let root = Root::with(&[]);
    let controller =
        ["KAFKA_NODE_ID=1", "KAFKA_PROCESS_ROLES=controller", "KAFKA_LISTENERS=CONTROLLER://:9093"];
    root.load(&[BROKER, &controller, &["KAFKA_ADVERTISED_LISTENERS="]]);
    let error = root.error(&[BROKER, &controller, &["KAFKA_ADVERTISED_LISTENERS=CONTROLLER://c:9093"]]);
    assert_eq!(error, "KAFKA_ADVERTISED_LISTENERS is not supported on a KRaft controller.");
}

#[test]
fn stores_and_passwords_come_from_the_secrets_directory() {
    let root = Root::with(&[("etc/kafka/secrets/store", "one\n"), ("etc/kafka/secrets/key", "two")]);
    let path = |name| format!("{}/{SECRETS}/{name}", root.0.path().display());
    let (config, warnings) = root.load(&[BROKER, TLS]);
    let set = SECRET_FILES.map(|(_, name)| value(&config, name));
    assert_eq!(set, [Some(path("key.jks").as_str()), Some("one"), Some("two"), None, None]);
    assert!(warnings[0].starts_with("KAFKA_SSL_TRUSTSTORE_FILENAME is ignored"), "{warnings:?}");
    let (config, _) = root.load(&[BROKER, TLS, &["KAFKA_SSL_CLIENT_AUTH=required"]]);
    assert_eq!(value(&config, "ssl.truststore.location"), Some(path("trust.jks").as_str()));
    let error = root.error(&[BROKER, TLS, &["KAFKA_SSL_KEY_CREDENTIALS=hunter2"]]);
    assert!(
        error.starts_with("KAFKA_SSL_KEY_CREDENTIALS: cannot read") && !error.contains("hunter2"),
        "{error}"
    );
}

#[test]
fn trust_store_file_is_used_if_only_a_listener_asks_for_certificates() {
    let root = Root::with(&[("etc/kafka/secrets/store", "one"), ("etc/kafka/secrets/key", "two")]);
    let (config, _) = root.load(&[BROKER, TLS, &["KAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH=required"]]);
    assert!(value(&config, "ssl.truststore.location").unwrap().ends_with("trust.jks"));
}

#[test]
fn quotes_around_a_value_are_dropped_except_from_a_password() {
    let quoted = [
        "KAFKA_NODE_ID='5'",
        "KAFKA_ADVERTISED_LISTENERS=\"PLAINTEXT://a:1\"\r",
        "KAFKA_SSL_KEY_PASSWORD='p'",
    ];
    let (config, warnings) = Root::with(&[]).load(&[BROKER, &quoted]);
    assert_eq!(
        (config.node_id.0, config.listeners[0].port, value(&config, "ssl.key.password")),
        (5, 1, Some("'p'"))
    );
    assert_eq!(warnings, ["KAFKA_SSL_KEY_PASSWORD: the quotes around the value are part of the secret"]);
}

#[test]
fn variables_of_other_images_are_applied_or_stop_the_start() {
    let root = Root::with(&[]);
    let secured = [
        "KAFKA_LISTENERS=PLAINTEXT://:1,A_B://:2",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,A_B:SSL",
    ];
    let secured = &[BROKER, &secured].concat()[..];
    for (base, variable, expected) in [
        (&[][..], "KAFKA_CFG_NODE_ID=0", "write KAFKA_NODE_ID"),
        (&["KAFKA_BROKER_ID=1"], "KAFKA_CFG_PROCESS_ROLES=broker", "write KAFKA_PROCESS_ROLES"),
        (&[], "KAFKA_ZOOKEEPER_CONNECT=z:2181", "ZooKeeper mode"),
        (&[], "KAFKA_SSL_KEYSTORE_FILENAME=key.jks", "the default node has no TLS"),
        (&[], "KAFKA_CLIENT_USERS=app", "no listener uses SASL"),
        (BROKER, "KAFKA_CFG_LOG_DIRS=/data", "write KAFKA_LOG_DIRS"),
        (secured, "KAFKA_CFG_LISTENERS=A_B://:2", "write KAFKA_LISTENERS"),
        (secured, "KAFKA_TLS_A_B_CLIENT_AUTH=required", "write KAFKA_LISTENER_NAME_A__B_SSL_CLIENT_AUTH"),
    ] {
        let error = root.error(&[base, &[variable]]);
        assert!(error.contains(variable.split('=').next().unwrap()) && error.contains(expected), "{error}");
    }
    let (config, _) = root.load(&[secured, &["KAFKA_CFG_LISTENER_NAME_A_B_SSL_CLIENT_AUTH=required"]]);
    assert_eq!(value(&config, "listener.name.a_b.ssl.client.auth"), Some("required"));
    root.load(&[&["KAFKA_TLS_SERVICE_HOST=10.0.0.1", "KAFKA_TLS_PORT_9093_TCP=tcp", "KAFKA_JMX_PORT=1"]]);
}

#[test]
fn formatted_volume_is_used_if_no_directory_is_set_or_in_use() {
    let volume = ("var/lib/kafka/data/meta.properties", "");
    let root = Root::with(&[volume]);
    assert!(root.load(&[BROKER]).0.log_dirs[0].ends_with("var/lib/kafka/data"));
    assert!(root.load(&[BROKER, &["KAFKA_LOG_DIR=/own"]]).0.log_dirs[0].ends_with("own"));
    assert!(root.error(&[]).contains("var/lib/kafka/data has the data of a node"));
    let (config, warnings) = Root::with(&[volume, ("tmp/kafka-logs/meta.properties", "")]).load(&[BROKER]);
    assert!(config.log_dirs[0].ends_with("kafka-logs") && warnings[0].contains("var/lib/kafka/data"));
}

#[test]
fn only_known_configs_with_another_value_are_unapplied() {
    let variables =
        ["KAFKA_NODE_ID=1", "KAFKA_LOG_DIRS=/a", "KAFKA_BROKER_RACK=a", "KAFKA_HOME=/b", "KAFKA_OPTS=c"];
    let (config, _) = ottla_server::config::load(None, &[]).unwrap();
    assert_eq!(
        Root::with(&[]).variables(&[&variables]).unapplied(&config),
        ["KAFKA_BROKER_RACK", "KAFKA_LOG_DIRS"]
    );
}
