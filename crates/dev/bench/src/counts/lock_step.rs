//! An application's requests in a fixed order, so that the nodes' work does not depend on the speed of the machine.
//!
//! A step is one Produce request. The consumers of its partitions send their fetches first, and have all its records
//! when the step ends. A request is sent only when no thread of any node is runnable. Therefore each fetch is waiting
//! when the records arrive, and two requests do not share a wake-up by chance.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::clients::{Consumer, Producer};
use crate::application::Application;
use crate::cluster::Cluster;
use crate::connection::Topic;
use crate::subject::Subject;
use crate::wait;

/// The distance between the partitions of consecutive records. It scatters a request over the consumers, as keys do.
/// As a prime, it reaches all partitions of a leader in turn.
const STRIDE: usize = 37;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// All connections of an application.
pub struct LockStep {
    pids: Vec<u32>,
    /// A connection for each producer and leader. They take turns.
    producers: Vec<(Producer, Partitioner)>,
    /// A connection for each group member and leader.
    consumers: Vec<Consumer>,
    steps: usize,
}

/// The part of the consumers in a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Consumers {
    Waiting,
    /// They send no fetches and fall behind, so they cannot take part in a later run.
    Paused,
}

impl LockStep {
    pub fn connect(cluster: &Cluster, topic: &Topic, application: Application) -> Result<Self> {
        let (leaders, mut producers, mut consumers) = (cluster.leaders(topic)?, Vec::new(), Vec::new());
        ensure!(leaders.len() == application.nodes, "a node leads no partition of {}", topic.name);
        for producer in 0..application.producers {
            for (node, led) in &leaders {
                let partitioner =
                    Partitioner { led: led.clone(), records: producer * led.len() / application.producers };
                producers.push((Producer::connect(node.address, topic, application.codec)?, partitioner));
            }
        }
        // The range assignor, which is the default, gives each member consecutive partitions.
        let member_of = |partition: &i32| partition * application.members / application.partitions;
        for _ in 0..application.groups {
            for (node, led) in &leaders {
                for assigned in led.chunk_by(|a, b| member_of(a) == member_of(b)) {
                    consumers.push(Consumer::connect(node.address, topic, assigned)?);
                }
            }
        }
        let pids = cluster.nodes.iter().map(Subject::pid).collect::<Result<_>>()?;
        Ok(Self { pids, producers, consumers, steps: 0 })
    }

    /// Runs this many steps, each with one record for `width` partitions.
    pub fn run(&mut self, steps: usize, width: usize, consumers: Consumers) -> Result<()> {
        (0..steps).try_for_each(|_| self.step(width, consumers))
    }

    /// Like [`Self::run`] with waiting consumers, but spreads the steps evenly over a duration.
    pub fn run_for(&mut self, duration: Duration, steps: usize, width: usize) -> Result<()> {
        let begun = Instant::now();
        for done in 1..=steps {
            self.step(width, Consumers::Waiting)?;
            // tidy: thread::sleep, because the nodes' periodic work is measured.
            std::thread::sleep(duration.mul_f64(done as f64 / steps as f64).saturating_sub(begun.elapsed()));
        }
        Ok(())
    }

    fn step(&mut self, width: usize, consumers: Consumers) -> Result<()> {
        let turn = self.steps % self.producers.len();
        self.steps += 1;
        let (producer, partitioner) = &mut self.producers[turn];
        let (partitions, mut waiting) = (partitioner.next_request(width), Vec::new());
        for consumer in &mut self.consumers {
            let records = consumer.share_of(&partitions);
            if consumers == Consumers::Waiting && records > 0 {
                consumer.send_fetch()?;
                await_idle(&self.pids)?;
                waiting.push((consumer, records));
            }
        }
        producer.produce(&partitions)?;
        waiting.into_iter().try_for_each(|(consumer, records)| consumer.await_records(records))?;
        await_idle(&self.pids)
    }
}

/// The order in which a producer writes to the partitions of one leader.
struct Partitioner {
    led: Vec<i32>,
    records: usize,
}

impl Partitioner {
    fn next_request(&mut self, width: usize) -> Vec<i32> {
        let records = self.records..self.records + width;
        self.records = records.end;
        records.map(|record| self.led[record * STRIDE % self.led.len()]).collect()
    }
}

fn await_idle(pids: &[u32]) -> Result<()> {
    // The second scan finds a thread that was woken after the first one had passed it.
    wait::until("the nodes are idle", IDLE_TIMEOUT, || Ok(are_idle(pids)? && are_idle(pids)?))
}

fn are_idle(pids: &[u32]) -> Result<bool> {
    for pid in pids {
        for thread in fs::read_dir(format!("/proc/{pid}/task")).context("list a node's threads")?.flatten() {
            // A thread may exit after it was listed.
            if fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| is_runnable(&stat)) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Parses a line of proc_pid_stat(5), in which the state follows the name in parentheses.
fn is_runnable(stat: &str) -> bool {
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('R'))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn requests_for_12_of_100_partitions_reach_all_four_consumers_and_load_the_partitions_evenly() {
        let (mut partitioner, mut records) = (Partitioner { led: (0..100).collect(), records: 25 }, [0; 100]);
        for _ in 0..25 {
            let partitions = BTreeSet::from_iter(partitioner.next_request(12));
            assert_eq!(BTreeSet::from_iter(partitions.iter().map(|partition| partition / 25)).len(), 4);
            partitions.iter().for_each(|partition| records[*partition as usize] += 1);
        }
        assert_eq!(records, [3; 100]);
    }

    #[test]
    fn thread_state_is_read_after_a_name_with_parentheses() {
        assert!(is_runnable("7 (a) S) R 1 7"));
        assert!(!is_runnable("7 (a) R) S 1 7"));
    }
}
