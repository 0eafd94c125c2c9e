//! `kafka-metadata-quorum`: describes the metadata quorum, and adds and removes voters.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Parser, Subcommand};
use ottla_admin::quorum::{QuorumView, ReplicaState, format_endpoint as url, parse_endpoint};
use ottla_client::Admin;
use ottla_client::admin::VoterEndpoint;
use ottla_client::blocking::block_on;
use ottla_client::model::{NodeId, Uuid};

use super::java::{self, request_failed};
use super::options::{Exit, Outcome, parsed};
use super::session::{self, properties_of};
use super::table;
use crate::utc::Timestamp;

/// This tool describes kraft metadata quorum status.
#[derive(Parser)]
#[command(name = "kafka-metadata-quorum", args_override_self = true)]
struct Arguments {
    /// The bootstrap brokers
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "bootstrap_controller")]
    bootstrap_server: Option<String>,
    /// Bootstrap controllers, instead of brokers
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    bootstrap_controller: Option<String>,
    /// A properties file with client configs; for add-controller, the new controller's server.properties
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Describe the quorum
    Describe {
        /// Print the leader, voters and observers
        #[arg(long)]
        status: bool,
        /// Print the replication progress of each replica
        #[arg(long)]
        replication: bool,
        /// With --replication, print times relative to now
        #[arg(long)]
        human_readable: bool,
    },
    /// Add the controller that --command-config describes to the voters
    AddController {
        /// Print the change without applying it
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a controller from the voters
    RemoveController {
        #[arg(long, short = 'i', allow_negative_numbers = true)]
        controller_id: i32,
        #[arg(long, short = 'd')]
        controller_directory_id: String,
        /// Print the change without applying it
        #[arg(long)]
        dry_run: bool,
    },
}

/// The configs of a controller.
pub type Properties = BTreeMap<String, String>;

/// Runs the script. `node_properties` reads the file of the controller to add.
pub fn run(words: &[String], node_properties: fn(&Path) -> Outcome<Properties>) -> Outcome {
    let arguments: Arguments = parsed("kafka-metadata-quorum", words)?;
    let properties = match &arguments.command_config {
        Some(file) if !file.exists() => {
            return failed(format!("Properties file {} does not exists!", file.display()));
        }
        Some(file) => properties_of(&file.display().to_string())?,
        None => Vec::new(),
    };
    let admin = session::at(
        arguments.bootstrap_server.as_deref(),
        arguments.bootstrap_controller.as_deref(),
        properties,
    )?;
    match arguments.command {
        Command::Describe { status: true, replication: true, .. } => {
            failed("Only one of --status or --replication should be specified with describe sub-command")
        }
        Command::Describe { replication: true, human_readable, .. } => replication(&admin, human_readable),
        Command::Describe { status: true, human_readable: true, .. } => {
            failed("The option --human-readable is only supported along with --replication")
        }
        Command::Describe { status: true, .. } => status(&admin),
        Command::Describe { .. } => {
            failed("One of --status or --replication must be specified with describe sub-command")
        }
        Command::AddController { dry_run } => match &arguments.command_config {
            Some(file) => add(&admin, &node_properties(file)?, dry_run),
            None => failed(
                "You must supply the configuration file of the controller you are adding when using add-controller.",
            ),
        },
        Command::RemoveController { controller_id, controller_directory_id, dry_run } => {
            remove(&admin, controller_id, &controller_directory_id, dry_run)
        }
    }
}

fn failed(message: impl Into<String>) -> Outcome {
    Err(Exit::Failed(message.into()))
}

fn quorum(admin: &Admin) -> Outcome<QuorumView> {
    let no_leader = |_| Exit::Failed("No value present".into());
    block_on(QuorumView::fetch(admin))
        .map_err(|error| java::cause(error).map_or_else(no_leader, request_failed))
}

fn status(admin: &Admin) -> Outcome {
    let cluster = block_on(admin.describe_cluster()).map_err(request_failed)?;
    let view = quorum(admin)?;
    let endpoints = block_on(admin.describe_quorum_endpoints()).map_err(request_failed)?;
    let (quorum, slowest) = (&view.quorum, view.slowest_voter());
    let shown = |replicas: &[ReplicaState]| {
        let replicas: Vec<_> = replicas.iter().map(|replica| shown(replica, &endpoints)).collect();
        format!("[{}]", replicas.join(", "))
    };
    println!("ClusterId:              {}", cluster.cluster_id.as_str());
    println!("LeaderId:               {}", quorum.leader_id);
    println!("LeaderEpoch:            {}", quorum.leader_epoch);
    println!("HighWatermark:          {}", quorum.high_watermark);
    println!("MaxFollowerLag:         {}", view.lag(slowest));
    println!("MaxFollowerLagTimeMs:   {}", view.lag_ms(slowest).unwrap_or(-1));
    println!("CurrentVoters:          {}", shown(&quorum.current_voters));
    println!("CurrentObservers:       {}", shown(&quorum.observers));
    Ok(())
}

/// Formats a replica as Apache Kafka's tool does, in a JSON-like form.
fn shown(replica: &ReplicaState, endpoints: &BTreeMap<NodeId, Vec<VoterEndpoint>>) -> String {
    let mut text = format!("{{\"id\": {}", replica.replica_id);
    if !replica.replica_directory_id.is_zero() {
        text += &format!(", \"directoryId\": \"{}\"", replica.replica_directory_id);
    }
    let endpoints: Vec<_> = endpoints.get(&NodeId(replica.replica_id)).into_iter().flatten().collect();
    if !endpoints.is_empty() {
        let endpoints: Vec<_> =
            endpoints.into_iter().map(|endpoint| format!("\"{}\"", url(endpoint))).collect();
        text += &format!(", \"endpoints\": [{}]", endpoints.join(", "));
    }
    text + "}"
}

fn replication(admin: &Admin, human_readable: bool) -> Outcome {
    let view = quorum(admin)?;
    let Timestamp(now) = Timestamp::now();
    let time = |ms: i64| match ms {
        0.. if human_readable => format!("{} ms ago", now - ms),
        ms => ms.to_string(),
    };
    let header = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(view.replicas().map(|(role, replica)| {
        [
            replica.replica_id.to_string(),
            replica.replica_directory_id.to_string(),
            replica.log_end_offset.to_string(),
            view.lag(replica).to_string(),
            time(replica.last_fetch_timestamp),
            time(replica.last_caught_up_timestamp),
            role.name().to_owned(),
        ]
    }));
    for row in table::tabbed(&rows) {
        println!("{row}");
    }
    Ok(())
}

fn remove(admin: &Admin, id: i32, directory: &str, dry_run: bool) -> Outcome {
    if id < 0 {
        return failed(format!("Invalid negative --controller-id: {id}"));
    }
    let parsed: Result<Uuid, _> = directory.parse();
    let directory = match parsed {
        Ok(directory) => directory,
        Err(error) => return failed(format!("Failed to parse --controller-directory-id: {error}")),
    };
    if !dry_run {
        block_on(admin.remove_raft_voter(NodeId(id), directory)).map_err(request_failed)?;
    }
    let done = if dry_run { "DRY RUN of removing " } else { "Removed " };
    println!("{done} KRaft controller {id} with directory id {directory}");
    Ok(())
}

fn add(admin: &Admin, properties: &Properties, dry_run: bool) -> Outcome {
    let id = controller_id(properties)?;
    let directory = directory_id(&metadata_directory(properties)?)?;
    let endpoints = endpoints(properties)?;
    if !dry_run {
        block_on(admin.add_raft_voter(NodeId(id), directory, &endpoints)).map_err(request_failed)?;
    }
    let done = if dry_run { "DRY RUN of adding" } else { "Added" };
    let endpoints: Vec<_> = endpoints.iter().map(url).collect();
    println!("{done} controller {id} with directory id {directory} and endpoints: {}", endpoints.join(", "));
    Ok(())
}

const IS_IT: &str = "Is this a valid controller configuration file?";

pub fn controller_id(properties: &Properties) -> Outcome<i32> {
    let Some(id) = properties.get("node.id") else {
        return Err(Exit::Failed(format!("node.id not found in configuration file. {IS_IT}")));
    };
    let Ok(id) = id.trim().parse::<i32>() else {
        return Err(Exit::Failed(format!("For input string: \"{id}\"")));
    };
    if id < 0 {
        return Err(Exit::Failed(format!("node.id was negative in configuration file. {IS_IT}")));
    }
    match properties.get("process.roles") {
        Some(roles) if roles.contains("controller") => Ok(id),
        _ => Err(Exit::Failed(format!(
            "process.roles did not contain 'controller' in configuration file. {IS_IT}"
        ))),
    }
}

pub fn metadata_directory(properties: &Properties) -> Outcome<String> {
    let first = |directories: &String| directories.trim_ascii().split(',').next().map(str::to_owned);
    let directory = properties.get("metadata.log.dir").cloned();
    directory
        .or_else(|| properties.get("log.dirs").and_then(first))
        .ok_or_else(|| Exit::Failed(format!("Neither metadata.log.dir nor log.dirs were found. {IS_IT}")))
}

fn directory_id(directory: &str) -> Outcome<Uuid> {
    let Ok(meta) = properties_of(&format!("{directory}/meta.properties")) else {
        return Err(Exit::Failed(format!("Unable to read meta.properties from {directory}")));
    };
    let id = meta.into_iter().find(|(name, _)| name == "directory.id").and_then(|(_, id)| id.parse().ok());
    id.ok_or_else(|| Exit::Failed(format!("No directory id found in {directory}")))
}

/// Returns the endpoints of the controller listeners: the advertised ones, or else the bound ones.
pub fn endpoints(properties: &Properties) -> Outcome<Vec<VoterEndpoint>> {
    let Some(names) = properties.get("controller.listener.names") else {
        return Err(Exit::Failed(format!("controller.listener.names was not found. {IS_IT}")));
    };
    let mut listeners = BTreeMap::new();
    for setting in ["listeners", "advertised.listeners"] {
        for text in properties.get(setting).into_iter().flat_map(|list| list.split(',')) {
            if let Some(endpoint) = endpoint(text.trim()) {
                listeners.insert(endpoint.listener.clone(), endpoint);
            }
        }
    }
    let find = |name: &str| {
        let name = name.trim().to_uppercase();
        listeners.get(&name).cloned().ok_or_else(|| {
            Exit::Failed(format!("Cannot find information about controller listener name: {name}"))
        })
    };
    names.split(',').map(find).collect()
}

/// Parses `LISTENER://host:port`. A missing host is `localhost`.
fn endpoint(text: &str) -> Option<VoterEndpoint> {
    let VoterEndpoint { listener, host, port } = parse_endpoint(text)?;
    let host = if host.is_empty() { "localhost".into() } else { host };
    Some(VoterEndpoint { listener: listener.to_uppercase(), host, port })
}
