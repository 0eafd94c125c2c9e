//! Each broker's partitions in a fixed order, from which a step draws a few candidates instead of scanning them all.

use ottla_model::random::mix;

use super::gauge::Metric;
use super::model::Model;

/// Every partition of a list up to this length is a candidate.
const COMPLETE_MAX: usize = 32;
/// A longer list is cut into this many ranges, and each offers one candidate.
const RANGES: usize = 8;

/// How far a search goes in each range of a long list.
#[derive(Clone, Copy, Debug)]
pub enum Depth {
    /// Until it finds a candidate, so it finds one if there is any.
    Whole,
    /// A few entries.
    Shallow,
}

impl Depth {
    const SHALLOW: usize = 12;
}

/// A sorted list of partitions for each broker.
#[derive(Debug)]
pub struct Shelves {
    /// The partition of each rank.
    order: Vec<u32>,
    /// The rank of each partition.
    ranks: Vec<u32>,
    /// The ranks on each broker, ascending.
    lists: Vec<Vec<u32>>,
}

impl Shelves {
    /// Lists the replicas by topic, and then by size.
    pub fn by_topic(model: &Model<'_>) -> Self {
        Self::new(model, (0..model.parts.len() as u32).collect(), usize::MAX)
    }

    /// Lists the replicas, or for a metric of leaders only those, by their weight.
    pub fn by_weight(model: &Model<'_>, metric: Metric) -> Self {
        let mut order: Vec<(u64, u32)> =
            (0..model.parts.len()).map(|part| (metric.weight(model, part) as u64, part as u32)).collect();
        order.sort_unstable();
        let replicas = if metric == Metric::LeaderBytesIn { 1 } else { usize::MAX };
        Self::new(model, order.into_iter().map(|it| it.1).collect(), replicas)
    }

    fn new(model: &Model<'_>, order: Vec<u32>, replicas: usize) -> Self {
        let (mut ranks, mut lists) = (vec![0; order.len()], vec![Vec::new(); model.nodes.len()]);
        for (rank, part) in (0..).zip(&order) {
            ranks[*part as usize] = rank;
            model.slots(*part as usize).iter().take(replicas).for_each(|slot| lists[slot.node].push(rank));
        }
        Self { order, ranks, lists }
    }

    pub fn shift(&mut self, part: usize, from: usize, to: usize) {
        let rank = self.ranks[part];
        if let Ok(at) = self.lists[from].binary_search(&rank) {
            self.lists[from].remove(at);
        }
        if let Err(at) = self.lists[to].binary_search(&rank) {
            self.lists[to].insert(at, rank);
        }
    }

    pub fn on(&self, node: usize) -> Shelf<'_> {
        Shelf { order: &self.order, ranks: &self.lists[node] }
    }

    /// Returns a broker's replicas of one topic. The shelves must be [by topic](Self::by_topic).
    pub fn of_topic(&self, model: &Model<'_>, topic: usize, node: usize) -> Shelf<'_> {
        let (list, parts) = (&self.lists[node], &model.topics[topic].2);
        let first = list.partition_point(|rank| (*rank as usize) < parts.start);
        Shelf { order: &self.order, ranks: &list[first..first + model.topic_count(topic, node) as usize] }
    }
}

/// A part of one broker's list.
#[derive(Clone, Copy, Debug)]
pub struct Shelf<'a> {
    order: &'a [u32],
    ranks: &'a [u32],
}

impl Shelf<'_> {
    pub fn parts(&self) -> impl DoubleEndedIterator<Item = usize> {
        self.ranks.iter().map(|rank| self.order[*rank as usize] as usize)
    }

    /// Offers partitions from all over the list to `take`, which returns whether one is a candidate.
    ///
    /// The search of a range starts at a place that depends on the list. A fixed start would have to pass more and more
    /// partitions that earlier steps left behind.
    pub fn sample(&self, depth: Depth, mut take: impl FnMut(usize) -> bool) {
        let (len, mut take) =
            (self.ranks.len(), |at: usize| take(self.order[self.ranks[at] as usize] as usize));
        if len <= COMPLETE_MAX {
            (0..len).for_each(|at| _ = take(at));
            return;
        }
        for range in 0..RANGES {
            let (start, end) = (len * range / RANGES, len * (range + 1) / RANGES);
            let first = start
                + (mix(u64::from(self.ranks[start]) << 32 | len as u64) % (end - start) as u64) as usize;
            let limit = if let Depth::Shallow = depth { Depth::SHALLOW } else { len };
            (first..end).chain(start..first).take(limit).any(&mut take);
        }
    }

    /// Offers the partitions on either side of the first for which `is_lighter` is false, and the lightest ones. A
    /// sample may miss the few very heavy partitions of a long list.
    pub fn sample_near(&self, is_lighter: impl Fn(usize) -> bool, mut take: impl FnMut(usize) -> bool) {
        let at = self.ranks.partition_point(|rank| is_lighter(self.order[*rank as usize] as usize));
        let (lighter, heavier) = self.ranks.split_at(at);
        Self { ranks: lighter, ..*self }.parts().rev().take(COMPLETE_MAX).any(&mut take);
        Self { ranks: heavier, ..*self }.parts().take(Depth::SHALLOW).any(&mut take);
        self.parts().take(Depth::SHALLOW).any(&mut take);
    }
}
