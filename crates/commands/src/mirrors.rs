//! `ottla mirrors`: creates, shows and changes mirrors. The commands connect only to the destination.

mod show;
mod switch;

use std::path::{Path, PathBuf};

use anyhow::Result;
use ottla_client::Admin;
use ottla_mirror::Mirror;
use ottla_mirror::configs::{Checked, SOURCE_CLUSTER_ID};
use ottla_mirror::status::Finding;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::{Usage, usage};
use crate::outcomes::Outcomes;
use crate::table::Format;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Add a mirror after a broker has checked the source's login, cluster id and rights; copies nothing yet
    Create {
        /// The mirror's name: letters, digits, hyphens and underscores
        name: String,
        /// A properties file with the source's bootstrap.servers and login; the brokers read the files that it names
        #[arg(long, value_name = "FILE")]
        mirror_config: PathBuf,
    },
    /// Copy topics, including those that the source gets later; without topics, those of topics.include
    Start(switch::StartArgs),
    /// Show each partition's offsets, lag and state, and what is not being copied
    Describe {
        /// The mirror's name
        name: String,
        /// Show only the partitions that are FAILED
        #[arg(long)]
        failed: bool,
    },
    /// Make mirror topics writable: once they have all records of the source, or with --force at once
    Stop(switch::StopArgs),
    /// List the mirrors with their sources and lags
    List,
    /// Stop fetching and syncing for a while; the topics stay read-only
    Pause(Topics),
    /// Continue to copy paused topics
    Resume(Topics),
    /// Delete the records of FAILED topics that the source does not have, and copy them again
    Recover {
        #[command(flatten)]
        topics: Topics,
        #[command(flatten)]
        consent: Consent,
    },
    /// Change the configs of a mirror
    Set {
        /// The mirror's name
        name: String,
        /// The configs to set
        #[arg(value_name = "KEY=VALUE", required_unless_present_any = ["mirror_config", "delete"])]
        configs: Vec<String>,
        /// A properties file with configs to set, which keeps credentials off the command line
        #[arg(long, value_name = "FILE")]
        mirror_config: Option<PathBuf>,
        /// A config to remove; may be repeated
        #[arg(long, value_name = "KEY")]
        delete: Vec<String>,
    },
    /// Delete a mirror and its credentials; its topics must be stopped, and keep their records
    Delete {
        /// The mirror's name
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Args)]
pub struct Topics {
    /// The mirror's name
    name: String,
    /// Topic names, or regular expressions that match whole names [default: all]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::Create { name, mirror_config } => create(&admin, &name, &mirror_config, format).await,
        Action::Start(args) => switch::start(&admin, &args, format).await,
        Action::Describe { name, failed } => {
            show::describe(&Mirror::fetch(&admin, &name).await?, |it| it.is_failed || !failed, format)
        }
        Action::Stop(args) => switch::stop(&admin, &args, format).await,
        Action::List => show::list(&Mirror::list(&admin).await?, format),
        Action::Pause(Topics { name, topics }) => {
            let outcomes = ottla_mirror::pause(&admin, &Mirror::fetch(&admin, &name).await?, &topics).await?;
            topic_outcomes(outcomes, "paused").print_or(format, "no topic is being mirrored")
        }
        Action::Resume(Topics { name, topics }) => {
            let outcomes =
                ottla_mirror::resume(&admin, &Mirror::fetch(&admin, &name).await?, &topics).await?;
            topic_outcomes(outcomes, "resumed").print_or(format, "no topic is paused")
        }
        Action::Recover { topics, consent } => switch::recover(&admin, &topics, &consent, format).await,
        Action::Set { name, configs, mirror_config, delete } => {
            let checked = read_configs(mirror_config.as_deref(), &configs)?;
            let mirror =
                ottla_mirror::set(&admin, &Mirror::fetch(&admin, &name).await?, checked, &delete).await?;
            warn_of(&mirror, Finding::Source);
            done(&name, "changed", format)
        }
        Action::Delete { name, consent } => {
            let mirror = Mirror::fetch(&admin, &name).await?;
            ottla_mirror::require_stopped(&mirror)?;
            if let Some(line) = mirror.pending_offsets(mirror.topics.keys()) {
                warning!("{line}, but not after its deletion");
            }
            mirror.late_writes().iter().for_each(|line| warning!("{line}"));
            consent.confirm(&format!("delete mirror {name}"))?;
            ottla_mirror::delete(&admin, &name).await?;
            done(&name, "deleted", format)
        }
    })
}

async fn create(admin: &Admin, name: &str, file: &Path, format: Format) -> Result<()> {
    let checked = read_configs(Some(file), &[])?;
    if ottla_login::is_aws_login(&|key| checked.configs.get(key).cloned()) {
        warning!(
            "IAM policies are not Kafka ACLs, and are not copied; applications need another login and their own ACLs \
             at the destination"
        );
    }
    let created = ottla_mirror::create(admin, name, checked).await;
    let mirror = created
        .map_err(|error| anyhow::Error::from(error).context(format!("mirror {name} was not created")))?;
    for missing in mirror.finding(Finding::Rights).unwrap_or_default().listed {
        warning!("the source's user lacks {missing}");
    }
    let id = mirror.get(SOURCE_CLUSTER_ID).unwrap_or_default();
    note!("the source is cluster {id}; `ottla mirrors start {name}` begins to copy topics");
    done(name, "created", format)
}

/// Reads the configs of a file, and then those of the arguments. No error shows a value that may be a credential.
fn read_configs(file: Option<&Path>, arguments: &[String]) -> Result<Checked> {
    let read = |file: &Path| {
        let pairs = crate::text::read_properties(file);
        pairs.map_err(|error| Usage(format!("cannot read mirror config {}: {error}", file.display())))
    };
    let mut pairs = file.map(read).transpose()?.unwrap_or_default();
    for (number, argument) in (1..).zip(arguments) {
        let Some((key, value)) = argument.split_once('=') else {
            return usage(format!("config {number} is not of the form KEY=VALUE"));
        };
        pairs.push((key.trim().to_owned(), value.to_owned()));
    }
    let checked = Checked::new(pairs).map_err(ottla_admin::Error::Mirror)?;
    if !checked.ignored.is_empty() {
        warning!("ignoring configs that a mirror does not have: {}", checked.ignored.join(", "));
    }
    Ok(checked)
}

fn warn_of(mirror: &Mirror, finding: Finding) {
    if let Some(items) = mirror.finding(finding) {
        warning!("{}", finding.describe(&items));
    }
}

fn done(name: &str, outcome: &str, format: Format) -> Result<()> {
    let mut outcomes = Outcomes::of("mirror");
    outcomes.add(name, outcome, anyhow::Ok(()));
    outcomes.print(format)
}

/// Returns the outcomes for topics, each given with whether it has changed.
fn topic_outcomes(
    topics: impl IntoIterator<Item = (String, ottla_admin::Result<bool>)>,
    done: &str,
) -> Outcomes {
    let mut outcomes = Outcomes::of("topic");
    for (name, outcome) in topics {
        match outcome {
            Ok(false) => {
                outcomes.add_line(&name, "unchanged", format!("topic {name} is unchanged"), anyhow::Ok(()))
            }
            outcome => outcomes.add(&name, done, outcome.map(drop)),
        }
    }
    outcomes
}
