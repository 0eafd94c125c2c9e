//! Goal 5: replica counts are even, for each topic and then in total.

use std::ops::Range;

use super::gauge::{Gauge, Metric, Reach, TopicGauges};
use super::model::{Mobility, Model, Slot};
use super::shelves::{Depth, Shelf, Shelves};

/// The metrics of goals 6 and 7, and how much each counts in the choice of a partition.
const LATER: [(Metric, f64); 2] = [(Metric::Disk, 1.0), (Metric::BytesIn, 0.1)];

pub fn even_out(model: &mut Model<'_>) {
    let (topics, total) = (TopicGauges::new(model), Gauge::new(model, Metric::Replicas));
    let mut due: Vec<usize> = (0..model.topics.len())
        .filter(|topic| topics.of(*topic).is_due(model, Metric::Topic(*topic)))
        .collect();
    if due.is_empty() && !total.is_due(model, Metric::Replicas) {
        return;
    }
    let (reach, gauges) = (Reach::of_replicas(model), LATER.map(|(metric, _)| Gauge::new(model, metric)));
    let overall = mean_weights(model, 0..model.parts.len());
    // Among brokers with equal counts, disk use decides for large partitions and the total count for small ones.
    let later = |bytes: f64| {
        let (total, disk) = (&total, &gauges[0]);
        move |model: &Model<'_>, node: usize| {
            let surplus = |gauge: &Gauge, metric: Metric| metric.of(model, node) - gauge.share(node);
            surplus(total, Metric::Replicas)
                + surplus(disk, Metric::Disk) * bytes / overall[0].max(1.0).powi(2)
        }
    };
    if !due.is_empty() {
        let (mut shelves, mut course) = (Shelves::by_topic(model), Course::new(model, &gauges));
        let means: Vec<[f64; 2]> =
            model.topics.iter().map(|topic| mean_weights(model, topic.2.clone())).collect();
        for (topic, mean) in means.iter().enumerate() {
            course.expect(model, topics.of(topic), Metric::Topic(topic), *mean);
        }
        // The largest partitions first, so that the sources take turns in giving them.
        due.sort_by(|a, b| means[*b][0].total_cmp(&means[*a][0]));
        for topic in due {
            let (metric, mean) = (Metric::Topic(topic), means[topic]);
            topics.of(topic).sweep(model, metric, reach, later(mean[0]), |model, from, to| {
                let best =
                    course.best(model, shelves.of_topic(model, topic, from), (from, to), mean, |_| true);
                best.map(|best| course.take(model, &mut shelves, metric, from, best, mean)).is_some()
            });
        }
    }
    if total.is_due(model, Metric::Replicas) {
        let (mut shelves, mut course) =
            (Shelves::by_weight(model, Metric::Disk), Course::new(model, &gauges));
        let mean = overall;
        course.expect(model, &total, Metric::Replicas, mean);
        total.sweep(model, Metric::Replicas, reach, later(mean[0]), |model, from, to| {
            let keeps_topic = |part| topics.allow(model, part, (from, to));
            let best = course.best(model, shelves.on(from), (from, to), mean, keeps_topic);
            best.map(|best| course.take(model, &mut shelves, Metric::Replicas, from, best, mean)).is_some()
        });
    }
}

fn mean_weights(model: &Model<'_>, parts: Range<usize>) -> [f64; 2] {
    LATER.map(|(metric, _)| {
        parts.clone().map(|part| metric.weight(model, part)).sum::<f64>() / parts.len().max(1) as f64
    })
}

/// How far each broker would be from its shares of goals 6 and 7 if the remaining steps moved average partitions.
///
/// Choosing by that keeps those goals on course. Choosing by the present loads would move the largest partitions first,
/// and overshoot with the rest.
struct Course {
    surplus: Vec<[f64; 2]>,
    /// Makes the two metrics comparable.
    scale: [f64; 2],
}

impl Course {
    fn new(model: &Model<'_>, gauges: &[Gauge; 2]) -> Self {
        let surplus = |node| [0, 1].map(|at| LATER[at].0.of(model, node) - gauges[at].share(node));
        let total = |at: usize| model.receivers().map(|node| gauges[at].share(node)).sum::<f64>().max(1.0);
        Self {
            surplus: (0..model.nodes.len()).map(surplus).collect(),
            scale: [0, 1].map(|at| LATER[at].1 / total(at).powi(2)),
        }
    }

    /// Accounts for the steps that will even out a count.
    fn expect(&mut self, model: &Model<'_>, gauge: &Gauge, metric: Metric, mean: [f64; 2]) {
        for node in model.receivers() {
            let leaving = metric.of(model, node) - gauge.share(node);
            (0..2).for_each(|at| self.surplus[node][at] -= leaving * mean[at]);
        }
    }

    /// Returns the partition that adds the fewest copies, then is best for the later goals, and then is smallest.
    fn best(
        &self,
        model: &Model<'_>,
        shelf: Shelf<'_>,
        (from, to): (usize, usize),
        mean: [f64; 2],
        accepts: impl Fn(usize) -> bool,
    ) -> Option<(usize, Slot)> {
        let mut best = None;
        shelf.sample(Depth::Whole, |part| {
            let arrival = model.optional_arrival(part, from, to, Mobility::Resting);
            let Some(slot) = arrival.filter(|_| accepts(part)) else { return false };
            // The change in the sum of the squares of both brokers' surpluses.
            let harm = |at: usize| {
                let extra = LATER[at].0.weight(model, part) - mean[at];
                extra * (extra - self.surplus[from][at] + self.surplus[to][at]) * self.scale[at]
            };
            let rank = (model.added_copies(part, from, to), harm(0) + harm(1), model.parts[part].bytes);
            if best.is_none_or(|(other, _)| rank < other) {
                best = Some((rank, (part, slot)));
            }
            true
        });
        best.map(|(_, step)| step)
    }

    fn take(
        &mut self,
        model: &mut Model<'_>,
        shelves: &mut Shelves,
        metric: Metric,
        from: usize,
        (part, to): (usize, Slot),
        mean: [f64; 2],
    ) {
        for (at, (later, _)) in LATER.iter().enumerate() {
            let extra = later.weight(model, part) - mean[at];
            self.surplus[from][at] -= extra;
            self.surplus[to.node][at] += extra;
        }
        model.shift(part, from, to, metric.cause());
        shelves.shift(part, from, to.node);
    }
}
