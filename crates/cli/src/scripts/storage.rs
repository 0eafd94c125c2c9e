//! `kafka-storage`: formats and inspects log directories, with the code of `ottla format` and `ottla info`.

use clap::{Parser, Subcommand};
use ottla_metadata::features::{self, METADATA_VERSION, MetadataVersion, SupportedFeature};

use super::options::{Exit, Outcome};
use crate::exit;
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

/// Returns the metadata version of a release, such as `4.0` or `4.0-IV3`.
pub fn metadata_version(release: &str) -> Outcome<MetadataVersion> {
    MetadataVersion::from_name(release).ok_or_else(|| {
        let names =
            (MetadataVersion::MIN.0..=MetadataVersion::LATEST.0).map(|level| MetadataVersion(level).name());
        let names = names.collect::<Vec<_>>().join(", ");
        Exit::Failed(format!("Unknown metadata.version '{release}'. Supported metadata.version are: {names}"))
    })
}

/// Prints the default feature levels of a release, or of the latest one.
pub fn version_mapping(release: Option<String>) -> Outcome {
    let release = release.unwrap_or_else(|| MetadataVersion::LATEST.name());
    let version = metadata_version(&release)?;
    println!("{METADATA_VERSION}={} ({release})", version.0);
    for feature in features::SUPPORTED.iter().filter(|feature| feature.name != METADATA_VERSION) {
        println!("{}={}", feature.name, feature.default_level(version));
    }
    Ok(())
}

/// Prints the dependencies of `NAME=LEVEL`.
pub fn feature_dependencies(text: &str) -> Outcome {
    let failed = |message| Err(Exit::Failed(message));
    let (name, level) = text.split_once('=').unwrap_or((text, ""));
    let Ok(number) = level.parse::<i16>() else {
        return failed(format!("Invalid version format: {level} for feature {name}"));
    };
    let Some(feature) = SupportedFeature::named(name) else {
        return failed(format!("Unknown feature: {name}"));
    };
    let shown = |name: &str, level: i16| match name {
        METADATA_VERSION => format!("{name}={level} ({})", MetadataVersion(level)),
        _ => format!("{name}={level}"),
    };
    match features::dependency(name, number) {
        _ if !feature.supports(number) && name == METADATA_VERSION => {
            return failed(format!("Unknown {name} {number}"));
        }
        _ if !feature.supports(number) => {
            return failed(format!("Feature level {number} is not supported for feature {name}"));
        }
        None => println!("{} has no dependencies.", shown(name, number)),
        Some((other, needed)) => {
            println!("{} requires:\n    {}", shown(name, number), shown(other, needed));
        }
    }
    Ok(())
}

/// Parses the arguments of a script with clap. As in Apache Kafka's tools, an unambiguous prefix stands for an option
/// or a subcommand, and a usage error exits with 1, not 2.
pub fn parsed<A: Parser>(name: &str, words: &[String]) -> Outcome<A> {
    let command = A::command().infer_long_args(true).infer_subcommands(true);
    let matches = command.try_get_matches_from(std::iter::once(name).chain(words.iter().map(String::as_str)));
    matches.and_then(|matches| A::from_arg_matches(&matches)).map_err(|error| {
        let status = u8::from(error.use_stderr());
        let _ = error.print();
        Exit::Status(status)
    })
}
