//! `ottla cluster unregister`: removes the registration of a broker that is stopped and has no replicas.

use std::time::Duration;

use anyhow::{Result, anyhow};
use ottla_admin::balancer;
use ottla_admin::quorum::QuorumView;
use ottla_admin::units::plural;
use ottla_client::{Admin, Peers};
use ottla_model::NodeId;

use crate::confirm::Consent;
use crate::exit::with_hint;
use crate::outcomes::Outcomes;
use crate::table::Format;

/// A running node fetches the metadata log at least once in this time.
const FETCH_INTERVAL: Duration = Duration::from_millis(1500);

#[derive(clap::Args)]
pub struct Args {
    /// The broker's id
    broker: i32,
    /// Unregister the broker even if it is running or still has replicas
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
}

pub async fn run(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    let (id, question) = (NodeId(args.broker), format!("unregister broker {}", args.broker));
    // A missing --yes is reported before the checks, and a person is asked only after them.
    if !args.consent.is_open() {
        args.consent.confirm(&question)?;
    }
    if !args.force {
        require_retired(admin, id).await?;
    }
    if args.consent.is_open() {
        args.consent.confirm(&question)?;
    }
    let mut outcomes = Outcomes::of("broker");
    let unregistered = admin.unregister_broker(id).await;
    if unregistered.is_ok()
        && admin.client().peers() == Peers::Brokers
        && let Err(error) = balancer::unlist(admin, id, balancer::TIMEOUT).await
    {
        warning!(
            "cannot check that broker {id} has left balancer.retiring.brokers and balancer.maintenance.brokers: {error}"
        );
    }
    outcomes.add(&id.to_string(), "unregistered", unregistered);
    outcomes.print(format)
}

async fn require_retired(admin: &Admin, id: NodeId) -> Result<()> {
    let (is_running, replicas) = match admin.client().peers() {
        Peers::Brokers => {
            let metadata = admin.metadata().await?;
            let partitions = metadata.topics.values().flat_map(|topic| &topic.partitions);
            // The metadata lists only the brokers that are not fenced.
            (metadata.broker(id).is_some(), partitions.filter(|it| it.replicas.contains(&id)).count())
        }
        Peers::Controllers => {
            warning!("controllers do not report whether broker {id} still has replicas");
            let before = last_fetch(admin, id).await?;
            tokio::time::sleep(FETCH_INTERVAL).await;
            (last_fetch(admin, id).await? > before, 0)
        }
    };
    let (problem, remedy) = match (is_running, replicas) {
        (false, 0) => return Ok(()),
        (true, 0) => ("is running".to_owned(), "stop it".to_owned()),
        (false, _) => (
            format!("still has {}", plural(replicas, "replica")),
            format!("run `ottla cluster retire {id} --wait`"),
        ),
        (true, _) => (
            format!("is running and has {}", plural(replicas, "replica")),
            format!("run `ottla cluster retire {id} --wait` and stop it"),
        ),
    };
    Err(with_hint(anyhow!("broker {id} {problem}"), format!("{remedy} first, or pass --force")))
}

/// Returns when the node has last fetched the metadata log.
async fn last_fetch(admin: &Admin, id: NodeId) -> Result<Option<i64>> {
    let view = QuorumView::fetch(admin).await?;
    let own = view.replicas().filter(|(_, replica)| replica.replica_id == id.0);
    Ok(own.map(|(_, replica)| replica.last_fetch_timestamp).max())
}
