//! A cluster with TLS and SASL on every listener passes node by node from Apache Kafka to Ottla and back, under load.
//! No file of a node changes, except for its data.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::load::Load;
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::security::pki::StoreType;
use ottla_e2e::security::{ADMIN, Protocol, Security, password_of};
use ottla_e2e::wire;

use super::clients::{Client, Expected, Library};
use super::credentials::Credentials;
use super::requests::{self, Token};
use super::{TIMEOUT, TOKEN_KEY, tool};
use crate::mixed::{self, LIVELY, TOPIC};
use crate::transactions::observer::eventually;

/// The names of the tenants that are created under Apache Kafka and under Ottla.
const TENANTS: [&str; 2] = ["early", "late"];
/// The SCRAM user of the load.
const LOADER: &str = "loader";

/// Timeouts that a JVM which starts beside three others does not miss.
const TIMEOUTS: &str = "broker.session.timeout.ms=10000\nreplica.lag.time.max.ms=30000\n";

pub fn run() -> Result<()> {
    let mut security = Security { store: StoreType::Jks, ..Security::new(Protocol::SaslSsl)? };
    security.plain_users = TENANTS.iter().flat_map(|name| [owner_of(name), limited_of(name)]).collect();
    let extra = format!("{LIVELY}{TIMEOUTS}delegation.token.secret.key={TOKEN_KEY}\n");
    let shape = Shape { security: Some(security), extra, ..Shape::of(&[Implementation::Apache; 3]) };
    let mut cluster = Cluster::start(&shape)?;
    let outcome = migrate(&mut cluster);
    cluster.explained(outcome)
}

fn migrate(cluster: &mut Cluster) -> Result<()> {
    let file = cluster.node(1).client_file(ADMIN)?;
    let mut java = Client::start(Library::Java, &[])?;
    let mut load = start_load(cluster, &file)?;
    let mut tenants = Vec::new();
    for (name, successor) in TENANTS.into_iter().zip([Implementation::under_test(), Implementation::Apache]) {
        tenants.push(Tenant::create(cluster, &file, name)?);
        check(cluster, &mut java, &tenants).with_context(|| format!("before the move to {successor:?}"))?;
        for id in 1..=3 {
            let committed = load.committed()?;
            cluster.node_mut(id).stop()?;
            cluster.launch_as(&[id], successor)?;
            cluster.await_in_sync()?;
            check(cluster, &mut java, &tenants)
                .with_context(|| format!("after node {id} became {successor:?}"))?;
            load.await_progress(200)?;
            load.check_group(&committed)?;
        }
    }
    mixed::finish(cluster, load)
}

fn start_load(cluster: &mut Cluster, file: &Path) -> Result<Load> {
    cluster.create_topic(TOPIC, 3, 3)?;
    create_user(cluster, file, LOADER)?;
    let grant =
        format!("--add --allow-principal User:{LOADER} --producer --consumer --topic {TOPIC} --group *");
    tool("kafka-acls", &cluster.bootstrap(), file, &grant)?;
    wire::await_applied_as(cluster.node(1).access(), &cluster.bootstrap())?;
    let mut load = cluster.load_as(LOADER, TOPIC)?;
    load.await_progress(300)?;
    Ok(load)
}

fn create_user(cluster: &Cluster, file: &Path, user: &str) -> Result<()> {
    let credential = format!("SCRAM-SHA-256=[iterations=4096,password={}]", password_of(user));
    let arguments = format!("--alter --entity-type users --entity-name {user} --add-config {credential}");
    tool("kafka-configs", &cluster.bootstrap(), file, &arguments).map(drop)
}

/// Checks every tenant on every broker, once each broker leads a partition of each tenant.
fn check(cluster: &mut Cluster, java: &mut Client, tenants: &[Tenant]) -> Result<()> {
    mixed::await_spread(cluster)?;
    for tenant in tenants {
        for id in cluster.brokers() {
            let partition = eventually(|| {
                let mut partitions = cluster.metadata()?.partitions.into_iter();
                let led = partitions.find(|((topic, _), state)| topic == tenant.name && state.leader == id);
                Ok(led.with_context(|| format!("node {id} leads no partition of {}", tenant.name))?.0.1)
            })?;
            let outcome = tenant.check(java, cluster.node(id), partition);
            outcome.with_context(|| format!("the tenant {} on node {id}", tenant.name))?;
        }
    }
    Ok(())
}

/// Returns the PLAIN user that owns a tenant's delegation token.
fn owner_of(tenant: &str) -> String {
    format!("{tenant}-owner")
}

/// Returns the PLAIN user that has a tenant's quota.
fn limited_of(tenant: &str) -> String {
    format!("{tenant}-limited")
}

/// A SCRAM user and a topic of the same name, a delegation token and a quota. The tenant's users may use every topic
/// that starts with its name, except for `<name>-denied`.
struct Tenant {
    name: &'static str,
    token: Token,
}

impl Tenant {
    fn create(cluster: &mut Cluster, file: &Path, name: &'static str) -> Result<Tenant> {
        cluster.create_topic(name, 3, 3)?;
        cluster.create_topic(&format!("{name}-denied"), 1, 3)?;
        create_user(cluster, file, name)?;
        let (bootstrap, owner, limited) = (cluster.bootstrap(), owner_of(name), limited_of(name));
        let users = [name, &owner, &limited].map(|user| format!("--allow-principal User:{user}")).join(" ");
        let grant = format!("--add {users} --operation Read --operation Write --topic {name}");
        tool("kafka-acls", &bootstrap, file, &format!("{grant} --resource-pattern-type prefixed"))?;
        let denial = format!("--add --deny-principal User:* --operation Write --topic {name}-denied");
        tool("kafka-acls", &bootstrap, file, &denial)?;
        let quota = format!(
            "--alter --entity-type users --entity-name {limited} --add-config producer_byte_rate=1024"
        );
        tool("kafka-configs", &bootstrap, file, &quota)?;
        let node = cluster.node(1);
        let access = node.installation()?.security.access(&owner)?;
        let token = requests::create_token(&mut access.connect(node.address(), TIMEOUT)?)?;
        wire::await_applied_as(node.access(), &bootstrap)?;
        Ok(Tenant { name, token })
    }

    /// Checks the logins, the ACLs and the quota on a node that leads this partition.
    fn check(&self, java: &mut Client, node: &Node, partition: i32) -> Result<()> {
        let (name, security) = (self.name, &node.installation()?.security);
        let mechanism = "SCRAM-SHA-256";
        let token = Credentials::Token { mechanism, token: self.token.clone() };
        let wrong = Credentials::Password { mechanism, user: name, password: password_of(ADMIN) };
        for (credentials, topic, expected) in [
            (Credentials::of(mechanism, name), name, Expected::Success),
            (token.clone(), name, Expected::Success),
            (token, TOPIC, Expected::AuthorizationError),
            (wrong, name, Expected::AuthenticationError),
        ] {
            let configs = Library::Java.configs(
                (node.address(), security.protocol),
                &security.authority,
                &credentials,
            )?;
            java.check(&configs, topic, partition, expected).with_context(|| credentials.to_string())?;
        }
        let produce = |user: String, topic: &str| {
            let mut connection = security.access(&user)?.connect(node.address(), TIMEOUT)?;
            requests::produce(&mut connection, topic, &[0; 32 << 10])
        };
        let denied = produce(owner_of(name), &format!("{name}-denied"))?;
        ensure!(denied == (29, 0), "the denied topic returns the error and throttle time {denied:?}");
        let (error, throttle_ms) = produce(limited_of(name), name)?;
        ensure!(
            error != 29 && throttle_ms > 0,
            "over the quota: error {error}, throttled for {throttle_ms} ms"
        );
        Ok(())
    }
}
