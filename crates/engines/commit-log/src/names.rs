//! Names of files and directories in a log directory.

use ottla_model::{Offset, TopicPartition};

/// Kafka's own log of metadata: no part of the checkpoints, not loaded with the others.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

pub const LOG: &str = ".log";
pub const INDEX: &str = ".index";
pub const TIME_INDEX: &str = ".timeindex";
pub const TXN_INDEX: &str = ".txnindex";
pub const SNAPSHOT: &str = ".snapshot";
pub const DELETED: &str = ".deleted";
pub const CLEANED: &str = ".cleaned";
pub const SWAP: &str = ".swap";
pub const UNSYNCED: &str = ".unsynced";
/// The suffix of the marker of a change that the listing may not have yet.
pub const UNLISTED: &str = ".unlisted";
/// The prefix of the empty files whose names have the checksums of the offset checkpoints.
pub const CHECKSUM: &str = ".ottla-sum.";
/// The [claim](crate::claim) of a running broker. Apache Kafka ignores it.
pub const RUNNING: &str = ".ottla-running";
/// The suffix of the bytes that are kept aside instead of being deleted.
pub const DAMAGED: &str = ".damaged";
/// The suffix of the marker of a log that has replaced a lost one.
pub const REPLACEMENT: &str = ".replacement";
/// The marker of a compacted log that may have missed tombstones.
pub const OUTDATED: &str = "00000000000000000000.outdated";
/// The suffix of the batches that a repair has collected. It makes every broker remove the file when it starts.
pub const REPAIR_SPOOL: &str = ".repair.deleted";
/// The list of what a log directory should contain.
pub const CHECKS: &str = ".ottla-checks";
/// The file that names the logs which were created after `.ottla-checks` was last written.
pub const NEW_LOGS: &str = ".ottla-checks.new";
/// The prefix of the empty files whose names have the ids of the broker's other log directories.
pub const OTHER_DIR: &str = ".ottla-checks.dir.";
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
pub const PARTITION_METADATA: &str = "partition.metadata";
/// The file that holds a log directory's reserved disk space, and the prefix of the empty files that hold its
/// reserved inodes. Apache Kafka ignores them.
pub const RESERVE: &str = ".ottla-reserve";
/// The prefix of the journal's files.
const JOURNAL: &str = ".ottla-journal.";

/// The longest file name that file systems allow. Longer names are shortened.
pub const NAME_BYTES_MAX: usize = 255;
/// Digits of an offset in a file name.
const OFFSET_DIGITS: usize = 20;

/// `00000000000000000042.log` and the like.
pub fn offset_file(base_offset: Offset, suffix: &str) -> String {
    format!("{:020}{suffix}", base_offset.0)
}

/// The offset in front of the first dot, if the name is one of [`offset_file`]'s with exactly this suffix.
pub fn parse_offset_file(name: &str, suffix: &str) -> Option<Offset> {
    let digits = name.strip_suffix(suffix)?;
    if digits.len() != OFFSET_DIGITS || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok().map(Offset)
}

/// Returns the name of a file of the journal.
pub fn journal_file(index: usize) -> String {
    format!("{JOURNAL}{index}")
}

/// Returns whether `name` is one of [`journal_file`]'s.
pub fn is_journal_file(name: &str) -> bool {
    name.strip_prefix(JOURNAL).is_some_and(|index| index.parse::<usize>().is_ok())
}

/// What a directory below a log directory holds, by its name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartitionDir {
    Live(TopicPartition),
    /// `<topic>-<partition>.<32 hex>-delete`. The topic may be shortened.
    Delete(TopicPartition),
    /// `…-future`: the target of a move between log directories.
    Future(TopicPartition),
    /// `…-stray`: not assigned to this broker. The topic may be shortened.
    Stray(TopicPartition),
}

impl PartitionDir {
    /// Parses a directory name. Returns `None` for a name that would prevent Apache Kafka from starting.
    pub fn parse(name: &str) -> Option<Self> {
        type Wrap = fn(TopicPartition) -> PartitionDir;
        let suffixed: [(&str, Wrap); 3] =
            [("-delete", Self::Delete), ("-future", Self::Future), ("-stray", Self::Stray)];
        for (suffix, wrap) in suffixed {
            if let Some((partition, _)) = name.strip_suffix(suffix).and_then(|rest| rest.rsplit_once('.'))
                && let Some(partition) = parse_topic_partition(partition)
            {
                return Some(wrap(partition));
            }
        }
        parse_topic_partition(name).map(Self::Live)
    }
}

/// `<topic>-<partition>`, split at the last dash.
pub fn parse_topic_partition(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.rsplit_once('-')?;
    let partition = partition.parse::<i32>().ok().filter(|partition| *partition >= 0)?;
    (!topic.is_empty()).then(|| TopicPartition::new(topic, partition))
}

/// Returns the name of a `-delete`, `-stray` or `-future` directory. Except for `-future`, the topic is shortened so
/// that the name fits.
pub fn suffixed_dir(partition: &TopicPartition, unique: u128, suffix: &str) -> String {
    let tail = format!("-{}.{unique:032x}{suffix}", partition.partition);
    let room = if suffix == "-future" { usize::MAX } else { NAME_BYTES_MAX - tail.len() };
    let topic = &partition.topic[..partition.topic.len().min(room)];
    format!("{topic}{tail}")
}

/// The number in a name of [`suffixed_dir`]'s.
pub fn number_of(name: &str) -> Option<u128> {
    let (digits, suffix) = name.rsplit_once('.')?.1.split_once('-')?;
    let is_suffixed = matches!(suffix, "delete" | "future" | "stray");
    u128::from_str_radix(digits, 16).ok().filter(|_| is_suffixed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_names_split_at_the_last_dash() {
        let orders = TopicPartition::new("a-b.c", 7);
        assert_eq!(PartitionDir::parse("a-b.c-7"), Some(PartitionDir::Live(orders.clone())));
        let gone = suffixed_dir(&orders, 0xabc, "-delete");
        assert_eq!(gone, "a-b.c-7.00000000000000000000000000000abc-delete");
        assert_eq!(PartitionDir::parse(&gone), Some(PartitionDir::Delete(orders.clone())));
        assert_eq!((number_of(&gone), number_of("a.abc-7")), (Some(0xabc), None));
        let stray = suffixed_dir(&orders, 1, "-stray");
        assert_eq!(PartitionDir::parse(&stray), Some(PartitionDir::Stray(orders)));
        let long = TopicPartition::new("t".repeat(249), 12);
        assert_eq!(suffixed_dir(&long, 1, "-delete").len(), 255);
        assert_eq!(PartitionDir::parse("lost+found"), None);
        assert_eq!(PartitionDir::parse("x-"), None);
        assert_eq!(PartitionDir::parse("-1"), None);
    }

    #[test]
    fn file_names_are_twenty_digits() {
        assert_eq!(offset_file(Offset(42), LOG), "00000000000000000042.log");
        assert_eq!(parse_offset_file("00000000000000000042.log", LOG), Some(Offset(42)));
        assert_eq!(parse_offset_file("42.log", LOG), None);
        assert_eq!(parse_offset_file("00000000000000000042.log.swap", LOG), None);
    }
}
