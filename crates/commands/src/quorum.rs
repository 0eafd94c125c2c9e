//! `ottla quorum`: describes the voters and observers of the metadata log, and changes the voters.

use anyhow::Result;
use ottla_admin::quorum::{QuorumView, ReplicaState, parse_endpoint};
use ottla_admin::voters;
use ottla_client::Admin;
use ottla_client::admin::VoterEndpoint;
use ottla_model::{NodeId, Uuid};
use serde_json::Value;

use crate::confirm::Consent;
use crate::connect::{self, Actions};
use crate::outcomes::Outcomes;
use crate::table::{Severity, Table};
use crate::utc::Timestamp;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Describe the leader and voters, or the replication progress of each replica
    Describe {
        /// The summary, or one row per replica
        #[arg(value_enum, default_value_t = View::Status)]
        view: View,
    },
    /// Promote a controller that replicates the metadata log to a voter
    AddVoter {
        /// The controller's node id
        controller: i32,
        /// The controller's directory id, from its meta.properties [default: that of the running node]
        directory: Option<Uuid>,
        /// An endpoint of its controller listeners; may be repeated [default: the one that it advertises]
        #[arg(long = "endpoint", value_name = "LISTENER://HOST:PORT", value_parser = endpoint)]
        endpoints: Vec<VoterEndpoint>,
    },
    /// Remove a controller from the voters
    RemoveVoter {
        /// The controller's node id
        controller: i32,
        /// The controller's directory id, as `ottla quorum describe replication` prints it [default: the voter's]
        directory: Option<Uuid>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum View {
    Status,
    Replication,
}

/// Parses `CONTROLLER://host:9093`, with an IPv6 address in brackets.
pub fn endpoint(text: &str) -> Result<VoterEndpoint, String> {
    let complete =
        parse_endpoint(text).filter(|at| !at.listener.is_empty() && !at.host.is_empty() && at.port != 0);
    complete.ok_or_else(|| "expected LISTENER://HOST:PORT, such as CONTROLLER://10.0.0.4:9093".into())
}

pub fn run(args: Args) -> Result<()> {
    let Actions { connection, action } = args;
    let (config, format) = (connection.config_anywhere(&[], &[])?, connection.output);
    connect::run(async {
        let admin = connection.admin_with(&config).await?;
        let mut outcomes = Outcomes::of("voter");
        match action {
            Action::Describe { view: View::Status } => {
                return status(&admin, &QuorumView::fetch(&admin).await?).await?.print(format);
            }
            Action::Describe { view: View::Replication } => {
                return replication(&QuorumView::fetch(&admin).await?).print(format);
            }
            Action::AddVoter { controller, directory, mut endpoints } => {
                let id = NodeId(controller);
                let directory = match directory {
                    Some(directory) => directory,
                    None => voters::directory_of_observer(&admin, id, tokio::time::sleep).await?,
                };
                if endpoints.is_empty() {
                    endpoints.push(voters::endpoint_of(&admin, &config, id).await?);
                }
                let added = admin.add_raft_voter(id, directory, &endpoints).await;
                outcomes.add(&controller.to_string(), "added", added);
            }
            Action::RemoveVoter { controller, directory, consent } => {
                let directory = match directory {
                    Some(directory) => directory,
                    None => voters::directory_of_voter(&admin, NodeId(controller)).await?,
                };
                consent.confirm(&format!("remove controller {controller} from the voters"))?;
                let removed = admin.remove_raft_voter(NodeId(controller), directory).await;
                outcomes.add(&controller.to_string(), "removed", removed);
            }
        }
        outcomes.print(format)
    })
}

pub async fn status(admin: &Admin, view: &QuorumView) -> Result<Table> {
    let mut table = Table::new(&[
        "cluster_id",
        "leader",
        "leader_epoch",
        "high_watermark",
        "log_end_offset",
        "max_follower_lag",
        "max_follower_lag_ms",
        "voters",
        "observers",
    ]);
    let ids = |replicas: &[ReplicaState]| replicas.iter().map(|replica| replica.replica_id).collect();
    table.row([
        admin.describe_cluster().await?.cluster_id.as_str().into(),
        view.quorum.leader_id.into(),
        view.quorum.leader_epoch.into(),
        view.quorum.high_watermark.into(),
        view.leader.log_end_offset.into(),
        view.lag(view.slowest_voter()).into(),
        view.max_follower_lag_ms().into(),
        ids(&view.quorum.current_voters),
        ids(&view.quorum.observers),
    ]);
    Ok(table)
}

pub fn replication(view: &QuorumView) -> Table {
    let mut table = Table::new(&[
        "controller",
        "directory",
        "role",
        "log_end_offset",
        "lag",
        "last_fetch",
        "last_caught_up",
    ]);
    let mut replicas: Vec<_> = view.replicas().collect();
    replicas.sort_by_key(|(_, replica)| (replica.replica_id, replica.replica_directory_id));
    for (role, replica) in replicas {
        let time = |ms: i64| Value::from((ms >= 0).then(|| Timestamp(ms).to_string()));
        table.row([
            replica.replica_id.into(),
            replica.replica_directory_id.to_string().into(),
            role.name().to_lowercase().into(),
            replica.log_end_offset.into(),
            view.lag(replica).max(0).into(),
            time(replica.last_fetch_timestamp),
            time(replica.last_caught_up_timestamp),
        ]);
        table.mark_if(view.lag(replica) > 0, Severity::Warning);
    }
    table
}
