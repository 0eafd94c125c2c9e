//! `ottla cluster preflight`: reports whether a running cluster of Apache Kafka can be migrated in place.
//!
//! It sends only requests that read, and writes no file. A failed request never counts as a passed check.

pub mod brokers;
mod configs;
mod files;
mod quorum;
pub mod release;
pub mod report;
mod topics;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use ottla_client::Admin;
use ottla_client::metadata::Metadata;
use ottla_commands::connect::{self, Options};
use ottla_commands::exit;

use self::report::{CLUSTER, Report};

#[derive(clap::Args)]
pub struct Args {
    /// The server.properties of a node, for what brokers do not describe; may be repeated
    #[arg(long = "config", value_name = "FILE")]
    files: Vec<PathBuf>,
}

pub fn run(connection: &Options, args: &Args) -> Result<()> {
    let (config, mut report) = (connection.config(&[], &[])?, Report::default());
    // Loading key stores and signing keys blocks, so it precedes the runtime.
    let files: Vec<_> = args.files.iter().filter_map(|path| files::check(path, &mut report)).collect();
    let checked = connect::run(async {
        let admin = connection.admin_with(&config).await?;
        check_cluster(&admin, &*admin.metadata().await?, &files, &mut report).await;
        Ok(())
    });
    if let Err(error) = checked {
        report.blocker(CLUSTER, exit::text(&error), "check the address and the client configs");
    }
    report.finish(connection.output)
}

async fn check_cluster(admin: &Admin, metadata: &Metadata, files: &[files::NodeFile], report: &mut Report) {
    let Some(releases) = release::check(admin, metadata, report).await else { return };
    let with_file: BTreeSet<_> = files.iter().filter_map(|file| file.node_id).collect();
    for id in releases.brokers.keys() {
        let Some(configs) = brokers::describe(admin, *id, report).await else { continue };
        let hidden = brokers::judge(*id, &configs, &releases, report);
        files.iter().filter(|file| file.node_id == Some(*id)).for_each(|file| file.compare(&configs, report));
        if !with_file.contains(id) {
            brokers::note_missing_file(*id, &hidden, report);
        }
        brokers::check_log_dirs(admin, *id, metadata, &releases, report).await;
    }
    if let Some(voters) = quorum::check(admin, report).await {
        for id in voters.iter().filter(|id| !metadata.brokers.contains_key(id) && !with_file.contains(id)) {
            report.unchecked(
                &format!("controller {id}"),
                "brokers do not describe the configs and plug-ins of a controller, such as its policies",
                files::ADD_FILE,
            );
        }
        let nodes = metadata.brokers.keys().copied().chain(voters).collect();
        files.iter().for_each(|file| file.check_membership(metadata.cluster_id.as_deref(), &nodes, report));
    }
    topics::check(admin, metadata, report).await;
    report.unchecked(
        "messages",
        "partitions may hold messages from before Apache Kafka 0.11, which Ottla serves but cannot copy",
        "if the cluster has ever used that format, reassign such partitions before the migration",
    );
    report.unchecked(
        "monitoring",
        "tools may depend on JMX, which Ottla does not have",
        "scrape Ottla with Prometheus",
    );
}
