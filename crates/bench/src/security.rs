//! The cost of security on one node: TLS for records, a TLS and SCRAM login, and ACLs with a quota.
//!
//! The nodes keep a plaintext listener for creating topics. Certificates are ECDSA P-256, and each broker chooses its
//! protocol version and cipher.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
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

use crate::Options;
use crate::cells::{delete, least, settle};
use crate::connection::Connection;
use crate::payload::Size;
use crate::report::{Report, Target};
use crate::subject::{Implementation, Subject, free_ports};
use crate::throughput::{self, Load, Run};
use crate::tls::TlsPort;

pub const CELLS: [&str; 3] = [RECORDS, LOGIN, ACLS];
const RECORDS: &str = "security-tls-16k";
const LOGIN: &str = "security-login";
const ACLS: &str = "security-acls-quota";

/// The load of `produce-16k-1p-none`.
const LOAD: Load = Load { size: Size::Usual, partitions: 1, codec: Codec::None };
const ACL_COUNT: usize = 10_000;
const MECHANISM: &str = "SCRAM-SHA-256";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

pub fn run(
    implementation: Implementation,
    home: &Path,
    ottla: &Path,
    options: &Options,
    report: &mut Report,
) -> Result<()> {
    if implementation == Implementation::Limit {
        return Ok(());
    }
    let home = |name: &str| home.join(format!("{}-{name}", implementation.name()));
    let mut note = |cell, figure, unit, target, value| {
        report.note(implementation, &format!("{cell} {figure}"), unit, target, value);
    };
    if options.wants(RECORDS) || options.wants(LOGIN) {
        let (mut subject, sasl) = start_with_tls(implementation, home("tls"), ottla)?;
        if options.wants(RECORDS) {
            let runs = settle(
                options,
                |n| produce_and_fetch(&mut subject, n, options),
                |(a, b)| a.cpu_per_gib() + b.cpu_per_gib(),
            )?;
            note(
                RECORDS,
                "produce cpu",
                "s/GiB",
                Target::OfKafka(0.25),
                least(&runs, |run| run.0.cpu_per_gib()),
            );
            note(
                RECORDS,
                "fetch cpu",
                "s/GiB",
                Target::OfKafka(0.4),
                least(&runs, |run| run.1.cpu_per_gib()),
            );
        }
        if options.wants(LOGIN) {
            let runs = settle(options, |_| logins(&subject, &sasl, options.amount(1000)), |us| *us)?;
            note(LOGIN, "cpu", "us/login", Target::OfKafka(0.25), least(&runs, |us| *us));
        }
    }
    if options.wants(ACLS) {
        let mut plain = Subject::formatted(implementation, home("plain"), ottla)?;
        plain.start_ready()?;
        let mut guarded = start_with_acls_and_quota(implementation, home("acls"), ottla)?;
        let produce = |subject: &mut Subject, n| {
            let (run, produced) = throughput::produce(subject, LOAD, &format!("team-1.run-{n}"), options)?;
            delete(subject, &produced.topic)?;
            anyhow::Ok(run.cpu_per_gib())
        };
        // The two nodes alternate, so that both meet the same noise.
        let runs =
            settle(options, |n| Ok((produce(&mut plain, n)?, produce(&mut guarded, n)?)), |(a, b)| a + b)?;
        let (without, with) = (least(&runs, |run| run.0), least(&runs, |run| run.1));
        note(ACLS, "produce cpu", "s/GiB", Target::None, with);
        note(ACLS, "produce cpu without", "s/GiB", Target::None, without);
        note(ACLS, "with by without", "ratio", Target::Value(1.05), with / without);
    }
    Ok(())
}

/// Starts a node whose loads use an SSL listener, and returns it with its SASL_SSL listener.
fn start_with_tls(implementation: Implementation, home: PathBuf, ottla: &Path) -> Result<(Subject, TlsPort)> {
    let authority = CertificateAuthority::generate("benchmark")?;
    let store = home.join("node.pem");
    fs::create_dir_all(&home).with_context(|| format!("create {}", home.display()))?;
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
    let mut subject = Subject::standalone(
        implementation,
        home,
        ottla,
        [plain, controller],
        &configs,
        &["--add-scram", &user],
    )?;
    subject.tls = Some(TlsPort::new(ssl, authority.certificate_pem())?);
    subject.start_ready()?;
    Ok((subject, TlsPort::new(sasl, authority.certificate_pem())?))
}

fn produce_and_fetch(subject: &mut Subject, run: usize, options: &Options) -> Result<(Run, Run)> {
    let (produce, produced) = throughput::produce(subject, LOAD, &format!("tls-{run}"), options)?;
    let fetch = throughput::fetch(subject, LOAD, &produced, options.quick)?;
    delete(subject, &produced.topic)?;
    Ok((produce, fetch))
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
fn start_with_acls_and_quota(implementation: Implementation, home: PathBuf, ottla: &Path) -> Result<Subject> {
    let configs = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                   allow.everyone.if.no.acl.found=true\n";
    let mut subject = Subject::standalone(implementation, home, ottla, free_ports()?, configs, &[])?;
    subject.start_ready()?;
    let mut connection = subject.connect()?;
    // Each of 1,000 teams has a prefix and a topic, each with five principals.
    let acl = |n: usize| AclCreation {
        resource_type: ResourceType::Topic.id(),
        resource_name: format!("team-{}.{}", n / 10, ["", "orders"][n % 2]).into(),
        resource_pattern_type: [PatternType::Prefixed, PatternType::Literal][n % 2].id(),
        principal: if n == 10 { "User:ANONYMOUS".into() } else { format!("User:service-{n}").into() },
        host: "*".into(),
        operation: Operation::All.id(),
        permission_type: PermissionType::Allow.id(),
    };
    let created = connection.call(&CreateAclsRequest { creations: (0..ACL_COUNT).map(acl).collect() }, 3)?;
    ensure!(
        created.results.iter().all(|result| result.error_code == 0),
        "CreateAcls: {:?}",
        created.results[0]
    );
    let entry = AlterClientQuotasRequestEntryData {
        entity: vec![AlterClientQuotasRequestEntityData { entity_type: "user".into(), entity_name: None }],
        ops: vec![OpData { key: "producer_byte_rate".into(), value: 1e11, remove: false }],
    };
    let altered =
        connection.call(&AlterClientQuotasRequest { entries: vec![entry], validate_only: false }, 1)?;
    ensure!(altered.entries.iter().all(|entry| entry.error_code == 0), "AlterClientQuotas: {altered:?}");
    Ok(subject)
}
