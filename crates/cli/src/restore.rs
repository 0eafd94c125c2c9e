//! `ottla restore`: builds one node of a new cluster from the tier and the backup of a lost one.

mod stores;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use ottla_admin::pattern::TopicRegex;
use ottla_admin::utc::Timestamp;
use ottla_commands::connect;
use ottla_commands::exit::{self, usage};
use ottla_commands::table::{Format, Table, print_json};
use ottla_commit_log::{Disk, RealDisk};
use ottla_model::{Millis, NodeId};
use ottla_restore::{
    Contents, Node, Plan, RetentionReview, Role, check_directories, default_brokers, write_node,
};
use ottla_server::config::{self, ServerConfig};
use ottla_server::storage::{self, FormatOptions, Quorum};
use serde_json::{Value, json};

use self::stores::Stores;

const URL: &str = "remote.storage.url";

#[derive(clap::Args)]
pub struct Args {
    /// The store of the lost cluster: s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or
    /// file:///directory
    #[arg(long, value_name = "URL")]
    from: String,
    /// The new node's server.properties, which also supplies the store's endpoint and credentials
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Restore only the topics whose whole name matches; the same on all nodes [default: all]
    #[arg(long, value_name = "REGEX", value_parser = TopicRegex::new)]
    topics: Option<TopicRegex>,
    /// The id of the cluster to restore, if the store has backups of several
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    source_cluster: Option<String>,
    /// The ids of the new cluster's brokers, separated by commas; the same on all nodes [default: the voters if they
    /// are brokers too, or else the former brokers]
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
    /// For a dynamic quorum, make this node the only initial controller
    #[arg(short, long, conflicts_with_all = ["initial_controllers", "no_initial_controllers"])]
    standalone: bool,
    /// For a dynamic quorum, the initial controllers as id@host:port:directory-id, separated by commas; the same on all
    /// nodes
    #[arg(short = 'I', long, value_name = "CONTROLLERS", conflicts_with = "no_initial_controllers")]
    initial_controllers: Option<String>,
    /// For a dynamic quorum, restore a controller that joins it later
    #[arg(short = 'N', long)]
    no_initial_controllers: bool,
    /// Restore although this broker's defaults for topics delete records that the old cluster may have kept
    #[arg(long)]
    accept_retention: bool,
    /// Print what would be restored, and change nothing. The old cluster may be running
    #[arg(long)]
    dry_run: bool,
    /// The output format
    #[arg(long, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    output: Format,
}

pub fn run(args: &Args) -> Result<()> {
    let (config, warnings) = config::load(Some(&args.config), &[])?;
    warnings.iter().for_each(|warning| warning!("{warning}"));
    let options = FormatOptions { quorum: args.quorum()?, ..FormatOptions::default() };
    storage::check_quorum(&config, &options)?;
    let (disk, metadata_log_dir) = (Arc::new(RealDisk) as Arc<dyn Disk>, config.metadata_log_dir.clone());
    let node = Node { id: config.node_id, metadata_log_dir, log_dirs: config.log_dirs.clone() };
    let mut findings = Findings { is_dry_run: args.dry_run, warnings: Vec::new() };
    findings.require(check_directories(&*disk, &node).map_err(Into::into))?;
    let (source, contents, plan) = connect::run(async {
        let stores = Stores::find(args, &config, &mut findings).await?;
        let contents = stores.read().await?;
        let plan = Plan::new(&contents, &args.brokers(&config, &options.quorum, &contents.brokers)?)?;
        check_config(args, &config, &plan, &mut findings)?;
        stores.check_own(&contents, &plan, &mut findings).await?;
        Ok((stores.source.cluster_id, contents, plan))
    })?;
    plan.warnings.iter().for_each(|warning| findings.warn(warning.as_str()));
    if config.roles.broker {
        check_retention(args, &config, &contents, &plan, &mut findings)?;
    }
    if !args.dry_run {
        let (options, now) =
            (FormatOptions { cluster_id: plan.cluster_id.clone(), ..options }, Timestamp::now());
        write_node(&disk, &node, &plan, Millis(now.0), || {
            anyhow::Ok(storage::format_restored(&*disk, &config, &options, &plan.snapshot, Millis(now.0))?)
        })?;
    }
    print(args, node.id, (&source, &contents), &plan, &findings.warnings)
}

/// The warnings of one node's restore, which the report repeats.
struct Findings {
    is_dry_run: bool,
    warnings: Vec<String>,
}

impl Findings {
    fn warn(&mut self, warning: impl Into<String>) {
        let warning = warning.into();
        warning!("{warning}");
        self.warnings.push(warning);
    }

    /// Returns the result of a check that a restore must pass. A dry run warns instead, and returns `None`.
    fn require<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if self.is_dry_run => {
                exit::text(&error).lines().for_each(|line| self.warn(line));
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

impl Args {
    fn quorum(&self) -> Result<Quorum> {
        Ok(match &self.initial_controllers {
            Some(list) => {
                Quorum::Initial(list.split(',').map(|it| it.trim().parse()).collect::<Result<_, _>>()?)
            }
            None if self.standalone => Quorum::Standalone,
            None if self.no_initial_controllers => Quorum::None,
            None => Quorum::Configured,
        })
    }

    /// Returns the brokers of the new cluster.
    fn brokers(&self, config: &ServerConfig, quorum: &Quorum, former: &[NodeId]) -> Result<Vec<NodeId>> {
        if !self.brokers.is_empty() {
            return Ok(self.brokers.iter().copied().map(NodeId).collect());
        }
        let voters: Vec<NodeId> = match quorum {
            Quorum::Standalone => vec![config.node_id],
            Quorum::Initial(controllers) => controllers.iter().map(|it| it.id).collect(),
            Quorum::Configured | Quorum::None => config.quorum.voters.iter().map(|it| it.id).collect(),
        };
        let role = match (config.roles.broker, config.roles.controller) {
            (true, true) => Role::Combined,
            (true, false) => Role::Broker,
            (false, _) => Role::Controller,
        };
        match default_brokers(config.node_id, role, &voters, former) {
            Some(brokers) => Ok(brokers),
            None => usage(format!(
                "this node's config does not show which brokers the new cluster has; name them with --brokers, on \
                 all nodes. The old cluster had {}",
                id_list(former)
            )),
        }
    }
}

/// Fails if the node could not serve its replicas, and warns if it would be less protected than the old cluster.
fn check_config(args: &Args, config: &ServerConfig, plan: &Plan, findings: &mut Findings) -> Result<()> {
    let (id, file) = (config.node_id, args.config.display());
    if !plan.image.acls.is_empty() && config.authorizer.is_none() {
        findings.warn("authorizer.class.name is not set, so this node will not enforce the ACLs");
    }
    if config.authorizer.as_ref().is_some_and(|it| it.policy.allow_everyone_if_no_acl_found) {
        findings.warn(
            "allow.everyone.if.no.acl.found=true opens every topic without an ACL to all users; check that the old \
             cluster had it too",
        );
    }
    for (group, configs) in plan.image.configs.of_kind(ottla_model::ConfigResourceType::Group) {
        let topic = configs.get("errors.deadletterqueue.topic.name");
        if let Some(topic) = topic.filter(|it| !it.is_empty() && plan.image.topics.by_name(it).is_none()) {
            findings
                .warn(format!("the dead-letter topic {topic:?} of group {:?} is not restored", group.name));
        }
    }
    match (config.roles.broker, plan.brokers.contains(&id)) {
        (false, true) => return usage(format!("--brokers includes node {id}, which is not a broker")),
        (false, false) => return Ok(()),
        (true, false) => findings
            .warn(format!("broker {id} gets no replicas; to change that, pass --brokers on all nodes")),
        (true, true) => {}
    }
    let Some(tiering) = config.tiering.as_ref().filter(|_| config.store.is_some()) else {
        let problem =
            anyhow!("{file} must set remote.log.storage.system.enable=true and {URL}, to serve the tier");
        return findings.require::<()>(Err(problem)).map(drop);
    };
    if tiering.backup_interval.is_none() {
        findings.warn("remote.backup.interval.ms is not set, so this node will write no backups");
    }
    Ok(())
}

/// Fails if a default of this broker would delete restored records, and warns of those that expire in any case.
fn check_retention(
    args: &Args,
    config: &ServerConfig,
    contents: &Contents,
    plan: &Plan,
    findings: &mut Findings,
) -> Result<()> {
    let (now, file) = (Millis(Timestamp::now().0), args.config.display());
    let RetentionReview { conflicts, remedies, warnings } =
        RetentionReview::new(contents, plan, config.node_id, config.static_broker.clone(), now);
    warnings.into_iter().for_each(|warning| findings.warn(warning));
    if args.accept_retention || conflicts.is_empty() {
        conflicts.into_iter().for_each(|conflict| findings.warn(conflict));
        return Ok(());
    }
    let advice = match Vec::from_iter(remedies).join(" and ") {
        lines if lines.is_empty() => "to restore with these defaults, pass --accept-retention".to_owned(),
        lines => {
            format!("to keep the records, set {lines} in {file}; to give them up, pass --accept-retention")
        }
    };
    findings.require::<()>(Err(anyhow!("{}\n{advice}", conflicts.join("\n")))).map(drop)
}

fn print(
    args: &Args,
    node: NodeId,
    (source, contents): (&str, &Contents),
    plan: &Plan,
    warnings: &[String],
) -> Result<()> {
    let time = |time: Millis| Timestamp(time.0).to_string();
    let (image, partitions) = (&plan.image, partitions(plan));
    let own = plan.partitions.iter().filter(|it| !it.is_internal);
    let counts = [
        ("topics", "topics", own.filter(|it| it.name.partition == 0).count()),
        ("configs", "configs", plan.configs()),
        ("acls", "ACLs", image.acls.iter().count()),
        ("scram_credentials", "SCRAM credentials", image.scram.iter().count()),
        ("quotas", "quotas", image.client_quotas.iter().map(|(_, quotas)| quotas.len()).sum()),
        ("groups", "groups", plan.groups),
        ("group_offsets", "group offsets", plan.group_offsets),
        ("schemas", "schema versions", plan.schemas),
    ];
    let mut withheld = Table::new(&["broker", "config"]);
    for config in &plan.withheld {
        let broker = Some(&*config.resource.name).filter(|name| !name.is_empty()).unwrap_or("default");
        withheld.row([broker.into(), config.name.as_str().into()]);
    }
    if args.output == Format::Json {
        let mut document = json!({
            "source_cluster_id": source,
            "metadata_time": time(contents.written_at),
            "heartbeat_time": time(contents.last_seen_at),
            "cluster_id": plan.cluster_id,
            "node": node.0,
            "brokers": ids(&plan.brokers),
            "dry_run": args.dry_run,
            "partitions": partitions.to_json(),
            "configs_to_set": withheld.to_json(),
            "warnings": warnings,
        });
        counts.iter().for_each(|(field, _, count)| document[*field] = (*count).into());
        return print_json(&document);
    }
    println!("Found the backup of cluster {}:", source.escape_debug());
    println!("  metadata written: {}", time(contents.written_at));
    println!("  last heartbeat: {}", time(contents.last_seen_at));
    counts.iter().for_each(|(_, label, count)| println!("  {label}: {count}"));
    if !partitions.is_empty() {
        println!();
        partitions.print(Format::Table)?;
    }
    if !withheld.is_empty() {
        println!("\nThese dynamic configs are not restored, and must be set again:");
        withheld.print(Format::Table)?;
    }
    let cluster = format!("cluster {} with the brokers {}", plan.cluster_id, id_list(&plan.brokers));
    match args.dry_run {
        true => println!("\nNode {node} would become part of {cluster}. Nothing was changed."),
        false => println!(
            "\nRestored node {node} of {cluster}. Restore all other nodes, check that they print the same id, and then \
             start `ottla server` on each."
        ),
    }
    Ok(())
}

/// Returns a row for each partition of the selected topics.
fn partitions(plan: &Plan) -> Table {
    let mut table = Table::new(&[
        "topic",
        "partition",
        "replicas",
        "beginning",
        "last_offset",
        "last_time",
        "aborted",
        "end",
        "segments",
        "size_bytes",
    ]);
    for it in plan.partitions.iter().filter(|it| !it.is_internal) {
        table.row([
            (&*it.name.topic).into(),
            it.name.partition.into(),
            ids(&it.replicas),
            it.offsets.start.0.into(),
            (!it.offsets.is_empty()).then(|| it.offsets.end.0 - 1).into(),
            it.max_timestamp().map(|time| Timestamp(time.0).to_string()).into(),
            it.aborted_transactions.into(),
            it.end.0.into(),
            it.segments.len().into(),
            it.segments.iter().map(|segment| u64::from(segment.size_bytes)).sum::<u64>().into(),
        ]);
    }
    table.total(&["aborted", "segments", "size_bytes"]);
    table
}

fn ids(nodes: &[NodeId]) -> Value {
    nodes.iter().map(|id| id.0).collect()
}

fn id_list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
