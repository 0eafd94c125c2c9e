//! The IAM login's choice of an identity, a region and the hosts that get its tokens. Nothing here uses the network.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_auth::JavaPattern;
use ottla_auth::sasl::msk_iam::{AwsKeys, Region};
use ottla_auth::sasl::oauthbearer::ClientFirst;
use ottla_login::internals::{expiry_of, now};
use ottla_login::{
    ClientLogin, ClientStep, ConfigError, LoginError, SystemProperties, TokenProvider, aws_tokens,
};
use tokio::time::Instant;

use crate::exchange::{OAUTH, PLAIN, assert_error, client, lookup, server};

const HOST: &str = "b-1.eu-west-1.example";
const BASE: &str =
    "bootstrap.servers=b-1.eu-west-1.example:9098\nsecurity.protocol=SASL_SSL\nsasl.mechanism=AWS_MSK_IAM\n";
const OWN_KEYS: &str = "sasl.aws.access.key.id=OWN\nsasl.aws.secret.access.key=hunter2\n";
const PROCESS_KEYS: &str = "AWS_ACCESS_KEY_ID=PROCESS AWS_SECRET_ACCESS_KEY=hunter2";
const PACKAGE: &str = "software.amazon.msk.auth.iam";

fn role(_: &SystemProperties, region: &Region) -> Result<Arc<dyn TokenProvider>, String> {
    let keys =
        AwsKeys { access_key_id: "ROLE".into(), secret_access_key: "hunter2".into(), session_token: None };
    Ok(aws_tokens(region, move || Ok(keys.clone())))
}

fn mirror(configs: &str, variables: &str, allowed: Option<&str>) -> Result<ClientLogin, ConfigError> {
    let system =
        SystemProperties::default().with_variables(variables.split(' ').filter_map(|it| it.split_once('=')));
    let allowed = allowed.map(|pattern| JavaPattern::new(pattern).unwrap());
    ClientLogin::for_mirror(&lookup(&format!("{BASE}{configs}")), &system, role, allowed)
}

/// Returns the key id and the region of the token that `host` would receive.
async fn signer(login: &ClientLogin, host: &str) -> Result<String, LoginError> {
    assert_eq!(login.mechanism(), "OAUTHBEARER");
    let ClientStep::Send(message) = login.start(host).step(b"").await? else { panic!("no message") };
    let url = String::from_utf8(URL_SAFE_NO_PAD.decode(ClientFirst::parse(&message).unwrap().token).unwrap())
        .unwrap();
    let scope = Vec::from_iter(url.split_once("X-Amz-Credential=").unwrap().1.split("%2F"));
    Ok(format!("{} {}", scope[0], scope[2]))
}

#[tokio::test]
async fn both_client_files_of_aws_work_unchanged() {
    let handler = format!("callback.handler.class={PACKAGE}.IAMOAuthBearerLoginCallbackHandler");
    for file in [
        format!(
            "sasl.jaas.config={PACKAGE}.IAMLoginModule required awsDebugCreds=true;
             sasl.client.callback.handler.class={PACKAGE}.IAMClientCallbackHandler"
        ),
        format!(
            "sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={OAUTH};\nsasl.login.{handler}\nsasl.client.{handler}"
        ),
    ] {
        let login = client(&format!("{BASE}{OWN_KEYS}{file}"), "").unwrap();
        assert_eq!(signer(&login, "any").await.unwrap(), "OWN eu-west-1");
    }
}

#[tokio::test]
async fn configs_take_precedence_over_the_process() {
    for (configs, variables, expected) in [
        (OWN_KEYS, PROCESS_KEYS, "OWN eu-west-1"),
        ("sasl.aws.region=us-east-2", &format!("{PROCESS_KEYS} AWS_PROFILE=dev"), "PROCESS us-east-2"),
        ("", "AWS_REGION=us-east-1 AWS_ACCESS_KEY_ID=", "ROLE eu-west-1"),
        ("bootstrap.servers=localhost:1,b.eu-west-1.example:1", "AWS_REGION=us-east-1", "ROLE us-east-1"),
    ] {
        assert_eq!(signer(&mirror(configs, variables, Some(".*")).unwrap(), HOST).await.unwrap(), expected);
    }
}

#[test]
fn identity_that_is_unavailable_never_falls_back_to_another() {
    let jaas = |option| format!("sasl.jaas.config={PACKAGE}.IAMLoginModule required {option}=hunter2;");
    for (configs, variables, expected) in [
        (&*jaas("awsRoleArn"), PROCESS_KEYS, "remove \"awsRoleArn\", and export temporary keys"),
        (&jaas("awsProfileName"), "", "remove \"awsProfileName\", and export temporary keys"),
        ("", "AWS_PROFILE=dev", "AWS_PROFILE: Ottla does not read this identity; export temporary keys"),
        ("", "AWS_ACCESS_KEY=hunter2", "AWS_ACCESS_KEY: Ottla does not read"),
        ("", "AWS_SHARED_CREDENTIALS_FILE=a", "AWS_SHARED_CREDENTIALS_FILE: Ottla does not read"),
        ("sasl.aws.access.key.id=", PROCESS_KEYS, "sasl.aws.access.key.id: has no value"),
        ("sasl.username=hunter2", "", "sasl.username"),
        ("sasl.aws.session.token=hunter2", PROCESS_KEYS, "sasl.aws.access.key.id: not set"),
        ("", "AWS_ACCESS_KEY_ID=hunter2", "AWS_SECRET_ACCESS_KEY: not set"),
        (&format!("sasl.jaas.config={PLAIN};"), "", "the IAM login needs"),
        ("sasl.client.callback.handler.class=x.Handler", "", "x.Handler"),
        ("security.protocol=SASL_PLAINTEXT", "", "needs SASL_SSL"),
        ("bootstrap.servers=localhost:1", "", "sasl.aws.region: not set"),
        ("sasl.aws.region=other.example/eu-west-1", "", "sasl.aws.region: expected a region"),
    ] {
        assert_error(
            mirror(configs, variables, Some(".*")).map_err(ConfigError::without_jaas_text),
            expected,
        );
    }
    assert_error(client(BASE, "-Daws.accessKeyId=hunter2"), "aws.accessKeyId: Ottla does not read");
    assert_error(client(BASE, ""), "a role needs the program's own token provider");
    assert_error(server("sasl.enabled.mechanisms=AWS_MSK_IAM", ""), "unknown SASL mechanism");
}

#[tokio::test]
async fn identity_of_the_broker_reaches_only_allowed_hosts() {
    for variables in [PROCESS_KEYS, ""] {
        for allowed in [None, Some("b-1"), Some(".*:9098")] {
            assert_error(mirror("", variables, allowed), "mirror.aws.allowed.hosts");
        }
        let login = mirror("", variables, Some(r"other|b-\d\.eu-west-1\.example")).unwrap();
        assert!(signer(&login, "b-2.eu-west-1.example").await.is_ok());
        for host in [format!("{HOST}.test"), format!("x{HOST}"), format!("{HOST}\n"), "other.test".into()] {
            assert_error(signer(&login, &host).await, "mirror.aws.allowed.hosts");
        }
        assert_eq!(
            signer(&mirror(OWN_KEYS, variables, None).unwrap(), "any").await.unwrap(),
            "OWN eu-west-1"
        );
    }
}

#[test]
fn token_is_replaced_within_a_minute() {
    let provider = role(&SystemProperties::default(), &Region::parse("eu-west-1").unwrap()).unwrap();
    let (before, token, after) = (now(), provider.token().unwrap(), now());
    assert!((before + 60_000..=after + 60_000).contains(&expiry_of(&token)));
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_from_one_second_until_a_login_succeeds() {
    let client = mirror(OWN_KEYS, "", None).unwrap();
    let login = client.aws().unwrap();
    let pause_after = async |message| {
        let began = Instant::now();
        // Two connections fail together.
        assert_eq!(login.backs_off_after(message), login.backs_off_after(message));
        login.await_backoff().await;
        began.elapsed().as_secs()
    };
    assert_eq!(pause_after("Access denied").await, 0);
    for seconds in [1, 2, 4, 8, 8] {
        assert_eq!(pause_after("[7f3a]: Too many connects").await, seconds);
    }
    login.on_success();
    assert_eq!(pause_after("Too many connects").await, 1);
}
