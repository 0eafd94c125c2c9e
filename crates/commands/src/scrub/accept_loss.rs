//! `ottla scrub accept-loss`: shows the lost offsets of partitions, and gives them up after a confirmation.

use std::{io, slice};

use anyhow::{Result, anyhow};
use ottla_admin::scrub::{Damage, LossOutcome, LossPlan, Replicas, Reports, Scope, State, describe_offsets};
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
    #[arg(value_name = "TOPIC:PARTITION", required_unless_present = "all", value_parser = one_partition)]
    topic: Option<Selection>,
    /// Give up the lost offsets of all partitions, including those of internal topics
    #[arg(long, conflicts_with = "topic")]
    all: bool,
    /// Also give up ranges that are waiting, although a replica or an object store that is down may have them, and
    /// guess the outcome of a transaction that nothing shows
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
    let (admin, selected) = (connection.admin_with(&config).await?, args.topic.as_slice());
    let metadata = selection::metadata_for(&admin, selected).await?;
    let partitions = selection::partitions(&metadata, selected)?;
    let replicas = if args.all { Replicas::all(&metadata) } else { Replicas::of(&metadata, &partitions) };
    let reports = Reports::fetch(admin.client(), &replicas, TIMEOUT).await?;
    remark_on_omissions(&reports);
    let plans = LossPlan::all(&reports, if args.force { Scope::LostAndWaiting } else { Scope::Lost });
    let what = match &plans[..] {
        [] if args.all => return Err(nothing_lost(&reports, "any partition")),
        [] => return Err(nothing_lost(&reports, &partitions[0].to_string())),
        [plan] => format!("{} of {}", describe_offsets(&plan.offsets), plan.partition),
        plans => format!("these offsets of {} partitions", plans.len()),
    };

    let ranges = Vec::from_iter(plans.iter().flat_map(|plan| plan.ranges.iter().cloned()));
    damage_table(&ranges).without(&["file", "since"]).write(&mut io::stderr(), "")?;
    if ranges.iter().any(|it| it.state == State::Waiting) {
        warning!("a source that has not responded may still have the offsets that are waiting");
    }
    for plan in plans.iter().filter(|plan| plan.ranges.iter().any(|it| it.is_compacted)) {
        warning!("{} is compacted, so deleted keys can return if you give up these offsets", plan.partition);
    }
    if args.force {
        warning!(
            "a transaction that ended at these offsets is aborted with its earlier records, or ends with its \
             producer's next one, unless the log or its coordinator shows its outcome; without --force, the command \
             names such transactions"
        );
    }
    args.consent.confirm(&format!("permanently give up {what}"))?;
    let mut table = Table::new(&["broker", "topic", "partition", "first_offset", "last_offset", "kept_file"]);
    let mut failures = Failures::default();
    for plan in &plans {
        report(&plan.partition, plan.apply(admin.client()).await, &mut table, &mut failures);
    }
    let is_blank = table.is_empty() && connection.output == Format::Table;
    failures.or(if is_blank { Ok(()) } else { table.print(connection.output) })
}

fn nothing_lost(reports: &Reports, scope: &str) -> anyhow::Error {
    let error = anyhow!("no offset of {scope} is known to be lost; nothing was changed");
    let mut hints = reports.describe(State::Waiting);
    if !hints.is_empty() {
        hints.push("if that source is gone for good, --force gives up these offsets".to_owned());
    }
    hints.extend(reports.describe(State::Repairing));
    if reports.damage().iter().any(Damage::awaits_election) {
        hints.push("a partition without a leader continues with `ottla elect unclean`".to_owned());
    }
    with_hint(error, hints.join("\n"))
}

/// Adds what was given up in a partition to `table`, and what was not to `failures`.
fn report(partition: &TopicPartition, outcome: LossOutcome, table: &mut Table, failures: &mut Failures) {
    if outcome.losses.is_empty() && outcome.failures.is_empty() && outcome.remaining.is_empty() {
        note!("no offset was given up, because {partition} is no longer damaged there");
    }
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
    if outcome.keys_can_return {
        warning!(
            "deleted keys can return in {partition}, because a compacted range has changed; delete them again"
        );
    }
    for (broker, error) in outcome.failures {
        failures.check(format!("{partition} on broker {broker}"), Err::<(), _>(error));
    }
    for range in outcome.remaining {
        let offsets = describe_offsets(slice::from_ref(&range.offsets));
        let cause = range.cause.as_deref().unwrap_or("see `ottla scrub status`");
        let error = anyhow!("{partition} is still damaged at {offsets}: {cause}");
        failures.check(format!("broker {}", range.node), Err::<(), _>(error));
    }
}
