//! `ottla log-dirs`: describes the log directories of brokers and the replicas in them.

use anyhow::Result;
use ottla_admin::pattern::Glob;
use ottla_admin::selection;
use ottla_model::ErrorCode;
use serde_json::Value;

use crate::connect::{self, Actions};
use crate::exit::Failures;
use crate::table::{Severity, Table};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Describe the log directories of brokers, or the replicas in them
    Describe {
        /// Broker ids [default: all live brokers]
        brokers: Vec<i32>,
        /// List the replicas with their sizes instead of the directories
        #[arg(short, long)]
        replicas: bool,
        /// Only replicas of these topics: names, or patterns with * and ?; may be repeated
        #[arg(short, long = "topic", value_name = "TOPIC")]
        topics: Vec<Glob>,
    },
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        // A short timeout keeps a dead broker from delaying the others for long.
        let config = args.connection.config(&[], &[("default.api.timeout.ms", "10000")])?;
        let admin = args.connection.admin_with(&config).await?;
        let mut failures = Failures::default();
        let Action::Describe { brokers, replicas, topics } = args.action;
        let metadata = admin.metadata().await?;
        selection::require_brokers(&metadata, brokers.iter().copied())?;
        let mut directories = Table::new(&[
            "broker",
            "directory",
            "error",
            "replicas",
            "replica_bytes",
            "total_bytes",
            "usable_bytes",
            "cordoned",
        ]);
        let mut parts =
            Table::new(&["broker", "directory", "topic", "partition", "size_bytes", "offset_lag", "future"]);
        for broker in metadata
            .brokers
            .keys()
            .copied()
            .filter(|broker| brokers.is_empty() || brokers.contains(&broker.0))
        {
            let described = failures.check(format!("broker {broker}"), admin.describe_log_dirs(broker).await);
            for mut directory in described.unwrap_or_default() {
                directory.topics.sort_by(|a, b| a.name.cmp(&b.name));
                let (mut count, mut bytes) = (0, 0);
                let wanted = directory.topics.iter_mut().filter(|topic| {
                    topics.is_empty() || topics.iter().any(|pattern| pattern.matches(topic.name.as_str()))
                });
                for topic in wanted {
                    topic.partitions.sort_by_key(|partition| partition.partition_index);
                    for partition in &topic.partitions {
                        count += 1;
                        bytes += partition.partition_size;
                        parts.row([
                            broker.0.into(),
                            directory.log_dir.as_str().into(),
                            topic.name.as_str().into(),
                            partition.partition_index.into(),
                            partition.partition_size.into(),
                            partition.offset_lag.into(),
                            partition.is_future_key.into(),
                        ]);
                        parts.mark_if(partition.offset_lag > 0, Severity::Warning);
                    }
                }
                let error = match directory.error_code {
                    0 => Value::Null,
                    code => ErrorCode::from_wire(code).name().into(),
                };
                // Brokers report -1 for an unknown size.
                let known = |bytes: i64| Some(bytes).filter(|bytes| *bytes >= 0).into();
                directories.row([
                    broker.0.into(),
                    directory.log_dir.as_str().into(),
                    error,
                    count.into(),
                    bytes.into(),
                    known(directory.total_bytes),
                    known(directory.usable_bytes),
                    directory.is_cordoned.into(),
                ]);
                directories.mark_if(directory.error_code != 0, Severity::Error);
            }
        }
        directories.total(&["replicas", "replica_bytes"]);
        parts.total(&["size_bytes", "offset_lag"]);
        if replicas { parts } else { directories }.print(args.connection.output)?;
        failures.or(Ok(()))
    })
}
