//! A group with a reset offset and a reduced assignment passes to a coordinator that knows neither mark, and back.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::{artifacts, process, wire};

use super::group::{CONFIG, groups_command};
use crate::raw_group::{Member, TOPIC};
use crate::transactions::observer::{Observer, eventually};

const GROUP: &str = "g";
const REBALANCE_IN_PROGRESS: i16 = 27;

/// Starts a node with the feature levels of a release, and pauses partition 1 of a classic group.
fn paused_group(release: &str, binary: Option<PathBuf>) -> Result<(Node, Member)> {
    let properties = "offsets.topic.num.partitions=1\ngroup.initial.rebalance.delay.ms=0\n";
    let mut node = Node::formatted(Implementation::Ottla, properties, &["--release-version", release])?;
    node.launcher.binary = binary;
    node.launch()?;
    let (observer, mut member) = (Observer::new(&node.bootstrap())?, Member::new(GROUP));
    observer.create_topics(&[TOPIC], &[&[node.id()], &[node.id()]])?;
    wire::await_coordinators(node.address())?;
    observer.configure_group(GROUP, CONFIG, "t:1")?;
    eventually(|| {
        ensure!(member.rebalance(&node, &[0, 1])? == 1, "the assignment is not reduced");
        Ok(())
    })?;
    Ok((node, member))
}

fn switch(node: &mut Node, implementation: Implementation, binary: Option<PathBuf>) -> Result<()> {
    node.stop()?;
    node.launcher.binary = binary;
    node.launch_as(implementation).map(drop)
}

fn resume(node: &Node) -> Result<()> {
    let output = process::output(groups_command(&node.bootstrap(), "resume g")?, TIMEOUT)?;
    ensure!(output.status.success(), "the resume has failed: {output:?}");
    Ok(())
}

fn await_rebalance(node: &Node, member: &mut Member) -> Result<()> {
    eventually(|| {
        ensure!(member.heartbeat(node)? == REBALANCE_IN_PROGRESS, "the group does not rebalance");
        Ok(())
    })?;
    ensure!(member.rebalance(node, &[0, 1])? == 2, "the assignment is still reduced");
    Ok(())
}

pub fn with_apache(implementation: Implementation, release: &str) -> Result<()> {
    hand_over(release, implementation, None)
}

pub fn with_0_5() -> Result<()> {
    hand_over("4.4", Implementation::Ottla, Some(artifacts::release_0_5_binary()?))
}

fn hand_over(release: &str, other: Implementation, binary: Option<PathBuf>) -> Result<()> {
    let (mut node, mut member) = paused_group(release, None)?;
    let mut steps = || {
        ensure!(Member::new(GROUP).commit(&node, 8, 1, 7)? == 0, "the reset is rejected");
        switch(&mut node, other, binary.clone())?;
        let found = (member.heartbeat(&node)?, member.commit(&node, 8, 0, 3)?, member.committed(&node, 1)?);
        ensure!(found == (0, 0, 7), "the other coordinator's errors and offset are {found:?}");

        switch(&mut node, Implementation::Ottla, None)?;
        let errors = (member.heartbeat(&node)?, member.commit(&node, 8, 1, 99)?);
        let offsets = (member.committed(&node, 0)?, member.committed(&node, 1)?);
        ensure!(
            (errors, offsets) == ((0, 0), (3, 7)),
            "the errors are {errors:?}, and the offsets {offsets:?}"
        );
        resume(&node)?;
        await_rebalance(&node, &mut member)
    };
    let outcome = steps();
    node.explained(outcome)
}

/// Release 0.5.0 stores no mark.
pub fn pause_of_0_5_holds() -> Result<()> {
    let (mut node, mut member) = paused_group("4.4", Some(artifacts::release_0_5_binary()?))?;
    let mut steps = || {
        switch(&mut node, Implementation::Ottla, None)?;
        ensure!(member.heartbeat(&node)? == 0, "the upgrade rebalances the group");
        ensure!(Member::new(GROUP).commit(&node, 8, 1, 7)? == 0, "the partition is not released");
        resume(&node)?;
        await_rebalance(&node, &mut member)
    };
    let outcome = steps();
    node.explained(outcome)
}
