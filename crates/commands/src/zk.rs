//! `ottla zk`: reads, changes and watches the znodes of any ZooKeeper ensemble.

use std::io::{self, Read, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Subcommand;
use ottla_auth::Secret;
use ottla_zk_client::protocol::{ANY_VERSION, ErrorCode, EventKind, FRAME_BYTES_MAX, Stat, WatchMode, flags};
use ottla_zk_client::{Client, Config, Error};
use serde_json::json;

use crate::confirm::{self, Consent};
use crate::escape;
use crate::exit::{Unreachable, Usage, usage};
use crate::print::{self, Remarks};
use crate::table::{Format, Table, print_json};
use crate::{text, waiting};

#[derive(clap::Args)]
#[command(next_help_heading = "Connection")]
pub struct Args {
    /// The servers as host:port, separated by commas, and an optional /chroot
    #[arg(short, long, global = true, env = "OTTLA_ZOOKEEPER", default_value = "localhost:2181")]
    #[arg(value_name = "SERVERS")]
    zookeeper: String,
    /// A properties file with zookeeper.ssl.client.enable=true and the other zookeeper.ssl.* configs
    #[arg(long, global = true, value_name = "FILE")]
    tls_config: Option<PathBuf>,
    #[command(flatten)]
    session: Session,
    /// The output format
    #[arg(long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    output: Format,
    #[command(subcommand)]
    action: Action,
}

/// The options of every command that opens a ZooKeeper session.
#[derive(clap::Args)]
pub struct Session {
    /// Authenticate with ZooKeeper's digest scheme; other users of this machine can see an argument
    #[arg(long, global = true, env = "OTTLA_ZOOKEEPER_DIGEST", hide_env_values = true)]
    #[arg(value_name = "NAME:PASSWORD")]
    digest: Option<String>,
    /// Print no notes on stderr, and do not report what the command is waiting for
    #[arg(short, long, global = true, env = "OTTLA_QUIET")]
    #[arg(value_parser = clap::builder::FalseyValueParser::new())]
    quiet: bool,
}

#[derive(Subcommand)]
enum Action {
    /// List the children of a znode
    Ls {
        /// The parent znode
        #[arg(default_value = "/")]
        path: String,
        /// List the paths of all descendants
        #[arg(short, long)]
        recursive: bool,
    },
    /// Print the data of a znode
    Get {
        /// The znode
        path: String,
        /// Print its versions, zxids, times and owner instead
        #[arg(short, long)]
        stat: bool,
    },
    /// Replace the data of a znode
    Set {
        /// The znode
        path: String,
        /// The new data, or - to read it from stdin
        data: String,
        /// Fail unless the znode has this version
        #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(i32).range(0..))]
        if_version: Option<i32>,
    },
    /// Create a persistent znode that is open to everyone, and print its path
    Create {
        /// The new znode
        path: String,
        /// Its data, or - to read it from stdin [default: empty]
        data: Option<String>,
        /// Create missing parents
        #[arg(short, long)]
        parents: bool,
        /// Append a sequence number to the name
        #[arg(short, long)]
        sequential: bool,
    },
    /// Delete a znode
    Delete {
        /// The znode
        path: String,
        /// Delete its descendants too, after a confirmation
        #[arg(short, long)]
        recursive: bool,
        /// Fail unless the znode has this version
        #[arg(long, value_name = "VERSION", conflicts_with = "recursive")]
        #[arg(value_parser = clap::value_parser!(i32).range(0..))]
        if_version: Option<i32>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Print a line for each change of a znode; needs ZooKeeper 3.6
    Watch {
        /// The znode, which need not exist
        path: String,
        /// Watch all descendants too
        #[arg(short, long)]
        recursive: bool,
        /// Exit after this many events
        #[arg(short = 'n', long)]
        count: Option<u64>,
    },
}

impl Session {
    /// Opens a session. `lookup` returns the value of a TLS config.
    pub fn connect(&self, servers: &str, lookup: &dyn Fn(&str) -> Option<String>) -> Result<Client> {
        print::limit(if self.quiet { Remarks::Warnings } else { Remarks::All });
        confirm::set_cluster(servers.to_owned());
        let connect = || {
            let mut config = Config::new(servers)?;
            let system = ottla_login::SystemProperties::from_env();
            config.read_tls(lookup, &system)?;
            config.digest = self.digest.as_deref().map(Secret::from);
            Client::connect(&config)
        };
        let connected = waiting::during(&format!("connecting to ZooKeeper at {servers}"), connect);
        connected.map_err(|error| with_exit_code(error.into()))
    }
}

/// Gives an error of the ZooKeeper client the type that selects its exit code.
pub fn with_exit_code(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(Error::Invalid(_) | Error::Tls(_)) => Usage(error.to_string()).into(),
        Some(Error::Unreachable(_) | Error::Disconnected(_)) => Unreachable(error.to_string()).into(),
        _ => error,
    }
}

pub fn run(args: Args) -> Result<()> {
    let Args { zookeeper, tls_config, session, output, mut action } = args;
    let read = |file| {
        text::read_properties(file).map_err(|error| Usage(format!("cannot read --tls-config: {error}")))
    };
    let configs = tls_config.as_ref().map(read).transpose()?.unwrap_or_default();
    let lookup =
        |name: &str| configs.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.clone());
    if tls_config.is_some() && lookup("zookeeper.ssl.client.enable").is_none() {
        return usage("the file of --tls-config does not set zookeeper.ssl.client.enable");
    }
    // Read stdin first, because a session expires while the command waits.
    let data = match &mut action {
        Action::Set { data, .. } | Action::Create { data: Some(data), .. } => data_of(std::mem::take(data))?,
        _ => Vec::new(),
    };
    let connect = || session.connect(&zookeeper, &lookup);
    perform(&connect, action, &data, output).map_err(with_exit_code)
}

fn perform(connect: &dyn Fn() -> Result<Client>, action: Action, data: &[u8], output: Format) -> Result<()> {
    let mut client = connect()?;
    // Each command has a new session, and its server may not have applied the previous command's write yet.
    request(|| client.sync())?;
    match action {
        Action::Ls { path, recursive } => {
            let mut names =
                request(|| if recursive { client.descendants(&path) } else { client.children(&path) })?;
            names.sort_unstable();
            match output {
                Format::Table => names.iter().for_each(|name| println!("{}", escape::name(name))),
                Format::Json => print_json(&names.into())?,
            }
        }
        Action::Get { path, stat } => {
            let znode = request(|| client.get(&path))?;
            match output {
                _ if stat => stat_table(&znode.stat).print(output)?,
                Format::Table => print_data(&znode.data).context("write to stdout")?,
                Format::Json => {
                    let text =
                        str::from_utf8(&znode.data).context("the data is not UTF-8: omit --output json")?;
                    print_json(&json!({ "path": path, "data": text, "version": znode.stat.version }))?;
                }
            }
        }
        Action::Set { path, if_version, .. } => {
            request(|| client.set(&path, data, if_version.unwrap_or(ANY_VERSION)))?;
        }
        Action::Create { path, parents, sequential, .. } => {
            let mode = if sequential { flags::SEQUENTIAL } else { flags::PERSISTENT };
            let created = request(|| match client.create(&path, data, mode) {
                Err(error) if parents && error.code() == Some(ErrorCode::NO_NODE) => {
                    for (end, _) in path.match_indices('/').skip(1) {
                        unless(ErrorCode::NODE_EXISTS, client.create(&path[..end], b"", flags::PERSISTENT))?;
                    }
                    client.create(&path, data, mode)
                }
                created => created,
            })?;
            match output {
                Format::Table => println!("{created}"),
                Format::Json => print_json(&json!({ "path": created }))?,
            }
        }
        Action::Delete { path, recursive: true, .. } if path == "/" => {
            return usage("the root cannot be deleted");
        }
        Action::Delete { path, recursive, if_version, consent } => {
            let descendants = if recursive { request(|| client.descendants(&path))? } else { Vec::new() };
            if !descendants.is_empty() {
                consent.confirm(&format!("delete {path} and the {} znodes below it", descendants.len()))?;
                // The session may have expired during the prompt.
                client = connect()?;
            }
            request(|| {
                for descendant in descendants.iter().rev() {
                    unless(ErrorCode::NO_NODE, client.delete(descendant, ANY_VERSION))?;
                }
                client.delete(&path, if_version.unwrap_or(ANY_VERSION))
            })?;
        }
        Action::Watch { path, recursive, count } => {
            let mode = if recursive { WatchMode::RECURSIVE } else { WatchMode::PERSISTENT };
            request(|| client.watch(&path, mode))?;
            note!("watching {path}");
            for _ in 0..count.unwrap_or(u64::MAX) {
                let event = client.next_event()?;
                let line = match output {
                    Format::Table => format!("{} {}", event_name(event.kind), event.path),
                    Format::Json => {
                        json!({ "event": event_name(event.kind), "path": event.path }).to_string()
                    }
                };
                // Unlike `println!`, this ends the command when the reader has closed the pipe.
                writeln!(escape::stdout(), "{line}").context("write to stdout")?;
            }
        }
    }
    Ok(())
}

fn request<T>(send: impl FnOnce() -> T) -> T {
    waiting::during("the request to ZooKeeper", send)
}

fn data_of(argument: String) -> Result<Vec<u8>> {
    if argument != "-" {
        return Ok(argument.into_bytes());
    }
    let mut data = Vec::new();
    io::stdin()
        .take(FRAME_BYTES_MAX as u64 + 1)
        .read_to_end(&mut data)
        .context("read the data from stdin")?;
    if data.len() > FRAME_BYTES_MAX {
        return usage(format!("the data on stdin exceeds ZooKeeper's limit of {FRAME_BYTES_MAX} bytes"));
    }
    Ok(data)
}

/// Prints data. Only a terminal gets escapes, and a line ending after it.
fn print_data(data: &[u8]) -> io::Result<()> {
    let mut stdout = escape::stdout();
    stdout.write_all(data)?;
    if io::IsTerminal::is_terminal(&io::stdout()) && !data.ends_with(b"\n") {
        stdout.write_all(b"\n")?;
    }
    stdout.flush()
}

/// Treats the error with this code as a success.
fn unless<T>(harmless: ErrorCode, result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.code() != Some(harmless) => Err(error),
        _ => Ok(()),
    }
}

fn stat_table(stat: &Stat) -> Table {
    let mut table = Table::new(&[
        "version", "cversion", "aversion", "czxid", "mzxid", "pzxid", "ctime", "mtime", "owner", "bytes",
        "children",
    ]);
    let hex = |number: i64| json!(format!("{number:#x}"));
    table.row([
        stat.version.into(),
        stat.cversion.into(),
        stat.aversion.into(),
        hex(stat.czxid),
        hex(stat.mzxid),
        hex(stat.pzxid),
        stat.ctime.into(),
        stat.mtime.into(),
        hex(stat.ephemeral_owner),
        stat.data_length.into(),
        stat.num_children.into(),
    ]);
    table
}

fn event_name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::CREATED => "created",
        EventKind::DELETED => "deleted",
        EventKind::DATA_CHANGED => "changed",
        EventKind::CHILDREN_CHANGED => "children",
        _ => "unknown",
    }
}
