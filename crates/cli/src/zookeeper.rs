//! `ottla zookeeper`: runs a ZooKeeper server until a signal stops it.

use std::path::PathBuf;

use anyhow::{Result, bail};
use ottla_commands::terminal_log;
use ottla_ensemble::{EnsembleConfig, Environment, Server};
use tracing::{info, warn};

use crate::server::{Signals, raise_descriptors_max, start_runtime};

#[derive(clap::Args)]
pub struct Args {
    /// A zoo.cfg or zookeeper.properties of Apache ZooKeeper
    file: PathBuf,
    /// The log level: error, warn, info, debug or trace
    #[arg(long, env = "OTTLA_LOG", default_value = "info", value_name = "LEVEL")]
    log_level: String,
    /// The format of the log on stderr
    #[arg(long, env = "OTTLA_LOG_FORMAT", value_enum, default_value_t, value_name = "FORMAT")]
    log_format: terminal_log::Format,
}

pub fn run(args: Args) -> Result<()> {
    terminal_log::start(&args.log_level, args.log_format)?;
    let (config, warnings) = EnsembleConfig::from_env(&args.file)?;
    for warning in warnings {
        warn!("{warning}");
    }
    raise_descriptors_max();
    let runtime = start_runtime("ottla-zookeeper", 1)?;
    let outcome = runtime.block_on(async {
        let server = Server::start(config, Environment::default()).await?;
        let mut signals = Signals::new()?;
        tokio::select! {
            reason = server.failed() => bail!("{reason}"),
            name = signals.next() => info!("{name}: stopping"),
        }
        server.stop().await;
        Ok(())
    });
    runtime.shutdown_background();
    outcome
}
