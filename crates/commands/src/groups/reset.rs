//! `ottla groups reset`: shows the new offsets of a group and commits them.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_admin::live_reset::{self, LiveReset};
use ottla_admin::offsets::Leaderless;
use ottla_admin::pause::{Pausable, Positions};
use ottla_admin::reset::{self, ResetPlan, ResetTo, StateFrom};
use ottla_admin::selection::{self, Selection};
use ottla_admin::{groups, quantity};
use ottla_client::Admin;
use ottla_client::admin::GroupType;
use ottla_model::{Millis, TopicPartition};

use super::offsets_file;
use super::pause::{WAIT, await_release, deadline};
use crate::confirm::Consent;
use crate::exit::{Reported, usage, with_hint};
use crate::interrupt::Interrupt;
use crate::plan_file::Plan;
use crate::select;
use crate::table::{Format, Table};
use crate::utc::Timestamp;

const MOVED: &str =
    "this offset was not changed; use --to-offset, or run `ottla groups pause` before the shift";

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
    /// If the group is running, pause the partitions during the reset
    #[arg(long)]
    live: bool,
    /// Fail if members still own the partitions after this time [default: 6m]
    #[arg(long, value_name = "PERIOD", requires = "live", value_parser = quantity::period)]
    wait: Option<Duration>,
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
    /// Copy the offsets of this other group
    #[arg(long, value_name = "OTHER")]
    to_group: Option<String>,
    /// Take the offsets from the JSON output of `ottla groups describe` or `reset` (its new offsets), or from a file of
    /// `kafka-consumer-groups --export`; - is stdin
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

pub async fn run(admin: &Admin, args: &Reset, format: Format) -> Result<()> {
    let to = match args.to {
        To { to_earliest: true, .. } => ResetTo::Earliest,
        To { to_time: Some(Timestamp(ms)), .. } => ResetTo::Time(Millis(ms)),
        To { to_offset: Some(offset), .. } => ResetTo::Offset(offset),
        To { shift: Some(shift), .. } => ResetTo::Shift(shift),
        To { to_group: Some(ref other), .. } => ResetTo::Offsets(offsets_of(admin, other).await?),
        To { from_file: Some(ref file), .. } => {
            ResetTo::Offsets(offsets_file::read(file, &args.group, &args.topics, &*admin.metadata().await?)?)
        }
        // Clap requires exactly one of the options.
        _ => ResetTo::Latest,
    };
    let listed = groups::find(admin, &args.group).await?;
    let existing = listed.as_ref().map(groups::type_of);
    let kind = match existing {
        Some(kind) if args.share && kind != GroupType::Share => {
            return usage(format!("--share: group {} exists, and is a {kind} group", args.group));
        }
        Some(kind) => kind,
        None if args.share => GroupType::Share,
        None => GroupType::Classic,
    };
    let running = match listed.map(|it| it.state).filter(|state| !matches!(&**state, "Empty" | "Dead")) {
        Some(state) if kind == GroupType::Share => {
            return Err(ottla_admin::Error::GroupActive { group: args.group.clone(), state }.into());
        }
        Some(_) if args.live => Some(Pausable::find(admin, &args.group).await?),
        _ => None,
    };
    let partitions = if let ResetTo::Offsets(offsets) = &to {
        with_offsets(admin, &args.topics, offsets).await?
    } else if args.topics.is_empty() {
        let metadata = admin.metadata().await?;
        let committed = groups::offsets(admin, &args.group, kind).await?.into_keys();
        committed.filter(|of| metadata.partition(&of.topic, of.partition).is_some()).collect()
    } else {
        selection::resolve(admin, &args.topics).await?
    };
    if partitions.is_empty() {
        if running.is_none() {
            reset::require_inactive(admin, &args.group, StateFrom::Listing).await?;
        }
        return usage(format!("group {} has no committed offsets; name the topics to reset", args.group));
    }
    let plan = match running {
        Some(_) => ResetPlan::of_type(admin, kind, &args.group, &partitions, &to, Leaderless::Skip).await?,
        None => ResetPlan::checked(admin, kind, &args.group, &partitions, &to).await?,
    };
    if existing.is_none() {
        note!("group {} does not exist; this reset creates it", args.group);
    }
    if let Some(group) = &running
        && let Some(caveat) = group.caveat().await
    {
        warning!("{caveat}");
    }
    let prompts = args.consent.is_open();
    if args.dry_run || prompts || running.is_none() {
        explain(&plan);
    }
    if args.dry_run {
        return print(&plan, format);
    } else if prompts {
        print(&plan, format)?;
    }
    let action = if running.is_some() { "pause and reset" } else { "reset" };
    args.consent.confirm(&format!("{action} {} in {}", args.group, select::describe(&partitions)))?;
    if let Some(group) = running {
        return reset_live(admin, &group, args, &plan, &to, format).await;
    }
    plan.commit(admin).await?;
    if prompts { Ok(()) } else { print(&plan, format) }
}

/// Resets the partitions of `preview` in as many rounds as their pauses need, and prints what it has committed.
async fn reset_live(
    admin: &Admin,
    group: &Pausable<'_>,
    args: &Reset,
    preview: &ResetPlan,
    to: &ResetTo,
    format: Format,
) -> Result<()> {
    let partitions = Vec::from_iter(preview.partitions.keys().cloned());
    let (mut interrupt, mut done) =
        (Interrupt::listen()?, ResetPlan { partitions: BTreeMap::new(), ..preview.clone() });
    let mut result = Ok(());
    for round in live_reset::rounds(admin, &partitions) {
        let live = LiveReset::new(admin, group, &args.group, round, args.wait.unwrap_or(WAIT));
        let planned = async {
            await_release(group, &args.group, &live.entries, &mut Positions::default(), deadline(args.wait))
                .await?;
            let plan = ResetPlan::of_running(admin, &args.group, round, to).await?;
            if matches!(to, ResetTo::Shift(1..)) {
                plan.check_unmoved(preview).map_err(|error| with_hint(error, MOVED))?;
            }
            Ok(plan)
        };
        result = run_round(&live, planned, &mut interrupt, &mut done).await;
        if result.is_err() {
            break;
        }
    }
    if !done.partitions.is_empty() {
        explain(&done);
        print(&done, format)?;
        if done.partitions.len() < partitions.len() {
            warning!("only these {} of the {} partitions are reset", done.partitions.len(), partitions.len());
        }
    }
    result
}

/// Pauses some partitions, commits the `planned` offsets, and removes that pause. It adds those offsets to `done`.
async fn run_round(
    live: &LiveReset<'_>,
    planned: impl Future<Output = Result<ResetPlan>>,
    interrupt: &mut Interrupt,
    done: &mut ResetPlan,
) -> Result<()> {
    // A signal interrupts only the wait, so that the outcome of each change is known.
    let interruptible = async {
        tokio::select! {
            biased;
            () = interrupt.received() => {
                note!("stopped by a signal{}", if done.partitions.is_empty() { "; no offset was changed" } else { "" });
                Err(Reported(interrupt.status().unwrap_or(1)).into())
            }
            plan = planned => plan,
        }
    };
    let outcome = live.run(interruptible).await;
    outcome.notes.iter().for_each(|line| warning!("{line}"));
    let until = Timestamp(live.end.0).to_seconds();
    let plan = outcome.reset.inspect_err(|_| {
        if outcome.resumed.is_err() {
            warning!("the partitions may stay paused until {until}");
        }
    })?;
    done.partitions.extend(plan.partitions);
    outcome.resumed.with_context(|| format!("the offsets are reset, but stay paused until {until}"))
}

fn print(plan: &ResetPlan, format: Format) -> Result<()> {
    let mut table = Table::new(&["topic", "partition", "old_offset", "new_offset"]);
    for (of, reset) in &plan.partitions {
        table.row([(&*of.topic).into(), of.partition.into(), reset.old.into(), reset.new.into()]);
    }
    table.print(format)
}

/// Returns the offsets that a group has in the partitions that exist.
async fn offsets_of(admin: &Admin, group: &str) -> Result<Plan> {
    let listed = groups::find(admin, group).await?;
    let listed = listed.ok_or_else(|| ottla_admin::Error::UnknownGroup(group.to_owned()))?;
    let offsets = groups::offsets(admin, group, groups::type_of(&listed)).await?.into_iter();
    let metadata = admin.metadata().await?;
    let existing = offsets.filter(|(of, _)| metadata.partition(&of.topic, of.partition).is_some());
    match Plan::from_iter(existing.filter_map(|(of, offset)| Some((of, offset?)))) {
        none if none.is_empty() => usage(format!("group {group} has no committed offsets")),
        offsets => Ok(offsets),
    }
}

/// Returns those of the selected partitions for which there is an offset. Without a selection, it returns all.
async fn with_offsets(admin: &Admin, topics: &[Selection], offsets: &Plan) -> Result<Vec<TopicPartition>> {
    if topics.is_empty() {
        return Ok(offsets.keys().cloned().collect());
    }
    let selected = selection::resolve(admin, topics).await?.into_iter();
    let (with, without): (Vec<_>, Vec<_>) = selected.partition(|of| offsets.contains_key(of));
    if with.is_empty() {
        return usage(format!("there is no offset to copy for {}", select::describe(&without)));
    } else if !without.is_empty() {
        note!("there is no offset to copy for {}, so nothing changes there", select::describe(&without));
    }
    Ok(with)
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
