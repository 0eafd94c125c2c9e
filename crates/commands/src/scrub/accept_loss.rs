//! `ottla scrub accept-loss`: shows the lost offsets of a partition, and gives them up after a confirmation.

use std::{io, slice};

use anyhow::{Result, anyhow};
use ottla_admin::scrub::{LossOutcome, LossPlan, Replicas, Reports, Scope, State, describe_offsets};
use ottla_admin::selection::{self, Selection};
use ottla_model::TopicPartition;

use super::{TIMEOUT, damage_table, remark_on_omissions};
use crate::confirm::Consent;
use crate::connect::Options;
use crate::exit::{Failures, with_hint};
use crate::select;
use crate::table::{Format, Table};

/// A broker tries its sources again and rewrites whole segments before it responds.
const REQUEST_TIMEOUT_MS: &str = "900000";

#[derive(clap::Args)]
pub struct Args {
    /// One partition, such as orders:3
    #[arg(value_name = "TOPIC:PARTITION", value_parser = one_partition)]
    topic: Selection,
    /// Also give up ranges that are waiting, although a replica or an object store that is down may have them
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
}

fn one_partition(text: &str) -> Result<Selection, &'static str> {
    let is_one =
        |it: &Selection| matches!(it.partitions.as_deref(), Some([_])) && !it.topic.contains(['*', '?']);
    select::partitions(text)
        .ok()
        .filter(is_one)
        .ok_or("expected one partition of one topic, such as orders:3")
}

pub async fn run(connection: &Options, args: &Args) -> Result<()> {
    let config = connection.config(&[], &[("request.timeout.ms", REQUEST_TIMEOUT_MS)])?;
    let (admin, selected) = (connection.admin_with(&config).await?, slice::from_ref(&args.topic));
    let metadata = selection::metadata_for(&admin, selected).await?;
    let partitions = selection::partitions(&metadata, selected)?;
    let reports = Reports::fetch(admin.client(), &Replicas::of(&metadata, &partitions), TIMEOUT).await?;
    remark_on_omissions(&reports);
    let (partition, scope) = (&partitions[0], if args.force { Scope::LostAndWaiting } else { Scope::Lost });
    let plan = LossPlan::new(&reports, partition, scope).ok_or_else(|| nothing_lost(&reports, partition))?;

    damage_table(&plan.ranges).without(&["file", "since"]).write(&mut io::stderr(), "")?;
    if plan.ranges.iter().any(|it| it.state == State::Waiting) {
        warning!("a source that has not responded may still have the offsets that are waiting");
    }
    if plan.ranges.iter().any(|it| it.is_compacted) {
        warning!("{partition} is compacted, so deleted keys can return if you give up these offsets");
    }
    note!(
        "a transaction that ended at these offsets is aborted with its earlier records, unless the log proves its commit"
    );
    args.consent
        .confirm(&format!("permanently give up {} of {partition}", describe_offsets(&plan.offsets)))?;
    print(partition, plan.apply(admin.client()).await, connection.output)
}

fn nothing_lost(reports: &Reports, partition: &TopicPartition) -> anyhow::Error {
    let error = anyhow!("no offset of {partition} is known to be lost; nothing was changed");
    let mut hints = reports.describe(State::Waiting);
    if !hints.is_empty() {
        hints.push("if that source is gone for good, --force gives up these offsets".to_owned());
    }
    hints.extend(reports.describe(State::Repairing));
    with_hint(error, hints.join("\n"))
}

fn print(partition: &TopicPartition, outcome: LossOutcome, format: Format) -> Result<()> {
    let mut table = Table::new(&["broker", "topic", "partition", "first_offset", "last_offset", "kept_file"]);
    for loss in outcome.losses {
        table.row([
            loss.broker.0.into(),
            (&*partition.topic).into(),
            partition.partition.into(),
            (*loss.offsets.start()).into(),
            (*loss.offsets.end()).into(),
            loss.kept_file.into(),
        ]);
    }
    let printed = if table.is_empty() && format == Format::Table { Ok(()) } else { table.print(format) };
    if table.is_empty() && outcome.failures.is_empty() && outcome.remaining.is_empty() {
        note!("no offset was given up, because {partition} is no longer damaged there");
    }
    if outcome.keys_can_return {
        warning!(
            "deleted keys can return in {partition}, because a compacted range has changed; delete them again"
        );
    }
    let mut failures = Failures::default();
    for (broker, error) in outcome.failures {
        failures.check(format!("broker {broker}"), Err::<(), _>(error));
    }
    for range in outcome.remaining {
        let offsets = describe_offsets(slice::from_ref(&range.offsets));
        let cause = range.cause.as_deref().unwrap_or("see `ottla scrub status`");
        let error = anyhow!("{partition} is still damaged at {offsets}: {cause}");
        failures.check(format!("broker {}", range.node), Err::<(), _>(error));
    }
    failures.or(printed)
}
