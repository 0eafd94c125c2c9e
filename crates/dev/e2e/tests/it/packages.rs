//! The packages of `cargo xtask dist`, the compose file and the Helm chart run nodes that pass a record.
//!
//! Every program runs in a [`Container`], on other ports than the default ones.
//!
//! - `checksums`, `tarball`: SHA256SUMS, the manual and completions. A record passes through Apache Kafka's script
//!   names.
//! - `deb`: dpkg installs, upgrades and purges, `systemd-analyze` accepts the unit, and its command passes a record as
//!   its user.
//! - `image`: the image's command, as process 1 and user 1000, keeps a record over a restart.
//! - `testcontainers`: the command, variables and start script of Java's `KafkaContainer`, and the log line that it
//!   waits for.
//! - `static_binary`: the image has no library, and names resolve through `/etc/hosts` and a DNS server despite a
//!   foreign `nsswitch.conf`.
//! - `compose`: the services of `docker-compose config` form a cluster and pass their health check.
//! - `chart_*`: `helm lint` passes, and the objects match the schemas of Kubernetes 1.28. The pods form a cluster on a
//!   read-only root and pass their probes, with and without TLS and SASL.

mod chart;
mod compose;
mod image;
mod static_binary;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ottla_e2e::container::{Container, succeed};
use ottla_e2e::network::Network;
use ottla_e2e::{artifacts, process};
use regex::Regex;

use crate::Named;
use crate::transactions::observer::eventually;

pub const TESTS: &[Named] = &[
    ("checksums", checksums),
    ("tarball", tarball),
    ("deb", deb),
    ("image", image::keeps_a_record_over_a_restart),
    ("testcontainers", image::starts_as_testcontainers_does),
    ("static_binary", static_binary::resolves_names_without_libraries),
    ("compose", compose::forms_a_cluster),
    ("chart_lint", chart::passes_lint_and_rejects_wrong_values),
    ("chart_plaintext", chart::plaintext),
    ("chart_tls", chart::tls),
    ("chart_sasl", chart::sasl),
    ("chart_tls_and_sasl", chart::tls_and_sasl),
];

/// The first broker listener after [`remap`].
const BOOTSTRAP: &str = "127.0.0.1:7092";

/// Replaces the default ports: 9092 with 7092, and so on.
fn remap(text: &str) -> String {
    Regex::new(r"\b9(09[234]|404)\b").expect("a valid pattern").replace_all(text, "7$1").into_owned()
}

/// Returns a path below `packaging`.
pub fn source(path: &str) -> PathBuf {
    artifacts::crate_dir().join("../../../packaging").join(path)
}

/// Returns the package that has this extension, according to SHA256SUMS.
pub fn package(extension: &str) -> Result<PathBuf> {
    let directory = artifacts::packages()?;
    let sums = fs::read_to_string(directory.join("SHA256SUMS")).context("read SHA256SUMS")?;
    let name = sums.split_whitespace().find(|name| name.ends_with(extension));
    Ok(directory.join(name.with_context(|| format!("SHA256SUMS has no {extension}"))?))
}

/// Returns a container with the files of this machine, and a package at `/opt/package`.
fn machine_with(network: &Network, extension: &str) -> Result<Container> {
    let machine = Container::new(network, 1, &["machine".into()], Path::new("/"))?;
    machine.write("/opt/package", fs::read(package(extension)?)?)?;
    Ok(machine)
}

/// Creates a topic, writes a record, and reads it in a group. `options` must name the brokers.
fn pass_record(container: &Container, options: &str) -> Result<()> {
    container.shell(&format!("ottla topics create greetings {options}"))?;
    // The broker that the client asks first may not know the topic yet.
    eventually(|| container.shell(&format!("echo hello | ottla produce greetings {options}")))?;
    let read = container.shell(&format!("ottla consume greetings --group readers -n 1 {options}"))?;
    ensure!(read == "hello\n", "read {read:?}");
    Ok(())
}

/// Checks the manual and the completions below a prefix.
fn check_shell_support(container: &Container, prefix: &str) -> Result<()> {
    container.shell(&format!(
        "cd {prefix}/share
         zcat man/man1/ottla-server.1.gz | grep 'log.-level'
         bash -c '. bash-completion/completions/ottla && complete -p ottla'
         test -s zsh/*/_ottla && test -s fish/vendor_completions.d/ottla.fish || exit 1
         grep 'Apache License' doc/ottla/LICENSE
         grep '^==== .*tokio v' doc/ottla/THIRD-PARTY-LICENSES"
    ))?;
    Ok(())
}

fn checksums() -> Result<()> {
    let mut check = process::bound("sha256sum");
    check.args(["--check", "--strict", "SHA256SUMS"]).current_dir(artifacts::packages()?);
    let checked = succeed(check)?;
    ensure!(checked.lines().count() == 7, "{checked}");
    Ok(())
}

/// Uses only Apache Kafka's script names, as a user without rights.
fn tarball() -> Result<()> {
    let network = Network::make(1)?;
    let mut machine = machine_with(&network, ".tar.gz")?;
    machine.shell("mkdir /opt/ottla && tar -xzf /opt/package -C /opt/ottla --strip-components 1")?;
    let properties = remap(&fs::read_to_string(source("debian/server.properties"))?);
    machine.write("/opt/server.properties", properties + "log.dirs=/tmp/ottla-from-tarball\n")?;
    machine.user = "65534:65534".into();
    machine.variables.insert("PATH".into(), "/opt/ottla/bin:/usr/bin".into());
    check_shell_support(&machine, "/opt/ottla")?;
    let sections = machine.run(&["readelf", "--sections", "--wide", "/opt/ottla/bin/ottla"])?;
    ensure!(!sections.contains(".symtab") && !sections.contains(".debug_info"), "not stripped:\n{sections}");

    machine.shell(
        "kafka-storage.sh format --standalone -t \"$(kafka-storage random-uuid)\" -c /opt/server.properties",
    )?;
    let mut node = machine.start(&["kafka-server-start.sh", "/opt/server.properties"])?;
    node.wait_for("(CONTROLLER)")?;
    let read = machine.shell(&format!(
        "set -- --bootstrap-server {BOOTSTRAP} --topic greetings
         kafka-topics.sh \"$@\" --create
         echo hello | kafka-console-producer.sh \"$@\"
         kafka-console-consumer \"$@\" --from-beginning --max-messages 1"
    ))?;
    ensure!(read == "Created topic greetings.\nhello\n", "{read}");
    node.stop()
}

/// Installs the package, follows the advice that it prints, and runs the unit's command as the unit's user.
fn deb() -> Result<()> {
    const UNIT: &str = "/usr/lib/systemd/system/ottla.service";
    const PROPERTIES: &str = "/etc/ottla/server.properties";
    const INSTALL: &str = "dpkg --no-triggers --path-include='/usr/share/*' --install /opt/package";
    let network = Network::make(1)?;
    let mut machine = machine_with(&network, ".deb")?;
    let advice = machine.shell(INSTALL)?;
    check_shell_support(&machine, "/usr")?;
    // `verify` reports an unknown setting, but exits with 0. The exposure is on a scale of 100.
    let remarks = machine.shell(&format!("systemd-analyze verify --man=no {UNIT} 2>&1"))?;
    ensure!(!remarks.contains("ottla"), "{remarks}");
    machine.shell(&format!("systemd-analyze security --offline=true --threshold=20 {UNIT}"))?;
    let writer = UNIT.replace("ottla.service", "ottla-iceberg.service");
    ensure!(!machine.shell(&format!("systemd-analyze verify --man=no {writer} 2>&1"))?.contains("ottla"));
    machine.shell(&format!("systemd-analyze security --offline=true --threshold=20 {writer}"))?;
    machine.shell(&format!("! runuser -u nobody -- cat {PROPERTIES}"))?;

    machine.write(PROPERTIES, remap(&fs::read_to_string(machine.path(PROPERTIES))?))?;
    machine.shell(advice.lines().find(|line| line.contains("ottla format")).context("find the advice")?)?;
    let unit = fs::read_to_string(machine.path(UNIT))?;
    let setting =
        |name: &str| unit.lines().find_map(|line| line.strip_prefix(name)).context("find a setting");
    machine.user = format!("{}:{}", setting("User=")?, setting("Group=")?);
    let mut node = machine.start(&Vec::from_iter(setting("ExecStart=")?.split(' ')))?;
    node.wait_for("(CONTROLLER)")?;
    pass_record(&machine, &format!("-b {BOOTSTRAP}"))?;
    machine.shell(&format!(
        "/usr/lib/ottla/bin/kafka-topics.sh --bootstrap-server {BOOTSTRAP} --list | grep greetings"
    ))?;
    ensure!(!node.log().contains("WARN"), "{}", node.log());
    node.stop()?;

    // An upgrade keeps the edited configs, and a purge keeps the data.
    machine.user = "0:0".into();
    machine.shell(&format!("{INSTALL}\ngrep {BOOTSTRAP} {PROPERTIES}\ndpkg --no-triggers --purge ottla"))?;
    ensure!(!machine.path("/usr/bin/ottla").exists() && !machine.path(PROPERTIES).exists(), "files remain");
    ensure!(machine.path("/var/lib/ottla/data/greetings-0").exists(), "the data is gone");
    Ok(())
}
