//! `ottla dev`: a node for development and for tests in any language.
//!
//! A test starts `ottla dev --ephemeral --port 0 --ready-file F --until-stdin-closes`, waits for F, reads
//! `bootstrap.servers` from it and the schema registry's URL from `F.registry`, and later stops the process. Nothing is
//! left behind, even if the test is killed.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use anyhow::{Context, Result};
use ottla_auth::{ScramMechanism, Secret, SecurityProtocol};
use ottla_client::ClientConfig;
use ottla_client::blocking::Admin;
use ottla_commands::exit::Usage;
use ottla_commands::terminal_log;
use ottla_server::development::{self, ADMIN, GeneratedSecurity, SecurityOptions};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use tokio::sync::oneshot;
use tracing::info;

use crate::server;

#[derive(clap::Args)]
pub struct Args {
    /// The client port on the loopback address; 0 picks a free port
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// Store the data in a temporary directory that is deleted when the node stops
    #[arg(long, conflicts_with = "data")]
    ephemeral: bool,
    /// The data directory
    #[arg(long, value_name = "DIRECTORY", default_value = "ottla-dev")]
    data: PathBuf,
    /// When the node is ready, write its bootstrap.servers to this file, and its schema registry's URL to FILE.registry
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Stop when stdin is closed, for example because the test that started the node was killed
    #[arg(long)]
    until_stdin_closes: bool,
    /// Enable tiered storage, with short intervals. The store is the data directory's name with -tier appended
    #[arg(long)]
    tiered: bool,
    #[command(flatten)]
    options: server::Options,
    #[command(flatten)]
    security: Security,
}

#[derive(clap::Args)]
#[command(next_help_heading = "Security")]
struct Security {
    /// Require TLS, with a generated certificate
    #[arg(long)]
    tls: bool,
    /// Require SASL, and create this user besides `admin`; may be repeated. A missing password is generated
    #[arg(long = "user", value_name = "NAME[:PASSWORD]")]
    users: Vec<String>,
    /// Require SASL and enforce ACLs, with `admin` as the super user
    #[arg(long)]
    authorizer: bool,
    /// The directory for ca.pem, client.properties and other generated files [default: the data directory's name with
    /// -security appended]
    #[arg(long, value_name = "DIRECTORY")]
    security_dir: Option<PathBuf>,
}

impl Security {
    fn options(&self) -> SecurityOptions {
        let users = self.users.iter().map(|user| match user.split_once(':') {
            Some((name, password)) => (name.to_owned(), Some(Secret::from(password))),
            None => (user.clone(), None),
        });
        SecurityOptions { has_tls: self.tls, has_authorizer: self.authorizer, users: users.collect() }
    }

    fn directory(&self, data: &Path) -> PathBuf {
        self.security_dir.clone().unwrap_or_else(|| beside(data, "-security"))
    }
}

/// Appends a suffix to a path's last component. Extra files are placed next to the data directory in this way, because
/// the directory itself may contain only partitions.
fn beside(path: &Path, suffix: &str) -> PathBuf {
    // Collecting the components removes a trailing slash.
    let mut name = path.components().collect::<PathBuf>().into_os_string();
    name.push(suffix);
    name.into()
}

/// Returns the configs of `--tiered`.
fn tiering_overrides(data: &Path) -> Result<[String; 5]> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_');
    let data = std::path::absolute(data).with_context(|| format!("resolve {}", data.display()))?;
    let tier = beside(&data, "-tier");
    let path = percent_encode(tier.as_os_str().as_encoded_bytes(), ESCAPED);
    Ok([
        "remote.log.storage.system.enable=true".to_owned(),
        format!("remote.storage.url=file://{path}"),
        "rlmm.config.remote.log.metadata.topic.num.partitions=1".to_owned(),
        "remote.log.manager.task.interval.ms=1000".to_owned(),
        "log.retention.check.interval.ms=1000".to_owned(),
    ])
}

/// Logs a command that creates a topic whose records move to the store within seconds.
fn suggest_tiered_topic(connection: &str) {
    info!(
        "to try tiered storage, run `ottla topics create events --config remote.storage.enable=true \
         --config local.retention.ms=1s {connection}`, produce a record, and describe the topic a few seconds later"
    );
}

pub fn run(args: &Args) -> Result<()> {
    terminal_log::start(&args.options.log_level, args.options.log_format)?;
    let temporary = match args.ephemeral {
        true => Some(
            tempfile::Builder::new()
                .prefix("ottla-dev-")
                .tempdir()
                .context("create a temporary directory")?,
        ),
        false => None,
    };
    let data = temporary.as_ref().map_or(args.data.clone(), |dir| dir.path().join("data"));
    let (wanted, directory) = (args.security.options(), args.security.directory(&data));
    let has_files = wanted.protocol() != SecurityProtocol::Plaintext || args.security.security_dir.is_some();
    let security = has_files.then(|| wanted.generate(&directory)).transpose();
    let security = security.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => Usage(format!("--user: {error}")).into(),
        _ => anyhow::Error::from(error).context(format!("generate the files in {}", directory.display())),
    })?;
    let mut overrides = vec![
        format!("listeners={}://127.0.0.1:{},CONTROLLER://127.0.0.1:0", wanted.protocol().name(), args.port),
        // A placeholder: the only controller finds itself without this address.
        "controller.quorum.bootstrap.servers=127.0.0.1:9093".to_owned(),
        format!("log.dirs={}", data.display()),
        "http.listener=127.0.0.1:0".to_owned(),
        "schema.registry.listener=127.0.0.1:0".to_owned(),
        "offsets.topic.num.partitions=1".to_owned(),
        "transaction.state.log.num.partitions=1".to_owned(),
    ];
    if args.tiered {
        overrides.extend(tiering_overrides(&data)?);
    }
    overrides.extend(security.iter().flat_map(GeneratedSecurity::node_overrides));
    overrides.extend(args.options.overrides.iter().cloned());
    if let Some(file) = &args.ready_file {
        // A file from an earlier run would signal readiness too soon.
        remove_ready_files(file);
    }
    let closed = args.until_stdin_closes.then(stdin_closed);
    let loopback = server::Loopback::of(None, &args.options.overrides);
    let outcome = server::start(None, &overrides, loopback, |node| {
        let clients = node.addresses.iter().filter(|(listener, _)| listener != "CONTROLLER");
        let bootstrap = clients.map(|(_, address)| address.to_string()).collect::<Vec<_>>().join(",");
        if let Some(security) = &security {
            prepare_clients(security, &directory, &bootstrap)?;
        }
        if args.tiered {
            suggest_tiered_topic(&match security {
                Some(_) => format!("-c {}", directory.join("client.properties").display()),
                None => format!("-b {bootstrap}"),
            });
        }
        if let Some(file) = &args.ready_file {
            // Write the registry's file first, so that it exists by the time a test sees the ready file.
            if let Some(registry) = &node.service_ports.registry {
                let file = registry_file(file);
                write_ready_file(registry.url(), &file)
                    .with_context(|| format!("write {}", file.display()))?;
            }
            write_ready_file(&bootstrap, file).with_context(|| format!("write {}", file.display()))?;
        }
        Ok(async {
            match closed {
                Some(closed) => drop(closed.await),
                None => pending().await,
            }
            "stdin was closed"
        })
    });
    if let Some(file) = &args.ready_file {
        remove_ready_files(file);
    }
    outcome
}

/// Sets the SCRAM credentials of all users, which may have changed since the data was formatted. Then writes a
/// properties file for each user, and `client.properties` for the administrator.
fn prepare_clients(security: &GeneratedSecurity, directory: &Path, bootstrap: &str) -> Result<()> {
    if let Some(password) = security.users().get(ADMIN) {
        let mut config = ClientConfig::new(bootstrap);
        for (name, value) in security.client_configs(ADMIN).into_iter().flatten() {
            if !name.starts_with("sasl.") {
                config.set(&name, value)?;
            }
        }
        config.set("sasl.mechanism", "PLAIN")?.set("sasl.username", ADMIN)?;
        let admin = Admin::new(config.set("sasl.password", password.expose())?)?;
        for (user, password) in security.users() {
            for mechanism in ScramMechanism::ALL {
                admin
                    .set_scram_credential(user, mechanism, password.expose(), ScramMechanism::ITERATIONS_MIN)
                    .with_context(|| format!("create the user {user}"))?;
            }
        }
    }
    let of_users = security.users().keys().map(|user| (user.as_str(), format!("client-{user}.properties")));
    for (user, name) in of_users.chain([(ADMIN, "client.properties".to_owned())]) {
        let (path, configs) = (directory.join(name), security.client_configs(user).unwrap_or_default());
        development::write_client_file(&path, bootstrap, &configs)
            .with_context(|| format!("write {}", path.display()))?;
    }
    info!("client configs are in {}", directory.join("client.properties").display());
    Ok(())
}

/// Returns a channel that completes when stdin is closed. Input is discarded.
fn stdin_closed() -> oneshot::Receiver<()> {
    let (open, closed) = oneshot::channel();
    thread::spawn(move || {
        // A read error counts as closed.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        drop(open);
    });
    closed
}

/// Returns the file for the registry's URL. The URL cannot go into the ready file, because scripts take that file's
/// whole content as the bootstrap address.
fn registry_file(ready_file: &Path) -> PathBuf {
    beside(ready_file, ".registry")
}

fn remove_ready_files(ready_file: &Path) {
    let _ = fs::remove_file(ready_file);
    let _ = fs::remove_file(registry_file(ready_file));
}

/// Writes the file atomically, so that a reader never sees a part of it.
fn write_ready_file(address: &str, file: &Path) -> Result<()> {
    // The temporary name derives from the file's, because other nodes may use the same directory.
    let mut unfinished = file.as_os_str().to_owned();
    unfinished.push(".unfinished");
    fs::write(&unfinished, format!("{address}\n"))?;
    fs::rename(&unfinished, file)?;
    Ok(())
}
