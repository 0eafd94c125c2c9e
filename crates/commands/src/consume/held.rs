//! The records that `--last` and `--latest-per-key` hold until the end, in their printed form.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Result, ensure};
use ottla_admin::units::plural;
use ottla_client::RecordRef;
use ottla_model::{Millis, Offset, TopicPartition};

use super::layout::Layout;

const HELD_BYTES_MAX: usize = 256 << 20;
/// The memory of an entry in one of the tables, besides its bytes.
const ENTRY_BYTES: usize = 128;

/// The place of a record in the output.
type Place = (Millis, TopicPartition, Offset);

/// The records that are to be printed, as far as is known.
pub struct Held {
    rule: Rule,
    texts: BTreeMap<Place, Vec<u8>>,
    bytes: usize,
}

enum Rule {
    /// This many, by timestamp.
    Newest(usize),
    PerKey {
        offsets: HashMap<(TopicPartition, Vec<u8>), Offset>,
        without_key: usize,
    },
}

impl Held {
    pub fn newest(count: u32) -> Self {
        Self { rule: Rule::Newest(count as usize), texts: BTreeMap::new(), bytes: 0 }
    }

    pub fn per_key() -> Self {
        Self {
            rule: Rule::PerKey { offsets: HashMap::new(), without_key: 0 },
            texts: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Returns the oldest timestamp, once as many records are held as `--last` asks for.
    pub fn oldest_if_full(&self) -> Option<Millis> {
        let is_full = matches!(self.rule, Rule::Newest(count) if self.texts.len() == count);
        self.texts.keys().next().filter(|_| is_full).map(|(time, ..)| *time)
    }

    /// Holds a record if it belongs in the output, and drops the one that it replaces.
    pub fn offer(&mut self, record: &RecordRef<'_>, layout: &mut Layout) -> Result<()> {
        let (partition, oldest) = (record.topic_partition().clone(), self.oldest_if_full());
        let mut place = (Millis::NONE, partition.clone(), record.offset());
        let (is_wanted, replaced) = match (&mut self.rule, record.key()) {
            (Rule::Newest(_), _) => {
                place.0 = record.timestamp();
                let first = self.texts.keys().next().filter(|_| oldest.is_some());
                let is_wanted = first.is_none_or(|first| *first < place) && layout.search.matches(record)?;
                (is_wanted, first.filter(|_| is_wanted).cloned())
            }
            (Rule::PerKey { without_key, .. }, None) => {
                *without_key += 1;
                (false, None)
            }
            // A record that the filters reject still replaces the earlier one.
            (Rule::PerKey { offsets, .. }, Some(key)) => {
                let is_wanted = record.value().is_some() && layout.search.matches(record)?;
                let entry = (partition.clone(), key.to_vec());
                let earlier =
                    if is_wanted { offsets.insert(entry, record.offset()) } else { offsets.remove(&entry) };
                self.bytes += usize::from(is_wanted) * (ENTRY_BYTES + key.len());
                self.bytes -= usize::from(earlier.is_some()) * (ENTRY_BYTES + key.len());
                (is_wanted, earlier.map(|offset| (Millis::NONE, partition, offset)))
            }
        };
        self.bytes -=
            replaced.and_then(|it| self.texts.remove(&it)).map_or(0, |text| ENTRY_BYTES + text.len());
        if is_wanted {
            let mut text = Vec::new();
            layout.write(record, &mut text)?;
            text.shrink_to_fit();
            self.bytes += ENTRY_BYTES + text.len();
            self.texts.insert(place, text);
        }
        ensure!(
            self.bytes <= HELD_BYTES_MAX,
            "the {} to print exceed the memory limit of {} MiB, and none was printed; select fewer partitions, or add a filter",
            plural(self.texts.len(), "record"),
            HELD_BYTES_MAX >> 20
        );
        Ok(())
    }

    /// Returns the printed forms in their order.
    pub fn finish(self) -> impl Iterator<Item = Vec<u8>> {
        if let Rule::PerKey { without_key: count @ 1.., .. } = self.rule {
            note!("left out {} without a key", plural(count, "record"));
        }
        self.texts.into_values()
    }
}
