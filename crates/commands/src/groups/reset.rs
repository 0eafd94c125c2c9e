//! `ottla groups reset`: shows the new offsets of a group and commits them.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use anyhow::Result;
use ottla_admin::groups;
use ottla_admin::offsets::Leaderless;
use ottla_admin::reset::{self, ResetPlan, ResetTo, StateFrom};
use ottla_admin::selection::{self, Selection};
use ottla_client::Admin;
use ottla_client::admin::GroupType;
use ottla_model::Millis;

use crate::confirm::Consent;
use crate::exit::usage;
use crate::select;
use crate::table::{Format, Table};
use crate::utc::Timestamp;

#[derive(clap::Args)]
pub struct Reset {
    /// The group id; a group that does not exist is created
    group: String,
    /// Topics with optional partitions: orders, orders:0,3-5 [default: all partitions with an offset]
    #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    #[command(flatten)]
    to: To,
    /// Create the group as a share group if it does not exist
    #[arg(long)]
    share: bool,
    /// Print the new offsets without committing them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct To {
    /// Reset to the log start offset
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the end offset
    #[arg(long)]
    to_latest: bool,
    /// Reset to the first record at or after this time: 2026-11-22T18:16:52Z, milliseconds since 1970, or -30m
    #[arg(long, alias = "to-datetime", value_name = "TIME", allow_hyphen_values = true)]
    to_time: Option<Timestamp>,
    /// Reset to this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Move the offsets forward by N, or back if N is negative
    #[arg(long, alias = "shift-by", value_name = "N", allow_hyphen_values = true)]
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
    let existing = groups::find(admin, &args.group).await?.as_ref().map(groups::type_of);
    let kind = match existing {
        Some(kind) if args.share && kind != GroupType::Share => {
            return usage(format!("--share: group {} exists, and is a {kind} group", args.group));
        }
        Some(kind) => kind,
        None if args.share => GroupType::Share,
        None => GroupType::Classic,
    };
    reset::require_inactive(admin, &args.group, StateFrom::Listing).await?;
    let partitions = if args.topics.is_empty() {
        let metadata = admin.metadata().await?;
        let committed = groups::offsets(admin, &args.group, kind).await?.into_keys();
        committed.filter(|of| metadata.partition(&of.topic, of.partition).is_some()).collect()
    } else {
        selection::resolve(admin, &args.topics).await?
    };
    if partitions.is_empty() {
        return usage(format!("group {} has no committed offsets; name the topics to reset", args.group));
    }
    let plan = ResetPlan::of_type(admin, kind, &args.group, &partitions, &to, Leaderless::Skip).await?;
    let mut table = Table::new(&["topic", "partition", "old_offset", "new_offset"]);
    for (of, reset) in &plan.partitions {
        table.row([(&*of.topic).into(), of.partition.into(), reset.old.into(), reset.new.into()]);
    }
    if existing.is_none() {
        note!("group {} does not exist; this reset creates it", args.group);
    }
    explain(&plan);
    if args.dry_run {
        return table.print(format);
    }
    let prompts = args.consent.is_open();
    if prompts {
        table.print(format)?;
    }
    args.consent.confirm(&format!("reset {} in {}", args.group, select::describe(&partitions)))?;
    plan.commit(admin).await?;
    if prompts { Ok(()) } else { table.print(format) }
}

/// Says where the new offset is not the requested one. One line covers all partitions with the same reason.
fn explain(plan: &ResetPlan) {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for (of, reset) in &plan.partitions {
        let reason = match reset.requested.map(|requested| requested.cmp(&reset.new)) {
            Some(Ordering::Equal) => continue,
            Some(Ordering::Greater) => "the requested offset is past the end, so the end offset is used",
            Some(Ordering::Less) => "the requested offset is before the log start offset, so that is used",
            None => "no record is at or after that time, so the end offset is used",
        };
        by_reason.entry(reason).or_default().push(of.clone());
    }
    for (reason, partitions) in by_reason {
        note!("in {}, {reason}", select::describe(&partitions));
    }
}
