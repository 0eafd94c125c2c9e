//! ACLs for the groups of a token, on a broker whose controller is another node.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{Cluster, eventually_within};
use ottla_e2e::node::Roles::{Broker, Controller};
use ottla_e2e::node::{Node, free_ports};
use ottla_e2e::security::identity_provider::IdentityProvider;
use ottla_e2e::security::{Protocol, Security, listener_properties};
use ottla_e2e::wire::Connection;
use serde_json::{Value, json};
use ureq::http::Request;

use super::requests::{connect_with_token, create_token, present_token, produce};
use super::site::{administer, await_log, await_output, fails, says, shape};
use super::{TIMEOUT, TOKEN_KEY};

/// TOPIC_AUTHORIZATION_FAILED
const DENIED: i16 = 29;

struct Site<'a> {
    provider: &'a IdentityProvider,
    broker: &'a Node,
    console: SocketAddr,
    registry: SocketAddr,
}

pub fn run() -> Result<()> {
    let (provider, [console, registry]) = (IdentityProvider::start()?, free_ports()?);
    let extra = format!("delegation.token.secret.key={TOKEN_KEY}\nsuper.users=User:admin;Group:idp/root");
    let security = Security::new(Protocol::SaslPlaintext)?;
    let mut cluster = Cluster::formatted(&shape(&[Controller, Broker], Some(security), &extra))?;
    let oauth = listener_properties("CLIENT", &provider.listener_configs())
        + "listener.name.client.sasl.enabled.mechanisms=PLAIN,OAUTHBEARER\n";
    cluster.configure(2, &oauth)?;
    cluster.node_mut(2).launcher.kafka_opts.push(provider.jvm_option());
    cluster.launch(&[1, 2])?;
    for words in [
        "topics create dev-a",
        "acls add Group:idp/dev -o all --topic dev- --prefixed",
        "acls add Group:idp/temp --deny -o all --topic *",
    ] {
        administer(cluster.node(2), words)?;
    }
    let site = Site { provider: &provider, broker: cluster.node(2), console, registry };
    ensure!(
        write(&mut site.member_of(json!(["dev", "idp/dev"]))?)? == DENIED,
        "groups apply without the config"
    );
    let change = "configs set broker 2 listener.name.client.sasl.oauthbearer.groups.claim.name=groups";
    fails(administer(site.broker, change), "cannot change on an open listener")?;

    cluster.node_mut(2).stop()?;
    let groups =
        "sasl.oauthbearer.groups.claim.name=groups\nlistener.name.client.sasl.oauthbearer.groups.prefix=idp/";
    cluster.configure(
        2,
        &format!("{oauth}{groups}\nhttp.listener={console}\nschema.registry.listener={registry}"),
    )?;
    cluster.launch(&[2])?;
    await_log(cluster.node(2), "2 ACLs name a Group: principal")?;
    let site = Site { provider: &provider, broker: cluster.node(2), console, registry };
    cluster.explained(
        site.check_requests().and_then(|()| site.check_logins()).and_then(|()| site.check_sessions()),
    )
}

fn write(connection: &mut Connection) -> Result<i16> {
    Ok(produce(connection, "dev-a", b"x")?.0)
}

/// Returns the status, the new cookie and the body of a response. A request with a body is a POST.
pub fn http(url: &str, headers: &[(&str, &str)], body: &str) -> Result<(u16, String, String)> {
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false).max_redirects(0);
    let request = Request::builder().method(if body.is_empty() { "GET" } else { "POST" }).uri(url);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let agent = config.build().new_agent();
    let mut response =
        if body.is_empty() { agent.run(request.body(())?) } else { agent.run(request.body(body)?) }?;
    let cookie = response.headers().get("set-cookie").and_then(|it| it.to_str().ok()?.split(';').next());
    Ok((
        response.status().as_u16(),
        cookie.unwrap_or_default().to_owned(),
        response.body_mut().read_to_string()?,
    ))
}

impl Site<'_> {
    fn member_of(&self, groups: Value) -> Result<Connection> {
        connect_with_token(self.broker.address(), &self.provider.token_with(&json!({"groups": groups}))?)
    }

    /// All tokens have the same user, so no service may remember rights by its name.
    fn check_requests(&self) -> Result<()> {
        eventually_within(TIMEOUT, || self.broker.connect(TIMEOUT)?.await_leader("dev-a", 0))?;
        let many = Vec::from_iter((0..254).map(|n| format!("g{n}")).chain(["dev".into(), "temp".into()]));
        let cases = [
            (json!("dev"), true),
            (json!(many), false),
            (Value::Null, false),
            (json!("dev,x"), false),
            (json!(["temp", "root"]), true),
        ];
        for (number, (groups, is_allowed)) in cases.into_iter().enumerate() {
            let token = self.provider.token_with(&json!({"groups": groups}))?;
            let mut connection = connect_with_token(self.broker.address(), &token)?;
            let found = (
                write(&mut connection)?,
                connection.send_create_topic(&format!("dev-{number}"), 1, 1, &[])?,
                self.register_schema(&token, &format!("dev-{number}"))?,
                self.console_topics(&token)?.contains("dev-a"),
            );
            let expected = if is_allowed { (0, 0, 200, true) } else { (DENIED, DENIED, 403, false) };
            ensure!(found == expected, "{groups}: {found:?}");
        }
        await_log(self.broker, "idp/g8, idp/g9 and 246 more")?;
        says(&administer(self.broker, "acls add group:low --deny -o all --topic low")?, "write Group:")?;
        let check = "acls check ann -o write --topic dev-a --member-of idp/dev";
        says(&administer(self.broker, check)?, "allowed: ACL ALLOW Group:idp/dev")?;
        await_output(
            self.broker,
            &format!("{check} --member-of Group:idp/temp"),
            "denied: ACL DENY Group:idp/temp",
        )
    }

    fn check_logins(&self) -> Result<()> {
        says(
            &http(&format!("http://{}/metrics", self.console), &[], "")?.2,
            "ottla_jwks_usable{listener=\"CLIENT\"} 1",
        )?;
        for claims in [
            json!({"_claim_names": {"groups": "src1"}}),
            json!({"groups": ["dev", 7]}),
            json!({"groups": {"dev": true}}),
            json!({"groups": vec!["dev"; 257]}),
            json!({"groups": ["dev", "x".repeat(257)]}),
        ] {
            let token = self.provider.token_with(&claims)?;
            fails(connect_with_token(self.broker.address(), &token), "invalid_token")?;
            ensure!(self.register_schema(&token, "dev-a")? == 401, "the registry accepts {claims}");
            fails(self.console_topics(&token), "the login has the status 403")?;
        }
        await_log(self.broker, "is replaced by an entry in _claim_names")
    }

    fn check_sessions(&self) -> Result<()> {
        let mut connection = self.member_of(json!(["dev"]))?;
        ensure!(write(&mut connection)? == 0);
        // DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
        fails(create_token(&mut connection), "error 64")?;
        present_token(&mut connection, &self.provider.token_with(&json!({"groups": []}))?)?;
        ensure!(write(&mut connection)? == DENIED, "the group has outlived a re-authentication");
        create_token(&mut connection).map(drop)
    }

    fn register_schema(&self, token: &str, topic: &str) -> Result<u16> {
        let url = format!("http://{}/subjects/{topic}-value/versions", self.registry);
        let headers = [("Authorization", &*format!("Bearer {token}")), ("Content-Type", "application/json")];
        eventually_within(TIMEOUT, || {
            let (status, _, body) = http(&url, &headers, r#"{"schema":"\"int\""}"#)?;
            ensure!(status < 500, "the registry is not ready: {body}");
            Ok(status)
        })
    }

    fn console_topics(&self, token: &str) -> Result<String> {
        let url = |page| format!("http://{}/{page}", self.console);
        let (_, cookie, page) = http(&url("login"), &[], "")?;
        let csrf = page
            .split_once("\"csrf\" value=\"")
            .and_then(|it| it.1.split('"').next())
            .context("find the form")?;
        let form = format!("csrf={csrf}&mechanism=OAUTHBEARER&password={token}");
        let (status, cookie, _) = http(&url("login"), &[("Cookie", &cookie)], &form)?;
        ensure!(status == 303, "the login has the status {status}");
        let (status, _, page) = http(&url("topics"), &[("Cookie", &cookie)], "")?;
        ensure!(status == 200, "the topics have the status {status}");
        Ok(page)
    }
}
