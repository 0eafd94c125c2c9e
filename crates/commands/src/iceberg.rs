//! `ottla iceberg`: copies topics into Apache Iceberg tables, shows their lag, and corrects their offsets.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::{StreamExt, stream};
use ottla_client::Admin;
use ottla_iceberg::{Config, Error, Inspector, Monitor, Restart, Until};

use crate::confirm::Consent;
use crate::exit::{Failures, Usage};
use crate::interrupt::Interrupt;
use crate::table::{Format, Table};
use crate::utc::Timestamp;
use crate::{connect, progress, terminal_log, text};

/// The tables that `status` loads at once.
const CONCURRENT_LOADS: usize = 8;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The lag in offsets from which a run without an end shows its progress.
const BACKFILL_OFFSETS_MIN: u64 = 1000;

#[derive(clap::Args)]
pub struct Args {
    /// The output format
    #[arg(long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    output: Format,
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Args)]
struct File {
    /// A properties file with a client's configs, remote.storage.url, iceberg.topics and other iceberg.* configs
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Copy the topics into their tables. Ctrl-C or SIGTERM commits what is buffered, and exits
    Run {
        #[command(flatten)]
        config: File,
        /// Exit when the tables have all records up to the current last stable offsets
        #[arg(long)]
        until_end: bool,
        /// The log level: error, warn, info, debug, trace, or a filter such as info,ottla_iceberg=debug
        #[arg(long, env = "OTTLA_LOG", default_value = "info", value_name = "LEVEL")]
        log_level: String,
        /// The format of the log on stderr
        #[arg(long, env = "OTTLA_LOG_FORMAT", value_enum, default_value_t, value_name = "FORMAT")]
        log_format: terminal_log::Format,
    },
    /// Show the next offset and the lag of each table, by partition
    Status(File),
    /// Let a table accept a new cluster id or topic id, after a failover or after its topic was created again
    Adopt {
        #[command(flatten)]
        config: File,
        /// The topic
        #[arg(value_name = "TOPIC")]
        name: String,
        /// Continue at the log start instead of at the table's offsets. The table keeps its rows
        #[arg(long)]
        to_earliest: bool,
        /// Continue at the table's offsets even if its last rows differ from the topic's records
        #[arg(long, conflicts_with = "to_earliest")]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Copy the records that a table lacks after a rollback or a replacement, and correct restored offsets
    Repair {
        #[command(flatten)]
        config: File,
        /// The topic
        #[arg(value_name = "TOPIC")]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

pub fn run(Args { output, action }: Args) -> Result<()> {
    let result = match action {
        Action::Run { config, until_end, log_level, log_format } => {
            terminal_log::start(&log_level, log_format)?;
            copy(load(&config.file)?, if until_end { Until::End } else { Until::Stopped })
        }
        Action::Status(config) => connect::run(status(load(&config.file)?, output)),
        Action::Adopt { config, name, to_earliest, force, consent } => {
            let restart = match (to_earliest, force) {
                (true, _) => Restart::Earliest,
                (false, true) => Restart::Forced,
                (false, false) => Restart::Kept,
            };
            connect::run(adopt(load(&config.file)?, &name, restart, &consent, output)).map(drop)
        }
        Action::Repair { config, name, consent } => {
            let adopted = connect::run(adopt(load(&config.file)?, &name, Restart::Rows, &consent, output));
            adopted.and_then(|gap| {
                terminal_log::start("warn", terminal_log::Format::default())?;
                gap.map_or(Ok(()), |config| copy(config, Until::End))
            })
        }
    };
    result.map_err(|error| match error.downcast_ref() {
        Some(Error::Config(text)) => Usage(text.clone()).into(),
        _ => error,
    })
}

fn load(file: &Path) -> Result<Config> {
    let path = file.display();
    let pairs = text::read_properties(file).map_err(|error| Usage(format!("cannot read {path}: {error}")))?;
    let (config, warnings) = Config::load(pairs).map_err(|error| Usage(format!("{path}: {error}")))?;
    for text in warnings {
        if terminal_log::is_json() { tracing::warn!("{path}: {text}") } else { warning!("{path}: {text}") }
    }
    Ok(config)
}

fn copy(config: Config, until: Until) -> Result<()> {
    let mut interrupt = Interrupt::listen().context("listen for signals")?;
    // Rows are allocated on one thread, and files built on another. The allocator keeps freed memory with the thread
    // that has allocated it, so each further thread could hold another `iceberg.buffer.bytes`.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (runtime, monitor) = (runtime.context("start the runtime")?, Monitor::default());
    let result = runtime.block_on(async {
        tokio::select! {
            biased;
            result = ottla_iceberg::run(config, until, monitor.clone(), Box::pin(interrupt.received())) => result,
            never = show_progress(&monitor, until) => never,
        }
    });
    // A request to a registry or a catalog that does not respond must not delay the exit.
    runtime.shutdown_background();
    Ok(result?)
}

/// Draws a bar whenever the tables are far behind, until they have caught up.
async fn show_progress(monitor: &Monitor, until: Until) -> ! {
    let (mut bar, mut start) = (None, 0);
    loop {
        let (read, left) = monitor.progress();
        if until == Until::Stopped && left < BACKFILL_OFFSETS_MIN {
            (bar, start) = (None, read);
        } else if let total @ 1.. = read.saturating_sub(start) + left {
            let bar =
                bar.get_or_insert_with(|| terminal_log::write_above(progress::bar("records", Some(total))));
            bar.set_length(total);
            bar.set_position(total - left);
        }
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
}

async fn inspector(config: Config) -> Result<Inspector> {
    let admin = Admin::new(&config.client)?;
    connect::reach(admin.client(), &config.client).await?;
    Ok(Inspector::new(config, admin)?)
}

async fn status(config: Config, format: Format) -> Result<()> {
    let (inspector, mut failures) = (inspector(config).await?, Failures::default());
    let mut table = Table::new(&[
        "topic",
        "table",
        "partition",
        "next_offset",
        "end_offset",
        "lag",
        "last_commit",
        "skipped_offsets",
    ]);
    let topics = inspector.topics().await?;
    inspector.warnings().await?.iter().for_each(|text| warning!("{text}"));
    if let Some(path) = inspector.missing_directory() {
        warning!("{path} does not exist or is not mounted, so a run would copy everything into new tables");
    }
    let stops = inspector.stops().await.inspect_err(|text| warning!("{text}")).unwrap_or_default();
    let states: Vec<_> = stream::iter(&topics)
        .map(|it| inspector.status(it, stops.get(&**it)))
        .buffered(CONCURRENT_LOADS)
        .collect()
        .await;
    for (topic, state) in topics.iter().zip(states) {
        let Some(state) = failures.check(topic, state) else { continue };
        state.warning.iter().for_each(|text| warning!("{topic}: {text}"));
        let applies = failures.check(topic, state.problem.map_or(Ok(()), Err));
        if let Some(stop) = state.stop.filter(|_| applies.is_some()) {
            let (at, cause) = (Timestamp(stop.at_ms), stop.cause);
            let text = format!("the writer's attempt at {at} has stopped the table: {cause}");
            failures.check(topic, Err::<(), _>(Error::Permanent(text)));
        }
        for it in state.partitions {
            if let (Some(()), lost @ 1..) = (applies, it.skipped_offsets) {
                warning!("{topic}-{}: {lost} offsets were deleted before they were copied", it.partition);
            }
            table.row([
                (**topic).into(),
                state.table.as_str().into(),
                it.partition.into(),
                it.next_offset.into(),
                it.end_offset.into(),
                applies.map(|()| (it.end_offset - it.next_offset).max(0)).into(),
                state.last_commit_ms.map(|ms| Timestamp(ms).to_string()).into(),
                applies.map(|()| it.skipped_offsets).into(),
            ]);
        }
    }
    let reason = if topics.is_empty() { "no topic matches iceberg.topics" } else { "no table could be read" };
    failures.or(table.print_or(format, reason))
}

/// Sets the offsets of a table. Returns the config of a run that copies up to its former ones.
async fn adopt(
    config: Config,
    topic: &str,
    restart: Restart,
    consent: &Consent,
    format: Format,
) -> Result<Option<Config>> {
    let inspector = inspector(config).await?;
    let plan = inspector.plan_adoption(topic, restart).await?;
    let mut table = Table::new(&["topic", "table", "partition", "old_offset", "next_offset", "end_offset"]);
    let name = plan.after.table.clone();
    for it in &plan.after.partitions {
        let old = plan.before.as_ref().map(|before| before.position(it.partition).offset);
        table.row([
            topic.into(),
            name.as_str().into(),
            it.partition.into(),
            old.into(),
            it.next_offset.into(),
            it.end_offset.into(),
        ]);
    }
    table.print(format)?;
    plan.after.warning.iter().for_each(|text| warning!("{text}"));
    if let Some(id) = plan.rolled_back {
        warning!(
            "rows that the topic no longer has are only in the rolled-back snapshot {id}; it stays until another tool \
             expires it"
        );
    }
    for (when, offsets) in [("the table has", plan.before.as_ref()), ("the topic has", Some(plan.offsets()))]
    {
        if let Some(source) = offsets.map(|it| &it.source).filter(|_| restart != Restart::Rows) {
            note!(
                "{when} cluster id {} and topic id {}",
                source.cluster_id,
                source.topic_id.as_deref().unwrap_or("none")
            );
        }
    }
    consent.confirm(&match restart {
        Restart::Kept | Restart::Forced => {
            format!("continue {name} at these offsets, and never copy the records of {topic} before them")
        }
        Restart::Earliest => {
            format!("copy all records of {topic} into {name}, which duplicates any that it has already")
        }
        Restart::Rows => format!(
            "continue {name} at these offsets, where its rows end, and copy the records up to the old ones"
        ),
    })?;
    let (before, is_intact) = (plan.before.clone(), plan.is_intact);
    inspector.adopt(plan).await?;
    if restart == Restart::Rows && is_intact {
        note!("found nothing to correct in the offsets of {topic}");
    } else {
        let done = if restart == Restart::Rows { "corrected the offsets of" } else { "adopted" };
        note!("{done} {topic}; a running `ottla iceberg run` continues the table within 30 s");
    }
    Ok(before.map(|it| inspector.into_config_up_to(&it)).transpose()?)
}
