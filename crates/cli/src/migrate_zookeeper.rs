//! `ottla migrate-zookeeper`: converts one node of a stopped ZooKeeper-mode cluster to KRaft.

use std::path::PathBuf;

use anyhow::{Result, bail};
use ottla_admin::utc::Timestamp;
use ottla_auth::Secret;
use ottla_commands::waiting;
use ottla_commands::zk::{Session, with_exit_code};
use ottla_commit_log::RealDisk;
use ottla_model::Millis;
use ottla_server::config::{self, ServerConfig};
use ottla_server::storage;
use ottla_zk_migration::{Cluster, Directories, Error, Findings, Node, read_znodes, translate};

#[derive(clap::Args)]
pub struct Args {
    /// The cluster's zookeeper.connect: servers as host:port, separated by commas, and an optional /chroot
    #[arg(short, long, value_name = "SERVERS", required_unless_present = "undo")]
    zookeeper: Option<String>,
    /// The node's KRaft config, with its old log.dirs and controller.quorum.voters
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Report what would be migrated and what prevents it, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Restore the log directories for ZooKeeper mode; possible until the node's first start
    #[arg(long, conflicts_with = "dry_run")]
    undo: bool,
    #[command(flatten)]
    session: Session,
}

pub fn run(args: &Args) -> Result<()> {
    let (config, warnings) = config::load(Some(&args.config), &[])?;
    let node = Node {
        id: config.node_id,
        is_broker: config.roles.broker,
        metadata_log_dir: config.metadata_log_dir.clone(),
        log_dirs: config.log_dirs.clone(),
    };
    let directories = Directories::open(&RealDisk, &node)?;
    let Some(zookeeper) = args.zookeeper.as_ref().filter(|_| !args.undo) else { return undo(directories) };
    if directories.has_started() {
        println!("Node {} was migrated and has run since. Nothing was changed.", node.id);
        return Ok(());
    }
    // The node ignores the configs that only this command reads.
    let is_read_here =
        |warning: &str| warning.contains(": password.encoder.") || warning.contains(": zookeeper.ssl.");
    for warning in warnings.iter().filter(|warning| !is_read_here(warning)) {
        warning!("{warning}");
    }

    let lookup = |name: &str| config.static_broker.get(name).map(ToString::to_string);
    let mut client = args.session.connect(zookeeper, &lookup)?;
    let znodes = match waiting::during("reading the cluster's znodes", move || read_znodes(&mut client)) {
        Err(Error::ZooKeeper(error)) => return Err(with_exit_code(error.into())),
        znodes => znodes?,
    };
    let cluster = translate(&znodes, &encoder_secrets(&config))?;
    print_summary(&cluster);
    let mut findings = directories.check(&cluster);
    check_config(&config, &cluster, &mut findings);
    for warning in &findings.warnings {
        warning!("{warning}");
    }
    if !findings.obstacles.is_empty() {
        bail!(Error::Obstacles(findings.obstacles));
    }
    if args.dry_run {
        println!("Node {} can be migrated. Nothing was changed.", node.id);
    } else {
        directories.migrate(&cluster, Millis(Timestamp::now().0), storage::random_id)?;
        println!(
            "Migrated node {}. Migrate the other nodes at the same zxid, then start `ottla server`.",
            node.id
        );
    }
    Ok(())
}

fn undo(directories: Directories<'_>) -> Result<()> {
    let restored = directories.undo()?;
    if restored.is_empty() {
        println!("No directory was migrated. Nothing was changed.");
    }
    for path in restored {
        println!("Restored {}.", path.display());
    }
    Ok(())
}

/// Returns `password.encoder.secret`, its predecessor, and the secrets of other brokers, which have a suffix.
fn encoder_secrets(config: &ServerConfig) -> Vec<Secret> {
    let is_secret =
        |name: &str| name.starts_with("password.encoder.secret") || name == "password.encoder.old.secret";
    config
        .static_broker
        .iter()
        .filter(|(name, _)| is_secret(name))
        .map(|(_, value)| value.trim().into())
        .collect()
}

fn check_config(config: &ServerConfig, cluster: &Cluster, findings: &mut Findings) {
    if config.quorum.voters.is_empty() {
        findings
            .obstacles
            .push("controller.quorum.voters is not set: list the controllers of the new quorum".into());
    }
    if !cluster.image.acls.is_empty() && config.authorizer.is_none() {
        findings
            .warnings
            .push("authorizer.class.name is not set, so this node will not enforce the ACLs".into());
    }
    if cluster.image.delegation_tokens.iter().next().is_some() && config.tokens.secret.is_none() {
        findings
            .warnings
            .push("delegation.token.secret.key is not set, so this node will not accept the tokens".into());
    }
}

fn print_summary(Cluster { id, zxid, image, .. }: &Cluster) {
    println!("Found cluster {} at zxid {zxid:#x}:", id.escape_debug());
    for (name, count) in [
        ("topics", image.topics.len()),
        ("partitions", image.topics.iter().map(|topic| topic.partitions.len()).sum()),
        ("configs", image.configs.iter().map(|(_, configs)| configs.len()).sum()),
        ("ACLs", image.acls.iter().count()),
        ("SCRAM credentials", image.scram.iter().count()),
        ("quotas", image.client_quotas.iter().map(|(_, quotas)| quotas.len()).sum()),
        ("delegation tokens", image.delegation_tokens.iter().count()),
    ] {
        println!("  {name}: {count}");
    }
    println!("  next producer id: {}", image.producer_ids.next_producer_id);
}
