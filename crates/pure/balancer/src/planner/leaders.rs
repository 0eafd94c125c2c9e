//! Goal 4: preferred leaders are even, by count and then by bytes in. A step only reorders replicas.

use std::collections::VecDeque;

use super::gauge::{Gauge, Metric, Reach};
use super::model::{Mobility, Model};
use super::shelves::{Depth, Shelves};
use super::weights::{PARTNERS_MAX, YIELD_TO_CONTINUE, YIELD_TO_START};

pub fn even_out(model: &mut Model<'_>) {
    let (counts, rates) = (Gauge::new(model, Metric::Leaders), Gauge::new(model, Metric::LeaderBytesIn));
    if !counts.is_due(model, Metric::Leaders) && !rates.is_due(model, Metric::LeaderBytesIn) {
        return;
    }
    let mut search =
        Search { counts: &counts, rates: &rates, led: Shelves::by_weight(model, Metric::LeaderBytesIn) };
    let later = |model: &Model<'_>, node: usize| Metric::LeaderBytesIn.of(model, node);
    loop {
        let steps = model.steps;
        if counts.is_due(model, Metric::Leaders) {
            counts.sweep(model, Metric::Leaders, Reach::ALL, later, |model, from, to| {
                search.hand_over(model, from, to)
            });
            while search.hand_along_a_chain(model) {
                Gauge::mark_started(model, Metric::Leaders);
            }
        }
        if rates.is_due(model, Metric::LeaderBytesIn) {
            let least =
                if Metric::LeaderBytesIn.has_started(model) { YIELD_TO_CONTINUE } else { YIELD_TO_START };
            let reach = Reach { partners_max: PARTNERS_MAX, ..Reach::ALL };
            rates.sweep(model, Metric::LeaderBytesIn, reach, later, |model, from, to| {
                search.trade(model, from, to, least)
            });
        }
        if model.steps == steps {
            return;
        }
    }
}

fn may_lead(model: &Model<'_>, part: usize, node: usize) -> bool {
    model.slot_on(part, node).is_some()
        && model.parts[part].mobility >= Mobility::Resting
        && model.nodes[node].receives
        && (model.nodes[node].is_target || model.origin(part)[0].node == node)
        && !model.is_barred_without(part, node)
}

struct Search<'a> {
    counts: &'a Gauge,
    rates: &'a Gauge,
    /// The partitions by their preferred leader.
    led: Shelves,
}

impl Search<'_> {
    fn lead(&mut self, model: &mut Model<'_>, part: usize, to: usize, metric: Metric) {
        self.led.shift(part, model.slots(part)[0].node, to);
        model.lead(part, to, metric.cause());
    }

    fn rate_gain(&self, model: &Model<'_>, from: usize, to: usize, moved: f64) -> f64 {
        let gain = |node, change| self.rates.gain(model, Metric::LeaderBytesIn, node, change);
        gain(from, -moved) + gain(to, moved)
    }

    /// Passes one leadership on. A partition that the plan changes anyway goes first, because it needs no further move.
    fn hand_over(&mut self, model: &mut Model<'_>, from: usize, to: usize) -> bool {
        let mut best = None;
        self.led.on(from).sample(Depth::Whole, |part| {
            if !may_lead(model, part, to) {
                return false;
            }
            let gain = self.rate_gain(model, from, to, Metric::LeaderBytesIn.weight(model, part));
            let rank = (model.slots(part) == model.origin(part), -gain, model.parts[part].bytes);
            if best.is_none_or(|(other, _)| rank < other) {
                best = Some((rank, part));
            }
            true
        });
        best.map(|(_, part)| self.lead(model, part, to, Metric::Leaders)).is_some()
    }

    /// Passes leaderships along the shortest chain between two brokers that share no suitable partition.
    fn hand_along_a_chain(&mut self, model: &mut Model<'_>) -> bool {
        let gain = |model: &Model<'_>, node: usize, change: f64| {
            self.counts.gain(model, Metric::Leaders, node, change)
        };
        // From a broker with too many to one with room, or from one with a spare to one with too few.
        for (giving, taking) in [(1.0, 0.0), (0.0, 1.0)] {
            let gives = |model: &Model<'_>, node: usize| gain(model, node, -1.0) >= giving;
            let takes = |model: &Model<'_>, node: usize| gain(model, node, 1.0) >= taking;
            let Some(chain) = self.chain(model, gives, takes) else { continue };
            let (first, last) = (chain[0], chain[chain.len() - 1]);
            let is_open = |search: &Self, model: &Model<'_>| {
                let has_link =
                    |link: &[usize]| search.led.on(link[0]).parts().any(|it| may_lead(model, it, link[1]));
                gives(model, first) && takes(model, last) && chain.windows(2).all(has_link)
            };
            let steps = model.steps;
            while is_open(self, model) {
                chain.windows(2).rev().for_each(|link| _ = self.hand_over(model, link[0], link[1]));
            }
            return model.steps > steps;
        }
        false
    }

    fn chain(
        &self,
        model: &Model<'_>,
        gives: impl Fn(&Model<'_>, usize) -> bool,
        takes: impl Fn(&Model<'_>, usize) -> bool,
    ) -> Option<Vec<usize>> {
        let mut queue: VecDeque<usize> = model.receivers().filter(|node| gives(model, *node)).collect();
        let mut previous = vec![None; model.nodes.len()];
        queue.iter().for_each(|node| previous[*node] = Some(*node));
        model.receivers().find(|node| takes(model, *node))?;
        while let Some(node) = queue.pop_front() {
            for part in self.led.on(node).parts() {
                for next in model.slots(part).iter().map(|slot| slot.node) {
                    if previous[next].is_some() || !may_lead(model, part, next) {
                        continue;
                    }
                    previous[next] = Some(node);
                    queue.push_back(next);
                    if takes(model, next) {
                        let back =
                            std::iter::successors(Some(next), |at| previous[*at].filter(|it| it != at));
                        let mut chain: Vec<usize> = back.collect();
                        chain.reverse();
                        return Some(chain);
                    }
                }
            }
        }
        None
    }

    /// Passes one leadership on, or exchanges two, to move bytes in from one broker to the other.
    fn trade(&mut self, model: &mut Model<'_>, from: usize, to: usize, least: f64) -> bool {
        let weight = |part: usize| Metric::LeaderBytesIn.weight(model, part);
        let offers = |from: usize, to: usize, wanted: f64| {
            let mut offers = Vec::new();
            let mut take = |part| may_lead(model, part, to).then(|| offers.push(part)).is_some();
            self.led.on(from).sample(Depth::Whole, &mut take);
            self.led.on(from).sample_near(|part| weight(part) < wanted, &mut take);
            offers
        };
        let surplus = |node: usize| Metric::LeaderBytesIn.of(model, node) - self.rates.share(node);
        let alone = self.counts.allows(model, Metric::Leaders, (from, to), 1.0).then_some(None);
        let backs: Vec<_> = alone.into_iter().chain(offers(to, from, 0.0).into_iter().map(Some)).collect();
        let mut best = None;
        for out in offers(from, to, (surplus(from) - surplus(to)) / 2.0) {
            for back in &backs {
                let returned = back.map_or(0.0, weight);
                let gain = self.rate_gain(model, from, to, weight(out) - returned);
                if gain >= (least * (weight(out) + returned)).max(1.0)
                    && best.is_none_or(|(most, _)| gain > most)
                {
                    best = Some((gain, (out, *back)));
                }
            }
        }
        let Some((_, (out, back))) = best else { return false };
        self.lead(model, out, to, Metric::LeaderBytesIn);
        if let Some(back) = back {
            self.lead(model, back, from, Metric::LeaderBytesIn);
        }
        true
    }
}
