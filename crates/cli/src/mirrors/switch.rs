//! `ottla mirrors start`, `recover` and `stop`, which change the cluster that a topic's records come from.

use std::future::pending;
use std::mem::discriminant;
use std::time::Duration;

use anyhow::{Result, anyhow};
use ottla_admin::Error;
use ottla_admin::units::{self, plural};
use ottla_admin::utc::{self, Timestamp};
use ottla_client::Admin;
use ottla_mirror::start::{Existing, StartPlan};
use ottla_mirror::status::Finding;
use ottla_mirror::stop::{self, Obstacle, Stopped};
use ottla_mirror::{Mirror, some_of};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Topics, topic_outcomes, warn_of};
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
    /// Fail after this long [default: no limit]
    #[arg(long, value_name = "PERIOD", value_parser = utc::period)]
    timeout: Option<Duration>,
    #[command(flatten)]
    consent: Consent,
}

pub async fn start(admin: &Admin, args: &StartArgs, format: Format) -> Result<()> {
    let existing = if args.truncate { Existing::Truncate } else { Existing::Keep };
    let plan = StartPlan::start(admin, &args.name, &args.topics, existing).await?;
    confirm_cuts(&plan, &args.consent, format)?;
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
    confirm_cuts(&plan, consent, format)?;
    let started = plan.apply(admin).await?;
    started.warnings.iter().for_each(|warning| warning!("{warning}"));
    topic_outcomes(started.topics, "recovered").print(format)
}

/// Shows what an alignment deletes, and requires consent.
fn confirm_cuts(plan: &StartPlan, consent: &Consent, format: Format) -> Result<()> {
    if plan.aligned.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["topic", "partition", "end_offset", "truncate_at", "offsets_to_delete"]);
    for cut in &plan.cuts {
        let (topic, partition, count) = (&*cut.of.topic, cut.of.partition, cut.end - cut.offset);
        table.row([topic.into(), partition.into(), cut.end.into(), cut.offset.into(), count.into()]);
    }
    table.total(&["offsets_to_delete"]);
    match format {
        Format::Table => table.print(format)?,
        // The outcomes are the only JSON value on stdout.
        Format::Json => table.write(&mut std::io::stderr(), "")?,
    }
    let count = plural(plan.cuts.iter().map(|cut| (cut.end - cut.offset) as usize).sum(), "offset");
    consent
        .confirm(&format!("delete {count} of {}, and make the rest read-only", some_of(plan.aligned.keys())))
}

pub async fn stop(admin: &Admin, args: &StopArgs, format: Format) -> Result<()> {
    let Topics { name, topics } = &args.topics;
    let mirror = Mirror::fetch(admin, name).await?;
    let unchanged = |error: Error| match error {
        Error::Mirror(_) => {
            with_hint(error, "nothing was stopped; --force stops without the records that are missing")
        }
        error => error.into(),
    };
    let active = stop::active(&mirror, topics)?;
    if !args.force {
        stop::require_copying(&mirror, topics).map_err(unchanged)?;
    }
    if !active.is_empty() {
        let risk = if args.force { ", without the records that have not been copied," } else { "" };
        let names = some_of(active.iter().map(|(name, _)| name));
        args.consent.confirm(&format!("stop mirroring {names}{risk} and allow writes"))?;
    }
    let began = Instant::now();
    let expiry = async || match args.timeout {
        Some(timeout) => {
            sleep(timeout.saturating_sub(began.elapsed())).await;
            anyhow!("not finished after {}", units::period(timeout.as_millis() as i64))
        }
        None => pending().await,
    };
    if !args.force {
        let mut noted = None;
        let report = |obstacle: Obstacle| {
            let kind = discriminant(&obstacle);
            let is_due = |(known, at): (_, Instant)| {
                at.elapsed() >= NOTE_INTERVAL / if known == kind { 1 } else { 10 }
            };
            if noted.is_none_or(is_due) {
                note!("waiting: {obstacle}");
                noted = Some((kind, Instant::now()));
            }
        };
        let drained = tokio::select! {
            drained = stop::drain(admin, mirror.clone(), topics, report) => drained.map_err(unchanged)?,
            error = expiry() => return Err(with_hint(error, "nothing was stopped; stop the source's producers first")),
        };
        Finding::ALL.iter().for_each(|finding| warn_of(&drained, *finding));
    }
    let stopped = tokio::select! {
        stopped = stop::stop(admin, name, topics) => stopped?,
        error = expiry() => return Err(with_hint(error, "a topic is STOPPED once all its partitions have a leader")),
    };
    print_stopped(name, &stopped, format)?;
    if args.force && !stopped.is_empty() {
        warning!(
            "the source may have records past the last known lag. A transaction may be committed in one partition, \
             and aborted or missing in another; Kafka Streams applications must rebuild their state"
        );
    }
    Ok(())
}

fn print_stopped(mirror: &str, stopped: &[Stopped], format: Format) -> Result<()> {
    let mut table =
        Table::new(&["mirror", "topic", "partition", "state", "lag", "lag_time", "aborted_transactions"]);
    for Stopped { of, lag, lag_time_ms, aborted } in stopped {
        let listed = aborted
            .iter()
            .map(|it| json!({ "producer_id": it.producer_id, "first_offset": it.first_offset }));
        table.row([
            mirror.into(),
            (&*of.topic).into(),
            of.partition.into(),
            "STOPPED".into(),
            (*lag).into(),
            lag_time_ms.map(|time| Timestamp(time).to_string()).into(),
            if format == Format::Json { listed.collect() } else { aborted.len().into() },
        ]);
    }
    table.print_or(format, "no topic is being mirrored")?;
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
