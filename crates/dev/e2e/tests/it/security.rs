//! Security as users meet it: logins of foreign clients, mistakes in the setup, certificate rotation, Kerberos, and
//! the migration of a secured cluster.
//!
//! Nodes start from a secured `server.properties`, key stores created by keytool, and a JAAS file in `KAFKA_OPTS`.
//! Apache Kafka and Ottla get the same files.
//!
//! - `logins`: Java, librdkafka and Ottla's client over TLS 1.3. Wrong passwords, bad certificates and expired, forged
//!   or foreign JWTs give an authentication error. No secret is in the debug log or in DescribeConfigs.
//! - `logins_*`: the same for each of the five clients over TLS 1.2, TLS 1.3 and plaintext, and for Ottla's client on
//!   Apache Kafka.
//! - `broken_node_files`, `gssapi_needs_its_feature`: `format` succeeds, and the start fails with one line that names
//!   the cause.
//! - `misconfigured_clients`: the command's error and the node's log name the cause of each rejected connection.
//! - `reauthentication`: Java streams records through two re-authentications with each mechanism. A connection that
//!   does not re-authenticate is closed.
//! - `rotation`: a certificate is replaced through Apache's `kafka-configs` and by replacing its file. An invalid
//!   update is rejected.
//! - `kerberos`, `kerberos_apache`: Java and the `ottla` commands log in with tickets from MIT's KDC on loopback.
//! - `several_listeners`: the listener at which a service logs a caller in, and one that stays closed.
//! - `iam_apache`, `strimzi_apache`, `user_groups`, `policies_*`: the features that replace Java classes.
//! - `migration`: three nodes with `SASL_SSL` on every listener. After each step, every broker honours the SCRAM users,
//!   ACLs, delegation tokens and quotas that either implementation created.

mod clients;
mod credentials;
mod iam;
mod kerberos;
mod logins;
mod migration;
mod mistakes;
mod policies;
mod requests;
mod rotation;
mod several_listeners;
mod site;
mod strimzi;
mod user_groups;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::Implementation;
use ottla_e2e::tools::{self, Jars, Outcome};
use ottla_e2e::{artifacts, process};

use self::clients::Library;
use self::logins::Listeners;
use crate::Named;

pub const TESTS: &[Named] = &[
    ("logins", || {
        let libraries = [Library::Java, Library::Librdkafka, Library::Ottla];
        logins::run(Implementation::under_test(), &libraries, Listeners::Tls13)
    }),
    ("logins_java", || all_logins(Library::Java)),
    ("logins_librdkafka", || all_logins(Library::Librdkafka)),
    ("logins_franz_go", || all_logins(Library::FranzGo)),
    ("logins_kafka_python", || all_logins(Library::KafkaPython)),
    ("logins_ottla", || all_logins(Library::Ottla)),
    ("logins_ottla_apache", || logins::run(Implementation::Apache, &[Library::Ottla], Listeners::All)),
    ("reauthentication", logins::reauthentication),
    ("kerberos", || kerberos::run(Implementation::under_test())),
    ("kerberos_apache", || kerberos::run(Implementation::Apache)),
    ("gssapi_needs_its_feature", mistakes::gssapi_needs_its_feature),
    ("broken_node_files", mistakes::broken_node_files),
    ("misconfigured_clients", mistakes::misconfigured_clients),
    ("iam_apache", iam::run),
    ("strimzi_apache", strimzi::run),
    ("user_groups", user_groups::run),
    ("several_listeners", several_listeners::run),
    ("policies_admin", policies::admin),
    ("policies_streams", policies::streams),
    ("policies_mirror", policies::mirror),
    ("policies_apache", policies::set_under_apache),
    ("rotation", rotation::run),
    ("migration", migration::run),
];

/// How long a request or a command may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The value of `delegation.token.secret.key`.
const TOKEN_KEY: &str = "token-key-secret";

fn all_logins(library: Library) -> Result<()> {
    logins::run(Implementation::under_test(), &[library], Listeners::All)
}

/// Runs one of Apache's tools with a file of client configs. The words of `arguments` are separated by spaces.
fn try_tool(script: &str, bootstrap: &str, file: &Path, arguments: &str) -> Result<Outcome> {
    let connection =
        ["--bootstrap-server", bootstrap, "--command-config", &file.display().to_string()].map(String::from);
    let arguments: Vec<String> =
        connection.into_iter().chain(arguments.split(' ').map(String::from)).collect();
    tools::runner()?.tool(Jars::Tools, script, &arguments, b"", 2 * TIMEOUT)
}

/// Like [`try_tool`], for a call that must succeed.
fn tool(script: &str, bootstrap: &str, file: &Path, arguments: &str) -> Result<String> {
    let outcome = try_tool(script, bootstrap, file, arguments)?;
    ensure!(outcome.status == 0, "{script} {arguments} failed: {outcome:?}");
    Ok(outcome.stdout)
}

/// Runs a binary of Ottla, by default the one under test, to its end.
fn ottla(binary: Option<&Path>, kafka_opts: &[String], arguments: &[&str]) -> Result<Outcome> {
    let binary = binary.map_or_else(artifacts::ottla_binary, |path| Ok(path.into()))?;
    let mut command = process::bound(&binary.display().to_string());
    command.args(arguments).env("KAFKA_OPTS", kafka_opts.join(" "));
    let output = process::output(command, TIMEOUT)?;
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    Ok(Outcome { status: output.status.code().context("a signal ended ottla")?, stdout, stderr })
}
