//! The cost of security on one node: TLS for records, a TLS and SCRAM login, and ACLs with a quota.
//!
//! The nodes keep a plaintext listener for creating topics. Certificates are ECDSA P-256, and each broker chooses its
//! protocol version and cipher.

use std::fs;

use anyhow::{Result, ensure};
use ottla_auth::acl::{Operation, PatternType, PermissionType, ResourceType};
use ottla_login::{ClientLogin, ClientStep, SystemProperties};
use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntityData, AlterClientQuotasRequestEntryData, OpData,
};
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::create_acls::{AclCreation, CreateAclsRequest};
use ottla_protocol::api::sasl_authenticate::SaslAuthenticateRequest;
use ottla_protocol::api::sasl_handshake::SaslHandshakeRequest;
use ottla_record::Codec;
use ottla_tls::CertificateAuthority;
use tokio::runtime::Runtime;

use crate::bench::Bench;
use crate::cell::{Cell, KAFKA_AND_OTTLA};
use crate::cluster::{Cluster, TOPIC_PREFIX};
use crate::connection::Connection;
use crate::launch;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, settle};
use crate::report::Target;
use crate::subject::{Subject, free_ports};
use crate::throughput::{self, Figures};
use crate::tls::TlsPort;

const ACL_COUNT: usize = 10_000;
/// With all ACLs in one request, Apache Kafka times out on a busy machine.
const ACLS_PER_REQUEST: usize = 250;
const MECHANISM: &str = "SCRAM-SHA-256";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::alone("security-tls-16k", KAFKA_AND_OTTLA, records),
        Cell::alone("security-login", KAFKA_AND_OTTLA, login),
        Cell::alone("security-acls-quota", KAFKA_AND_OTTLA, acls_and_quota),
    ]
}

/// Returns the load of 16 KiB batches to one partition.
fn load(bench: &Bench<'_>) -> Load {
    Load::new(Size::Usual, 1, Codec::None, bench.options)
}

fn records(bench: &Bench<'_>) -> Result<()> {
    let (mut cluster, _) = start_with_tls(bench)?;
    let figures = |prefix, cpu_max| Figures { prefix, ..Figures::of_cell(Target::OfKafka(cpu_max)) };
    throughput::produce(bench, &mut cluster, &load(bench), figures("produce", 0.25))?;
    throughput::fetch(bench, &mut cluster, &load(bench), figures("fetch", 0.4))
}

fn login(bench: &Bench<'_>) -> Result<()> {
    let (cluster, sasl) = start_with_tls(bench)?;
    let runs = settle(bench, |_| logins(&cluster.nodes[0], &sasl, bench.options.amount(1000)), |us| *us)?;
    bench.note("cpu", "us/login", Target::OfKafka(0.25), least(&runs, |us| *us));
    Ok(())
}

fn acls_and_quota(bench: &Bench<'_>) -> Result<()> {
    let (mut plain, mut guarded, load) =
        (Cluster::start(bench, 1)?, start_with_acls_and_quota(bench)?, load(bench));
    // The two nodes alternate, so that both meet the same noise.
    let both = |_| Ok((load.run(&mut plain)?, load.run(&mut guarded)?));
    let runs = settle(bench, both, |(plain, guarded)| plain.cpu_per_gib() + guarded.cpu_per_gib())?;
    let (without, with) = (least(&runs, |run| run.0.cpu_per_gib()), least(&runs, |run| run.1.cpu_per_gib()));
    bench.note("produce cpu", "s/GiB", Target::None, with);
    bench.note("produce p99", "ms", Target::None, least(&runs, |run| run.1.p99_ms()));
    bench.note("produce cpu without", "s/GiB", Target::None, without);
    bench.note("with by without", "ratio", Target::Value(1.05), with / without);
    Ok(())
}

/// Starts a node whose loads use an SSL listener, and returns it with its SASL_SSL listener.
fn start_with_tls(bench: &Bench<'_>) -> Result<(Cluster, TlsPort)> {
    let authority = CertificateAuthority::generate("benchmark")?;
    let store = bench.home.join("node.pem");
    fs::write(&store, authority.issue("localhost", &["localhost"])?.key_store_pem().expose())?;
    let ([plain, controller], [ssl, sasl]) = (free_ports()?, free_ports()?);
    let listeners = format!("PLAINTEXT://{plain},CONTROLLER://{controller},SSL://{ssl},SASL_SSL://{sasl}");
    let configs = format!(
        "listeners={listeners}\n\
         advertised.listeners={listeners}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={}\n\
         sasl.enabled.mechanisms={MECHANISM}\n\
         listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={SCRAM_MODULE};\n",
        store.display()
    );
    let user = format!("{MECHANISM}=[name=bench,password=bench-secret]");
    let mut subject = launch::single_on(bench, [plain, controller], &configs, &["--add-scram", &user])?;
    subject.tls = Some(TlsPort::new(ssl, authority.certificate_pem())?);
    Ok((Cluster::of(vec![subject])?, TlsPort::new(sasl, authority.certificate_pem())?))
}

/// Returns the node's CPU time in microseconds for one connection: TLS, ApiVersions, SCRAM and the close.
fn logins(subject: &Subject, port: &TlsPort, count: usize) -> Result<f64> {
    let lookup = |name: &str| match name {
        "sasl.mechanism" => Some(MECHANISM.to_owned()),
        "sasl.jaas.config" => Some(format!(r#"{SCRAM_MODULE} username="bench" password="bench-secret";"#)),
        _ => None,
    };
    let login = ClientLogin::for_client(&lookup, &SystemProperties::default(), None)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let cpu = subject.cpu_during(|| (0..count).try_for_each(|_| log_in(port, &login, &runtime)))?;
    Ok(cpu.as_secs_f64() * 1e6 / count as f64)
}

fn log_in(port: &TlsPort, login: &ClientLogin, runtime: &Runtime) -> Result<()> {
    let mut connection = Connection::of(port.connect()?);
    connection.call(&ApiVersionsRequest::default(), 2)?;
    let handshake = connection.call(&SaslHandshakeRequest { mechanism: MECHANISM.into() }, 1)?;
    ensure!(handshake.error_code == 0, "SaslHandshake: {}", handshake.error_code);
    let (mut exchange, mut challenge) = (login.start("localhost"), bytes::Bytes::new());
    while let ClientStep::Send(bytes) = runtime.block_on(exchange.step(&challenge))? {
        let response = connection.call(&SaslAuthenticateRequest { auth_bytes: bytes.into() }, 2)?;
        ensure!(response.error_code == 0, "SaslAuthenticate: {:?}", response.error_message);
        challenge = response.auth_bytes;
    }
    Ok(())
}

/// Starts a node on which one prefixed ACL among many allows the load, and a default quota that is never reached
/// measures it.
fn start_with_acls_and_quota(bench: &Bench<'_>) -> Result<Cluster> {
    let configs = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                   allow.everyone.if.no.acl.found=true\n";
    let cluster = Cluster::of(vec![launch::single(bench, configs)?])?;
    let mut connection = cluster.connect()?;
    // Each of 1,000 teams has a prefix and a topic, each with five principals.
    let acl = |n: usize| AclCreation {
        resource_type: ResourceType::Topic.id(),
        resource_name: match n {
            10 => TOPIC_PREFIX.into(),
            _ => format!("team-{}.{}", n / 10, ["", "orders"][n % 2]).into(),
        },
        resource_pattern_type: [PatternType::Prefixed, PatternType::Literal][n % 2].id(),
        principal: if n == 10 { "User:ANONYMOUS".into() } else { format!("User:service-{n}").into() },
        host: "*".into(),
        operation: Operation::All.id(),
        permission_type: PermissionType::Allow.id(),
    };
    for first in (0..ACL_COUNT).step_by(ACLS_PER_REQUEST) {
        let creations = (first..first + ACLS_PER_REQUEST).map(acl).collect();
        let results = connection.call(&CreateAclsRequest { creations }, 3)?.results;
        let failed = results.iter().find(|result| result.error_code != 0);
        ensure!(failed.is_none(), "CreateAcls: {failed:?}");
    }
    let entry = AlterClientQuotasRequestEntryData {
        entity: vec![AlterClientQuotasRequestEntityData { entity_type: "user".into(), entity_name: None }],
        ops: vec![OpData { key: "producer_byte_rate".into(), value: 1e11, remove: false }],
    };
    let altered =
        connection.call(&AlterClientQuotasRequest { entries: vec![entry], validate_only: false }, 1)?;
    ensure!(altered.entries.iter().all(|entry| entry.error_code == 0), "AlterClientQuotas: {altered:?}");
    Ok(cluster)
}
