//! The choice of JAAS configuration, and the errors for configs that cannot be honoured.

use std::fs;

use ottla_login::{CLIENT_CONFIGS, ClientLogin, Origin, SECRET_CONFIGS, SystemProperties};
use tempfile::TempDir;

use crate::exchange::{OAUTH, PLAIN, SCRAM, assert_error, client, log_in, lookup, server};

/// Writes a JAAS file, and returns the `KAFKA_OPTS` that name it.
fn jaas_file(directory: &TempDir, contents: impl AsRef<[u8]>) -> String {
    let path = directory.path().join("jaas.conf");
    fs::write(&path, contents).unwrap();
    format!("-Djava.security.auth.login.config={}", path.display())
}

fn plain_user(name: &str) -> ClientLogin {
    client(&format!("sasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} username={name} password=p;"), "")
        .unwrap()
}

#[tokio::test]
async fn server_takes_the_first_of_prefixed_config_listener_section_and_kafka_server() {
    let directory = TempDir::new().unwrap();
    let general = format!("KafkaServer {{ {PLAIN} user_general=p; }};");
    let both = format!("{general} external.KafkaServer {{ {PLAIN} user_section=p; }};");
    let unprefixed = format!("sasl.enabled.mechanisms=PLAIN\nsasl.jaas.config={PLAIN} user_unprefixed=p;");
    let prefixed = format!("{unprefixed}\nplain.sasl.jaas.config={PLAIN} user_prefixed=p;");
    for (configs, file, expected) in
        [(&prefixed, &both, "prefixed"), (&unprefixed, &both, "section"), (&unprefixed, &general, "general")]
    {
        let listener = server(configs, &jaas_file(&directory, file)).unwrap();
        for name in ["prefixed", "unprefixed", "section", "general"] {
            assert_eq!(
                log_in(&plain_user(name), &listener).await.is_ok(),
                name == expected,
                "{expected} {name}"
            );
        }
    }
    let expected =
        "listener.name.external.plain.sasl.jaas.config: not set, and a node ignores sasl.jaas.config";
    assert_error(server(&unprefixed, ""), expected);
}

#[tokio::test]
async fn one_file_serves_the_listener_the_node_and_a_client_in_any_encoding() {
    let text = format!(
        "KafkaServer {{\n  {PLAIN}\n  username=\"node\" password=\"${{secret}}\"\n  user_node=\"s\" user_jörg=\"ß\";\n\
         {SCRAM};\n}};\nKafkaClient {{ {PLAIN} username=\"jörg\" password=\"ß\"; }};\n\
         Client {{ org.apache.zookeeper.server.auth.DigestLoginModule required; }};\n"
    );
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for contents in [text.as_bytes(), windows.as_bytes(), &utf16] {
        let directory = TempDir::new().unwrap();
        let options = jaas_file(&directory, contents) + " -Dsecret=s";
        let listener = server("sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256", &options).unwrap();
        let node = ClientLogin::for_node(
            "EXTERNAL",
            "PLAIN",
            &lookup(""),
            &SystemProperties::parse(&options),
            Origin::Operator,
        );
        assert_eq!(log_in(&node.unwrap(), &listener).await.unwrap(), "node");
        assert_eq!(
            log_in(&client("sasl.mechanism=PLAIN", &options).unwrap(), &listener).await.unwrap(),
            "jörg"
        );
        let own = client("sasl.mechanism=PLAIN\nsasl.username=node\nsasl.password=s", &options).unwrap();
        assert_eq!(log_in(&own, &listener).await.unwrap(), "node");
    }
}

#[tokio::test]
async fn listener_section_in_upper_case_replaces_kafka_server() {
    let directory = TempDir::new().unwrap();
    let file =
        format!("KafkaServer {{ {PLAIN} user_general=p; }}; EXTERNAL.KafkaServer {{ {PLAIN} user_own=p; }};");
    let listener = server("sasl.enabled.mechanisms=PLAIN", &jaas_file(&directory, file)).unwrap();
    assert!(log_in(&plain_user("own"), &listener).await.is_ok());
    assert!(log_in(&plain_user("general"), &listener).await.is_err());
}

#[test]
fn protection_that_a_listener_would_not_apply_is_an_error() {
    let unsigned = format!("sasl.enabled.mechanisms=OAUTHBEARER\noauthbearer.sasl.jaas.config={OAUTH};");
    assert_error(
        server(&unsigned, "-Djdk.sasl.disabledMechanisms=PLAIN,OAUTHBEARER"),
        "disables OAUTHBEARER",
    );
    let with_keys = format!("{unsigned}\nsasl.oauthbearer.jwks.endpoint.url=file:/keys");
    assert_error(
        server(&with_keys, ""),
        "set listener.name.external.oauthbearer.sasl.server.callback.handler.class=",
    );
}

#[test]
fn unusable_jaas_file_is_named_with_the_cause() {
    let directory = TempDir::new().unwrap();
    let start = |contents: &str| server("sasl.enabled.mechanisms=PLAIN", &jaas_file(&directory, contents));
    assert_error(
        start(&format!("KafkaServer {{\n{PLAIN}\nuser_a=\"hunter2\"\n}};")),
        "jaas.conf: line 4, column 1",
    );
    assert_error(start("KafkaClient { A required; };"), "no section external.KafkaServer or KafkaServer");
    assert_error(start("KafkaServer { com.example.Ldap required; };"), "login module \"com.example.Ldap\"");
    let missing = format!("-Djava.security.auth.login.config=={}/missing", directory.path().display());
    assert_error(server("sasl.enabled.mechanisms=PLAIN", &missing), "/missing: cannot read it");
}

#[test]
fn server_config_that_cannot_be_honoured_is_named() {
    let plain = format!("sasl.enabled.mechanisms=PLAIN\nplain.sasl.jaas.config={PLAIN} user_a=hunter2;");
    for (more, expected) in [
        ("sasl.enabled.mechanisms=", "at least one mechanism"),
        ("sasl.enabled.mechanisms=PLAIN,DIGEST-MD5", "unknown SASL mechanism \"DIGEST-MD5\""),
        ("plain.sasl.jaas.config=A required user_a=hunter2", "plain.sasl.jaas.config: line 1, column 26"),
        ("plain.sasl.server.callback.handler.class=com.example.Ldap", "the Java class com.example.Ldap"),
        ("plain.sasl.login.class=com.example.Login", "external.plain.sasl.login.class: Ottla cannot run"),
        ("sasl.client.callback.handler.class=com.example.Vault", "the Java class com.example.Vault"),
    ] {
        assert_error(server(&format!("{plain}\n{more}"), ""), expected);
    }
    assert_error(server(&plain, "-Dorg.apache.kafka.allowed.login.modules=other"), "is not allowed");
    let standard = "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler";
    server(&format!("{plain}\nplain.sasl.server.callback.handler.class={standard}"), "").unwrap();
}

#[test]
fn client_config_that_cannot_be_honoured_is_named() {
    for (configs, expected) in [
        ("sasl.mechanism=PLAIN", "sasl.jaas.config: not set, and neither are sasl.username"),
        ("sasl.mechanism=PLAIN\nsasl.password=hunter2", "sasl.username: the mechanism PLAIN needs a value"),
        ("sasl.mechanism=PLAIN\nsasl.mechanisms=SCRAM-SHA-256", "differs from sasl.mechanism"),
        (&format!("sasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} password=hunter2;"), "the option username"),
        (&format!("sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={PLAIN};"), "needs the module"),
        (
            &format!("sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={OAUTH} clientSecret=hunter2;"),
            "LoginCallbackHandler",
        ),
        (
            "sasl.mechanism=OAUTHBEARER\nsasl.login.callback.handler.class=io.strimzi.Handler",
            "io.strimzi.Handler",
        ),
    ] {
        assert_error(client(configs, ""), expected);
    }
}

#[cfg(not(feature = "gssapi"))]
#[test]
fn gssapi_is_the_default_and_its_error_names_the_cargo_feature() {
    assert_error(server("", ""), "sasl.enabled.mechanisms: GSSAPI");
    assert_error(server("sasl.enabled.mechanisms=GSSAPI", ""), "the cargo feature `gssapi`");
    assert_error(client("", ""), "the cargo feature `gssapi`");
}

#[test]
fn client_looks_up_only_listed_configs() {
    assert!(SECRET_CONFIGS.iter().all(|name| CLIENT_CONFIGS.contains(name)));
    for configs in [
        "sasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=b",
        "sasl.mechanism=OAUTHBEARER\nenable.sasl.oauthbearer.unsecure.jwt=true\nsasl.oauthbearer.config=principal=a",
        "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=a
         sasl.oauthbearer.client.secret=b\nsasl.oauthbearer.token.endpoint.url=http://127.0.0.1/token",
    ] {
        let lookup = lookup(configs);
        let checked = |name: &str| {
            assert!(CLIENT_CONFIGS.contains(&name), "{name}");
            lookup(name)
        };
        ClientLogin::for_client(&checked, &SystemProperties::default(), None).unwrap();
    }
}
