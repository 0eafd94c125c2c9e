//! `ottla groups reset`: where a group is to go on, shown before it is committed.

use anyhow::Result;
use ottla_admin::offsets::Leaderless;
use ottla_admin::reset::{self, ResetPlan, ResetTo, StateFrom};
use ottla_admin::selection::{self, Selection};
use ottla_client::Admin;
use ottla_model::Millis;

use crate::confirm::Consent;
use crate::exit::usage;
use crate::select;
use crate::table::{Format, Table};
use crate::utc::Timestamp;

#[derive(clap::Args)]
pub struct Reset {
    group: String,
    /// Topics, or some partitions of them: orders, orders:0,3-5; without any, all that the group has committed
    #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    #[command(flatten)]
    to: To,
    /// Only show what would be committed
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct To {
    /// To the first record that is there
    #[arg(long)]
    to_earliest: bool,
    /// Behind the last record
    #[arg(long)]
    to_latest: bool,
    /// To the first record of this time or later: 2026-11-22T18:16:52Z, milliseconds, or -30m
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to_time: Option<Timestamp>,
    /// To this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// So many records further, or back if negative
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift: Option<i64>,
}

pub async fn run(admin: &Admin, args: &Reset, format: Format) -> Result<()> {
    let to = match args.to {
        To { to_earliest: true, .. } => ResetTo::Earliest,
        To { to_time: Some(Timestamp(ms)), .. } => ResetTo::Time(Millis(ms)),
        To { to_offset: Some(offset), .. } => ResetTo::Offset(offset),
        To { shift: Some(shift), .. } => ResetTo::Shift(shift),
        // Clap requires exactly one of the options.
        _ => ResetTo::Latest,
    };
    reset::require_inactive(admin, &args.group, StateFrom::Listing).await?;
    let metadata = admin.metadata().await?;
    let partitions = if args.topics.is_empty() {
        let committed = admin.committed_offsets(&args.group).await?.into_keys();
        committed.filter(|of| metadata.partition(&of.topic, of.partition).is_some()).collect()
    } else {
        selection::partitions(&metadata, &args.topics)?
    };
    if partitions.is_empty() {
        return usage(format!("group {} has no committed offsets; name the topics to reset", args.group));
    }
    let plan = ResetPlan::new(admin, &args.group, &partitions, &to, Leaderless::Skip).await?;
    let mut table = Table::new(&["topic", "partition", "old_offset", "new_offset"]);
    for (of, reset) in &plan.partitions {
        table.row([(&*of.topic).into(), of.partition.into(), reset.old.into(), reset.new.into()]);
    }
    if args.dry_run {
        return table.print(format);
    }
    let prompts = args.consent.is_open();
    if prompts {
        table.print(format)?;
    }
    args.consent.ask(&format!("reset {} in {} partitions", args.group, partitions.len()))?;
    plan.commit(admin).await?;
    if prompts { Ok(()) } else { table.print(format) }
}
