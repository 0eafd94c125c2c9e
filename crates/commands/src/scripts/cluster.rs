//! `kafka-cluster`: prints the cluster id and the endpoints of nodes, and unregisters brokers.

use clap::{ArgGroup, Args, Parser, Subcommand};
use ottla_client::blocking::block_on;
use ottla_client::model::NodeId;
use ottla_client::{Admin, Peers};

use super::java::request_failed;
use super::options::{Exit, Outcome, parsed};
use super::{session, table};

/// The Kafka cluster tool.
#[derive(Parser)]
#[command(name = "kafka-cluster", args_override_self = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Print the id of the cluster
    ClusterId(Connection),
    /// Unregister a broker that has been shut down permanently
    Unregister {
        #[command(flatten)]
        connection: Connection,
        /// The broker
        #[arg(long, short, allow_negative_numbers = true)]
        id: i32,
    },
    /// List the addresses of the brokers, or with --bootstrap-controller those of the controllers
    ListEndpoints {
        #[command(flatten)]
        connection: Connection,
        /// List fenced brokers too
        #[arg(long)]
        include_fenced_brokers: bool,
    },
}

#[derive(Args)]
#[command(group = ArgGroup::new("bootstrap").required(true))]
struct Connection {
    /// The bootstrap brokers
    #[arg(long, short, value_name = "HOST:PORT", group = "bootstrap")]
    bootstrap_server: Option<String>,
    /// Bootstrap controllers, instead of brokers
    #[arg(long, short = 'C', value_name = "HOST:PORT", group = "bootstrap")]
    bootstrap_controller: Option<String>,
    /// A properties file with client configs
    #[arg(long, short, value_name = "FILE")]
    command_config: Option<String>,
    /// Deprecated name of --command-config
    #[arg(long, value_name = "FILE", conflicts_with = "command_config")]
    config: Option<String>,
}

impl Connection {
    fn open(self) -> Outcome<Admin> {
        if self.config.is_some() {
            session::print_deprecation("config", "command-config");
        }
        let settings = session::optional_file(self.config.or(self.command_config).as_deref())?;
        session::at(self.bootstrap_server.as_deref(), self.bootstrap_controller.as_deref(), settings)
    }
}

pub fn run(words: &[String]) -> Outcome {
    match parsed::<Arguments>("kafka-cluster", words)?.command {
        Command::ClusterId(connection) => {
            let cluster = block_on(connection.open()?.describe_cluster()).map_err(request_failed)?;
            println!("Cluster ID: {}", cluster.cluster_id.as_str());
        }
        Command::Unregister { connection, id } => {
            match block_on(connection.open()?.unregister_broker(NodeId(id))) {
                Ok(()) => println!("Broker {id} is no longer registered."),
                Err(error) if error.is_unsupported() => {
                    println!("The target cluster does not support the broker unregistration API.");
                }
                Err(error) => return Err(request_failed(error)),
            }
        }
        Command::ListEndpoints { connection, include_fenced_brokers } => {
            let admin = connection.open()?;
            if include_fenced_brokers && admin.client().peers() == Peers::Controllers {
                return Err(Exit::Failed(
                    "The option --include-fenced-brokers is only supported with --bootstrap-server option"
                        .into(),
                ));
            }
            let mut nodes = block_on(admin.describe_cluster()).map_err(request_failed)?.brokers;
            nodes.retain(|node| include_fenced_brokers || !node.is_fenced);
            for line in endpoints(nodes, admin.client().peers()) {
                println!("{line}");
            }
        }
    }
    Ok(())
}

pub type Node = ottla_protocol::api::describe_cluster::DescribeClusterBroker;

/// Returns the lines of the table. Controllers have no column STATE.
pub fn endpoints(mut nodes: Vec<Node>, peers: Peers) -> Vec<String> {
    nodes.sort_by_key(|node| node.broker_id);
    let host_width = table::width(0, nodes.iter().map(|node| node.host.as_str()));
    let rack_width = nodes.iter().filter_map(|node| Some(node.rack.as_ref()?.as_str().chars().count())).max();
    let widths = [10, host_width, 10, rack_width.unwrap_or(10)];
    let line = |cells: [&str; 4], state: &str, kind: &str| match peers {
        Peers::Brokers => format!("{} {state:10} {kind:15}", table::line(&cells, &widths)),
        Peers::Controllers => format!("{} {kind:15}", table::line(&cells, &widths)),
    };
    let rows = nodes.iter().map(|node| {
        let rack = node.rack.as_ref().map_or("null", |rack| rack.as_str());
        line(
            [&node.broker_id.to_string(), node.host.as_str(), &node.port.to_string(), rack],
            if node.is_fenced { "fenced" } else { "unfenced" },
            if peers == Peers::Brokers { "broker" } else { "controller" },
        )
    });
    std::iter::once(line(["ID", "HOST", "PORT", "RACK"], "STATE", "ENDPOINT_TYPE")).chain(rows).collect()
}
