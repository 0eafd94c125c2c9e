//! `ottla format`, `info` and `random-uuid`: the commands of `kafka-storage`, with the same flags.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use ottla_admin::utc::Timestamp;
use ottla_auth::ScramMechanism;
use ottla_commands::password::PasswordSource;
use ottla_commit_log::RealDisk;
use ottla_model::Millis;
use ottla_server::config::{self, ServerConfig};
use ottla_server::storage::{self, FormatOptions, Quorum, scram};

use crate::ownership;

#[derive(clap::Args)]
#[command(mut_group("PasswordSource", |group| group.requires("add_user")))]
pub struct FormatArgs {
    /// The node's server.properties [default: the built-in single-node config]
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The cluster id, the same on all nodes (see random-uuid)
    #[arg(short = 't', long, value_name = "ID")]
    cluster_id: String,
    /// Make this node the only initial controller; others may join later
    #[arg(short, long, conflicts_with_all = ["initial_controllers", "no_initial_controllers"])]
    standalone: bool,
    /// The initial controllers as id@host:port:directory-id, separated by commas; the same on all of them
    #[arg(short = 'I', long, value_name = "CONTROLLERS", conflicts_with = "no_initial_controllers")]
    initial_controllers: Option<String>,
    /// Format a controller that joins an existing quorum later
    #[arg(short = 'N', long)]
    no_initial_controllers: bool,
    /// Use the feature levels of this Apache Kafka release
    #[arg(short, long, value_name = "RELEASE")]
    release_version: Option<String>,
    /// Set the level of a feature; may be repeated
    #[arg(short, long = "feature", value_name = "NAME=LEVEL")]
    features: Vec<String>,
    /// Create a SCRAM user: SCRAM-SHA-256=[name=alice,password=secret]; may be repeated
    #[arg(short = 'S', long = "add-scram", value_name = "CREDENTIAL")]
    scram: Vec<String>,
    /// Create a user for both SCRAM mechanisms, with a password from stdin or a --password option
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    add_user: Option<String>,
    #[command(flatten)]
    password: PasswordSource,
    /// Skip directories that are already formatted
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
}

#[derive(clap::Args)]
pub struct InfoArgs {
    /// The node's server.properties [default: the built-in single-node config]
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

pub fn format(args: FormatArgs) -> Result<()> {
    let config = load(args.config.as_deref())?;
    let quorum = match (args.standalone, args.no_initial_controllers, &args.initial_controllers) {
        (true, ..) => Quorum::Standalone,
        (_, true, _) => Quorum::None,
        (_, _, Some(list)) => {
            Quorum::Initial(list.split(',').map(|entry| entry.trim().parse()).collect::<Result<_, _>>()?)
        }
        _ => Quorum::Configured,
    };
    let features = args.features.iter().map(|feature| {
        let parsed =
            feature.split_once('=').and_then(|(name, level)| Some((name.to_string(), level.parse().ok()?)));
        parsed.with_context(|| format!("--feature {feature}: expected name=level"))
    });
    let salt = || storage::random_id().to_string().into_bytes();
    let mut credentials =
        args.scram.iter().map(|text| scram::parse(text, salt)).collect::<Result<Vec<_>, _>>()?;
    if let Some(user) = &args.add_user {
        let (password, iterations) = (args.password.read(user)?, ScramMechanism::ITERATIONS_MIN);
        let record = |mechanism| scram::record(mechanism, user, password.expose(), salt(), iterations);
        credentials.extend(ScramMechanism::ALL.map(record));
    }
    let options = FormatOptions {
        cluster_id: args.cluster_id,
        quorum,
        release_version: args.release_version,
        features: features.collect::<Result<_>>()?,
        scram: credentials,
        ignore_formatted: args.ignore_formatted,
    };
    let now = Millis(Timestamp::now().0);
    let formatted = storage::format(&RealDisk, &config, &options, now, storage::random_id)
        .map_err(|error| ownership::explain(error.into(), &storage::directories(&config)))?;
    for (path, error) in &formatted.ignored {
        println!("I/O error trying to read log directory {}. Ignoring...", path.display());
        warning!("{error}");
    }
    if formatted.directories.is_empty() {
        println!("All of the log directories are already formatted.");
    }
    for directory in &formatted.directories {
        println!(
            "Formatting {} {} with metadata.version {}.",
            directory.kind,
            directory.path.display(),
            formatted.metadata_version
        );
    }
    Ok(())
}

pub fn info(args: &InfoArgs) -> Result<()> {
    let config = load(args.config.as_deref())?;
    let (text, fine) = storage::info(&RealDisk, &config);
    print!("{text}");
    match fine {
        true => Ok(()),
        false => bail!("some log directories are not usable"),
    }
}

pub fn random_uuid() {
    println!("{}", storage::random_id());
}

fn load(file: Option<&std::path::Path>) -> Result<ServerConfig> {
    let (config, warnings) = config::load(file, &[])?;
    for warning in warnings {
        warning!("{warning}");
    }
    Ok(config)
}
