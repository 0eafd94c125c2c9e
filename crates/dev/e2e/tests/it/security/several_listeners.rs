//! The HTTP proxy of a node with several listeners, and the listeners that cannot serve logins.

use std::fs;
use std::net::SocketAddr;
use std::time::SystemTime;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::node::{Implementation, Node, free_ports};
use ottla_e2e::security::identity_provider::{AUDIENCE, IdentityProvider};
use ottla_e2e::security::listener_properties;
use serde_json::{Value, json};

use super::TIMEOUT;
use super::site::{administer, await_log, await_output, fails, says};
use super::user_groups::http;

struct Site {
    node: Node,
    provider: IdentityProvider,
    /// PASSWORDS, APPS and STAFF.
    listeners: [SocketAddr; 3],
    proxy: SocketAddr,
    http: SocketAddr,
}

pub fn run() -> Result<()> {
    let (provider, [passwords, apps, staff, proxy, http]) = (IdentityProvider::start()?, free_ports()?);
    let mut node = Node::formatted(Implementation::Ottla, "", &[])?;
    node.launcher.kafka_opts.push(provider.jvm_option());
    let mut site = Site { node, provider, listeners: [passwords, apps, staff], proxy, http };
    let outcome =
        site.check_choice().and_then(|()| site.check_ambiguity()).and_then(|()| site.check_closed());
    site.node.explained(outcome).and_then(|()| check_added())
}

/// A listener with passwords that only a dynamic config has ends the anonymous use of the proxy at the next start.
fn check_added() -> Result<()> {
    let [added, proxy] = free_ports()?;
    let mut node = Node::formatted(Implementation::Ottla, &format!("rest.proxy.listener={proxy}"), &[])?;
    let file = fs::read_to_string(node.properties())?;
    let lines = file.lines().filter(|it| !it.starts_with("advertised.listeners"));
    fs::write(node.properties(), Vec::from_iter(lines).join("\n"))?;
    node.launch()?;
    let words = format!(
        "configs set broker 1 --yes listeners=PLAINTEXT://{},CONTROLLER://{},ADDED://{added} \
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,ADDED:SASL_PLAINTEXT \
         listener.name.added.sasl.enabled.mechanisms=PLAIN",
        node.address(),
        node.controller()
    );
    let mut change = super::site::command(&format!("{words} -b {}", node.bootstrap()))?;
    change.arg(
        "listener.name.added.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required user_pat=\"p\";",
    );
    super::site::finish(change)?;
    node.stop()?;
    node.launch()?;
    for (headers, expected) in [(&[][..], "401"), (&[("Authorization", "Basic cGF0OnA=")], "200")] {
        let url = format!("http://{proxy}/topics");
        node.explained(eventually_within(TIMEOUT, || {
            says(&http(&url, headers, "")?.0.to_string(), expected)
        }))?;
    }
    Ok(())
}

impl Site {
    /// Starts the node. Only its last listener reads groups, unless `extra` says otherwise.
    fn start(&mut self, extra: &str) -> Result<()> {
        if self.node.runs() {
            self.node.stop()?;
        }
        let Self { node, provider, listeners: [passwords, apps, staff], proxy, http } = self;
        let (own, controller) = (node.address(), node.controller());
        let listeners = format!(
            "PLAINTEXT://{own},PASSWORDS://{passwords},APPS://{apps},STAFF://{staff},CONTROLLER://{controller}"
        );
        let oauth =
            ["APPS", "STAFF"].map(|it| listener_properties(it, &provider.listener_configs())).concat();
        node.configure(&format!(
            "listeners={listeners}\nadvertised.listeners={listeners}\nsasl.enabled.mechanisms=OAUTHBEARER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PASSWORDS:SASL_PLAINTEXT,\
             APPS:SASL_PLAINTEXT,STAFF:SASL_PLAINTEXT\nlistener.name.passwords.sasl.enabled.mechanisms=PLAIN\n\
             listener.name.passwords.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required user_pat=\"p\";\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             controller.quorum.bootstrap.servers={controller}\n\
             super.users=User:ANONYMOUS\nrest.proxy.listener={proxy}\nhttp.listener={http}\n{oauth}\
             listener.name.staff.sasl.oauthbearer.groups.claim.name=groups\n{extra}"
        ))?;
        node.launch().map(drop)
    }

    fn status_for(&self, authorization: &str) -> Result<u16> {
        let url = format!("http://{}/topics/t/partitions/0/records", self.proxy);
        Ok(http(&url, &[("Authorization", authorization)], "")?.0)
    }

    fn status(&self, claims: &Value) -> Result<u16> {
        self.status_for(&format!("Bearer {}", self.provider.token_with(claims)?))
    }

    fn await_password_login(&self) -> Result<()> {
        // The credentials are `pat:p`.
        eventually_within(TIMEOUT, || says(&self.status_for("Basic cGF0OnA=")?.to_string(), "200"))
    }

    fn check_choice(&mut self) -> Result<()> {
        self.start("")?;
        for words in [
            "acls add Group:temp --deny -o all --topic t",
            "acls add User:* -o all --topic t",
            "topics create t",
        ] {
            administer(&self.node, words)?;
        }
        self.await_password_login()?;
        await_log(&self.node, "log in with PLAIN at PASSWORDS, OAUTHBEARER at STAFF")?;
        let just_now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() - 3;
        let many = Vec::from_iter((0..200).map(|n| format!("{n:070}")));
        for (claims, expected) in [
            (json!({"groups": ["dev"]}), 200),
            (json!({"groups": ["temp"]}), 403),
            (json!({"groups": many}), 200),
            (json!({"groups": ["dev"], "exp": just_now}), 401),
        ] {
            let status = self.status(&claims)?;
            ensure!(status == expected, "{status} for {claims}");
        }
        let change =
            "configs set broker 1 listener.name.apps.sasl.oauthbearer.jwks.endpoint.url=file:/absent --yes";
        fails(administer(&self.node, change), "allowed.urls")?;
        let change = "configs set broker 1 listener.name.http.ssl.client.auth=required --yes";
        fails(administer(&self.node, change), "would have no effect")
    }

    fn check_ambiguity(&mut self) -> Result<()> {
        self.start("listener.name.apps.sasl.oauthbearer.expected.audience=apps")?;
        self.await_password_login()?;
        ensure!(self.status(&json!({"aud": "apps"}))? == 200, "a token of the other audience is refused");
        let for_both = json!({"aud": ["apps", AUDIENCE], "groups": ["temp", 7]});
        ensure!(self.status(&for_both)? == 401, "a token that STAFF rejects has logged in at APPS");

        self.start(&format!("listener.name.apps.sasl.oauthbearer.expected.audience=apps,{AUDIENCE}"))?;
        self.await_password_login()?;
        ensure!(self.status(&json!({"aud": "apps"}))? == 200, "a token that only APPS takes is refused");
        ensure!(self.status(&for_both)? == 401, "a token of a shared audience has logged in at APPS");

        self.start("listener.name.apps.sasl.oauthbearer.sub.claim.name=email")?;
        self.await_password_login()?;
        ensure!(self.status(&json!({"email": "e"}))? == 401, "the proxy has chosen one of two users");

        self.start("listener.name.apps.sasl.oauthbearer.groups.claim.name=roles")?;
        self.await_password_login()?;
        ensure!(self.status(&json!({"groups": ["dev"]}))? == 401, "the proxy has chosen one of two claims");
        await_output(&self.node, "cluster health", "refuse tokens, because the listeners APPS and STAFF")
    }

    /// A controller stores any config, like a cluster that ran Apache Kafka before.
    fn check_closed(&mut self) -> Result<()> {
        let config = "listener.name.staff.sasl.oauthbearer.jwks.endpoint.url=file:/absent";
        let words =
            format!("configs set broker 1 {config} --yes --bootstrap-controller {}", self.node.controller());
        super::site::finish(super::site::command(&words)?)?;
        self.start("")?;
        fails(administer(&self.node, "cluster health"), "listener STAFF of broker 1 is not open")?;
        self.await_password_login()?;
        ensure!(
            self.status(&json!({"groups": ["temp"]}))? == 401,
            "a token has logged in without its groups"
        );
        let (status, _, reason) = http(&format!("http://{}/health/ready", self.http), &[], "")?;
        ensure!(status == 503, "the node is ready: {reason}");
        Ok(())
    }
}
