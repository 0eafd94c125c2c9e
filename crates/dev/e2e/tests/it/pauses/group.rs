//! A group whose members are processes, on a growing topic with the group's name, and the records that they read.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, PipeWriter, Write};
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use ottla_client::blocking::block_on;
use ottla_client::model::{Offset, TopicPartition};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::{artifacts, process};

use crate::consumer_groups::group::Library;
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::observer::{Observer, eventually};
use crate::transactions::program::Program;

pub const CONFIG: &str = "paused.partitions";
/// The partitions of the topic. Each gets one record in an interval of the [`Feeder`].
pub const ALL: Range<i32> = 0..6;
/// A range assignor leaves the first of two members nothing without these, and the second a part of its partitions.
pub const SOME: Range<i32> = 0..4;
pub const OTHERS: Range<i32> = 4..6;
/// A group that has caught up has committed at least this offset, so only a reset takes it to a lower one.
pub const COMMITTED_MIN: i64 = 10;
/// The growth of each partition during six heartbeat intervals.
const OBSERVED_RECORDS: i64 = 12;

/// A member's program. The texts are the protocol or the variant of `clients/pauses/README.md`.
#[derive(Clone, Copy)]
pub enum Member {
    /// It also has configs, in which `{name}` is the member's name.
    Java(&'static str, &'static [&'static str]),
    Ottla(&'static str),
    Python(&'static str),
    Go(&'static str),
    KafkaJs,
}

impl Member {
    fn command(self, bootstrap: &str, group: &str, name: &str) -> Result<Command> {
        let script = |interpreter: &str, path| {
            let mut command = process::bound(interpreter);
            command.arg(path);
            command
        };
        let (mut command, variant) = match self {
            Member::Java(protocol, _) => (Library::Java.member_command()?, Some(protocol)),
            Member::Ottla(protocol) => (Library::Ottla.member_command()?, Some(protocol)),
            Member::Python(variant) => {
                let path = artifacts::crate_dir().join("clients/pauses/member.py");
                (script(&artifacts::pauses_python()?.display().to_string(), path), Some(variant))
            }
            Member::Go(variant) => {
                (process::bound(&artifacts::pauses_go()?.display().to_string()), Some(variant))
            }
            Member::KafkaJs => (script("node", artifacts::kafkajs_client()?.join("member.js")), None),
        };
        command.args([bootstrap, group, group, name]).args(variant);
        if let Member::Java(_, configs) = self {
            command.args(configs.iter().map(|config| config.replace("{name}", name)));
        }
        Ok(command)
    }
}

/// A position in the members' events.
#[derive(Clone, Copy, Default)]
pub struct Mark(usize);

/// A group with its members and the producer of its topic, which stop on drop.
pub struct Group {
    pub id: &'static str,
    pub observer: Observer,
    pub members: Vec<Program>,
    /// The stdout of all members.
    pipe: PipeWriter,
    events: Arc<Mutex<Vec<String>>>,
    /// The end offset that all partitions have reached.
    end: Arc<AtomicI64>,
    _feeder: Feeder,
}

impl Group {
    /// Creates the topic with these replicas, commits offset 0 of all partitions, and starts the members.
    pub fn start(bootstrap: &str, id: &'static str, replicas: &[i32], members: &[Member]) -> Result<Group> {
        let observer = Observer::new(bootstrap)?;
        observer.create_topics(&[id], &vec![replicas; ALL.len()])?;
        let start = ALL.map(|number| (TopicPartition::new(id, number), Offset(0).into())).collect();
        observer.admin.commit_offsets(id, &start)?;

        let (reader, pipe) = std::io::pipe().context("create the pipe for a group's events")?;
        let (events, end) = (Arc::<Mutex<Vec<String>>>::default(), Arc::<AtomicI64>::default());
        let (recorded, fed) = (Arc::clone(&events), Arc::clone(&end));
        let lines = BufReader::new(reader).lines().map_while(Result::ok);
        thread::spawn(move || lines.for_each(|line| recorded.lock().expect("events lock").push(line)));
        let mut produce = feeder::to_topic(&observer, id, ALL.len(), |number| number.to_string())?;
        let _feeder = Feeder::start(move |numbers| {
            let end = numbers.end / ALL.len();
            produce(numbers).map(|()| fed.store(end as i64, Ordering::Relaxed))
        });
        let mut group = Group { id, observer, members: Vec::new(), pipe, events, end, _feeder };
        members.iter().try_for_each(|member| group.join(*member))?;
        Ok(group)
    }

    pub fn join(&mut self, member: Member) -> Result<()> {
        let name = format!("member-{}", self.members.len());
        let mut command = member.command(self.observer.bootstrap(), self.id, &name)?;
        command.stdin(Stdio::piped()).stdout(self.pipe.try_clone().context("share the pipe for events")?);
        self.members.push(Program::start(command)?);
        Ok(())
    }

    /// Runs `ottla groups ACTION GROUP [TOPIC:PARTITIONS] OPTIONS`, which must succeed.
    pub fn run(&self, action: &str, partitions: Range<i32>, options: &str) -> Result<()> {
        let words = self.words(action, partitions, options);
        let output = process::output(groups_command(self.observer.bootstrap(), &words)?, TIMEOUT)?;
        ensure!(output.status.success(), "`{words}` failed: {output:?}");
        Ok(())
    }

    /// Returns the arguments of `ottla groups`. They name no topic for all partitions.
    pub fn words(&self, action: &str, partitions: Range<i32>, options: &str) -> String {
        let (id, first, last) = (self.id, partitions.start, partitions.end - 1);
        let selection = if partitions == ALL { String::new() } else { format!("{id}:{first}-{last}") };
        format!("{action} {id} {selection} {options}")
    }

    /// Returns the position after all that members have printed so far.
    pub fn mark(&self) -> Result<Mark> {
        let line = format!("test mark {}", self.events().len());
        (&self.pipe).write_all(format!("{line}\n").as_bytes()).context("write a mark")?;
        eventually(|| self.events().iter().rposition(|it| *it == line).map(Mark).context("find a mark"))
    }

    /// Returns the arguments of all events of one kind after a mark.
    pub fn events_since(&self, mark: Mark, kind: &str) -> Vec<String> {
        let arguments = |line: &String| Some(line.split_once(' ')?.1.strip_prefix(kind)?.trim().to_owned());
        self.events()[mark.0..].iter().filter_map(arguments).collect()
    }

    /// Returns the offsets that were read from a partition after a mark, in that order.
    pub fn reads(&self, mark: Mark, partition: i32) -> Result<Vec<i64>> {
        let reads = self.events_since(mark, &format!("read {}:{partition} ", self.id));
        reads.iter().map(|read| Ok(read.split(' ').next().unwrap_or_default().parse()?)).collect()
    }

    pub fn end(&self) -> i64 {
        self.end.load(Ordering::Relaxed)
    }

    pub fn committed(&self, partitions: Range<i32>) -> Result<Vec<i64>> {
        let offsets = self.observer.admin.committed_offsets(self.id)?;
        let offset = |number| Some(offsets.get(&TopicPartition::new(self.id, number))?.offset.0);
        partitions.map(offset).collect::<Option<_>>().context("a partition has no committed offset")
    }

    /// Waits until the group is stable with all its members and exactly these partitions. Returns the member ids.
    pub fn await_stable(&self, partitions: Range<i32>) -> Result<BTreeSet<String>> {
        eventually(|| {
            let group = self.observer.admin.describe_group(self.id)?;
            let owned = group.members.iter().flat_map(|member| &member.partitions);
            let mut owned: Vec<_> = owned.map(|it| it.partition).collect();
            owned.sort_unstable();
            let is_complete = group.state == "Stable" && group.members.len() == self.members.len();
            ensure!(is_complete && owned.into_iter().eq(partitions.clone()), "the group is {group:?}");
            Ok(group.members.into_iter().map(|member| member.id).collect())
        })
    }

    /// Waits until the group has read and committed records of these partitions that do not exist yet.
    pub fn catch_up(&self, partitions: Range<i32>) -> Result<()> {
        let next = self.end().max(COMMITTED_MIN) + 1;
        eventually(|| {
            let committed = self.committed(partitions.clone())?;
            ensure!(committed.iter().all(|it| *it > next), "{partitions:?} are at {committed:?}, not {next}");
            Ok(())
        })
    }

    /// Checks that nothing was read from `paused` after a mark, while several heartbeats pass and `running` continue.
    pub fn check_paused(&self, mark: Mark, paused: Range<i32>, running: Range<i32>) -> Result<()> {
        let end = self.end() + OBSERVED_RECORDS;
        eventually(|| (self.end() >= end).then_some(()).context("the topic does not grow"))?;
        self.catch_up(running)?;
        for partition in paused {
            let reads = self.reads(mark, partition)?;
            ensure!(reads.is_empty(), "the offsets {reads:?} of the paused partition {partition} were read");
        }
        Ok(())
    }

    /// Waits until the group has caught up, and checks that it has skipped nothing after a mark. Returns the lowest
    /// offset that it has read from each partition since then.
    pub fn lowest_reads(&self, mark: Mark, partitions: Range<i32>) -> Result<Vec<i64>> {
        self.catch_up(partitions.clone())?;
        self.mark()?;
        let lowest = |partition| {
            let reads = self.reads(mark, partition)?;
            let is_gapless = reads.windows(2).all(|pair| pair[1] <= pair[0] + 1);
            ensure!(is_gapless, "records of partition {partition} were skipped: {reads:?}");
            reads.into_iter().min().with_context(|| format!("nothing was read from partition {partition}"))
        };
        partitions.map(lowest).collect()
    }

    /// Checks that reading has resumed exactly at `offset` after a mark, or without going back far if that is `None`.
    pub fn check_resumed(&self, mark: Mark, partitions: Range<i32>, offset: Option<i64>) -> Result<()> {
        let lowest = self.lowest_reads(mark, partitions.clone())?;
        let is_expected = |it: &i64| offset.map_or(*it >= COMMITTED_MIN, |offset| *it == offset);
        ensure!(lowest.iter().all(is_expected), "{partitions:?} resumed at {lowest:?}, not at {offset:?}");
        Ok(())
    }

    /// Adds the last events other than records and commits, and the members' logs, to an error.
    pub fn explained<T>(&self, outcome: Result<T>) -> Result<T> {
        let outcome = outcome.map_err(|error| {
            let mut events = self.events().clone();
            events.retain(|line| !line.contains(" read ") && !line.contains(" committed "));
            let last = events[events.len().saturating_sub(30)..].join("\n");
            anyhow!("{error:#}\n--- the last events of group {}:\n{last}", self.id)
        });
        self.members.iter().fold(outcome, |outcome, member| member.explained(outcome))
    }

    fn events(&self) -> MutexGuard<'_, Vec<String>> {
        self.events.lock().expect("events lock")
    }
}

/// Returns the command `ottla groups WORDS`.
pub fn groups_command(bootstrap: &str, words: &str) -> Result<Command> {
    let mut ottla = process::bound(&artifacts::ottla_binary()?.display().to_string());
    ottla.arg("groups").args(words.split_whitespace()).args(["-b", bootstrap]);
    Ok(ottla)
}

/// Returns a group's `paused.partitions`.
pub fn entries(observer: &Observer, group: &str) -> Result<String> {
    let value = block_on(observer.admin.as_async().coordinator_config(group, CONFIG))?;
    Ok(value.unwrap_or_default())
}
