//! A classic, a consumer, a share and a streams group under load, each with a Java member that runs throughout.

use anyhow::{Context, Result, ensure};
use ottla_client::admin::GroupDescription;
use ottla_protocol::api::streams_group_describe::{DescribedGroup, TaskIds};

use crate::consumer_groups::group::{Group, Library, Protocol};
use crate::consumer_groups::streams::{self, Instance};
use crate::share_groups::consumer::ShareClient;
use crate::share_groups::queue::Queue;
use crate::share_groups::workload::Workload;
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::frameworks;
use crate::transactions::observer::{Isolation, Observer, eventually};

/// The share group and its topic, which has one partition.
pub const SHARE: &str = "jobs";
const STREAMS: &str = "count";
/// The topic of the classic and the consumer group.
const NUMBERS: &str = "numbers";
/// The input and the output of the streams group.
const WORDS: &str = "words";
const COUNTS: &str = "counts";
const PARTITIONS: usize = 2;

/// The member of each group that runs throughout, and the one that joins and leaves.
const FIRST: &str = "java";
const SECOND: &str = "ottla";

/// The groups and their input. All clients stop on drop.
pub struct LiveGroups<'a> {
    observer: &'a Observer,
    feeder: Feeder,
    /// The classic group and the consumer group.
    consumers: Vec<(Protocol, Group)>,
    queue: Queue<'a>,
    workload: Workload,
    instances: Vec<Instance>,
}

impl<'a> LiveGroups<'a> {
    /// Creates topics with these replicas, and waits until each group works with one member.
    pub fn start(observer: &'a Observer, replicas: &[i32]) -> Result<LiveGroups<'a>> {
        observer.create_topics(&[NUMBERS, WORDS, COUNTS], &[replicas; PARTITIONS])?;
        let mut consumers = Vec::new();
        for (id, protocol) in [("classic", Protocol::Classic), ("consumer", Protocol::Consumer)] {
            let mut group = Group::new(observer.bootstrap(), id, NUMBERS, PARTITIONS)?;
            // A classic leader that bootstraps again loses its cached metadata, and rebalances because of that.
            group.join(FIRST, Library::Java, protocol, &["metadata.recovery.strategy=none"])?;
            consumers.push((protocol, group));
        }
        let queue = Queue::create(observer, SHARE, &[replicas])?;
        let mut workload = Workload::new(&queue)?;
        workload.join(FIRST, &ShareClient::java(observer.bootstrap())?, "batch_optimized")?;
        let instances = vec![start_instance(observer)?];

        let mut sinks = [
            feeder::to_topic(observer, NUMBERS, PARTITIONS, |number| number.to_string())?,
            feeder::to_topic(observer, SHARE, 1, |number| number.to_string())?,
            feeder::to_topic(observer, WORDS, PARTITIONS, frameworks::word)?,
        ];
        let feeder =
            Feeder::start(move |numbers| sinks.iter_mut().try_for_each(|sink| sink(numbers.clone())));
        let groups = LiveGroups { observer, feeder, consumers, queue, workload, instances };
        groups.settle().context("the start of the groups")?;
        Ok(groups)
    }

    /// Checks that all groups continue after `change` without a rebalance.
    pub fn across(&self, change: impl FnOnce() -> Result<()>) -> Result<()> {
        let before = self.memberships()?;
        change()?;
        self.await_progress()?;
        let after = self.memberships()?;
        ensure!(after == before, "the groups changed from {before:#?} to {after:#?}");
        Ok(())
    }

    /// Adds a member to each group, so that the current coordinator writes every kind of record.
    pub fn grow(&mut self) -> Result<()> {
        for (protocol, group) in &mut self.consumers {
            group.join(SECOND, Library::Ottla, *protocol, &[])?;
        }
        self.workload.join(SECOND, &ShareClient::ottla(self.observer.bootstrap()), "record_limit")?;
        self.instances.push(start_instance(self.observer)?);
        self.settle().context("the rebalances for the second members")
    }

    /// Rebalances each group again: the second members leave, and the streams group loses its standby tasks.
    pub fn shrink(&mut self) -> Result<()> {
        self.consumers.iter_mut().try_for_each(|(_, group)| group.leave(SECOND))?;
        self.workload.leave(SECOND)?;
        let has_standby_tasks = || {
            let members = self.streams_group()?.members;
            anyhow::Ok(members.iter().any(|member| !tasks(&member.assignment.standby_tasks).is_empty()))
        };
        ensure!(has_standby_tasks()?, "the streams group has no standby tasks");
        self.observer.configure_group(STREAMS, "streams.num.standby.replicas", "0")?;
        eventually(|| {
            ensure!(!has_standby_tasks()?, "the streams group keeps its standby tasks");
            Ok(())
        })?;
        self.settle().context("the rebalances without the second members")
    }

    /// Stops the input, and checks that each group has processed all of it.
    pub fn finish(self) -> Result<()> {
        let fed = self.feeder.finish()?;
        self.consumers.iter().try_for_each(|(_, group)| group.audit(fed))?;
        let ledger = self.workload.finish(&self.queue, fed)?;
        self.observer.await_records(COUNTS, fed)?;
        frameworks::audit_counts(self.observer.bootstrap(), COUNTS, fed)?;
        eprintln!("e2e: each group processed {fed} records; the share group had {ledger}");
        Ok(())
    }

    fn settle(&self) -> Result<()> {
        self.memberships()?;
        self.await_progress()
    }

    /// Waits until each group has committed or acknowledged records that it had not processed before.
    fn await_progress(&self) -> Result<()> {
        for (protocol, group) in &self.consumers {
            group.await_progress().with_context(|| format!("the {protocol:?} group"))?;
        }
        self.workload.await_progress()?;
        let written = self.observer.count(COUNTS, Isolation::Uncommitted)?;
        self.explained(self.observer.await_records(COUNTS, written + 1))
    }

    /// Waits until all groups are stable, and returns a line for each group and member.
    fn memberships(&self) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for (_, group) in &self.consumers {
            let description = group.await_stable()?;
            lines.push(format!("{}: {} revocations", description.id, group.revocations(FIRST)));
            lines.extend(describe(description));
        }
        lines.extend(describe(self.queue.await_stable(self.workload.members())?));
        let group = self.streams_group()?;
        lines.push(format!("{STREAMS}: epoch {}", group.group_epoch));
        for member in group.members {
            let (id, epoch, process) = (&member.member_id, member.member_epoch, &member.process_id);
            let (active, standby) =
                (tasks(&member.assignment.active_tasks), tasks(&member.assignment.standby_tasks));
            lines.push(format!(
                "{STREAMS}: {id} of {process}, epoch {epoch}, {active:?}, standby {standby:?}"
            ));
        }
        lines.sort();
        Ok(lines)
    }

    fn streams_group(&self) -> Result<DescribedGroup> {
        self.explained(streams::await_stable(self.observer, STREAMS, self.instances.len()))
    }

    /// Adds the logs of the Streams instances to an error.
    fn explained<T>(&self, outcome: Result<T>) -> Result<T> {
        self.instances.iter().fold(outcome, |outcome, instance| instance.program.explained(outcome))
    }
}

/// Starts a Streams instance whose transactions outlast a restart of the broker.
fn start_instance(observer: &Observer) -> Result<Instance> {
    let configs = ["transaction.timeout.ms=300000", "max.block.ms=300000"];
    let mut instance = Instance::start(observer.bootstrap(), STREAMS, WORDS, COUNTS, &configs)?;
    instance.await_start()?;
    Ok(instance)
}

fn describe(group: GroupDescription) -> Vec<String> {
    let members = group.members.iter().map(|member| {
        format!("{}: {}, epoch {:?}, {:?}", group.id, member.id, member.epoch, member.partitions)
    });
    members.chain([format!("{}: epoch {:?}", group.id, group.epoch)]).collect()
}

/// Returns the sorted names of tasks.
fn tasks(ids: &[TaskIds]) -> Vec<String> {
    let names =
        ids.iter().flat_map(|ids| ids.partitions.iter().map(|at| format!("{}_{at}", ids.subtopology_id)));
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}
