//! Faults in each step of `ottla groups reset --live`. A [`Gate`] holds the step's request until the fault has struck.

use std::fs;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_client::CoordinatorKey;
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT, eventually_within};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::process;
use rustix::process::Signal;
use tempfile::NamedTempFile;

use super::gate::{Gate, Held};
use super::group::{ALL, COMMITTED_MIN, Group, Mark, Member, OTHERS, SOME, entries, groups_command};
use super::properties;
use crate::transactions::observer::eventually;

const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 9;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
const CONSUMER_GROUP_DESCRIBE: i16 = 69;

const NEW_OFFSET: i64 = 3;
/// The command's `--wait` where its pause must end by itself, which it does a minute later.
const SHORT_WAIT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Step {
    Pause,
    AwaitRelease,
    ReadOffsets,
    Commit,
    Resume,
}

const STEPS: [Step; 5] = [Step::Pause, Step::AwaitRelease, Step::ReadOffsets, Step::Commit, Step::Resume];

impl Step {
    /// Returns the requests that lead to the step. The last one is its own.
    fn requests(self) -> &'static [i16] {
        match self {
            Step::Pause => &[INCREMENTAL_ALTER_CONFIGS],
            Step::AwaitRelease => &[INCREMENTAL_ALTER_CONFIGS, CONSUMER_GROUP_DESCRIBE],
            Step::ReadOffsets => &[INCREMENTAL_ALTER_CONFIGS, OFFSET_FETCH],
            Step::Commit => &[OFFSET_COMMIT],
            Step::Resume => &[OFFSET_COMMIT, INCREMENTAL_ALTER_CONFIGS],
        }
    }
}

/// A running `reset --live` of [`SOME`] partitions.
struct Reset {
    command: Child,
    log: NamedTempFile,
    /// The position before its start.
    mark: Mark,
}

impl Reset {
    /// Starts the command on a group that has caught up, and returns when it has reached the step.
    fn start(group: &Group, gate: &Gate, step: Step, wait: Duration) -> Result<(Reset, Held)> {
        group.await_stable(ALL)?;
        group.catch_up(ALL)?;
        let (mark, log, held) = (group.mark()?, NamedTempFile::new()?, gate.hold(step.requests()));
        let options = format!("--to-offset {NEW_OFFSET} --live --yes --wait {}s", wait.as_secs());
        let command = groups_command(&gate.bootstrap(), &group.words("reset", SOME, &options))?;
        let reset = Reset { command: process::spawn_logged(command, log.path())?, log, mark };
        let held = held.recv_timeout(TIMEOUT);
        let held = held.with_context(|| format!("the step is not reached: {}", reset.printed()))?;
        Ok((reset, held))
    }

    fn printed(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap_or_default()
    }

    /// Checks the exit code, which is `None` after SIGKILL.
    fn await_exit(&mut self, code: Option<i32>) -> Result<()> {
        let status = process::wait(&mut self.command, 2 * TIMEOUT)?;
        ensure!(status.map(|it| it.code()) == Some(code), "the command has {status:?}: {}", self.printed());
        Ok(())
    }

    /// Checks that all partitions are consumed, and that only the selected ones went back, to `offset`.
    fn check_resumed(&self, group: &Group, offset: Option<i64>) -> Result<()> {
        group.check_resumed(self.mark, SOME, offset)?;
        group.check_resumed(self.mark, OTHERS, None)
    }
}

fn check_no_entries(group: &Group) -> Result<()> {
    let left = entries(&group.observer, group.id)?;
    ensure!(left.is_empty(), "the entries {left} are left");
    Ok(())
}

fn in_each_step(mut test: impl FnMut(Step) -> Result<()>) -> Result<()> {
    STEPS.into_iter().try_for_each(|step| test(step).with_context(|| format!("in the step {step:?}")))
}

/// The command completes with the next coordinator of three nodes.
pub fn survives_its_coordinator(member: Member) -> Result<()> {
    let shape =
        Shape { extra: properties(), hosts: Hosts::Loopback, ..Shape::of(&[Implementation::Ottla; 3]) };
    let (mut cluster, mut gate, ids) = (Cluster::formatted(&shape)?, Gate::default(), [1, 2, 3]);
    ids.iter().try_for_each(|id| gate.install(cluster.node(*id)))?;
    cluster.launch(&ids)?;
    cluster.await_in_sync()?;
    let group = Group::start(&cluster.bootstrap(), "orders", &ids, &[member; 2])?;
    let outcome = in_each_step(|step| {
        let (mut reset, held) = Reset::start(&group, &gate, step, TIMEOUT)?;
        let coordinator = group.observer.coordinator(&CoordinatorKey::Group(group.id.into()))?;
        cluster.kill(&[coordinator])?;
        held.pass();
        reset.await_exit(Some(0))?;
        reset.check_resumed(&group, Some(NEW_OFFSET))?;
        check_no_entries(&group)?;
        cluster.launch(&[coordinator])?;
        cluster.await_in_sync()
    });
    cluster.explained(group.explained(outcome))
}

/// The command always removes its pause. It resets the offsets only if it had begun to commit them.
pub fn resumes_on_sigterm(member: Member) -> Result<()> {
    on_one_node(member, |group, gate| {
        in_each_step(|step| {
            let (mut reset, held) = Reset::start(group, gate, step, TIMEOUT)?;
            process::signal(reset.command.id(), Signal::TERM)?;
            if matches!(step, Step::AwaitRelease | Step::ReadOffsets) {
                let is_noticed = || reset.printed().contains("no offset was changed");
                eventually(|| is_noticed().then_some(()).context("the signal does not end the wait"))?;
            }
            held.pass();
            let is_reset = step >= Step::Commit;
            reset.await_exit(Some(if is_reset { 0 } else { 143 }))?;
            check_no_entries(group)?;
            reset.check_resumed(group, is_reset.then_some(NEW_OFFSET))
        })
    })
}

/// The pause of a killed command holds until `resume`, or after the last step until its own end.
pub fn pause_ends_after_sigkill(member: Member) -> Result<()> {
    on_one_node(member, |group, gate| {
        in_each_step(|step| {
            let is_reset = step == Step::Resume;
            let (mut reset, held) =
                Reset::start(group, gate, step, if is_reset { SHORT_WAIT } else { TIMEOUT })?;
            reset.command.kill()?;
            reset.await_exit(None)?;
            drop(held);
            if step == Step::Pause {
                check_no_entries(group)?;
                return reset.check_resumed(group, None);
            }
            group.await_stable(OTHERS)?;
            group.catch_up(OTHERS)?;
            group.check_paused(group.mark()?, SOME, OTHERS)?;
            let committed = group.committed(SOME)?;
            let is_expected = |it: &i64| if is_reset { *it == NEW_OFFSET } else { *it > COMMITTED_MIN };
            ensure!(committed.iter().all(is_expected), "the offsets are {committed:?}");
            if is_reset {
                eventually_within(2 * TIMEOUT, || group.await_stable(ALL))
                    .context("the pause does not end")?;
            } else {
                group.run("resume", ALL, "")?;
            }
            reset.check_resumed(group, is_reset.then_some(NEW_OFFSET))
        })
    })
}

fn on_one_node(member: Member, test: impl Fn(&Group, &Gate) -> Result<()>) -> Result<()> {
    let (mut node, mut gate) = (Node::formatted(Implementation::Ottla, &properties(), &[])?, Gate::default());
    gate.install(&node)?;
    node.launch()?;
    let group = node.explained(Group::start(&node.bootstrap(), "orders", &[node.id()], &[member; 2]))?;
    node.explained(group.explained(test(&group, &gate)))
}
