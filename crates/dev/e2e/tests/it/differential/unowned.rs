//! Groups that were never paused, across a restart, while a partition of their topic has no owner.

use anyhow::{Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::{recording, wire};

use crate::raw_group::{Member, TOPIC};
use crate::transactions::observer::{Isolation, OFFSETS_TOPIC, Observer, eventually};

const PROPERTIES: &str = "offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
group.consumer.assignment.interval.ms=0
group.consumer.session.timeout.ms=60000
";

pub fn compare() -> Result<()> {
    recording::compare("unowned-partitions", &run(Implementation::under_test())?, || {
        run(Implementation::Apache)
    })
}

fn run(implementation: Implementation) -> Result<Vec<String>> {
    let mut node = Node::start(implementation, PROPERTIES)?;
    let lines = steps(&mut node);
    node.explained(lines)
}

fn steps(node: &mut Node) -> Result<Vec<String>> {
    Observer::new(&node.bootstrap())?.create_topics(&[TOPIC], &[&[node.id()], &[node.id()]])?;
    wire::await_coordinators(node.address())?;
    let [mut classic, mut first, mut second] = ["classic", "consumer", "consumer"].map(Member::new);
    let mut lines = vec![format!("the classic member has {} partition", classic.rebalance(node, &[0])?)];
    // The first member gives up partition 1, and the second never takes it.
    let mut advance = |epoch: i32| {
        eventually(|| {
            let found = first.beat(node, "a")?;
            ensure!(found >= epoch, "the member has epoch {found}");
            Ok(found)
        })
    };
    let alone = advance(2)?;
    second.beat(node, "b")?;
    advance(alone + 1)?;
    for offset in [2, 9] {
        lines.push(format!("heartbeat: error {}", classic.heartbeat(node)?));
        for (name, member) in [("classic", &classic), ("consumer", &first)] {
            let (error, stored) = (member.commit(node, 9, 1, offset)?, member.committed(node, 1)?);
            let outside = Member::new(name).commit(node, 9, 1, 0)?;
            lines.push(format!(
                "{name}: commit of {offset}: error {error}, stored {stored}; from outside: error {outside}"
            ));
        }
        if offset == 2 {
            node.stop()?;
            node.launch()?;
        }
    }
    // Timestamps and member ids differ, but have a fixed length.
    Observer::new(&node.bootstrap())?.scan(OFFSETS_TOPIC, Isolation::Uncommitted, |record| {
        if let (Some([0, kind @ (1 | 2), ..]), Some(value)) = (record.key(), record.value()) {
            lines.push(format!("record of type {kind}: version {}, {} bytes", value[1], value.len()));
        }
        Ok(())
    })?;
    Ok(lines)
}
