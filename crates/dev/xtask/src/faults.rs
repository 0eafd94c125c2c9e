//! `cargo xtask faults`: runs the fault injection of the black-box tests for longer than the full tier does.

use anyhow::Result;

use crate::{command, e2e};

#[derive(clap::Args)]
pub struct Args {
    /// How many faults to inject
    #[arg(long, default_value_t = 100)]
    faults: u32,
    /// Repeat the faults of the earlier run with this seed, and run nothing else
    #[arg(long)]
    seed: Option<u64>,
    /// Inject only faults whose names contain this text, such as Pause or LosePower(Leader)
    #[arg(long)]
    only: Option<String>,
    /// The implementation of each node: ottla, apache (4.4.0) or apache43
    #[arg(long, default_value = "ottla,ottla,ottla")]
    nodes: String,
}

pub fn run(args: &Args) -> Result<()> {
    let mut variables = vec![("E2E_FAULTS", args.faults.to_string()), ("E2E_NODES", args.nodes.clone())];
    variables.extend(args.seed.map(|seed| ("E2E_SEED", seed.to_string())));
    variables.extend(args.only.clone().map(|only| ("E2E_ONLY", only)));
    test("faults::nemesis", variables)?;
    if args.seed.is_some() || args.only.is_some() {
        return Ok(());
    }
    test("journal::power_loss_", vec![("E2E_CUTS", "100".into())])?;
    // Ottla's client must survive the same faults, against Ottla and against Apache Kafka.
    test("clients_suite::kills_", vec![("E2E_KILLS", "20".into())])?;
    test("clients_suite::cuts_", vec![("E2E_CUT_SECONDS", "600".into())])
}

fn test(filter: &str, variables: Vec<(&str, String)>) -> Result<()> {
    let args = e2e::Args { full: true, arguments: vec![filter.to_owned()] };
    command::run(e2e::prepare(&args)?.envs(variables))
}
