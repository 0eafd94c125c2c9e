//! `kafka-storage`: formats and inspects log directories, with the code of `ottla format` and `ottla info`.

use clap::{Parser, Subcommand};
use ottla_commands::exit;
use ottla_commands::scripts::options::{Exit, Outcome, parsed};
use ottla_commands::scripts::releases::{feature_dependencies, version_mapping};

use crate::format::{self, FormatArgs, InfoArgs};

/// The Kafka storage tool.
#[derive(Parser)]
#[command(name = "kafka-storage", args_override_self = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Print the cluster id, node id and state of a node's log directories
    Info(InfoArgs),
    /// Format the log directories of a node
    Format(Box<FormatArgs>),
    /// Print a new random UUID
    RandomUuid,
    /// Print the default feature levels of a release
    VersionMapping {
        /// The release, such as 4.0 or 4.0-IV3 [default: the latest]
        #[arg(short, long)]
        release_version: Option<String>,
    },
    /// Print the features on which feature levels depend
    FeatureDependencies {
        /// A feature level; may be repeated
        #[arg(short, long = "feature", value_name = "NAME=LEVEL", required = true)]
        features: Vec<String>,
    },
}

pub fn run(words: &[String]) -> Outcome {
    let arguments: Arguments = parsed("kafka-storage", words)?;
    let lacks_config = match &arguments.command {
        Command::Info(args) => args.config.is_none(),
        Command::Format(args) => args.config.is_none(),
        _ => false,
    };
    if lacks_config {
        return Err(Exit::Failed("kafka-storage: error: argument --config/-c is required".into()));
    }
    let outcome = match arguments.command {
        Command::Info(args) => format::info(&args),
        Command::Format(args) => format::format(*args),
        Command::RandomUuid => {
            format::random_uuid();
            Ok(())
        }
        Command::VersionMapping { release_version } => return version_mapping(release_version),
        Command::FeatureDependencies { features } => {
            return features.iter().try_for_each(|feature| feature_dependencies(feature));
        }
    };
    outcome.map_err(|error| Exit::Failed(exit::text(&error)))
}
