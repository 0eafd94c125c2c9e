//! `ottla mirrors start`, `recover` and `stop`, which change the cluster that a topic's records come from.

use std::collections::BTreeSet;
use std::future::pending;
use std::mem::discriminant;
use std::time::Duration;

use anyhow::{Result, anyhow};
use ottla_admin::Error;
use ottla_admin::quantity;
use ottla_admin::units::{self, plural};
use ottla_admin::utc::Timestamp;
use ottla_client::Admin;
use ottla_mirror::drain::{self, Differences, Drained, Obstacle};
use ottla_mirror::preview::{ConfigChange, Cut, Preview};
use ottla_mirror::start::{Existing, StartPlan};
use ottla_mirror::status::Finding;
use ottla_mirror::stop::{self, Stop, Stopped, Wait};
use ottla_mirror::{Mirror, some_of};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Topics, topic_outcomes};
use crate::confirm::Consent;
use crate::exit::with_hint;
use crate::table::{Format, Table};

/// The least time between two notes about the same kind of obstacle.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub struct StartArgs {
    /// The mirror's name
    name: String,
    /// Topic names, or regular expressions that match whole names, to add to topics.include
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Also mirror topics that exist here, after deleting their records that the source does not have
    #[arg(long)]
    truncate: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(clap::Args)]
pub struct StopArgs {
    #[command(flatten)]
    topics: Topics,
    /// Fail over without the source: give up the records that have not been copied, and abort open transactions
    #[arg(long)]
    force: bool,
    /// Switch although group offsets or topic configs differ or are unknown, or a selected topic is not being copied
    #[arg(long, conflicts_with = "force")]
    accept_differences: bool,
    /// Fail after this long [default: only if a difference or an unavailable partition does not go away]
    #[arg(long, value_name = "PERIOD", value_parser = quantity::period)]
    timeout: Option<Duration>,
    #[command(flatten)]
    consent: Consent,
}

pub async fn start(admin: &Admin, args: &StartArgs, format: Format) -> Result<()> {
    let existing = if args.truncate { Existing::Truncate } else { Existing::Keep };
    let plan = StartPlan::start(admin, &args.name, &args.topics, existing).await?;
    confirm_cuts(admin, &plan, &args.consent, format).await?;
    let started = plan.apply(admin).await?;
    started.warnings.iter().for_each(|warning| warning!("{warning}"));
    if started.topics.is_empty() {
        note!("the source has no such topic yet; the mirror copies each one when it appears");
    }
    topic_outcomes(started.topics, "started").print(format)
}

pub async fn recover(admin: &Admin, topics: &Topics, consent: &Consent, format: Format) -> Result<()> {
    let plan = StartPlan::recover(admin, &topics.name, &topics.topics).await?;
    if plan.aligned.is_empty() {
        return topic_outcomes([], "recovered").print_or(format, "no partition has failed");
    }
    confirm_cuts(admin, &plan, consent, format).await?;
    let started = plan.apply(admin).await?;
    started.warnings.iter().for_each(|warning| warning!("{warning}"));
    topic_outcomes(started.topics, "recovered").print(format)
}

/// Shows what an alignment causes to be deleted, and requires consent.
async fn confirm_cuts(admin: &Admin, plan: &StartPlan, consent: &Consent, format: Format) -> Result<()> {
    if plan.aligned.is_empty() {
        return Ok(());
    }
    let Preview { cuts, configs, compacted } = &plan.preview;
    let mut table = Table::new(&[
        "topic",
        "partition",
        "end_offset",
        "truncate_at",
        "offsets_to_delete",
        "start_offset",
        "new_start_offset",
    ]);
    for cut @ Cut { of, log, kept } in cuts {
        let figures = [of.partition.into(), log.end, kept.end, cut.count(), log.start, kept.start];
        table.push(std::iter::once((&*of.topic).into()).chain(figures.map(Value::from)).collect());
    }
    table.total(&["offsets_to_delete"]);
    let below: i64 = cuts.iter().map(|cut| cut.kept.start - cut.log.start).sum();
    let table = table.without(if below > 0 { &[] } else { &["start_offset", "new_start_offset"] });
    let mut changes = Table::new(&["topic", "config", "current_value", "new_value"]);
    for ConfigChange { topic, name, current, next } in configs {
        changes.row(
            [&**topic, name, current, next.as_deref().unwrap_or("the source's (unknown)")].map(Value::from),
        );
    }
    for table in std::iter::once(table).chain((!configs.is_empty()).then_some(changes)) {
        match format {
            Format::Table => table.print(format)?,
            // The outcomes are the only JSON value on stdout.
            Format::Json => table.write(&mut std::io::stderr(), "")?,
        }
    }
    let emptied = Vec::from_iter(
        cuts.iter()
            .filter(|cut| cut.kept.end == cut.log.start && cut.count() > 0)
            .map(|cut| cut.of.to_string()),
    );
    if !emptied.is_empty() {
        warning!(
            "all records of {} are deleted, also in the tier, before the source's are copied: the logs have nothing in \
             common, or differ in tiered or compacted records",
            some_of(emptied)
        );
    }
    if !compacted.is_empty() {
        let names = some_of(compacted);
        warning!(
            "a partition of {names} is deleted and copied again if the source compacts its last batch meanwhile"
        );
    }
    let count = plural(cuts.iter().map(|cut| cut.count() as usize).sum(), "offset");
    let mut question = format!("delete {count} of {}", some_of(plan.aligned.keys()));
    if below > 0 {
        question += &format!(" ({below} of them below the source's log start)");
    }
    if !configs.is_empty() {
        question += &format!(", change {}", some_of(BTreeSet::from_iter(configs.iter().map(|it| it.name))));
    }
    consent.confirm(&format!("{question}, and make the rest read-only"))?;
    if consent.is_open() {
        plan.require_current(admin).await?;
    }
    Ok(())
}

pub async fn stop(admin: &Admin, args: &StopArgs, format: Format) -> Result<()> {
    let Topics { name, topics } = &args.topics;
    let mirror = Mirror::fetch(admin, name).await?;
    let active = stop::active(&mirror, topics)?;
    if !args.force {
        drain::require_copying(&mirror, topics).map_err(unchanged)?;
    }
    // A failover is made because the source cannot be used.
    let is_expected = |line: &String| args.force && line.starts_with(&Finding::Source.about([""]));
    let known: Vec<_> = mirror.findings().into_iter().filter(|line| !is_expected(line)).collect();
    if !active.is_empty() {
        known.iter().chain(&mirror.uncopied_retention()).for_each(|line| warning!("{line}"));
        let risk = if args.force { ", without the records that have not been copied," } else { "" };
        let names = some_of(active.iter().map(|(name, _)| name));
        args.consent.confirm(&format!("stop mirroring {names}{risk} and allow writes"))?;
    }
    let began = Instant::now();
    let expiry = async || match args.timeout {
        Some(timeout) => {
            sleep(timeout.saturating_sub(began.elapsed())).await;
            format!("not finished after {}", units::period(timeout.as_millis() as i64))
        }
        None => pending().await,
    };
    if !args.force {
        let warnings = await_source(admin, &mirror, args, expiry()).await?;
        warnings.iter().filter(|line| !known.contains(line)).for_each(|line| warning!("{line}"));
    }
    let (mut stop, wait) =
        (Stop::default(), if args.timeout.is_some() { Wait::ForAll } else { Wait::WhileProgressing });
    let expired = tokio::select! {
        result = stop.run(admin, name, topics, wait) => result.map(|()| None)?,
        expired = expiry() => Some(expired),
    };
    print_stopped(name, &Vec::from_iter(stop.partitions.values()), format)?;
    stop.warnings.iter().for_each(|line| warning!("{line}"));
    if args.force && !stop.partitions.is_empty() {
        warning!(
            "the source may have records past the last known lag. A transaction may be committed in one partition, \
             and aborted or missing in another; Kafka Streams applications must rebuild their state"
        );
    }
    let waiting = some_of(stop.waiting().map(|it| match &it.error {
        Some(cause) => format!("{} ({cause})", it.of),
        None => it.of.to_string(),
    }));
    let blocked =
        (!waiting.is_empty()).then(|| format!("these partitions do not accept writes yet: {waiting}"));
    match Vec::from_iter(expired.into_iter().chain(blocked)).join("; ") {
        failure if failure.is_empty() => Ok(()),
        failure => Err(with_hint(
            anyhow!(failure),
            "each STOPPING partition is stopped by itself once it has a leader and enough replicas in sync",
        )),
    }
}

fn unchanged(error: Error) -> anyhow::Error {
    match error {
        Error::Mirror(_) => {
            with_hint(error, "nothing was stopped; --force stops without the records that are missing")
        }
        error => error.into(),
    }
}

/// Waits until a planned switch loses nothing, and returns the warnings.
async fn await_source(
    admin: &Admin,
    mirror: &Mirror,
    args: &StopArgs,
    expiry: impl Future<Output = String>,
) -> Result<Vec<String>> {
    const DIFFERENT: &str = "nothing was stopped; --accept-differences stops all the same, but consumers may then \
                             skip or repeat records";
    let (mut noted, mut last) = (None, None);
    let report = |obstacle: Obstacle| {
        let kind = discriminant(&obstacle);
        let is_due =
            |(known, at): (_, Instant)| at.elapsed() >= NOTE_INTERVAL / if known == kind { 1 } else { 10 };
        if noted.is_none_or(is_due) {
            note!("waiting: {obstacle}");
            noted = Some((kind, Instant::now()));
        }
        last = Some(obstacle);
    };
    let differences = if args.accept_differences { Differences::Accept } else { Differences::Reject };
    let drained = tokio::select! {
        drained = drain::drain(admin, mirror.clone(), (&args.topics.topics, differences), report) => Ok(drained),
        expired = expiry => Err(expired),
    };
    match (drained, last) {
        (Ok(drained), _) => match drained.map_err(unchanged)? {
            Drained::Ready(mirror, warnings) => Ok([mirror.findings(), warnings].concat()),
            Drained::Different(cause) => Err(with_hint(anyhow!(cause), DIFFERENT)),
        },
        (Err(expired), Some(Obstacle::Different(cause))) => {
            Err(with_hint(anyhow!("{expired}: {cause}"), DIFFERENT))
        }
        (Err(expired), Some(obstacle @ (Obstacle::Unknown(..) | Obstacle::Hindered(..)))) => {
            Err(unchanged(Error::Mirror(format!("{expired}: {obstacle}"))))
        }
        (Err(expired), Some(obstacle)) => Err(with_hint(
            anyhow!("{expired}: {obstacle}"),
            "nothing was stopped; stop the source's producers first",
        )),
        (Err(expired), None) => {
            Err(unchanged(Error::Mirror(format!("{expired}: the mirror has not synced"))))
        }
    }
}

fn print_stopped(mirror: &str, stopped: &[&Stopped], format: Format) -> Result<()> {
    let mut table = Table::new(&[
        "mirror",
        "topic",
        "partition",
        "state",
        "lag",
        "lag_time",
        "aborted_transactions",
        "error",
    ]);
    for Stopped { of, state, error, lag, lag_time_ms, aborted } in stopped {
        let listed = aborted
            .iter()
            .map(|it| json!({ "producer_id": it.producer_id, "first_offset": it.first_offset }));
        table.row([
            mirror.into(),
            (&*of.topic).into(),
            of.partition.into(),
            state.name().into(),
            (*lag).into(),
            lag_time_ms.map(|time| Timestamp(time).to_string()).into(),
            if format == Format::Json { listed.collect() } else { aborted.len().into() },
            error.as_deref().into(),
        ]);
    }
    let has_errors = format == Format::Json || stopped.iter().any(|it| it.error.is_some());
    table
        .without(if has_errors { &[] } else { &["error"] })
        .print_or(format, "no topic is being mirrored")?;
    for Stopped { of, aborted, .. } in stopped.iter().filter(|_| format == Format::Table) {
        for it in aborted {
            println!(
                "aborted the transaction of producer {} in {of} at offset {}",
                it.producer_id, it.first_offset
            );
        }
    }
    Ok(())
}
