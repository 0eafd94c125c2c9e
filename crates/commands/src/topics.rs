//! `ottla topics`: lists, describes, creates, grows, configures, checks and deletes topics.

mod check;
mod describe;

use std::time::Duration;

use anyhow::Result;
use ottla_admin::configs::{cancelled_in_new_topic, risks_of_new_topic};
use ottla_admin::internal_topics::{GROWTH_LOSS, InternalTopics};
use ottla_admin::pattern::Glob;
use ottla_admin::selection;
use ottla_admin::survey::Storage;
use ottla_admin::topics::{self, Health, TopicView};
use ottla_admin::units::plural;
use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, NewTopic, Resource};
use ottla_model::ErrorCode;

use self::describe::Filter;
use crate::confirm::Consent;
use crate::connect::Actions;
use crate::diagnosis::warn_if_stale;
use crate::exit::usage;
use crate::hints::configs::{Change, explained};
use crate::outcomes::Outcomes;
use crate::select;
use crate::table::{Format, Severity, Table};

/// The time that a broker has to report the sizes of its replicas.
const SIZES_TIMEOUT: Duration = Duration::from_secs(10);

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List topics
    List {
        /// Topic names, or patterns with * and ? [default: all topics]
        topics: Vec<Glob>,
        /// Leave out internal topics
        #[arg(long)]
        exclude_internal: bool,
        /// Add the local size of each topic, counting one replica of each partition
        #[arg(long)]
        sizes: bool,
    },
    /// Describe topics with their config overrides, and their partitions with offsets and sizes
    Describe {
        /// Topic names, or patterns with * and ? [default: all topics]
        topics: Vec<Glob>,
        #[command(flatten)]
        filter: Filter,
    },
    /// List the violations of the cluster's topic policies; exits with 1 if there is one
    Check {
        /// Topic names, or patterns with * and ? [default: all topics]
        topics: Vec<Glob>,
    },
    /// Create topics
    Create {
        /// The names of the new topics
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// The number of partitions [default: the broker's num.partitions]
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// The replication factor [default: the broker's default.replication.factor]
        #[arg(short, long, aliases = ["replication-factor", "replicas"], value_parser = clap::value_parser!(i16).range(1..))]
        replication: Option<i16>,
        /// A topic config, such as retention.ms=7d; may be repeated
        #[arg(long = "config", alias = "topic-config", value_name = "NAME=VALUE", value_parser = select::config)]
        configs: Vec<(String, String)>,
        /// The replicas of each partition, such as 1:2,2:3 for two partitions
        #[arg(long, value_name = "BROKERS", conflicts_with_all = ["partitions", "replication"], value_parser = assignment)]
        assignment: Option<Assignment>,
        /// Succeed if a topic already exists, and leave it unchanged
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Delete topics and all their records
    Delete {
        /// Topic names, or patterns with * and ?; patterns do not match internal topics
        #[arg(required = true)]
        topics: Vec<Glob>,
        /// Succeed if a topic does not exist
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Add partitions to a topic
    Grow {
        /// The topic's name
        topic: String,
        /// The new total number of partitions
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: i32,
        #[command(flatten)]
        consent: Consent,
    },
    /// Set configs of a topic; its other configs are unchanged
    Set {
        /// The topic's name
        topic: String,
        /// The configs; a size or a period may have a unit, as in retention.bytes=10GiB
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = select::config)]
        configs: Vec<(String, String)>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete config overrides of a topic
    Unset {
        /// The topic's name
        topic: String,
        /// The configs that return to their defaults
        #[arg(required = true, value_name = "NAME")]
        configs: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// The replicas of each partition.
type Assignment = Vec<Vec<i32>>;

pub fn assignment(text: &str) -> Result<Assignment, String> {
    let broker = |text: &str| text.trim().parse::<u16>().map(i32::from);
    let partition = |text: &str| text.split(':').map(broker).collect::<Result<Vec<_>, _>>();
    text.split(',').map(partition).collect::<Result<_, _>>().map_err(|_| {
        "expected broker ids, with colons between replicas and commas between partitions: 1:2,2:3".into()
    })
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::List { topics, exclude_internal, sizes } => {
            warn_if_stale(&admin, list(&admin, &topics, exclude_internal, sizes, format)).await
        }
        Action::Describe { topics, filter } => {
            warn_if_stale(&admin, describe::run(&admin, &topics, &filter, format)).await
        }
        Action::Check { topics } => check::run(&admin, &topics, format).await,
        Action::Create { topics, partitions, replication, configs, assignment, if_not_exists } => {
            let topic = NewTopic {
                name: String::new(),
                partitions,
                replication_factor: replication,
                assignments: assignment.unwrap_or_default(),
                configs,
            };
            create(&admin, &topics, topic, if_not_exists, format).await
        }
        Action::Delete { topics, if_exists, consent } => {
            delete(&admin, &topics, if_exists, &consent, format).await
        }
        Action::Grow { topic, partitions, consent } => {
            grow(&admin, &topic, partitions, &consent, format).await
        }
        Action::Set { topic, configs, consent } => {
            alter(&admin, topic, &configs, &[], &consent, format).await
        }
        Action::Unset { topic, configs, consent } => {
            alter(&admin, topic, &[], &configs, &consent, format).await
        }
    })
}

async fn list(
    admin: &Admin,
    patterns: &[Glob],
    exclude_internal: bool,
    sizes: bool,
    format: Format,
) -> Result<()> {
    let metadata = selection::metadata_for(admin, patterns).await?;
    const COLUMNS: &[&str] = &[
        "topic",
        "partitions",
        "replication_factor",
        "under_replicated",
        "unavailable",
        "internal",
        "size_bytes",
    ];
    let mut table = Table::new(&COLUMNS[..COLUMNS.len() - usize::from(!sizes)]);
    let sizes = match sizes {
        true => Some(Storage::fetch(admin, &metadata, None, SIZES_TIMEOUT).await.partition_bytes()),
        false => None,
    };
    let internal = InternalTopics::fetch_or_default(admin, &metadata).await;
    for described in selection::topics(&metadata, patterns)? {
        let (topic, is_internal) = (TopicView::from(described), internal.contains(described));
        if exclude_internal && is_internal {
            continue;
        }
        let count = |health| topic.partitions.iter().filter(|partition| topic.is(partition, health)).count();
        let mut row = vec![
            topic.name.as_str().into(),
            topic.partitions.len().into(),
            topic.replication_factor().into(),
            count(Health::UnderReplicated).into(),
            count(Health::Unavailable).into(),
            is_internal.into(),
        ];
        if let Some(sizes) = &sizes {
            row.push(
                selection::partitions_of(described).map(|of| sizes.get(&of)).sum::<Option<i64>>().into(),
            );
        }
        table.push(row);
        table.mark_if(count(Health::UnderReplicated) > 0, Severity::Warning);
        table.mark_if(count(Health::Unavailable) > 0, Severity::Error);
    }
    table.total(&["partitions", "under_replicated", "unavailable", "size_bytes"]);
    table.print_or(format, if patterns.is_empty() { "there are no topics" } else { "no topic matches" })
}

async fn create(
    admin: &Admin,
    names: &[String],
    like: NewTopic,
    if_not_exists: bool,
    format: Format,
) -> Result<()> {
    let mut outcomes = Outcomes::new();
    for name in names {
        let topic = NewTopic { name: name.clone(), ..like.clone() };
        let created = admin.create_topic(&topic).await;
        if created.is_ok() {
            risks_of_new_topic(admin, &topic).await.iter().for_each(|risk| warning!("{risk}"));
            cancelled_in_new_topic(admin, &topic).await.iter().for_each(|caveat| warning!("{caveat}"));
        }
        match created {
            Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                outcomes.add(name, "exists", Ok::<_, anyhow::Error>(()));
            }
            created => {
                let resource = Resource { kind: ConfigResourceType::Topic, name: name.clone() };
                let explain = |error| explained(error, Change::Create, &resource, &topic.configs);
                outcomes.add(name, "created", created.map_err(explain));
            }
        }
    }
    outcomes.print(format)
}

async fn grow(admin: &Admin, topic: &str, partitions: i32, consent: &Consent, format: Format) -> Result<()> {
    let metadata = admin.metadata().await?;
    let internal = InternalTopics::fetch_or_default(admin, &metadata).await;
    if metadata
        .topic(topic)
        .is_some_and(|it| internal.contains(it) && it.partitions.len() < partitions as usize)
    {
        warning!("{topic} is an internal topic: adding partitions {GROWTH_LOSS}");
        if consent.is_open() {
            consent.confirm(&format!("add partitions to {topic}"))?;
        }
    }
    let mut outcomes = Outcomes::new();
    let grown = admin.create_partitions(topic, partitions).await;
    let line = format!("{topic} now has {}", plural(partitions as usize, "partition"));
    outcomes.add_line(topic, "grown", line, grown);
    outcomes.print(format)
}

async fn delete(
    admin: &Admin,
    patterns: &[Glob],
    if_exists: bool,
    consent: &Consent,
    format: Format,
) -> Result<()> {
    let metadata = selection::metadata_for(admin, patterns).await?;
    let there = |pattern: &&Glob| metadata.topics.keys().any(|name| pattern.matches(name));
    let patterns: Vec<Glob> =
        patterns.iter().filter(|pattern| !if_exists || there(pattern)).cloned().collect();
    let internal = InternalTopics::fetch(admin, &metadata).await?;
    let names = topics::to_delete(&metadata, &internal, &patterns)?;
    for name in &names {
        if let Some(loss) = internal.loss(selection::topic(&metadata, name)?) {
            warning!("{name} is an internal topic: deleting it {loss}");
        }
    }
    let mut outcomes = Outcomes::new();
    if !names.is_empty() {
        consent.confirm(&format!("delete {} with all records", names.join(", ")))?;
    } else if !if_exists {
        return usage("no topic matches; nothing was deleted");
    }
    for name in names {
        let deleted = admin.delete_topic(&name).await;
        outcomes.add(&name, "deleted", deleted);
    }
    outcomes.print_or(format, "no topic matches")
}

async fn alter(
    admin: &Admin,
    topic: String,
    set: &[(String, String)],
    delete: &[String],
    consent: &Consent,
    format: Format,
) -> Result<()> {
    let resource = Resource { kind: ConfigResourceType::Topic, name: topic };
    crate::configs::alter(admin, &resource, &resource.name, set, delete, consent, format).await
}
