//! Strimzi's handlers: the sources of their options, their keys and their tokens. The black-box tests compare the
//! verdicts on tokens with Strimzi's own.

use std::fs;

use ottla_login::{ClientLogin, ConfigError, Origin, ServerLogin, SystemProperties};
use serde_json::json;

use crate::exchange::{OAUTH, Store, assert_error, client, exchange, log_in, lookup, server};
use crate::jwks::present;
use crate::provider::{Key, Provider, STORES, allow};

fn listener_configs(url: &str, options: &str) -> String {
    format!(
        "sasl.enabled.mechanisms=OAUTHBEARER
         oauthbearer.sasl.server.callback.handler.class=io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler
         oauthbearer.sasl.jaas.config={OAUTH} oauth.jwks.endpoint.uri=\"{url}\" oauth.valid.issuer.uri=idp \
             oauth.jwks.ignore.key.use=true oauth.check.access.token.type=no {options};\n"
    )
}

fn listener(url: &str, options: &str) -> Result<ServerLogin, ConfigError> {
    server(&listener_configs(url, options), "")
}

fn client_configs(options: &str) -> String {
    format!(
        "sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={OAUTH} {options};
         sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler"
    )
}

#[tokio::test]
async fn option_comes_from_a_property_then_a_variable_then_the_jaas_entry() {
    let key = Key::new("a");
    let provider = Provider::http(&[(200, &key.jwks())]);
    let configs =
        lookup(&listener_configs(&provider.url, "oauth.username.claim=sub oauth.username.prefix=jaas-"));
    let variables = [
        ("OAUTH_SERVICE_HOST", "x"),
        ("oauth.username.prefix", "own-"),
        ("OAUTH_USERNAME_PREFIX", "upper-"),
        ("OAUTH_USERINFO_ENDPOINT_URI", "hunter2"),
    ];
    let load = |options, count| {
        let system = SystemProperties::parse(options).with_variables(variables.into_iter().take(count));
        ServerLogin::new("EXTERNAL", &configs, &system)
    };
    for (options, count, user) in [
        ("", 1, "jaas-ann"),
        ("", 2, "own-ann"),
        ("", 3, "upper-ann"),
        ("-Doauth.username.prefix=d-", 3, "d-ann"),
    ] {
        assert_eq!(present(key.token("ann"), &load(options, count).unwrap()).await.unwrap(), user);
    }
    assert_error(load("", 4), "OAUTH_USERINFO_ENDPOINT_URI");
    assert_error(
        load("-Doauth.valid.token.type=hunter2", 0),
        "oauth.valid.token.type: Ottla does not support",
    );
}

#[test]
fn option_that_cannot_be_honoured_is_named_in_the_error() {
    let provider = Provider::http(&[(200, &Key::new("a").jwks())]);
    for (options, expected) in [
        (
            "oauth.introspection.endpoint.uri=hunter2",
            "oauth.introspection.endpoint.uri: Ottla does not support",
        ),
        ("OAuth.check.audience=true", "did you mean oauth.check.audience?"),
        ("oath.custom.claim.check=hunter2", "did you mean oauth.custom.claim.check?"),
        ("check.audience=true", "check.audience: Ottla does not support"),
        ("oauth.check.audience=true", "oauth.client.id: not set"),
        ("oauth.check.audience=hunter2", "oauth.check.audience: expected true or false"),
        ("oauth.valid.issuer.uri=\"\"", "oauth.valid.issuer.uri: not set"),
        ("oauth.custom.claim.check=\"@.a != 'hunter2'\"", "oauth.custom.claim.check: only"),
        ("oauth.username.claim=\"[a].[b]\"", "oauth.username.claim: expected"),
        ("oauth.fallback.username.claim=a", "oauth.username.claim: not set"),
        ("oauth.jwks.refresh.seconds=\"400\"", "oauth.jwks.expiry.seconds: must be above"),
    ] {
        assert_error(listener(&provider.url, options).map_err(ConfigError::without_jaas_text), expected);
    }
    let list = listener_configs(&provider.url, "") + "sasl.oauthbearer.groups.claim.name=groups,roles";
    assert_error(server(&list, ""), "expected one claim");
    assert_error(client(&client_configs("oauth.refresh.token=hunter2"), ""), "oauth.refresh.token");
}

#[tokio::test]
async fn keys_expire_without_a_refresh_and_return_with_the_next_one() {
    let key = Key::new("a");
    let provider = Provider::http(&[(200, &key.jwks())]);
    let listener =
        listener(&provider.url, r#"oauth.jwks.refresh.seconds="1" oauth.jwks.expiry.seconds="2""#).unwrap();
    provider.respond(&[(503, "")]);
    provider.wait_for_refresh();
    assert_error(present(key.token("ann"), &listener).await, "the JWKS has expired");
    assert_eq!(listener.has_usable_keys(), Some(false));
    provider.respond(&[(200, &key.jwks())]);
    provider.wait_for_refresh();
    assert_eq!(present(key.token("ann"), &listener).await.unwrap(), "ann");
}

#[tokio::test]
async fn listener_starts_without_keys_only_if_it_need_not_fail_fast() {
    let (key, provider) = (Key::new("a"), Provider::http(&[(503, "")]));
    assert_error(listener(&provider.url, ""), "oauth.jwks.endpoint.uri: ");
    let [early, late] = [(); 2].map(|()| listener(&provider.url, "oauth.fail.fast=false").unwrap());
    assert_error(present(key.token("ann"), &early).await, "has not been loaded yet");
    provider.respond(&[(200, &key.jwks())]);
    assert_eq!(present(key.token("ann"), &late).await.unwrap(), "ann");
    assert_eq!(late.has_usable_keys(), Some(true));
}

#[tokio::test]
async fn client_gets_its_token_over_https_and_only_kafkas_config_gives_it_groups() {
    let key = Key::new("a");
    let keys = Provider::https(&[(200, &key.jwks())]);
    let tokens = Provider::https(&[(200, &json!({"access_token": key.token("ann")}).to_string())]);
    let trust = format!("oauth.ssl.truststore.type=PEM oauth.ssl.truststore.location=\"{STORES}/ca.pem\"");
    let options = format!(
        r#"{trust} oauth.token.endpoint.uri="{}" oauth.client.id=a oauth.client.secret="b c" oauth.scope="x y" oauth.audience=z"#,
        tokens.url
    );
    let login = client(&client_configs(&options), "").unwrap();
    assert_error(listener(&keys.url, ""), "oauth.jwks.endpoint.uri: ");
    let configs = listener_configs(
        &keys.url,
        &format!("{trust} oauth.groups.claim=\"$.aud\" oauth.http.retries=\"1\""),
    );
    for (more, groups) in [
        ("", &[][..]),
        ("sasl.oauthbearer.groups.claim.name=aud\nsasl.oauthbearer.groups.prefix=a/", &["a/kafka"]),
    ] {
        let listener = server(&format!("{configs}{more}"), "").unwrap();
        assert_eq!(exchange(&login, &listener, &Store::default()).await.unwrap().groups, groups);
    }
    let request = &tokens.requests()[0];
    assert!(
        request.contains("Basic YTpiK2M=") && request.ends_with("credentials&scope=x+y&audience=z"),
        "{request}"
    );
}

#[tokio::test]
async fn request_needs_the_allow_lists_and_a_mirror_gets_no_option_of_the_broker() {
    let (key, file) = (Key::new("a"), tempfile::NamedTempFile::new().unwrap());
    let provider = Provider::http(&[(200, &key.jwks())]);
    let (url, path) = (&provider.url, file.path().display());
    let dynamic = |options: &str| {
        ServerLogin::with_origin(
            "EXTERNAL",
            &lookup(&listener_configs(url, "")),
            &SystemProperties::parse(options),
            Origin::Request,
        )
    };
    let mirror = |jaas: &str, options: &str| {
        ClientLogin::for_mirror(
            &lookup(&client_configs(jaas)),
            &SystemProperties::parse(options),
            |_, _| unreachable!(),
            None,
        )
    };
    let endpoint = format!("oauth.token.endpoint.uri=\"{url}\" oauth.client.id=a");
    assert_error(dynamic(""), "allowed.urls");
    assert_error(mirror(&endpoint, ""), "allowed.urls");
    assert_error(
        mirror(&endpoint, &(allow(url) + " -Doauth.client.secret=hunter2")),
        "oauth.client.secret: not set",
    );
    let check = |jaas, options: &str| {
        ServerLogin::check_dynamic_entry(
            "EXTERNAL",
            &lookup(&listener_configs(url, jaas)),
            &SystemProperties::parse(options),
        )
    };
    assert_error(check("", ""), "allowed.urls");
    assert_error(check("oauth.check.audience=true", &allow(url)), "oauth.client.id: not set");
    check("", &allow(url)).unwrap();
    assert!(provider.requests().is_empty());

    fs::write(&file, key.token("ann") + "\n").unwrap();
    let location = format!("oauth.access.token.location=\"{path}\"");
    assert_error(mirror(&location, ""), "allowed.files");
    let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.files={path}");
    for login in [mirror(&location, &allowed), client(&client_configs(&location), "")] {
        assert_eq!(log_in(&login.unwrap(), &dynamic(&allow(url)).unwrap()).await.unwrap(), "ann");
    }
}

#[test]
fn url_in_the_environment_without_the_handler_does_not_leave_unsigned_tokens_on() {
    let configs =
        lookup(&format!("sasl.enabled.mechanisms=OAUTHBEARER\noauthbearer.sasl.jaas.config={OAUTH};"));
    let variable = |name| SystemProperties::default().with_variables([(name, "x")]);
    for system in [
        variable("OAUTH_JWKS_ENDPOINT_URI"),
        variable("oauth.introspection.endpoint.uri"),
        SystemProperties::parse("-Doauth.jwks.endpoint.uri=x"),
    ] {
        assert_error(ServerLogin::new("EXTERNAL", &configs, &system), "unsigned tokens would be accepted");
    }
}
