//! What a leader stores about its partition, because a later leader could not find it out again.
//!
//! Each kind is a list in a config of the topic, with entries of the form `PARTITION:TEXT`. Leaders append and subtract
//! their own entries, so that none overwrites another's.

use ottla_metadata::configs::mirrors::{ABORTED, FAILED, SKIPPED};
use ottla_model::{Offset, ProducerId};

use crate::failure::Failure;

/// The stored evidence of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    pub failure: Option<Failure>,
    /// The number of offsets that the source deleted before they were copied.
    pub skipped_offsets: i64,
    /// The producer and the first offset of each transaction that `STOPPING` has aborted.
    pub aborted: Vec<(ProducerId, Offset)>,
}

/// The entries to add to one list, or to remove from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListEdit {
    pub config: &'static str,
    pub entries: Vec<String>,
}

/// Returns the entries of a partition, each with its text.
fn entries(list: Option<&str>, partition: i32) -> impl Iterator<Item = (&str, &str)> {
    list.unwrap_or_default().split(',').map(str::trim).filter_map(move |entry| {
        let (index, text) = entry.split_once(':')?;
        (index.parse() == Ok(partition)).then_some((entry, text))
    })
}

impl Evidence {
    /// Reads a partition's evidence. `get` returns the topic's own configs.
    pub fn read<'a>(get: impl Fn(&str) -> Option<&'a str>, partition: i32) -> Self {
        let texts = |config| entries(get(config), partition).map(|(_, text)| text);
        let transaction = |text: &str| {
            let (id, offset) = text.split_once(':')?;
            Some((ProducerId(id.parse().ok()?), Offset(offset.parse().ok()?)))
        };
        Self {
            failure: texts(FAILED).map(Failure::decode).min_by_key(|it| !it.is_divergence()),
            skipped_offsets: texts(SKIPPED).filter_map(|text| text.parse().ok()).max().unwrap_or(0),
            aborted: texts(ABORTED).filter_map(transaction).collect(),
        }
    }

    /// Returns what to append to the lists, and what to subtract afterwards, so that they hold this evidence.
    pub fn edits<'a>(&self, get: impl Fn(&str) -> Option<&'a str>, partition: i32) -> [Vec<ListEdit>; 2] {
        let skipped = (self.skipped_offsets > 0).then(|| self.skipped_offsets.to_string());
        let lists = [
            (FAILED, Vec::from_iter(self.failure.as_ref().and_then(Failure::encode))),
            (SKIPPED, Vec::from_iter(skipped)),
            (ABORTED, self.aborted.iter().map(|(id, offset)| format!("{id}:{offset}")).collect()),
        ];
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for (config, texts) in lists {
            let stored: Vec<_> = entries(get(config), partition).collect();
            let new = texts.iter().filter(|text| !stored.iter().any(|(_, known)| known == text));
            added.push(ListEdit { config, entries: new.map(|text| format!("{partition}:{text}")).collect() });
            let old = stored.iter().filter(|(_, known)| !texts.iter().any(|text| text == known));
            removed.push(ListEdit { config, entries: old.map(|(entry, _)| (*entry).to_owned()).collect() });
        }
        [added, removed].map(|edits| edits.into_iter().filter(|it| !it.entries.is_empty()).collect())
    }
}

#[cfg(test)]
mod tests {
    use ottla_model::Uuid;

    use super::*;

    #[test]
    fn stored_evidence_is_read_back_and_needs_no_further_edit() {
        for failure in [
            Failure::Diverged(Offset(2)),
            Failure::Shorter { source_end: Offset(1), end: Offset(4) },
            Failure::Stale(9),
            Failure::Shrunk(1),
            Failure::Recreated { expected: Uuid::from_u128(7), found: Uuid::from_u128(8) },
        ] {
            let aborted = vec![(ProducerId(5), Offset(6)), (ProducerId(7), Offset(8))];
            let evidence = Evidence { failure: Some(failure), skipped_offsets: 30, aborted };
            let [added, _] = evidence.edits(|_| None, 1);
            let lists: Vec<_> = added.iter().map(|it| (it.config, it.entries.join(",") + ",11:3")).collect();
            let get = |name: &str| Some(&*lists.iter().find(|it| it.0 == name)?.1);
            assert_eq!(Evidence::read(get, 1), evidence);
            assert_eq!(evidence.edits(get, 1), [[], []]);
            assert_eq!(Evidence::read(get, 0), Evidence::default());
        }
    }

    #[test]
    fn unreadable_failure_is_a_divergence_and_is_removed_once_it_is_refuted() {
        let get = |name: &str| (name == FAILED).then_some("0:stale:5,0:future:1,1:stale:5");
        assert_eq!(Evidence::read(get, 0).failure, Some(Failure::Diverged(Offset::NONE)));
        let [added, removed] = Evidence::default().edits(get, 0);
        assert_eq!((added.len(), removed[0].entries.join(",")), (0, "0:stale:5,0:future:1".to_owned()));
    }
}
