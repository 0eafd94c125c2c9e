//! `kafka-features`: describes, upgrades, downgrades and disables features.

use std::collections::BTreeMap;

use clap::{Args, Parser, Subcommand};
use ottla_client::Admin;
use ottla_client::admin::{FeatureUpdate, UpgradeType};
use ottla_client::blocking::block_on;
use ottla_client::model::NodeId;
use ottla_metadata::features::{self, KRAFT_VERSION, METADATA_VERSION, MetadataVersion};

use super::options::{Exit, Outcome, parsed};
use super::{java, releases, session};

/// This tool manages feature flags in Kafka.
#[derive(Parser)]
#[command(name = "kafka-features", args_override_self = true)]
struct Arguments {
    /// The bootstrap brokers
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Bootstrap controllers, instead of brokers
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    bootstrap_controller: Option<String>,
    /// A properties file with client configs
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Describe the supported and the finalized level of each feature
    Describe {
        /// Query this node instead of an arbitrary one
        #[arg(long, value_name = "ID", allow_negative_numbers = true)]
        node_id: Option<i32>,
    },
    /// Raise feature levels
    Upgrade(Levels),
    /// Lower feature levels
    Downgrade {
        #[command(flatten)]
        levels: Levels,
        /// Downgrade even if metadata is lost
        #[arg(long = "unsafe")]
        lossy: bool,
    },
    /// Lower features to level 0
    Disable {
        /// A feature; may be repeated
        #[arg(long = "feature", value_name = "NAME")]
        features: Vec<String>,
        /// Disable even if metadata is lost
        #[arg(long = "unsafe")]
        lossy: bool,
        /// Validate the change without applying it
        #[arg(long)]
        dry_run: bool,
    },
    /// Print the default feature levels of a release
    VersionMapping {
        /// The release, such as 4.0 or 4.0-IV3 [default: the latest]
        #[arg(long, value_name = "RELEASE")]
        release_version: Option<String>,
    },
    /// Print the features on which feature levels depend
    FeatureDependencies {
        /// A feature level; may be repeated
        #[arg(long = "feature", value_name = "NAME=LEVEL", required = true)]
        features: Vec<String>,
    },
}

#[derive(Args)]
struct Levels {
    /// Deprecated: the release whose metadata.version to set
    #[arg(long, value_name = "RELEASE")]
    metadata: Option<String>,
    /// Set all features to the defaults of a release, such as 4.0 or 4.0-IV3
    #[arg(long, value_name = "RELEASE")]
    release_version: Option<String>,
    /// A feature level; may be repeated
    #[arg(long = "feature", value_name = "NAME=LEVEL")]
    features: Vec<String>,
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
}

pub fn run(words: &[String]) -> Outcome {
    let Arguments { bootstrap_server, bootstrap_controller, command_config, command } =
        parsed("kafka-features", words)?;
    let connect = || {
        if bootstrap_server.is_none() && bootstrap_controller.is_none() {
            return failed(
                "Command line error: You must specify either --bootstrap-controller or --bootstrap-server.. Type \
                 --help for help.",
            );
        }
        let settings = session::optional_file(command_config.as_deref())?;
        session::at(bootstrap_server.as_deref(), bootstrap_controller.as_deref(), settings)
    };
    let downgrade = |lossy| if lossy { UpgradeType::UnsafeDowngrade } else { UpgradeType::SafeDowngrade };
    match command {
        Command::Describe { node_id } => describe(&connect()?, node_id),
        Command::Upgrade(levels) => {
            let admin = connect()?;
            let mut updates = levels.updates(UpgradeType::Upgrade)?;
            if levels.release_version.is_some() {
                keep_static_quorum(&admin, &mut updates)?;
            }
            update(&admin, "upgrade", updates, levels.dry_run)
        }
        Command::Downgrade { levels, lossy } => {
            update(&connect()?, "downgrade", levels.updates(downgrade(lossy))?, levels.dry_run)
        }
        Command::Disable { features, lossy, dry_run } => {
            let levels = features.iter().map(|name| (name.as_str(), 0)).collect();
            update(&connect()?, DISABLE, updates(levels, downgrade(lossy))?, dry_run)
        }
        Command::VersionMapping { release_version } => releases::version_mapping(release_version),
        Command::FeatureDependencies { features } => features.iter().try_for_each(|text| {
            let (name, level) = name_and_level(text)?;
            releases::feature_dependencies(&format!("{name}={level}"))
        }),
    }
}

const DISABLE: &str = "disable";

fn failed<T>(message: impl Into<String>) -> Outcome<T> {
    Err(Exit::Failed(message.into()))
}

fn describe(admin: &Admin, node: Option<i32>) -> Outcome {
    let features = match node {
        Some(id @ ..0) => return failed(format!("Invalid node id {id}: must be non-negative.")),
        Some(id) => block_on(admin.describe_features_of(NodeId(id))),
        None => block_on(admin.describe_features()),
    };
    let features = features.map_err(java::request_failed)?;
    let epoch = features.epoch.map_or("-".into(), |epoch| epoch.to_string());
    for (name, (min, max)) in &features.supported {
        let finalized = features.finalized.get(name).copied().unwrap_or(0);
        let [min, max, finalized] = [*min, *max, finalized].map(|level| level_name(name, level));
        println!(
            "Feature: {name:40}  SupportedMinVersion: {min:15}  SupportedMaxVersion: {max:15}  \
             FinalizedVersionLevel: {finalized:15}  Epoch: {epoch}"
        );
    }
    Ok(())
}

fn level_name(feature: &str, level: i16) -> String {
    match feature {
        METADATA_VERSION => MetadataVersion::supported(level)
            .map_or_else(|| format!("UNKNOWN {level}"), MetadataVersion::name),
        _ => level.to_string(),
    }
}

impl Levels {
    fn updates(&self, upgrade: UpgradeType) -> Outcome<Vec<FeatureUpdate>> {
        let mut levels = Vec::new();
        if let Some(release) = &self.release_version {
            if self.metadata.is_some() || !self.features.is_empty() {
                return failed("Can not specify `release-version` with other feature flags.");
            }
            let version = releases::metadata_version(release)?;
            levels.extend(
                features::SUPPORTED.iter().map(|feature| (feature.name, feature.default_level(version))),
            );
            levels.retain(|(_, level)| upgrade != UpgradeType::Upgrade || *level > 0);
        }
        if let Some(release) = &self.metadata {
            println!(" `metadata` flag is deprecated and may be removed in a future release.");
            levels.push((METADATA_VERSION, releases::metadata_version(release)?.0));
        }
        for text in &self.features {
            levels.push(name_and_level(text)?);
        }
        updates(levels, upgrade)
    }
}

fn name_and_level(text: &str) -> Outcome<(&str, i16)> {
    let invalid = |cause: &str| failed(format!("Can't parse feature=level string {text}: {cause}."));
    let Some((name, level)) = text.split_once('=') else { return invalid("equals sign not found") };
    match level.trim().parse() {
        Ok(level) => Ok((name.trim(), level)),
        Err(_) => invalid(&format!("unable to parse {} as a short", level.trim())),
    }
}

/// Validates the levels as the Java client does, and returns their updates sorted by feature.
fn updates(levels: Vec<(&str, i16)>, upgrade: UpgradeType) -> Outcome<Vec<FeatureUpdate>> {
    let mut updates = BTreeMap::new();
    for (name, level) in levels {
        if level == 0 && upgrade == UpgradeType::Upgrade {
            return failed(
                "The upgradeType flag should be set to SAFE_DOWNGRADE or UNSAFE_DOWNGRADE when the provided \
                 maxVersionLevel:0 is < 1.",
            );
        }
        if level < 0 {
            return failed("Cannot specify a negative version level.");
        }
        if name.trim().is_empty() {
            return failed("Provided feature can not be empty.");
        }
        if updates.insert(name, FeatureUpdate { feature: name.to_owned(), level, upgrade }).is_some() {
            return failed(format!("Feature {name} was specified more than once."));
        }
    }
    Ok(updates.into_values().collect())
}

/// Removes the update that would make a static quorum dynamic. That cannot be undone, and needs other configs.
fn keep_static_quorum(admin: &Admin, updates: &mut Vec<FeatureUpdate>) -> Outcome {
    let Some(at) = updates.iter().position(|update| update.feature == KRAFT_VERSION) else { return Ok(()) };
    let features = block_on(admin.describe_features()).map_err(java::request_failed)?;
    if !features.finalized.contains_key(KRAFT_VERSION) {
        let level = updates.remove(at).level;
        println!(
            "{KRAFT_VERSION} stays 0, because the quorum is static. `upgrade --feature {KRAFT_VERSION}={level}` converts it \
             to a dynamic one, which cannot be undone."
        );
    }
    Ok(())
}

fn update(admin: &Admin, verb: &str, updates: Vec<FeatureUpdate>, dry_run: bool) -> Outcome {
    if updates.is_empty() {
        return failed(format!("You must specify at least one feature to {verb}"));
    }
    let result = block_on(admin.update_features(&updates, dry_run));
    let (can, cannot) = if dry_run { ("can be", "Can not") } else { ("was", "Could not") };
    for FeatureUpdate { feature, level, .. } in &updates {
        let target = if verb == DISABLE { String::new() } else { format!(" to {level}") };
        match &result {
            Ok(()) => println!("{feature} {can} {verb}d{target}."),
            Err(error) => println!("{cannot} {verb} {feature}{target}. {}", java::message(error)),
        }
    }
    result.or_else(|_| failed(format!("{0} out of {0} operation(s) failed.", updates.len())))
}
