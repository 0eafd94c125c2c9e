//! A consumer group whose members are processes, and the comparison of their events with the coordinator's state.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, PipeWriter, Write};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use ottla_client::admin::GroupDescription;
use ottla_client::model::{Offset, TopicPartition};
use ottla_e2e::cluster::{TIMEOUT, eventually_within};
use ottla_e2e::{artifacts, process};

use super::ledger::{Ledger, Tally};
use super::{LIMIT, ottla_member};
use crate::transactions::observer::{Isolation, OFFSETS_TOPIC, Observer};
use crate::transactions::program::{self, Program};

/// A client library.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Library {
    Java,
    Librdkafka,
    FranzGo,
    Ottla,
}

impl Library {
    /// Returns the command of a member, without its arguments.
    pub fn member_command(self) -> Result<Command> {
        let bound = |path: std::path::PathBuf| process::bound(&path.display().to_string());
        let (mut command, argument) = match self {
            Library::Java => {
                return program::java_with(
                    &artifacts::group_classes()?,
                    &artifacts::client_api_jars()?,
                    "Member",
                );
            }
            Library::FranzGo => return Ok(bound(artifacts::go_group_member()?)),
            Library::Librdkafka => {
                (bound(artifacts::python()?), artifacts::crate_dir().join("clients/groups/member.py"))
            }
            Library::Ottla => (bound(std::env::current_exe()?), ottla_member::OPTION.into()),
        };
        command.arg(argument);
        Ok(command)
    }
}

/// A member's `group.protocol`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Protocol {
    Classic,
    Consumer,
}

/// A group with its running members, which are killed on drop. Every wait fails if the [`Ledger`] has a violation.
pub struct Group {
    id: String,
    topic: String,
    /// The partitions that the members must share.
    partitions: BTreeSet<TopicPartition>,
    observer: Observer,
    members: BTreeMap<String, (Protocol, Program)>,
    /// The stdout of all members.
    events: PipeWriter,
    ledger: Arc<Mutex<Ledger>>,
}

impl Group {
    /// Returns a group without members for an existing topic.
    pub fn new(bootstrap: &str, id: &str, topic: &str, partitions: usize) -> Result<Group> {
        let (reader, events) = std::io::pipe().context("create the pipe for a group's events")?;
        let mut group = Group {
            id: id.into(),
            topic: topic.into(),
            partitions: BTreeSet::new(),
            observer: Observer::new(bootstrap)?,
            members: BTreeMap::new(),
            events,
            ledger: Arc::default(),
        };
        group.expect_topic(topic, partitions);
        let ledger = Arc::clone(&group.ledger);
        let lines = BufReader::new(reader).lines().map_while(Result::ok);
        thread::spawn(move || lines.for_each(|line| ledger.lock().expect("ledger lock").record(&line)));
        Ok(group)
    }

    /// Adds a topic to those that the members must share.
    pub fn expect_topic(&mut self, topic: &str, partitions: usize) {
        self.partitions.extend((0..partitions as i32).map(|number| TopicPartition::new(topic, number)));
    }

    /// Commits offset 0 of all partitions, so that no member resets its position. If a rebalance interrupts a reset,
    /// librdkafka 2.16 repeats it later and reads committed records again.
    pub fn commit_start(&self) -> Result<()> {
        let start = self.partitions.iter().map(|partition| (partition.clone(), Offset(0).into())).collect();
        Ok(self.observer.admin.commit_offsets(&self.id, &start)?)
    }

    /// Starts a member. Only Java takes `configs`.
    pub fn join(&mut self, name: &str, library: Library, protocol: Protocol, configs: &[&str]) -> Result<()> {
        let mut command = library.member_command()?;
        let protocol_name = if protocol == Protocol::Classic { "classic" } else { "consumer" };
        command.args([self.observer.bootstrap(), &self.id, &self.topic, name, protocol_name]).args(configs);
        command.stdin(Stdio::piped()).stdout(self.events.try_clone().context("share the pipe for events")?);
        self.members.insert(name.into(), (protocol, Program::start(command)?));
        Ok(())
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, name: &str) -> Result<()> {
        drop(self.remove(name)?);
        self.events.write_all(format!("{name} killed\n").as_bytes()).context("record a kill")
    }

    /// Has a member close its consumer, and waits for its exit.
    pub fn leave(&mut self, name: &str) -> Result<()> {
        let mut member = self.remove(name)?;
        drop(member.child.stdin.take());
        let status = process::wait(&mut member.child, TIMEOUT)?;
        let closed = status.filter(|status| status.success()).map(drop);
        member.explained(closed.with_context(|| format!("member {name} did not close: {status:?}")))
    }

    fn remove(&mut self, name: &str) -> Result<Program> {
        Ok(self.members.remove(name).with_context(|| format!("find member {name}"))?.1)
    }

    pub fn tally(&self, name: &str) -> Tally {
        self.ledger().tallies.get(name).copied().unwrap_or_default()
    }

    /// Returns how many partitions a member has revoked or lost so far.
    pub fn revocations(&self, name: &str) -> usize {
        let tally = self.tally(name);
        tally.revoked + tally.lost
    }

    /// Waits until the coordinator lists a member.
    pub fn await_member(&self, name: &str) -> Result<()> {
        self.await_that(|| {
            let members = self.observer.admin.describe_group(&self.id)?.members;
            ensure!(members.iter().any(|member| member.client_id == name), "member {name} has not joined");
            Ok(())
        })
    }

    /// Waits until the coordinator describes a stable and balanced group of the running members, each with its
    /// protocol and with the partitions that it has reported itself. The members are sorted by name.
    pub fn await_stable(&self) -> Result<GroupDescription> {
        let is_classic = self.members.values().all(|(protocol, _)| *protocol == Protocol::Classic);
        let upgraded = |protocol| (!is_classic).then_some(protocol == Protocol::Consumer);
        let expected: Vec<_> = self.members.iter().map(|(name, member)| (name, upgraded(member.0))).collect();
        self.await_that(|| {
            let mut group = self.observer.admin.describe_group(&self.id)?;
            group.members.sort_by(|a, b| a.client_id.cmp(&b.client_id));
            let listed: Vec<_> =
                group.members.iter().map(|member| (&member.client_id, member.upgraded)).collect();
            ensure!(listed == expected, "the members and their use of the consumer protocol are {listed:?}");
            ensure!(group.state == "Stable", "the group is not stable: {group:?}");
            let share = self.partitions.len() / listed.len();
            let mut owners = BTreeMap::new();
            for member in &mut group.members {
                ensure!((share..=share + 1).contains(&member.partitions.len()), "not balanced: {member:?}");
                member.partitions.sort();
                member.target.sort();
                owners.extend(member.partitions.iter().map(|it| (it.clone(), member.client_id.clone())));
            }
            ensure!(owners.keys().eq(&self.partitions), "the assignment is {owners:?}");
            let reported = &self.ledger().owners;
            ensure!(*reported == owners, "the members report {reported:?} instead of {owners:?}");
            Ok(group)
        })
    }

    /// Waits until every member has committed again and every partition has advanced.
    pub fn await_progress(&self) -> Result<()> {
        let commits: Vec<_> = self.members.keys().map(|name| (name, self.tally(name).commits)).collect();
        let before: Vec<_> = self.partitions.iter().map(|it| (it, self.ledger().last_commit(it))).collect();
        self.await_that(|| {
            for (name, before) in &commits {
                ensure!(self.tally(name).commits > *before, "member {name} commits nothing");
            }
            for (partition, before) in &before {
                ensure!(
                    self.ledger().last_commit(partition) > *before,
                    "{partition} stays at offset {before}"
                );
            }
            Ok(())
        })
    }

    /// Waits until the records with the values `0..fed` are read and committed. Then checks the coordinator's log: it
    /// has every acknowledged commit, and no commit in it goes back. All brokers must be running.
    pub fn audit(&self, fed: usize) -> Result<()> {
        let acknowledged = self.await_that(|| {
            let fetched = self.committed_offsets()?;
            let Ledger { values, read, commits, .. } = &*self.ledger();
            ensure!(values.iter().copied().eq(0..fed), "{} of {fed} records were read", values.len());
            ensure!(fetched == *read, "the committed offsets are {fetched:?} instead of {read:?}");
            Ok(commits.clone())
        })?;
        let mut logged: BTreeMap<_, Vec<i64>> =
            self.partitions.iter().map(|partition| (self.offset_key(partition), Vec::new())).collect();
        self.observer.scan(OFFSETS_TOPIC, Isolation::Committed, |record| {
            if let Some(offsets) = record.key().and_then(|key| logged.get_mut(key)) {
                // The offset follows the version of the value.
                let offset =
                    record.value().and_then(|value| value.get(2..10)).context("an offset was deleted")?;
                offsets.push(i64::from_be_bytes(offset.try_into()?));
            }
            Ok(())
        })?;
        for (partition, acknowledged) in acknowledged {
            let logged = &logged[&self.offset_key(&partition)];
            let regression = logged.windows(2).find(|pair| pair[0] > pair[1]);
            ensure!(regression.is_none(), "the commits of {partition} go back: {regression:?}");
            let lost = acknowledged.iter().find(|offset| logged.binary_search(offset).is_err());
            ensure!(lost.is_none(), "an acknowledged commit of {partition} is not in the log: {lost:?}");
        }
        Ok(())
    }

    /// Returns the key of a partition's commits in `__consumer_offsets`.
    fn offset_key(&self, partition: &TopicPartition) -> Vec<u8> {
        const RECORD_TYPE: [u8; 2] = [0, 1];
        let string = |text: &str| [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat();
        [&RECORD_TYPE[..], &string(&self.id), &string(&partition.topic), &partition.partition.to_be_bytes()]
            .concat()
    }

    fn committed_offsets(&self) -> Result<BTreeMap<TopicPartition, i64>> {
        let offsets = self.observer.admin.committed_offsets(&self.id)?;
        Ok(offsets.into_iter().map(|(partition, committed)| (partition, committed.offset.0)).collect())
    }

    /// Polls until `check` succeeds or the ledger has a violation. An error includes the members' events and logs.
    fn await_that<T>(&self, mut check: impl FnMut() -> Result<T>) -> Result<T> {
        let outcome = eventually_within(LIMIT, || {
            let checked = check();
            match &self.ledger().violation {
                Some(violation) => Ok(Err(anyhow!("{violation}"))),
                None => checked.map(Ok),
            }
        });
        let outcome = outcome
            .flatten()
            .map_err(|error| anyhow!("{error:#}\n--- the last events:\n{}", self.ledger().history()));
        self.members.iter().fold(outcome, |outcome, (name, (_, member))| {
            member.explained(outcome.map_err(|error| anyhow!("{error:#}\n--- member {name}")))
        })
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("ledger lock")
    }
}
