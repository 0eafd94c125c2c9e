//! Merges state batches: ranges of offsets with one delivery state and one delivery count.

use std::collections::BTreeMap;

pub use ottla_protocol::api::write_share_group_state::StateBatch;

/// Converts a list of state batches to another message's struct with the same fields.
macro_rules! convert {
    ($batches:expr, $target:ident) => {
        $batches.iter().map(|batch| $target {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.delivery_state,
            delivery_count: batch.delivery_count,
        })
    };
}
pub(super) use convert;

/// Returns the sorted, disjoint and maximal batches that cover the offsets of `batches` from `start_offset` on.
///
/// Where batches overlap, the higher delivery count wins, and then the higher state. The result therefore does not
/// depend on the order in which writes arrive. Apache Kafka replays the log by the same rule.
pub(super) fn merge(batches: impl Iterator<Item = StateBatch>, start_offset: i64) -> Vec<StateBatch> {
    // Each batch adds its rank at its first offset and removes it after its last, which may be `i64::MAX`.
    let mut edges: Vec<(i128, (i16, i8), isize)> = Vec::new();
    for batch in batches {
        let (first, rank) =
            (batch.first_offset.max(start_offset), (batch.delivery_count, batch.delivery_state));
        if first <= batch.last_offset {
            edges.extend([(first.into(), rank, 1), (i128::from(batch.last_offset) + 1, rank, -1)]);
        }
    }
    edges.sort_by_key(|(offset, ..)| *offset);
    let (mut merged, mut covering) = (Vec::<StateBatch>::new(), BTreeMap::new());
    for (&(from, rank, change), &(until, ..)) in edges.iter().zip(edges.iter().skip(1)) {
        let count = covering.entry(rank).or_insert(0);
        *count += change;
        if *count == 0 {
            covering.remove(&rank);
        }
        let Some(&(delivery_count, delivery_state)) = covering.keys().next_back().filter(|_| from < until)
        else {
            continue;
        };
        let (first_offset, last_offset) = (from as i64, (until - 1) as i64);
        match merged.last_mut() {
            Some(last)
                if last.last_offset + 1 == first_offset
                    && (last.delivery_count, last.delivery_state) == (delivery_count, delivery_state) =>
            {
                last.last_offset = last_offset
            }
            _ => merged.push(StateBatch { first_offset, last_offset, delivery_state, delivery_count }),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use ottla_model::random::Random;

    use super::*;

    fn batch(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> StateBatch {
        StateBatch { first_offset, last_offset, delivery_state, delivery_count }
    }

    fn rank_at(batches: &[StateBatch], offset: i64) -> Option<(i16, i8)> {
        let covering = batches.iter().filter(|it| (it.first_offset..=it.last_offset).contains(&offset));
        covering.map(|it| (it.delivery_count, it.delivery_state)).max()
    }

    #[test]
    fn each_offset_gets_its_highest_delivery_count_and_then_its_highest_state() {
        let mut random = Random::new(1);
        let mut below = |bound: u64| random.below(bound) as i64;
        for _ in 0..2_000 {
            let (start_offset, count) = (below(12) - 1, below(7));
            let batches: Vec<_> = (0..count)
                .map(|_| batch(below(20), below(30), below(3) as i8 * 2, below(3) as i16))
                .collect();
            let merged = merge(batches.iter().cloned(), start_offset);
            for offset in 0..32 {
                let expected = rank_at(&batches, offset).filter(|_| offset >= start_offset);
                assert_eq!(rank_at(&merged, offset), expected, "offset {offset} of {batches:?}");
            }
            for pair in merged.windows(2) {
                assert!(pair[0].last_offset < pair[1].first_offset, "{merged:?}");
                assert_ne!(rank_at(&merged, pair[0].last_offset + 1), rank_at(&merged, pair[0].last_offset));
            }
        }
    }

    #[test]
    fn batch_may_end_at_the_largest_offset() {
        let batches = [batch(0, i64::MAX, 0, 1), batch(i64::MAX, i64::MAX, 2, 1)];
        let expected = [batch(5, i64::MAX - 1, 0, 1), batch(i64::MAX, i64::MAX, 2, 1)];
        assert_eq!(merge(batches.into_iter(), 5), expected);
    }
}
