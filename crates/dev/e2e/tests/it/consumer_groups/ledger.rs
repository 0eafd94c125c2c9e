//! Checks the events of a group's members, which `clients/groups/README.md` describes, in the order they occurred.
//!
//! A partition has at most one owner, and only the owner reads it. No record is skipped. After an acknowledged commit,
//! no earlier record is read and no lower offset is committed. The test adds the event `killed`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use ottla_client::model::TopicPartition;

/// How many events an error shows.
const HISTORY_LINES: usize = 40;

/// What one member has reported so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// The number of partitions in all its revocation callbacks.
    pub revoked: usize,
    pub lost: usize,
    pub commits: usize,
}

/// The state of a group according to its members.
#[derive(Default)]
pub struct Ledger {
    pub owners: BTreeMap<TopicPartition, String>,
    pub tallies: BTreeMap<String, Tally>,
    /// The offset after the last record that any member has read.
    pub read: BTreeMap<TopicPartition, i64>,
    /// The offsets of all acknowledged commits.
    pub commits: BTreeMap<TopicPartition, Vec<i64>>,
    pub values: BTreeSet<usize>,
    /// The first violation. Later events are ignored.
    pub violation: Option<String>,
    /// All events except reads and commits.
    history: Vec<String>,
}

impl Ledger {
    pub fn record(&mut self, line: &str) {
        if self.violation.is_none() {
            self.violation = self.apply(line).err().map(|error| format!("`{line}`: {error:#}"));
        }
    }

    /// Returns the offset of a partition's last acknowledged commit, or 0.
    pub fn last_commit(&self, partition: &TopicPartition) -> i64 {
        self.commits.get(partition).and_then(|offsets| offsets.last()).copied().unwrap_or(0)
    }

    /// Returns the last events, for an error message.
    pub fn history(&self) -> String {
        self.history[self.history.len().saturating_sub(HISTORY_LINES)..].join("\n")
    }

    fn apply(&mut self, line: &str) -> Result<()> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [name, event, ref arguments @ ..] = words[..] else { bail!("expected a name and an event") };
        let tally = self.tallies.entry(name.into()).or_default();
        match (event, arguments) {
            ("read", [partition, offset, value]) => {
                self.values.insert(value.parse()?);
                return self.apply_read(name, parse(partition)?, offset.parse()?);
            }
            ("committed", [partition, offset]) => {
                tally.commits += 1;
                let (partition, offset) = (parse(partition)?, offset.parse()?);
                let before = self.last_commit(&partition);
                ensure!(before <= offset, "the commit goes back from {before}");
                self.commits.entry(partition).or_default().push(offset);
                return Ok(());
            }
            ("assigned", partitions) => {
                for partition in partitions {
                    let owner = self.owners.entry(parse(partition)?).or_insert_with(|| name.into());
                    ensure!(owner == name, "{owner} still owns {partition}");
                }
            }
            ("revoked" | "lost", partitions) => {
                *if event == "lost" { &mut tally.lost } else { &mut tally.revoked } += partitions.len();
                let partitions = partitions.iter().map(|text| parse(text)).collect::<Result<Vec<_>>>()?;
                self.owners.retain(|partition, owner| owner != name || !partitions.contains(partition));
            }
            ("killed", []) => self.owners.retain(|_, owner| owner != name),
            ("error", _) => {}
            _ => bail!("unknown event"),
        }
        self.history.push(line.into());
        Ok(())
    }

    fn apply_read(&mut self, name: &str, partition: TopicPartition, offset: i64) -> Result<()> {
        let owner = self.owners.get(&partition);
        ensure!(owner.is_some_and(|owner| owner == name), "the owner is {owner:?}");
        let committed = self.last_commit(&partition);
        ensure!(offset >= committed, "offset {committed} is already committed");
        let end = self.read.entry(partition).or_default();
        ensure!(offset <= *end, "offset {end} was skipped");
        *end = (offset + 1).max(*end);
        Ok(())
    }
}

fn parse(text: &str) -> Result<TopicPartition> {
    let (topic, number) = text.split_once(':').context("expected TOPIC:PARTITION")?;
    Ok(TopicPartition::new(topic, number.parse()?))
}

/// The ledger accepts a correct handover, and rejects each kind of wrong event after it.
pub fn reports_each_violation() -> Result<()> {
    let handover = "a assigned t:0 t:1
        a read t:0 0 0
        a read t:0 1 1
        a committed t:0 1
        a revoked t:0
        b assigned t:0
        b read t:0 1 1";
    for (last, expected) in [
        ("b assigned t:1", "a still owns t:1"),
        ("a read t:0 2 2", "the owner is Some(\"b\")"),
        ("b read t:0 0 0", "offset 1 is already committed"),
        ("b read t:0 3 3", "offset 2 was skipped"),
        ("b committed t:0 0", "the commit goes back from 1"),
    ] {
        let mut ledger = Ledger::default();
        handover.lines().chain([last]).for_each(|line| ledger.record(line));
        let violation = ledger.violation;
        ensure!(violation == Some(format!("`{last}`: {expected}")), "`{last}` gives {violation:?}");
    }
    Ok(())
}
