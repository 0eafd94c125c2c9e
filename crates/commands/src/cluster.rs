//! `ottla cluster`: prints the cluster id, checks its health, and lists, maintains, retires and unregisters brokers.

mod health;
mod maintenance;
mod report;
mod retire;
mod unregister;

use std::io::{self, Write};

use anyhow::Result;
use ottla_client::{Admin, Peers};
use ottla_model::NodeId;
use serde_json::json;

use crate::clusters::{self, Cluster};
use crate::connect::Actions;
use crate::diagnosis::warn_if_stale;
use crate::exit::{Failures, Usage};
use crate::load::history;
use crate::table::{Format, Severity, Table, print_json};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Print the id of the cluster
    Id,
    /// Check the quorum, the brokers and the partitions; the exit code is 0 only if all are healthy
    Health(health::Args),
    /// List the brokers, including fenced ones
    Brokers,
    /// Print the traffic of each broker over time, by default for each minute of the last day
    History(history::Args),
    /// List recent events: fenced brokers, elections, reassignments, and changes of configs and topics
    Events(history::Args),
    /// Write an archive for a bug report: health, quorum, topics, groups, events, configs and metrics
    ///
    /// It has no records and no secrets. Parts that cannot be collected are listed in its manifest.json.
    Report(report::Args),
    /// List the named clusters, which -b takes instead of an address
    ///
    /// Each is a file of client configs, NAME.properties, in ~/.config/ottla/clusters.
    List,
    /// Check whether a node can be stopped; the exit code is 0 only if it can
    ///
    /// Every partition must keep a leader and min.insync.replicas, and the quorum a majority that has caught up. A
    /// topic whose replication factor is too low for that gets only a warning.
    CanStop(maintenance::Target),
    /// Move a broker's leaderships away before a restart, and back afterwards
    #[command(subcommand)]
    Maintenance(maintenance::Action),
    /// Move all replicas off brokers, so that they can be stopped for good
    Retire(retire::Args),
    /// Unregister a broker that has been shut down permanently and has no replicas
    Unregister(unregister::Args),
}

/// Runs the command. A report names `commit` as the source of the binary.
pub fn run(args: Args, commit: Option<&str>) -> Result<()> {
    match &args.action {
        Action::Health(health) => return health::run(&args.connection, health),
        Action::Report(report) => return report::run(&args.connection, report, commit),
        Action::List => return list(args.connection.output),
        _ => {}
    }
    args.run_anywhere(async |admin, action, format| match action {
        Action::Health(_) => unreachable!("the health check connects by itself"),
        Action::Id => {
            let id = admin.describe_cluster().await?.cluster_id;
            match format {
                Format::Json => print_json(&json!({"cluster_id": id.as_str()})),
                Format::Table => Ok(writeln!(io::stdout(), "{}", id.as_str())?),
            }
        }
        Action::Brokers => warn_if_stale(&admin, brokers(&admin, format)).await,
        Action::History(args) => history::history(&admin, &args, format).await,
        Action::Events(args) => history::events(&admin, &args, format).await,
        Action::Report(_) => unreachable!("the report connects by itself"),
        Action::List => unreachable!("named clusters are listed without a connection"),
        Action::CanStop(_) | Action::Maintenance(_) | Action::Retire(_)
            if admin.client().peers() == Peers::Controllers =>
        {
            Err(Usage("this command needs brokers, not controllers: use --bootstrap".into()).into())
        }
        Action::CanStop(target) => maintenance::can_stop(&admin, &target, format).await,
        Action::Maintenance(action) => maintenance::run(&admin, &action, format).await,
        Action::Retire(args) => retire::run(&admin, &args, format).await,
        Action::Unregister(args) => unregister::run(&admin, &args, format).await,
    })
}

fn list(format: Format) -> Result<()> {
    let mut table = Table::new(&["name", "bootstrap_servers", "bootstrap_controllers", "file"]);
    let mut failures = Failures::default();
    for name in clusters::names() {
        let Some(Some(cluster)) = failures.check(&name, Cluster::read(&name)) else { continue };
        table.row([
            name.into(),
            cluster.get("bootstrap.servers").into(),
            cluster.get("bootstrap.controllers").into(),
            cluster.path.display().to_string().into(),
        ]);
    }
    let file = clusters::directory().unwrap_or_default().join("NAME.properties");
    let advice =
        format!("to name a cluster, write its bootstrap.servers and other configs to {}", file.display());
    failures.or(table.print_or(format, &advice))
}

async fn brokers(admin: &Admin, format: Format) -> Result<()> {
    if admin.client().peers() == Peers::Controllers {
        return Err(Usage("controllers cannot list the brokers: use --bootstrap".into()).into());
    }
    broker_table(admin).await?.print(format)
}

async fn broker_table(admin: &Admin) -> Result<Table> {
    let mut cluster = admin.describe_cluster().await?;
    let metadata = admin.metadata().await?;
    cluster.brokers.sort_by_key(|broker| broker.broker_id);
    let mut table = Table::new(&["broker", "host", "port", "rack", "fenced", "leaders", "replicas"]);
    for broker in cluster.brokers {
        let id = NodeId(broker.broker_id);
        let partitions = || metadata.topics.values().flat_map(|topic| &topic.partitions);
        table.row([
            broker.broker_id.into(),
            broker.host.as_str().into(),
            broker.port.into(),
            broker.rack.map(|rack| rack.as_str().to_owned()).into(),
            broker.is_fenced.into(),
            partitions().filter(|partition| partition.leader == Some(id)).count().into(),
            partitions().filter(|partition| partition.replicas.contains(&id)).count().into(),
        ]);
        table.mark_if(broker.is_fenced, Severity::Error);
    }
    table.total(&["leaders", "replicas"]);
    Ok(table)
}
