//! `ottla groups pause` and `resume`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use ottla_admin::groups::{self, GroupView};
use ottla_admin::pause::{self, Owners, Pausable, Pause, Paused, Positions, Resumed, Start};
use ottla_admin::selection::Selection;
use ottla_admin::utc::Timestamp;
use ottla_admin::{Error, quantity};
use ottla_client::Admin;
use ottla_client::admin::GroupType;
use ottla_model::TopicPartition;
use serde_json::Value;
use tokio::time::Instant;

use crate::exit::{Reported, with_hint};
use crate::interrupt::Interrupt;
use crate::select;
use crate::table::{Format, Table};

/// The default of `--wait`: the rebalance timeout of Java's consumer, and a minute.
pub const WAIT: Duration = Duration::from_secs(360);
/// How long a wait takes before the command explains it, and before it suggests a remedy.
const QUIET: Duration = Duration::from_secs(1);
const PATIENT: Duration = Duration::from_secs(15);
const STAYS: &str = "the pause stays; `ottla groups resume` ends it";

#[derive(clap::Args)]
pub struct Args {
    /// The group id
    group: String,
    /// Topics with optional partitions: orders, orders:0,3-5 [default: all]
    #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    /// End the pause after this time, such as 30m [default: at `ottla groups resume`]
    #[arg(long = "for", value_name = "PERIOD", value_parser = quantity::period)]
    period: Option<Duration>,
    /// Fail if members still own the partitions after this time; the pause stays [default: 6m]
    #[arg(long, value_name = "PERIOD", value_parser = quantity::period)]
    wait: Option<Duration>,
    /// Where the group continues in a partition with records and no committed offset; latest is the present end
    #[arg(long, value_enum, value_name = "POSITION")]
    start: Option<StartAt>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum StartAt {
    Earliest,
    Latest,
}

pub async fn pause(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    let group = Pausable::find(admin, &args.group).await?;
    let added = pause::entries_for(admin, &args.topics, pause::end_after(args.period)).await?;
    let known = pause::entries(admin, &args.group).await?;
    let start = args.start.map(|it| match it {
        StartAt::Earliest => Start::Earliest,
        StartAt::Latest => Start::Latest,
    });
    // Find the unread topics before pausing. The pause commits offsets, after which a mistyped topic would look as if
    // the group read it. If the lookup fails, only the note is lost.
    let unread = unread_topics(admin, args, group.kind).await.unwrap_or_default();
    let mut positions = group.add(&added, start).await?;
    if group.kind != GroupType::Share {
        let mut interrupt = Interrupt::listen()?;
        let released = tokio::select! {
            () = interrupt.received() => None,
            released = await_release(&group, &args.group, &added, &mut positions, deadline(args.wait)) => Some(released),
        };
        match released {
            Some(Ok(())) => {}
            // A group that was rebalancing has not shown its protocol before.
            Some(Err(error @ Error::NotPausable(..))) => {
                let own = Vec::from_iter(added.iter().filter(|entry| !known.contains(entry)).cloned());
                pause::remove(admin, &args.group, &own).await?;
                return Err(error.into());
            }
            Some(Err(error @ Error::PauseEnded(_))) => {
                positions.describe_unstored().iter().for_each(|line| warning!("{line}"));
                return Err(error.into());
            }
            failed => {
                let _ = group.store_released(&mut positions).await;
                warn_of_unstored(&args.group, &positions);
                let Some(Err(error)) = failed else {
                    note!("stopped by a signal; {STAYS}");
                    return Err(Reported(interrupt.status().unwrap_or(1)).into());
                };
                return Err(with_hint(error, STAYS));
            }
        }
    }
    if let Some(caveat) = group.caveat().await {
        warning!("{caveat}");
    }
    for topic in unread {
        note!(
            "group {} has no offset, assignment or subscription for {topic}; the pause applies if it starts to read that topic",
            args.group.escape_debug()
        );
    }
    print(admin, &args.group, &added, format, "the group is paused, but has no topic that you may describe")
        .await
}

/// Returns the named topics that the group does not read, which are probably mistakes.
async fn unread_topics<'a>(admin: &Admin, args: &'a Args, kind: GroupType) -> Result<BTreeSet<&'a str>> {
    if args.topics.is_empty() {
        return Ok(BTreeSet::new());
    }
    let view = GroupView::fetch(admin, &args.group, kind).await?;
    let committed = groups::offsets(admin, &args.group, kind).await?;
    let assigned = view.group.members.iter().flat_map(|member| &member.partitions);
    let mut read: BTreeSet<&str> =
        assigned.chain(committed.keys()).map(|partition| &*partition.topic).collect();
    read.extend(view.subscribed.iter().flatten().map(String::as_str));
    Ok(args.topics.iter().map(|it| it.topic.as_str()).filter(|it| !read.contains(it)).collect())
}

/// Names the commands that store the positions in partitions which are still owned.
fn warn_of_unstored(id: &str, positions: &Positions) {
    let mut by_offset = BTreeMap::<_, Vec<_>>::new();
    for (of, offset) in positions.iter() {
        by_offset.entry(offset).or_default().push(format!("{}:{}", of.topic, of.partition));
    }
    for (offset, partitions) in by_offset {
        warning!(
            "a position is not stored yet; unless the owner commits, run `ottla groups reset {} {} --to-offset \
             {offset}` before you resume",
            id.escape_debug(),
            partitions.join(" ")
        );
    }
}

pub async fn resume(admin: &Admin, group: &str, topics: &[Selection], format: Format) -> Result<()> {
    let Resumed { entries: removed, notes } = match pause::resume(admin, group, topics).await {
        Err(error @ Error::PositionRejected(..)) => return Err(with_hint(error, "the pause stays")),
        resumed => resumed?,
    };
    notes.iter().for_each(|line| warning!("{line}"));
    let reason = if removed.is_empty() { "nothing was paused there" } else { "the pause is removed" };
    print(admin, group, &removed, format, reason).await?;
    if removed.is_empty()
        && let Some(other) = pause::entries(admin, group).await?.first()
    {
        note!("{other} is still paused");
    }
    Ok(())
}

pub fn deadline(wait: Option<Duration>) -> Instant {
    // The sum must not overflow.
    Instant::now() + wait.unwrap_or(WAIT).min(Duration::from_secs(u32::MAX.into()))
}

/// Waits for the release of the partitions, and names their owners on stderr whenever they change.
pub async fn await_release(
    group: &Pausable<'_>,
    id: &str,
    wanted: &[Pause],
    positions: &mut Positions,
    deadline: Instant,
) -> ottla_admin::Result<()> {
    let (start, mut reported, mut has_advised) = (Instant::now(), None, false);
    let report = |owners: &Owners| {
        if start.elapsed() >= QUIET && reported.replace(owners.clone()).as_ref() != Some(owners) {
            note!("waiting for {} to release the partitions", pause::describe_owners(owners));
        }
        if start.elapsed() >= PATIENT && !std::mem::replace(&mut has_advised, true) {
            let id = id.escape_debug();
            note!(
                "a member that does not poll delays this; `ottla groups remove-members {id} MEMBER` removes it"
            );
        }
    };
    group.await_release(wanted, positions, deadline, report).await
}

/// Prints the state of the partitions that `entries` cover. The change is complete, so a failed lookup is a warning.
async fn print(admin: &Admin, id: &str, entries: &[Pause], format: Format, reason: &str) -> Result<()> {
    let mut table = Table::new(&["topic", "partition", "paused", "paused_until"]);
    let fill = async {
        let Some(listed) = groups::find(admin, id).await? else { return Ok::<_, ottla_admin::Error>(()) };
        let view = GroupView::fetch(admin, id, groups::type_of(&listed)).await?;
        let paused = pause::paused(admin, &view).await?;
        for of in pause::covered(admin, &view, entries).await?.keys() {
            let [is_paused, until] = cells(Some(&paused), of);
            table.row([(&*of.topic).into(), of.partition.into(), is_paused, until]);
        }
        Ok(())
    };
    if let Err(error) = fill.await {
        warning!("the change is made, but the group's partitions cannot be listed: {error}");
    }
    table.print_or(format, reason)
}

/// Returns the fields `paused` and `paused_until` of a partition. Both are null if the pauses are unknown.
pub fn cells(paused: Option<&Paused>, of: &TopicPartition) -> [Value; 2] {
    let until = paused.and_then(|paused| *paused.get(of)?).map(|end| Timestamp(end.0).to_seconds());
    [paused.map(|paused| paused.contains_key(of)).into(), until.into()]
}
