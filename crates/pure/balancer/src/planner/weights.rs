//! Goals 6 and 7: disk use and bytes in are even. A step moves one replica, or exchanges two.

use super::gauge::{Gauge, Metric, Reach, TopicGauges};
use super::model::{Mobility, Model, Slot};
use super::shelves::{Depth, Shelves};

/// The least gain for the weight that a step moves, in the order in which steps are sought: first revisions of the
/// plan, which copy nothing more, and then steps in which every byte helps.
const YIELDS: [f64; 3] = [4.0, 0.9, YIELD_TO_START];
/// A goal starts only for a step with this yield. Noise in the sizes of two equal partitions yields less.
pub const YIELD_TO_START: f64 = 0.12;
/// A goal that has started continues down to this yield.
pub const YIELD_TO_CONTINUE: f64 = 0.03;
/// The most brokers with which one broker fails to find a step before it is left as it is.
pub const PARTNERS_MAX: usize = 16;

/// The most planned moves that the search for a relay looks at.
const RELAYS_MAX: usize = 24;
/// The most searches for a step in one plan. Goals 6 and 7 can conflict in a large cluster with unequal disks, and then
/// advance by many small exchanges. The next plan continues them.
const SEARCHES_MAX: usize = 30_000;

pub fn even_out(model: &mut Model<'_>, metric: Metric) {
    let gauge = Gauge::new(model, metric);
    if !gauge.is_due(model, metric) {
        return;
    }
    let mut search = Search {
        metric,
        gauge: &gauge,
        topics: TopicGauges::new(model),
        total: Gauge::new(model, Metric::Replicas),
        other: Gauge::new(model, if metric == Metric::Disk { Metric::BytesIn } else { Metric::Disk }),
        by_weight: Shelves::by_weight(model, metric),
        by_topic: Shelves::by_topic(model),
        departed: vec![Vec::new(); model.nodes.len()],
    };
    for part in (0..model.parts.len()).filter(|part| model.parts[*part].cause.is_some()) {
        let left = model.origin(part).iter().filter(|slot| model.slot_on(part, slot.node).is_none());
        left.for_each(|slot| search.departed[slot.node].push(part));
    }
    let reach = Reach { partners_max: PARTNERS_MAX, ..Reach::of_replicas(model) };
    let mut sweep = |model: &mut Model<'_>, least: f64| {
        gauge.sweep(model, metric, reach, |_, _| 0.0, |model, from, to| search.step(model, from, to, least))
    };
    for least in YIELDS {
        while sweep(model, least) {}
    }
    while metric.has_started(model) && sweep(model, YIELD_TO_CONTINUE) {}
}

/// A replica that could go to the other broker of a pair.
#[derive(Clone, Copy, Debug)]
struct Offer {
    part: usize,
    arrival: Slot,
    /// The bytes that its broker loses.
    bytes: f64,
    /// The weight that its broker loses, and that the other gains.
    weights: (f64, f64),
    /// The weight that the plan copies more.
    cost: f64,
    /// Whether its topic stays within bounds without a replica in return.
    keeps_topic: bool,
}

/// The best step so far, with what it is ranked by.
type Best = Option<((f64, f64, f64, f64), Offer, Option<Offer>)>;

struct Search<'a> {
    metric: Metric,
    gauge: &'a Gauge,
    topics: TopicGauges,
    total: Gauge,
    /// The gauge of the other of the two goals.
    other: Gauge,
    by_weight: Shelves,
    by_topic: Shelves,
    /// The partitions that the plan has taken from each broker. Some may have returned.
    departed: Vec<Vec<usize>>,
}

impl Search<'_> {
    /// Takes the best step that moves weight from one broker to the other and yields at least `least`.
    fn step(&mut self, model: &mut Model<'_>, from: usize, to: usize, least: f64) -> bool {
        if model.searches == SEARCHES_MAX {
            return false;
        }
        model.searches += 1;
        let direct = self.best(model, (from, to), least).map(|(_, out, back)| (out, back));
        let Some((out, back)) = direct.or_else(|| self.best_relay(model, (from, to), least)) else {
            return false;
        };
        // The replica in return comes from the broker that receives the first.
        for (offer, source) in [(Some(out), from), (back, out.arrival.node)] {
            if let Some(Offer { part, arrival, .. }) = offer {
                if model.origin_on(part, source).is_some() {
                    self.departed[source].push(part);
                }
                model.shift(part, source, arrival, self.metric.cause());
                self.by_weight.shift(part, source, arrival.node);
                self.by_topic.shift(part, source, arrival.node);
            }
        }
        true
    }

    /// Revises a planned move from `to` to a third broker: that broker gets a replica from `from` instead. This
    /// corrects the disk use of both without another copy.
    fn best_relay(
        &self,
        model: &Model<'_>,
        (from, to): (usize, usize),
        least: f64,
    ) -> Option<(Offer, Option<Offer>)> {
        if self.metric != Metric::Disk || !self.total.allows(model, Metric::Replicas, (from, to), 1.0) {
            return None;
        }
        let (departed, mut best) = (&self.departed[to], None);
        for planned in departed.iter().copied().step_by(1 + departed.len() / RELAYS_MAX) {
            let is_third = |node: &usize| *node != from && model.origin_on(planned, *node).is_none();
            let Some(third) = model.slots(planned).iter().map(|slot| slot.node).find(is_third) else {
                continue;
            };
            let Some(back) = self.offer(model, planned, (third, to)) else { continue };
            let topic = model.parts[planned].topic;
            let mut consider = |part: usize| {
                let Some(out) = self.offer(model, part, (from, third)) else { return false };
                let keeps_topics = match model.parts[part].topic == topic {
                    true => self.topics.allow(model, part, (from, to)),
                    false => out.keeps_topic && back.keeps_topic,
                };
                let changes =
                    [(from, -out.weights.0), (third, out.weights.1 - back.weights.0), (to, back.weights.1)];
                let gain: f64 =
                    changes.iter().map(|it| self.gauge.gain(model, self.metric, it.0, it.1)).sum();
                if keeps_topics
                    && cost_of(&out, Some(&back), gain, least).is_some()
                    && best.is_none_or(|(most, _)| gain > most)
                {
                    best = Some((gain, (out, Some(back))));
                }
                keeps_topics
            };
            self.by_topic.of_topic(model, topic, from).sample(Depth::Shallow, &mut consider);
            self.by_weight
                .on(from)
                .sample_near(|part| self.metric.weight(model, part) < back.weights.1, &mut consider);
        }
        best.map(|(_, step)| step)
    }

    fn best(&self, model: &Model<'_>, (from, to): (usize, usize), least: f64) -> Best {
        let surplus = |node: usize| self.metric.of(model, node) - self.gauge.share(node);
        let wanted = (surplus(from) - surplus(to)) / 2.0;
        let outs = self.offers(model, (from, to), wanted);
        let mut best = None;
        if self.total.allows(model, Metric::Replicas, (from, to), 1.0) {
            for out in outs.iter().filter(|out| out.keeps_topic) {
                self.consider(model, (from, to), (*out, None), least, &mut best);
            }
        }
        // No exchange is better than a single move in which every byte helps.
        if outs.is_empty() || best.is_some_and(|(rank, ..)| rank.0 >= 1.0) {
            return best;
        }
        let backs = self.offers(model, (to, from), 0.0);
        for out in &outs {
            let topic = model.parts[out.part].topic;
            if out.keeps_topic {
                for back in backs.iter().filter(|it| it.keeps_topic && model.parts[it.part].topic != topic) {
                    self.consider(model, (from, to), (*out, Some(*back)), least, &mut best);
                }
            }
            self.by_topic.of_topic(model, topic, to).sample(Depth::Shallow, |part| {
                let is_lighter = self.metric.weight(model, part) < out.weights.0;
                let back = is_lighter.then(|| self.offer(model, part, (to, from))).flatten();
                back.map(|_| self.consider(model, (from, to), (*out, back), least, &mut best)).is_some()
            });
        }
        best
    }

    fn offers(&self, model: &Model<'_>, pair: (usize, usize), wanted: f64) -> Vec<Offer> {
        let (shelf, mut offers) = (self.by_weight.on(pair.0), Vec::new());
        let mut take = |part| self.offer(model, part, pair).map(|offer| offers.push(offer)).is_some();
        shelf.sample(Depth::Shallow, &mut take);
        shelf.sample_near(|part| self.metric.weight(model, part) < wanted, &mut take);
        offers
    }

    fn offer(&self, model: &Model<'_>, part: usize, (from, to): (usize, usize)) -> Option<Offer> {
        let arrival = model.optional_arrival(part, from, to, Mobility::Free)?;
        let (bytes, weight) = (model.slot_on(part, from)?.bytes as f64, self.metric.weight(model, part));
        Some(Offer {
            part,
            arrival,
            bytes,
            weights: if self.metric == Metric::Disk {
                (bytes, arrival.bytes as f64)
            } else {
                (weight, weight)
            },
            cost: weight * f64::from(model.added_copies(part, from, to)),
            keeps_topic: self.topics.allow(model, part, (from, to)),
        })
    }

    /// Ranks a step by its yield, its gain, its gain for goal 7 and its size, unless goal 6 vetoes it.
    fn consider(
        &self,
        model: &Model<'_>,
        (from, to): (usize, usize),
        (out, back): (Offer, Option<Offer>),
        least: f64,
        best: &mut Best,
    ) {
        let of_back = |value: fn(&Offer) -> f64| back.as_ref().map_or(0.0, value);
        let gain = self.gauge.gain(model, self.metric, from, of_back(|it| it.weights.1) - out.weights.0)
            + self.gauge.gain(model, self.metric, to, out.weights.1 - of_back(|it| it.weights.0));
        let Some(cost) = cost_of(&out, back.as_ref(), gain, least) else { return };
        let later_gain = if self.metric == Metric::Disk {
            let weight = |offer: Offer| Metric::BytesIn.weight(model, offer.part);
            let moved = weight(out) - back.map_or(0.0, weight);
            self.other.gain(model, Metric::BytesIn, from, -moved)
                + self.other.gain(model, Metric::BytesIn, to, moved)
        } else {
            let changes = [
                (from, of_back(|it| it.arrival.bytes as f64) - out.bytes),
                (to, out.arrival.bytes as f64 - of_back(|it| it.bytes)),
            ];
            if changes.iter().any(|(node, change)| self.other.gain(model, Metric::Disk, *node, *change) < 0.0)
            {
                return;
            }
            0.0
        };
        let grade = (gain / cost.max(1.0) * 4.0).round().min(16.0) / 4.0;
        let rank = (grade, gain, later_gain, -out.bytes - of_back(|it| it.bytes));
        if best.is_none_or(|(other, ..)| rank > other) {
            *best = Some((rank, out, back));
        }
    }
}

/// Returns the weight that a step adds to the plan, if its gain is at least `least` times that.
fn cost_of(out: &Offer, back: Option<&Offer>, gain: f64, least: f64) -> Option<f64> {
    let (back_cost, back_weight) = back.map_or((0.0, 0.0), |back| (back.cost, back.weights.1));
    // Even a revision has a cost, so that planning does not go on for the last byte.
    let cost = (out.cost + back_cost).max((out.weights.1 + back_weight) / 100.0);
    (gain >= (least * cost).max(1.0)).then_some(cost)
}
