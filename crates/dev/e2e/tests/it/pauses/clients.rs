//! What each client library does when partitions are withheld from it.

use std::io::Write;
use std::ops::Range;

use anyhow::{Context, Result, ensure};

use super::group::{ALL, Group, Mark, Member, OTHERS, SOME, entries};
use super::start_node;
use crate::transactions::observer::{Isolation, OFFSETS_TOPIC, eventually};

/// Rewinds some partitions during a pause, skips records of all during another, and rewinds some with `--live`. No
/// member is replaced.
pub fn pause_and_reset(members: &[Member]) -> Result<()> {
    on_one_node(members, |group| {
        let ids = group.await_stable(ALL)?;
        group.catch_up(ALL)?;
        reset_during_pause(group, SOME, OTHERS, || Ok(2)).context("rewind some partitions")?;
        let past_unread = || {
            let offset = group.committed(ALL)?.into_iter().max().unwrap_or_default() + 2;
            eventually(|| (group.end() > offset).then_some(offset).context("the topic does not grow"))
        };
        reset_during_pause(group, ALL, 0..0, past_unread).context("skip records of all partitions")?;

        let mark = group.mark()?;
        group.run("reset", SOME, "--to-offset 5 --live --yes")?;
        group.check_resumed(mark, SOME, Some(5)).context("reset with --live")?;
        group.check_resumed(mark, OTHERS, None)?;
        let left = entries(&group.observer, group.id)?;
        ensure!(left.is_empty(), "the entries {left} are left");
        let last_ids = group.await_stable(ALL)?;
        ensure!(last_ids == ids, "the members {ids:?} were replaced by {last_ids:?}");
        Ok(())
    })
}

fn reset_during_pause(
    group: &Group,
    paused: Range<i32>,
    running: Range<i32>,
    offset: impl Fn() -> Result<i64>,
) -> Result<()> {
    group.run("pause", paused.clone(), "")?;
    let (mark, offset) = (group.mark()?, offset()?);
    group.run("reset", paused.clone(), &format!("--to-offset {offset} --yes"))?;
    group.await_stable(running.clone())?;
    group.catch_up(running.clone())?;
    let (settled, records) = (group.mark()?, group_records(group)?);
    group.check_paused(mark, paused.clone(), running)?;
    ensure!(group_records(group)? == records, "the paused group has rebalanced again");
    let errors = group.events_since(settled, "error");
    ensure!(errors.is_empty(), "the members of the paused group report {errors:?}");
    resume_at(group, mark, paused, offset)
}

/// Resumes partitions, of which nothing was read after the mark, and checks that each continues at `offset`.
fn resume_at(group: &Group, mark: Mark, paused: Range<i32>, offset: i64) -> Result<()> {
    let committed = group.committed(paused.clone())?;
    ensure!(committed.iter().all(|it| *it == offset), "the offsets are {committed:?}, not {offset}");
    group.run("resume", paused.clone(), "")?;
    group.check_resumed(mark, paused.clone(), Some(offset))?;
    for partition in paused {
        let reads = group.reads(mark, partition)?;
        ensure!(reads[0] == offset, "partition {partition} resumed with {reads:?}, not at {offset}");
    }
    Ok(())
}

/// Counts the coordinator's records other than offsets. Each rebalance adds some.
fn group_records(group: &Group) -> Result<usize> {
    const OFFSET_COMMIT: [u8; 2] = [0, 1];
    let mut count = 0;
    group.observer.scan(OFFSETS_TOPIC, Isolation::Uncommitted, |record| {
        count += usize::from(record.key().is_some_and(|key| !key.starts_with(&OFFSET_COMMIT)));
        Ok(())
    })?;
    ensure!(count > 0, "{OFFSETS_TOPIC} has no record of the group");
    Ok(count)
}

/// kafka-go rejoins while the application holds a record, and commits that in the new generation.
pub fn late_commit_is_not_stored() -> Result<()> {
    on_one_node(&[Member::Go("kafka-go-late")], |group| {
        let await_event = |kind| {
            eventually(|| group.events_since(Mark::default(), kind).pop().context(kind))
                .context("wait for an event")
        };
        await_event("holding")?;
        group.run("pause", SOME, "")?;
        let mark = group.mark()?;
        group.run("reset", SOME, "--to-offset 2 --yes")?;
        writeln!(group.members[0].child.stdin.as_ref().context("the member has no stdin")?)?;
        await_event("committed")?;
        group.check_paused(mark, SOME, OTHERS)?;
        resume_at(group, mark, SOME, 2)
    })
}

fn on_one_node(members: &[Member], test: impl Fn(&Group) -> Result<()>) -> Result<()> {
    let node = start_node()?;
    let group = node.explained(Group::start(&node.bootstrap(), "orders", &[node.id()], members))?;
    node.explained(group.explained(test(&group)))
}
