//! `ottla topics`: lists, describes, creates, grows, configures and deletes topics.

use std::io::{self, Write};

use anyhow::Result;
use ottla_admin::pattern::Glob;
use ottla_admin::selection;
use ottla_admin::topics::{self, Detail, Health, TopicView};
use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, NewTopic, Resource};
use ottla_model::ErrorCode;
use serde_json::{Map, Value, json};

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::usage;
use crate::outcomes::Outcomes;
use crate::select::pair;
use crate::table::{Format, Table, print_json};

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
    },
    /// Describe topics with their partitions and config overrides
    Describe {
        /// Topic names, or patterns with * and ? [default: all topics]
        topics: Vec<Glob>,
        #[command(flatten)]
        filter: Filter,
    },
    /// Create topics
    Create {
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// The number of partitions [default: the broker's num.partitions]
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// The replication factor [default: the broker's default.replication.factor]
        #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
        replication: Option<i16>,
        /// A topic config; may be repeated
        #[arg(long = "config", value_name = "NAME=VALUE", value_parser = pair)]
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
        topic: String,
        /// The new total number of partitions
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: i32,
    },
    /// Set configs of a topic; its other configs are unchanged
    Set {
        topic: String,
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = pair)]
        configs: Vec<(String, String)>,
    },
    /// Delete config overrides of a topic
    Unset {
        topic: String,
        #[arg(required = true, value_name = "NAME")]
        configs: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Args)]
pub struct Filter {
    /// Only partitions with a replica that is not in the ISR
    #[arg(long)]
    under_replicated: bool,
    /// Only partitions without a leader
    #[arg(long)]
    unavailable: bool,
    /// Only partitions whose ISR is smaller than min.insync.replicas, or that have no leader
    #[arg(long)]
    under_min_isr: bool,
    /// Only partitions whose ISR has exactly min.insync.replicas members
    #[arg(long)]
    at_min_isr: bool,
    /// Only partitions whose leader is not the preferred replica
    #[arg(long)]
    not_preferred: bool,
}

impl Filter {
    fn conditions(&self) -> Vec<Health> {
        let all = [
            (self.under_replicated, Health::UnderReplicated),
            (self.unavailable, Health::Unavailable),
            (self.under_min_isr, Health::UnderMinIsr),
            (self.at_min_isr, Health::AtMinIsr),
            (self.not_preferred, Health::NotPreferred),
        ];
        all.into_iter().filter_map(|(is_set, condition)| is_set.then_some(condition)).collect()
    }
}

/// The replicas of each partition.
type Assignment = Vec<Vec<i32>>;

fn assignment(text: &str) -> Result<Assignment, String> {
    let broker = |text: &str| text.trim().parse::<u16>().map(i32::from);
    let partition = |text: &str| text.split(':').map(broker).collect::<Result<Vec<_>, _>>();
    text.split(',').map(partition).collect::<Result<_, _>>().map_err(|_| {
        "expected broker ids, with colons between replicas and commas between partitions: 1:2,2:3".into()
    })
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::List { topics, exclude_internal } => list(&admin, &topics, exclude_internal, format).await,
        Action::Describe { topics, filter } => describe(&admin, &topics, &filter, format).await,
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
        Action::Grow { topic, partitions } => {
            let mut outcomes = Outcomes::new();
            let grown = admin.create_partitions(&topic, partitions).await;
            outcomes.add(&topic, "grown", grown);
            outcomes.print(format)
        }
        Action::Set { topic, configs } => alter(&admin, topic, &configs, &[], format).await,
        Action::Unset { topic, configs, consent } => {
            consent.confirm(&format!("delete the configs {} of {topic}", configs.join(", ")))?;
            alter(&admin, topic, &[], &configs, format).await
        }
    })
}

async fn list(admin: &Admin, patterns: &[Glob], exclude_internal: bool, format: Format) -> Result<()> {
    let metadata = selection::metadata_for(admin, patterns).await?;
    let mut table = Table::new(&[
        "topic",
        "partitions",
        "replication_factor",
        "under_replicated",
        "unavailable",
        "internal",
    ]);
    let topics = selection::topics(&metadata, patterns)?.into_iter().map(TopicView::from);
    for topic in topics.filter(|topic| !(exclude_internal && topic.is_internal)) {
        let count = |health| topic.partitions.iter().filter(|partition| topic.is(partition, health)).count();
        table.row([
            topic.name.as_str().into(),
            topic.partitions.len().into(),
            topic.replication_factor().into(),
            count(Health::UnderReplicated).into(),
            count(Health::Unavailable).into(),
            topic.is_internal.into(),
        ]);
    }
    table.total(&["partitions", "under_replicated", "unavailable"]);
    table.print(format)
}

const PARTITION: &[&str] = &["partition", "leader", "leader_epoch", "replicas", "isr", "offline"];

async fn describe(admin: &Admin, patterns: &[Glob], filter: &Filter, format: Format) -> Result<()> {
    let metadata = selection::metadata_for(admin, patterns).await?;
    let conditions = filter.conditions();
    let mut described = Vec::new();
    for mut topic in topics::describe(admin, &selection::topics(&metadata, patterns)?, Detail::Basic).await? {
        let mut partitions = Table::new(PARTITION);
        for partition in &topic.partitions {
            if conditions.iter().all(|condition| topic.is(partition, *condition)) {
                partitions.row([
                    partition.index.into(),
                    partition.leader.into(),
                    partition.leader_epoch.into(),
                    partition.replicas.clone().into(),
                    partition.isr.clone().into(),
                    partition.offline.clone().into(),
                ]);
            }
        }
        if partitions.is_empty() && !conditions.is_empty() {
            continue;
        }
        topic.configs.sort_by(|a, b| a.name.cmp(&b.name));
        let own = topic.configs.iter().filter(|config| config.is_override);
        let own: Map<String, Value> =
            own.map(|config| (config.name.clone(), config.value.clone().into())).collect();
        described.push((topic, own, partitions));
    }
    match format {
        Format::Json => {
            let objects = described.iter().map(|(topic, configs, partitions)| {
                json!({
                    "topic": topic.name,
                    "topic_id": topic.id.to_string(),
                    "internal": topic.is_internal,
                    "replication_factor": topic.replication_factor(),
                    "configs": configs,
                    "partitions": partitions.to_json(),
                })
            });
            print_json(&objects.collect())
        }
        Format::Table => {
            let mut out = io::stdout().lock();
            for (topic, configs, partitions) in described {
                let configs: Vec<_> = configs
                    .iter()
                    .map(|(name, value)| format!("  {name}={}", value.as_str().unwrap_or_default()))
                    .collect();
                let (count, replicas) = (topic.partitions.len(), topic.replication_factor());
                writeln!(
                    out,
                    "{}  id={}  partitions={count}  replication={replicas}{}",
                    topic.name,
                    topic.id,
                    configs.concat()
                )?;
                partitions.write(&mut out, "  ")?;
            }
            Ok(())
        }
    }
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
        match admin.create_topic(&NewTopic { name: name.clone(), ..like.clone() }).await {
            Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                outcomes.add(name, "exists", Ok::<_, anyhow::Error>(()));
            }
            created => outcomes.add(name, "created", created),
        }
    }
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
    let names = topics::to_delete(&metadata, &patterns)?;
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
    outcomes.print(format)
}

async fn alter(
    admin: &Admin,
    topic: String,
    set: &[(String, String)],
    delete: &[String],
    format: Format,
) -> Result<()> {
    let resource = Resource { kind: ConfigResourceType::Topic, name: topic };
    crate::configs::alter(admin, &resource, &resource.name, set, delete, format).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_has_colons_between_replicas_and_commas_between_partitions() {
        assert_eq!(assignment("1:2,2:3").unwrap(), [[1, 2], [2, 3]]);
        assert_eq!(assignment("7").unwrap(), [[7]]);
        for wrong in ["", "1:", "a", "1;2", "-1"] {
            assert!(assignment(wrong).is_err(), "{wrong}");
        }
    }
}
