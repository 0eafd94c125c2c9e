//! What a node reads and checks before it starts.

use ottla_commit_log::RealDisk;
use ottla_metadata::configs::BrokerTarget;
use ottla_server::config::{self, ServerConfig};
use ottla_server::node::{RunningNode, StartError};

use super::*;

/// Loads the built-in properties with the listener SECURE and the lines of `extra`. Returns the warnings too.
fn load(protocol: &str, extra: &str) -> Result<(ServerConfig, Vec<String>), String> {
    let overrides: Vec<String> = (listeners(protocol) + extra).lines().map(str::to_owned).collect();
    config::load(None, &overrides).map_err(|error| error.to_string())
}

/// Returns the problems that stop the start. Checks that the node creates nothing, and that formatting works.
async fn problems(kafka_opts: &str, protocol: &str, extra: &str) -> Vec<String> {
    let dir = TempDir::new().unwrap();
    let (config, _) = load(protocol, &format!("{extra}log.dirs={}\n", dir.path().display())).unwrap();
    let environment =
        Environment { system_properties: SystemProperties::parse(kafka_opts), ..Default::default() };
    let Err(StartError::Config(error)) = RunningNode::start_in(environment, config.clone()).await else {
        panic!("no config error for {extra}");
    };
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    assert!(storage::format_if_new(&RealDisk, &config).unwrap());
    assert!(!error.to_string().contains("-secret"), "{error}");
    error.problems
}

#[tokio::test]
async fn each_cause_is_reported_once_before_anything_is_written() {
    let extra = format!(
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SSL,SECURE:SSL\n\
         ssl.keystore.location={}/../../engines/tls/testdata/server.jks\nssl.keystore.password=guessed-secret\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
         listener.name.plaintext.plain.sasl.jaas.config={PLAIN_MODULE} user_alice=\"alice-secret\"\n",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut problems = problems("", "SSL", &extra).await;
    problems.sort();
    let [jaas, store] = &problems[..] else { panic!("{problems:?}") };
    assert!(jaas.starts_with("listener PLAINTEXT: ") && jaas.contains("sasl.jaas.config"), "{jaas}");
    assert!(store.starts_with("listeners CONTROLLER, SECURE: ") && store.contains("password"), "{store}");
}

#[tokio::test]
async fn jaas_entry_is_the_first_of_listener_config_listener_section_and_server_section() {
    let dir = TempDir::new().unwrap();
    let entry = |user: &str| format!(r#"{PLAIN_MODULE} user_{user}="{user}-secret";"#);
    let server = format!("KafkaServer {{ {} }};\n", entry("server"));
    let both = format!("{server}secure.KafkaServer {{ {} }};\n", entry("section"));
    let unprefixed =
        format!("sasl.enabled.mechanisms=PLAIN\nlistener.name.secure.sasl.jaas.config={}\n", entry("no"));
    let prefixed = format!("{unprefixed}listener.name.secure.plain.sasl.jaas.config={}\n", entry("config"));
    let path = dir.path().join("jaas.conf");
    let kafka_opts = format!("-Xmx1g -Djava.security.auth.login.config={}", path.display());
    for (file, extra, expected) in
        [(&both, &prefixed, "config"), (&both, &unprefixed, "section"), (&server, &unprefixed, "server")]
    {
        fs::write(&path, file).unwrap();
        let extra = format!("{extra}connection.failed.authentication.delay.ms=0\n");
        let secured = Secured::start_with(&kafka_opts, "SASL_PLAINTEXT", &extra).await;
        for user in ["config", "section", "server", "no"] {
            let code = log_in(&mut secured.client().await, user).await.error_code;
            assert_eq!(code, if user == expected { 0 } else { 58 }, "{user} with {expected}");
        }
        secured.node.running.stop().await;
    }
    assert!(load("SASL_PLAINTEXT", &unprefixed).unwrap().1[0].contains("sasl.jaas.config is ignored"));
    assert!(
        problems("", "SASL_PLAINTEXT", &unprefixed).await[0]
            .contains("without the listener and mechanism prefix")
    );
}

#[tokio::test]
async fn token_validator_never_falls_back_to_unsigned_tokens() {
    let dir = TempDir::new().unwrap();
    let url = format!("file://{}", dir.path().join("jwks.json").display());
    let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}");
    let with_handler = |class: &str| {
        format!(
            "sasl.enabled.mechanisms=OAUTHBEARER\nlistener.name.secure.oauthbearer.sasl.jaas.config={OAUTH_MODULE};\n\
             listener.name.secure.oauthbearer.sasl.server.callback.handler.class={class}\n\
             listener.name.secure.oauthbearer.sasl.oauthbearer.jwks.endpoint.url={url}\n\
             sasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.expected.issuer=i\n"
        )
    };
    let standard =
        with_handler("org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler");
    assert_eq!(load("SASL_PLAINTEXT", &standard).unwrap().1, [""; 0]);
    assert!(problems(&allowed, "SASL_PLAINTEXT", &standard).await[0].contains("jwks.json"));
    // The public key of RFC 7515, appendix A.3.
    let keys = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"k","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;
    fs::write(dir.path().join("jwks.json"), keys).unwrap();
    assert!(problems("", "SASL_PLAINTEXT", &standard).await[0].contains("allowed.urls"));
    assert!(
        problems(&allowed, "SASL_PLAINTEXT", &with_handler("x.Validator")).await[0].contains("x.Validator")
    );

    let secured = Secured::start_with(&allowed, "SASL_PLAINTEXT", &standard).await;
    let mut client = secured.client().await;
    assert_eq!(handshake(&mut client, "OAUTHBEARER").await, 0);
    let challenge = authenticate(&mut client, &super::sessions::unsigned_token(clock::now() + 600_000)).await;
    assert!(String::from_utf8_lossy(&challenge.auth_bytes).contains("invalid_token"), "{challenge:?}");
    assert_eq!(authenticate(&mut client, "\x01").await.error_code, 58);
    secured.node.running.stop().await;
}

#[test]
fn rules_between_security_configs_stop_the_start() {
    let broker = "process.roles=broker\nlisteners=PLAINTEXT://:0,SECURE://:0\n\
                  listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECURE:SSL\n";
    for (extra, expected) in [
        (
            "inter.broker.listener.name=SECURE\nsasl.enabled.mechanisms=PLAIN",
            "GSSAPI must be in sasl.enabled.mechanisms",
        ),
        ("connections.max.idle.ms=100", "must be less than connections.max.idle.ms"),
        (
            "listener.name.secure.principal.builder.class=x.Builder",
            "x.Builder: Java classes cannot be loaded",
        ),
        ("listener.name.secure.plain.connections.max.reauth.ms=soon", "Not a number"),
        (broker, "no security protocol is defined for listener CONTROLLER"),
    ] {
        let error = load("SASL_SSL", extra).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(
        load("SASL_SSL", "ssl.client.auth=required").unwrap().1[0]
            .contains("set listener.name.secure.ssl.client.auth")
    );
}

#[test]
fn secrets_stay_out_of_messages_and_their_providers_must_resolve_on_a_secured_node() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("word"), "provided-secret").unwrap();
    let with = |name: &str, file: &str| {
        format!(
            "config.providers=dir\n{name}=${{dir:{}:{file}}}\n\
             config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n",
            dir.path().display()
        )
    };
    for name in ["ssl.client.auth", "num.partitions", "principal.builder.class"] {
        let error = load("SSL", &with(name, "word")).unwrap_err();
        assert!(error.contains(":word}") && !error.contains("provided-secret"), "{error}");
    }
    assert!(
        !format!("{:?}", load("SSL", &with("ssl.key.password", "word")).unwrap()).contains("provided-secret")
    );
    assert!(load("SSL", &with("ssl.key.password", "missing")).unwrap_err().contains("ssl.key.password: "));
    assert!(load("PLAINTEXT", &with("ssl.key.password", "missing")).unwrap().1[0].contains("has no effect"));
    let warnings = load("SSL", "ssl.key.password=zÃ¼rich-secret").unwrap().1;
    assert!(warnings[0].contains("ISO 8859-1") && !warnings[0].contains("rich"), "{warnings:?}");
    assert!(!load("SSL", "ssl.key.password:typed-secret").unwrap_err().contains("typed-secret"));
}

#[tokio::test]
async fn request_for_ocsp_stops_a_node_with_tls() {
    let problems = problems("-Docsp.enable=true", "SSL", "").await;
    assert!(problems[0].starts_with("listener SECURE: KAFKA_OPTS: ocsp.enable: "), "{problems:?}");
}

#[tokio::test]
async fn error_quotes_nothing_from_a_jaas_entry_that_uses_a_provider() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("word"), "provided-secret").unwrap();
    let reference = format!("\"${{dir:{}:word}}\"", dir.path().display());
    let allowed = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=https://127.0.0.1:1";
    let shared = "config.providers=dir\nsasl.enabled.mechanisms=OAUTHBEARER\n\
        config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
        sasl.oauthbearer.jwks.endpoint.url=https://127.0.0.1:1\n\
        sasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.expected.issuer=i\n\
        listener.name.secure.oauthbearer.sasl.server.callback.handler.class=\
        org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler\n";
    let name = "listener.name.secure.oauthbearer.sasl.jaas.config";
    for entry in
        [format!("{reference} required;"), format!("{OAUTH_MODULE} ssl.truststore.location={reference};")]
    {
        let in_file = problems(allowed, "SASL_PLAINTEXT", &format!("{shared}{name}={entry}\n")).await;
        assert!(in_file[0].contains("the details are hidden"), "{in_file:?}");

        let before = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
        let (config, _) = load("SASL_PLAINTEXT", &format!("{shared}listeners={before}")).unwrap();
        let added = [("listeners", format!("{before},SECURE://127.0.0.1:0")), (name, entry)];
        let added = added
            .into_iter()
            .map(|(name, value)| (Arc::<str>::from(name), Arc::<str>::from(value)))
            .collect();
        let layers = config.layers();
        let security = ottla_server::security::Security::new(
            &Arc::new(config),
            SystemProperties::parse(allowed),
            &Environment::default().network,
        );
        assert_eq!(
            security.check_change(&layers, BrokerTarget::ThisBroker, &added, &[]),
            Err(in_file[0].clone())
        );
    }
}
