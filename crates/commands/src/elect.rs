//! `ottla elect`: starts preferred or unclean leader elections.

use anyhow::Result;
use ottla_admin::selection::{self, Selection};
use ottla_client::admin::ElectionType;
use ottla_model::ErrorCode;

use crate::confirm::Consent;
use crate::connect::{self, Options};
use crate::exit::usage;
use crate::outcomes::Outcomes;
use crate::select;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    /// preferred: the first replica, if it is in the ISR; unclean: the best live replica of a leaderless partition,
    /// which may lose records
    #[arg(value_enum)]
    kind: Kind,
    /// Topics with optional partitions: orders, orders:0,3-5
    #[arg(value_name = "TOPIC[:PARTITIONS]", required_unless_present = "all", value_parser = select::partitions)]
    topics: Vec<Selection>,
    /// Elect leaders for all partitions of the cluster
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    Preferred,
    Unclean,
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let admin = args.connection.admin().await?;
        let partitions = selection::resolve(&admin, &args.topics).await?;
        if partitions.is_empty() {
            return usage("the cluster has no partitions");
        }
        let kind = match args.kind {
            Kind::Preferred => ElectionType::Preferred,
            Kind::Unclean => {
                let which = select::describe(&partitions);
                args.consent.confirm(&format!(
                    "elect unclean leaders for {which} and lose the records that they lack"
                ))?;
                ElectionType::Unclean
            }
        };
        let mut outcomes = Outcomes::new();
        let selected = (!args.all).then_some(&partitions[..]);
        for (partition, elected) in admin.elect_leaders(kind, selected).await? {
            let name = partition.to_string();
            match elected {
                // The partition already has the right leader.
                Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                    outcomes.add(&name, "unchanged", Ok::<_, anyhow::Error>(()));
                }
                elected => outcomes.add(&name, "elected", elected),
            }
        }
        let reason = match args.kind {
            Kind::Preferred => "every partition has its preferred leader",
            Kind::Unclean => "every partition has a leader",
        };
        outcomes.print_or(args.connection.output, reason)
    })
}
