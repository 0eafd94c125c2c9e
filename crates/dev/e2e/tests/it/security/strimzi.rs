//! Apache Kafka with Strimzi's OAuth classes, and Ottla, in one cluster and from the same files.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::cluster::{Cluster, eventually_within};
use ottla_e2e::node::Implementation::{Apache, Ottla};
use ottla_e2e::node::Node;
use ottla_e2e::node::Roles::{Broker, Combined};
use ottla_e2e::security::identity_provider::{ISSUER, IdentityProvider, MODULE, SUBJECT};
use ottla_e2e::security::{Protocol, Security, configs, listener_properties, password_of};
use serde_json::{Value, json};

use super::requests::{connect_with_token, create_token};
use super::site::{add_plugins, administer, fails, shape};
use super::{TIMEOUT, TOKEN_KEY};

const PACKAGE: &str = "io.strimzi.kafka.oauth";
const REJECTED: &str = "rejected";

/// The listeners with their options, in which `{keys}` and `{issuer}` are the usual ones.
const LISTENERS: [(&str, &str); 9] = [
    ("DEFAULTS", "{keys} {issuer}"),
    (
        "LAX",
        r#"{keys} oauth.check.issuer="false" oauth.check.access.token.type="no" oauth.groups.claim="$.groups""#,
    ),
    ("AUDIENCE", r#"{keys} {issuer} oauth.check.issuer="false" oauth.check.audience="true""#),
    (
        "USER",
        r#"{keys} {issuer} oauth.username.claim="a.b" oauth.username.prefix="u-" oauth.fallback.username.claim="['c'].['d']" oauth.fallback.username.prefix="f-""#,
    ),
    ("PREFIX", r#"{keys} {issuer} oauth.username.prefix="u-""#),
    ("CHECK", r#"{keys} {issuer} oauth.custom.claim.check="@.org.id == '7' && '8' in @.org.all-roles""#),
    ("UNMARKED", r#"oauth.jwks.endpoint.uri="{url}-without-use" {issuer}"#),
    ("ANYUSE", r#"oauth.jwks.endpoint.uri="{url}-without-use" {issuer} oauth.jwks.ignore.key.use="true""#),
    ("DOWN", r#"oauth.jwks.endpoint.uri="{url}-missing" {issuer} oauth.fail.fast="false""#),
];

/// Returns a listener, the changes to a valid token's claims, and the resulting user.
fn cases(now: u64) -> Vec<(&'static str, Value, &'static str)> {
    vec![
        ("DEFAULTS", json!({"iat": null, "aud": null, "scope": ["", ""]}), SUBJECT),
        ("DEFAULTS", json!({"nbf": now + 900, "iat": now + 900}), SUBJECT),
        ("DEFAULTS", json!({"exp": now - 1}), REJECTED),
        ("DEFAULTS", json!({"exp": null}), REJECTED),
        ("DEFAULTS", json!({"iss": format!("{ISSUER}/")}), REJECTED),
        ("DEFAULTS", json!({"iss": null}), REJECTED),
        ("DEFAULTS", json!({"typ": null}), REJECTED),
        ("DEFAULTS", json!({"typ": null, "token_type": "Bearer"}), SUBJECT),
        ("DEFAULTS", json!({"typ": "bearer", "token_type": "Bearer"}), REJECTED),
        ("DEFAULTS", json!({"sub": null}), REJECTED),
        ("DEFAULTS", json!({"sub": " ann "}), " ann "),
        ("LAX", json!({"iss": "other", "typ": "ID", "groups": ["a"]}), SUBJECT),
        ("AUDIENCE", json!({}), SUBJECT),
        ("AUDIENCE", json!({"aud": "other kafka"}), SUBJECT),
        ("AUDIENCE", json!({"aud": ["other kafka"]}), REJECTED),
        ("AUDIENCE", json!({"aud": null}), REJECTED),
        ("AUDIENCE", json!({"iss": "other"}), REJECTED),
        ("USER", json!({"a.b": "ann", "c": {"d": "app"}}), "u-ann"),
        ("USER", json!({"a.b": 42}), "u-42"),
        ("USER", json!({"a.b": "", "c": {"d": " app "}}), "f-app"),
        ("USER", json!({"a.b": ["ann"], "c": {"d": "app"}}), "f-app"),
        ("USER", json!({"a": {"b": "ann"}}), REJECTED),
        ("PREFIX", json!({}), REJECTED),
        ("CHECK", json!({"org": {"id": "7", "all-roles": ["x", "8"]}}), SUBJECT),
        ("CHECK", json!({"org": {"id": 7, "all-roles": ["8"]}}), SUBJECT),
        ("CHECK", json!({"org": {"id": "7", "all-roles": [8]}}), SUBJECT),
        ("CHECK", json!({"org": {"id": ["7"], "all-roles": ["8"]}}), REJECTED),
        ("CHECK", json!({"org": {"id": "7", "all-roles": "8"}}), REJECTED),
        ("CHECK", json!({"org": {"id": "7", "all-roles": ["88"]}}), REJECTED),
        ("CHECK", json!({}), REJECTED),
        ("UNMARKED", json!({}), REJECTED),
        ("ANYUSE", json!({}), SUBJECT),
        ("DOWN", json!({}), REJECTED),
    ]
}

pub fn run() -> Result<()> {
    let provider = IdentityProvider::start()?;
    let mut cluster = formatted(&provider)?;
    for (round, [controller, broker]) in [[Ottla, Apache], [Apache, Ottla]].into_iter().enumerate() {
        cluster.launch_as(&[1], controller)?;
        cluster.launch_as(&[2], broker)?;
        let node = cluster.node(2);
        cluster.explained(
            check_verdicts(node, &provider).and_then(|()| check_cluster(node, &provider, round)),
        )?;
        if broker == Ottla {
            check_dynamic_entry(node, &provider)?;
        }
        for id in [2, 1] {
            cluster.node_mut(id).stop()?;
        }
        // The encoded header of every JWT starts with these letters.
        let log = cluster.node(if controller == Ottla { 1 } else { 2 }).logged();
        ensure!(!log.contains("eyJ") && !log.contains(&password_of("kafka")), "Ottla has logged a secret");
    }
    Ok(())
}

fn formatted(provider: &IdentityProvider) -> Result<Cluster> {
    let mut extra = format!(
        "principal.builder.class={PACKAGE}.server.OAuthKafkaPrincipalBuilder\ndelegation.token.secret.key={TOKEN_KEY}\n\
         sasl.mechanism.inter.broker.protocol=OAUTHBEARER\nsuper.users=User:admin;User:{SUBJECT}\nnum.network.threads=1\n"
    );
    for (name, options) in LISTENERS.into_iter().chain([("INTERNAL", "{keys} {issuer}")]) {
        let options = options
            .replace("{keys}", r#"oauth.jwks.endpoint.uri="{url}""#)
            .replace("{issuer}", &format!(r#"oauth.valid.issuer.uri="{ISSUER}""#))
            .replace("{url}", &provider.jwks_url());
        let login = r#"unsecuredLoginStringClaim_sub="unused" oauth.client.id="overridden""#;
        let own = configs([
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            (
                "oauthbearer.sasl.jaas.config",
                &format!(r#"{MODULE} required {login} oauth.config.id="{name}" {options};"#),
            ),
            (
                "oauthbearer.sasl.server.callback.handler.class",
                &format!("{PACKAGE}.server.JaasServerOauthValidatorCallbackHandler"),
            ),
        ]);
        extra += &listener_properties(name, &own);
    }
    extra += &format!(
        "listener.name.internal.oauthbearer.sasl.login.callback.handler.class={PACKAGE}.client.JaasClientOauthLoginCallbackHandler"
    );
    let listeners = LISTENERS.map(|(name, _)| (name, Protocol::SaslPlaintext)).into();
    let security = Security { listeners, ..Security::new(Protocol::SaslPlaintext)? };
    let mut cluster = Cluster::formatted(&shape(&[Combined, Broker], Some(security), &extra))?;

    let pom = artifacts::crate_dir().join("clients/security/pom.xml");
    let jars = artifacts::made("strimzi-oauth", &[&pom], |dir| {
        let arguments = [
            "-q",
            "-B",
            "dependency:copy-dependencies",
            &format!("-DoutputDirectory={}", dir.display()),
            "-f",
        ];
        artifacts::run(Command::new("mvn").args(arguments).arg(&pom))
    })?;
    for id in [1, 2] {
        let node = cluster.node_mut(id);
        add_plugins(node, &jars)?;
        node.launcher.kafka_opts.push(format!("-Doauth.token.endpoint.uri={}", provider.token_url()));
        let variables = [
            ("OAUTH_CLIENT_ID", "kafka"),
            ("oauth.client.secret", &password_of("kafka")),
            ("OTTLA_LOG", "debug"),
        ];
        node.launcher.environment.extend(configs(variables));
    }
    Ok(cluster)
}

fn check_verdicts(node: &Node, provider: &IdentityProvider) -> Result<()> {
    // The owner of a delegation token shows the principal.
    let user = |listener, token: String| match connect_with_token(node.listener(listener)?, &token) {
        Err(error) if error.to_string().starts_with("the token was rejected") => Ok(REJECTED.to_owned()),
        connection => create_token(&mut connection?).map(|token| token.owner),
    };
    ensure!(user("DEFAULTS", provider.token("forged")?)? == REJECTED, "a forged token was accepted");
    let mut differences = Vec::new();
    for (listener, claims, expected) in cases(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs()) {
        let found = user(listener, provider.token_with(&claims)?)?;
        differences
            .extend((found != expected).then(|| format!("{listener} {claims}: {found:?}, not {expected:?}")));
    }
    ensure!(differences.is_empty(), "{:?}:\n{}", node.implementation(), differences.join("\n"));
    Ok(())
}

/// An entry that would keep the listener closed after a restart is rejected.
fn check_dynamic_entry(node: &Node, provider: &IdentityProvider) -> Result<()> {
    let entry = format!(
        "{MODULE}\trequired\toauth.check.issuer=false\toauth.jwks.endpoint.uri=\"{}\";",
        provider.jwks_url()
    );
    let change = format!("configs set broker 2 listener.name.lax.oauthbearer.sasl.jaas.config={entry}");
    fails(administer(node, &change), "allowed.urls")
}

/// Checks that the other implementation authorizes forwarded requests, and that both replicate from each other.
fn check_cluster(node: &Node, provider: &IdentityProvider, round: usize) -> Result<()> {
    let topic = format!("topic-{round}");
    administer(node, &format!("acls add ann Group:a -o create --topic {topic}"))?;
    for (user, expected) in [("ann", 0), ("bob", 29)] {
        let token = provider.token_with(&json!({"sub": user, "groups": ["a"]}))?;
        let mut connection = connect_with_token(node.listener("LAX")?, &token)?;
        // The authorizer of Apache Kafka's controller loads an ACL after the response.
        eventually_within(TIMEOUT, || {
            let error = connection.send_create_topic(&topic, 2, 2, &[("min.insync.replicas", "2")])?;
            ensure!(error == expected, "CreateTopics of {user}: error {error}");
            Ok(())
        })?;
    }
    ottla_e2e::wire::await_applied_as(node.access(), &node.bootstrap())?;
    (0..2).try_for_each(|partition| {
        administer(node, &format!("produce {topic} --partition {partition} --value x")).map(drop)
    })
}
