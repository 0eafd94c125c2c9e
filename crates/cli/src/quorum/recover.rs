//! `ottla quorum recover`: makes a stopped controller the only voter, after the majority has been lost for good.

use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use ottla_admin::utc::Timestamp;
use ottla_commands::confirm::Consent;
use ottla_commands::table::{Format, Table, print_json};
use ottla_commit_log::RealDisk;
use ottla_model::Millis;
use ottla_server::config::{self, ServerConfig};
use ottla_server::storage::{Recovered, Recovery};
use serde_json::Value;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A proxy accepts a connection for a stopped node, and closes it within this time. A node waits for a request.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
pub struct Args {
    /// The server.properties of the stopped node
    #[arg(value_name = "SERVER.PROPERTIES")]
    properties: PathBuf,
    /// Adopt the metadata log in this copy of another node's log directory [default: keep the node's own]
    #[arg(long, value_name = "LOG-DIR")]
    from: Option<PathBuf>,
    /// Print where the metadata log ends and how many topics it has, and change nothing. This works on brokers too
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(args: &Args, format: Format) -> Result<()> {
    let (config, warnings) = config::load(Some(&args.properties), &[])?;
    warnings.iter().for_each(|warning| warning!("{warning}"));
    let from = args.from.as_deref().filter(|from| !is_same_directory(from, &config.metadata_log_dir));
    let recovery = Recovery::plan(&RealDisk, &config, from)?;
    let (id, end) = (config.node_id, recovery.end);
    let position: [Value; 3] = [id.0.into(), end.epoch.0.into(), end.offset.0.into()];
    if recovery.is_interrupted {
        warning!("an earlier recovery of this node was interrupted; only its last step remains");
    }
    if args.dry_run {
        if let Some(damage) = &recovery.damage {
            warning!("{damage}. The records from there on are not counted");
        }
        let values = position.into_iter().chain([recovery.topic_count().into()]).collect();
        return print(&["node", "last_epoch", "log_end_offset", "topics"], values, format);
    }
    recovery.check()?;
    reject_running_voters(&recovery, &config)?;
    let origin = from
        .map_or("its own metadata log".to_owned(), |from| format!("the metadata log of {}", from.display()));
    let action = format!(
        "make controller {id} the only voter, with {origin} up to offset {} in epoch {}",
        end.offset, end.epoch
    );
    args.consent.confirm_on(&action, None)?;
    let Recovered { epoch, archive } = recovery.apply(Millis(Timestamp::now().0))?;
    let outcome = [epoch.0.into(), archive.map(|path| path.display().to_string()).into()];
    let columns = &["node", "last_epoch", "log_end_offset", "new_epoch", "archive"];
    print(columns, position.into_iter().chain(outcome).collect(), format)?;
    warning!(
        "the lost voters must never start again with their data, because they could form a second quorum"
    );
    Ok(())
}

fn is_same_directory(a: &Path, b: &Path) -> bool {
    matches!((a.canonicalize(), b.canonicalize()), (Ok(a), Ok(b)) if a == b)
}

/// Prints one row, which in JSON is one object.
fn print(columns: &'static [&'static str], values: Vec<Value>, format: Format) -> Result<()> {
    let mut table = Table::new(columns);
    table.push(values);
    match format {
        Format::Json => print_json(&table.to_json()[0]),
        Format::Table => table.print(format),
    }
}

/// Fails if another voter has its controller port open.
fn reject_running_voters(recovery: &Recovery<'_>, config: &ServerConfig) -> Result<()> {
    let endpoints = recovery.other_voters.iter().flat_map(|voter| {
        let usable = voter.endpoints.iter().filter(|it| config.is_controller_listener(&it.listener));
        usable.map(|endpoint| (voter.key.id, endpoint.host.as_str(), endpoint.port))
    });
    let running: Vec<_> = std::thread::scope(|scope| {
        let probe = |(id, host, port)| {
            scope.spawn(move || responds(host, port).then(|| format!("voter {id} responds at {host}:{port}")))
        };
        let probes: Vec<_> = endpoints.map(probe).collect();
        probes.into_iter().filter_map(|probe| probe.join().expect("a probe does not panic")).collect()
    });
    if !running.is_empty() {
        bail!(
            "{}: stop all nodes first. If a majority of the voters can run, start them instead",
            running.join(", ")
        );
    }
    Ok(())
}

/// Returns whether a port accepts a connection and keeps it open. That needs no login, and detects a paused node too.
fn responds(host: &str, port: u16) -> bool {
    let addresses = (host, port).to_socket_addrs().into_iter().flatten();
    let mut connections =
        addresses.filter_map(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).ok());
    connections.any(|connection| {
        match connection.set_read_timeout(Some(CLOSE_TIMEOUT)).and_then(|()| connection.peek(&mut [0])) {
            Ok(bytes) => bytes > 0,
            Err(error) => error.kind() != ErrorKind::ConnectionReset,
        }
    })
}
