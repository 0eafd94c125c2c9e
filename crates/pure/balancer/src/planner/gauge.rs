//! Fair shares and their bounds for goals 4 to 7, and the order in which brokers are paired to reach them.

use std::collections::BTreeMap;

use ottla_model::Uuid;

use super::model::Model;
use crate::history::Cause;

/// A broker with fewer bytes in per second is idle.
const IDLE_BYTES_PER_SECOND: f64 = (1 << 20) as f64;
/// Absorbs the rounding errors of shares.
const EPSILON: f64 = 1e-6;

/// A load that should be even.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    Leaders,
    LeaderBytesIn,
    Topic(usize),
    Replicas,
    Disk,
    BytesIn,
}

impl Metric {
    pub fn of(self, model: &Model<'_>, node: usize) -> f64 {
        let load = &model.nodes[node].load;
        match self {
            Self::Leaders => load.leaders as f64,
            Self::LeaderBytesIn => model.nodes[node].leader_bytes_in as f64,
            Self::Topic(topic) => model.topic_count(topic, node).into(),
            Self::Replicas => load.replicas as f64,
            Self::Disk => load.bytes as f64,
            Self::BytesIn => load.bytes_in_per_second as f64,
        }
    }

    /// Returns what a new replica or leader of a partition adds.
    pub fn weight(self, model: &Model<'_>, part: usize) -> f64 {
        match self {
            Self::Leaders | Self::Topic(_) | Self::Replicas => 1.0,
            Self::Disk => model.parts[part].bytes as f64,
            Self::LeaderBytesIn | Self::BytesIn => model.parts[part].bytes_in as f64,
        }
    }

    pub fn cause(self) -> Cause {
        match self {
            Self::Leaders => Cause::LeaderCount,
            Self::LeaderBytesIn => Cause::LeaderBytes,
            Self::Topic(_) => Cause::TopicCount,
            Self::Replicas => Cause::ReplicaCount,
            Self::Disk => Cause::DiskUse,
            Self::BytesIn => Cause::BytesIn,
        }
    }

    fn key(self, model: &Model<'_>) -> (Cause, Uuid) {
        (self.cause(), if let Self::Topic(topic) = self { model.topics[topic].0 } else { Uuid::ZERO })
    }

    /// Returns whether this plan or the one before has begun to even out the metric.
    pub fn has_started(self, model: &Model<'_>) -> bool {
        let key = self.key(model);
        model.started.contains(&key) || model.history.pursuit.started.contains(&key)
    }
}

/// The loads from `low` to `high`, inclusive.
#[derive(Clone, Copy, Debug, Default)]
struct Band {
    low: f64,
    high: f64,
}

impl Band {
    fn around(share: f64, tolerance: f64, metric: Metric) -> Self {
        let (low, high) = (share * (1.0 - tolerance), share * (1.0 + tolerance));
        match metric {
            // A difference of one is even.
            Metric::Leaders | Metric::Topic(_) | Metric::Replicas => Self {
                low: (low - EPSILON).ceil().min((share + EPSILON).floor()),
                high: (high + EPSILON).floor().max((share - EPSILON).ceil()),
            },
            Metric::Disk => Self { low: low.floor(), high: high.ceil() },
            Metric::LeaderBytesIn | Metric::BytesIn => Self {
                low: if share < IDLE_BYTES_PER_SECOND { 0.0 } else { low.floor() },
                high: high.ceil().max(IDLE_BYTES_PER_SECOND),
            },
        }
    }

    /// Returns how far a load is outside.
    fn excess(self, load: f64) -> f64 {
        (load - self.high).max(self.low - load).max(0.0)
    }
}

/// Each broker's fair share of a metric. It does not change while replicas move between receiving brokers.
#[derive(Clone, Debug)]
pub struct Gauge {
    shares: Vec<f64>,
    /// Within half of the tolerance. A goal stops here, and a later goal may not leave it.
    inner: Vec<Band>,
    /// Closer than the tolerance. A goal starts outside.
    outer: Vec<Band>,
}

/// The weight of the partitions by their number of replicas on receiving brokers.
type Shape = BTreeMap<usize, u64>;

impl Gauge {
    pub fn new(model: &Model<'_>, metric: Metric) -> Self {
        let total = model.receivers().map(|node| metric.of(model, node)).sum();
        let shares = match metric {
            Metric::Leaders | Metric::LeaderBytesIn => {
                // A broker leads only partitions that it has.
                let held = if metric == Metric::Leaders { Metric::Replicas } else { Metric::BytesIn };
                let vessel = |node: usize| Vessel {
                    width: f64::from(u8::from(model.nodes[node].receives)),
                    least: 0.0,
                    most: held.of(model, node),
                };
                fill(&(0..model.nodes.len()).map(vessel).collect::<Vec<_>>(), total)
            }
            _ => shares_by_rack(model, metric, &shape(model, metric), total),
        };
        let bands =
            |tolerance: f64| shares.iter().map(|share| Band::around(*share, tolerance, metric)).collect();
        let just_inside = (model.tolerance() - 1e-4).max(0.0);
        Self { inner: bands(model.tolerance() / 2.0), outer: bands(just_inside), shares }
    }

    pub fn share(&self, node: usize) -> f64 {
        self.shares[node]
    }

    /// Returns by how much a change of a broker's load brings it closer to its bounds.
    pub fn gain(&self, model: &Model<'_>, metric: Metric, node: usize, change: f64) -> f64 {
        let load = metric.of(model, node);
        self.inner[node].excess(load) - self.inner[node].excess(load + change)
    }

    /// Returns whether moving `amount` takes neither broker out of its bounds, or further out.
    pub fn allows(&self, model: &Model<'_>, metric: Metric, (from, to): (usize, usize), amount: f64) -> bool {
        self.gain(model, metric, from, -amount) >= 0.0 && self.gain(model, metric, to, amount) >= 0.0
    }

    /// Returns the brokers that are the tolerance or more from their share.
    pub fn violators(&self, model: &Model<'_>, metric: Metric) -> impl Iterator<Item = usize> {
        model.receivers().filter(move |node| self.outer[*node].excess(metric.of(model, *node)) > 0.0)
    }

    /// Returns whether the goal has work: it starts at the tolerance, and continues to half of it.
    pub fn is_due(&self, model: &Model<'_>, metric: Metric) -> bool {
        model.receivers().any(|node| self.inner[node].excess(metric.of(model, node)) > 0.0)
            && (self.violators(model, metric).next().is_some()
                || metric.has_started(model)
                || model.violated.contains(&metric.cause()))
    }

    /// Pairs the broker that is furthest out of its bounds with the one that is furthest on the other side, and lets
    /// `step` move load from the first argument to the second. A pair for which it returns `false` is not tried again.
    /// Among equals, the broker with the higher `later` load gives and that with the lower one receives.
    pub fn sweep(
        &self,
        model: &mut Model<'_>,
        metric: Metric,
        reach: Reach,
        later: impl Fn(&Model<'_>, usize) -> f64,
        mut step: impl FnMut(&mut Model<'_>, usize, usize) -> bool,
    ) -> bool {
        let (members, steps): (Vec<usize>, _) = (model.receivers().collect(), model.steps);
        let mut failed: Vec<Vec<bool>> = vec![Vec::new(); model.nodes.len()];
        let mut failures = vec![0; model.nodes.len()];
        loop {
            let load = |node: usize| metric.of(model, node);
            let side = |node: usize| if load(node) > self.shares[node] { 1.0 } else { -1.0 };
            let later = |node: usize, sign: f64| later(model, node) * sign;
            let open = members.iter().copied().filter(|node| failures[*node] < reach.partners_max);
            let excesses = open.map(|node| (node, self.inner[node].excess(load(node))));
            let Some(worst) = highest(excesses.filter(|it| it.1 > 0.0), |node| later(node, side(node)))
            else {
                break;
            };
            let sign = side(worst);
            let partners = members.iter().copied().filter(|node| {
                let band = self.inner[*node];
                (if sign > 0.0 { load(*node) < band.high } else { load(*node) > band.low })
                    && failed[worst].get(*node) != Some(&true)
                    && (reach.crosses_racks || model.nodes[*node].rack == model.nodes[worst].rack)
            });
            let distances = partners.map(|node| (node, (self.shares[node] - load(node)) * sign));
            let Some(partner) = highest(distances, |node| later(node, -sign)) else {
                failures[worst] = usize::MAX;
                continue;
            };
            let (from, to) = if sign > 0.0 { (worst, partner) } else { (partner, worst) };
            if !step(model, from, to) {
                failed[worst].resize(model.nodes.len(), false);
                failed[worst][partner] = true;
                failures[worst] += 1;
            }
        }
        if model.steps > steps {
            Self::mark_started(model, metric);
        }
        model.steps > steps
    }

    pub fn mark_started(model: &mut Model<'_>, metric: Metric) {
        model.started.insert(metric.key(model));
    }
}

/// Which pairs of brokers a sweep tries.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    /// The most pairs that may fail for one broker.
    pub partners_max: usize,
    pub crosses_racks: bool,
}

impl Reach {
    pub const ALL: Self = Self { partners_max: usize::MAX, crosses_racks: true };

    /// Returns the pairs of brokers between which replicas can move. If every partition has exactly one replica in
    /// each rack, a move to another rack would put two there, so only pairs within a rack are tried.
    pub fn of_replicas(model: &Model<'_>) -> Self {
        let racks = model.rack_count();
        let is_bound = |part: usize| {
            let slots = model.slots(part);
            slots.len() == racks
                && model.racks_of(part) == racks
                && slots.iter().all(|slot| model.nodes[slot.node].receives)
        };
        Self { crosses_racks: !(0..model.parts.len()).all(is_bound), ..Self::ALL }
    }
}

/// Records the goals that are violated before the first step. They continue to half of the tolerance even if the steps
/// of earlier goals bring them just within it.
pub fn note_violations(model: &mut Model<'_>) {
    for metric in [Metric::Leaders, Metric::LeaderBytesIn, Metric::Replicas, Metric::Disk, Metric::BytesIn] {
        if Gauge::new(model, metric).violators(model, metric).next().is_some() {
            model.violated.insert(metric.cause());
        }
    }
}

/// The gauges of all topics. Topics of the same shape share one.
#[derive(Debug)]
pub struct TopicGauges {
    gauges: Vec<Gauge>,
    by_topic: Vec<usize>,
}

impl TopicGauges {
    pub fn new(model: &Model<'_>) -> Self {
        let (mut gauges, mut by_shape) = (Vec::new(), BTreeMap::new());
        let gauge_of = |topic: usize| {
            *by_shape.entry(shape(model, Metric::Topic(topic))).or_insert_with(|| {
                gauges.push(Gauge::new(model, Metric::Topic(topic)));
                gauges.len() - 1
            })
        };
        let by_topic = (0..model.topics.len()).map(gauge_of).collect();
        Self { gauges, by_topic }
    }

    pub fn of(&self, topic: usize) -> &Gauge {
        &self.gauges[self.by_topic[topic]]
    }

    /// Returns whether moving a replica keeps its topic within bounds.
    pub fn allow(&self, model: &Model<'_>, part: usize, pair: (usize, usize)) -> bool {
        let topic = model.parts[part].topic;
        self.of(topic).allows(model, Metric::Topic(topic), pair, 1.0)
    }
}

/// Returns the first broker with the highest value and, among those, the highest `tie`.
fn highest(values: impl Iterator<Item = (usize, f64)>, tie: impl Fn(usize) -> f64) -> Option<usize> {
    let is_higher = |a: (usize, f64), b: (usize, f64)| a.1 > b.1 || (a.1 == b.1 && tie(a.0) > tie(b.0));
    values.reduce(|best, next| if is_higher(next, best) { next } else { best }).map(|best| best.0)
}

fn shape(model: &Model<'_>, metric: Metric) -> Shape {
    let parts =
        if let Metric::Topic(topic) = metric { model.topics[topic].2.clone() } else { 0..model.parts.len() };
    let mut shape = Shape::new();
    for part in parts {
        let replicas = model.slots(part).iter().filter(|slot| model.nodes[slot.node].receives).count();
        let weight = shape.entry(replicas).or_default();
        *weight = weight.saturating_add(metric.weight(model, part) as u64);
    }
    shape
}

/// Divides `total` among the racks as evenly as goal 3 allows, and then within each rack.
///
/// Each replication factor is divided on its own, so that the shares of the topics add up to those of the totals.
fn shares_by_rack(model: &Model<'_>, metric: Metric, shape: &Shape, total: f64) -> Vec<f64> {
    let by_capacity =
        metric == Metric::Disk && model.receivers().all(|it| model.nodes[it].capacity_bytes.is_some());
    let width = |node: usize| model.nodes[node].capacity_bytes.filter(|_| by_capacity).unwrap_or(1) as f64;
    let mut racks = BTreeMap::<usize, Vec<usize>>::new();
    model.receivers().for_each(|node| racks.entry(model.nodes[node].rack).or_default().push(node));
    // The replicas of a partition may differ in size.
    let weights: f64 = shape.iter().map(|(replicas, weight)| *replicas as f64 * *weight as f64).sum();
    let scale = total / weights.max(1.0);
    let mut shares = vec![0.0; model.nodes.len()];
    for (replicas, weight) in shape.iter().map(|(replicas, weight)| (*replicas, *weight as f64)) {
        let vessel = |nodes: &Vec<usize>| Vessel {
            width: nodes.iter().copied().map(width).sum(),
            least: if replicas >= racks.len() { weight } else { 0.0 },
            most: weight * nodes.len().min(1 + replicas.saturating_sub(racks.len())) as f64,
        };
        let vessels: Vec<Vessel> = racks.values().map(vessel).collect();
        let amounts = fill(&vessels, weight * replicas as f64);
        for ((nodes, vessel), amount) in racks.values().zip(&vessels).zip(amounts) {
            nodes.iter().for_each(|node| shares[*node] += scale * amount * width(*node) / vessel.width);
        }
    }
    shares
}

/// A rack or broker that takes an amount in proportion to its width, within limits.
struct Vessel {
    width: f64,
    least: f64,
    most: f64,
}

/// Returns the amounts at the one level at which the vessels hold `total`, or as close to it as their limits allow.
fn fill(vessels: &[Vessel], total: f64) -> Vec<f64> {
    let amount = |vessel: &Vessel, level: f64| (level * vessel.width).min(vessel.most).max(vessel.least);
    let narrowest = vessels.iter().map(|it| it.width).filter(|width| *width > 0.0).fold(f64::MAX, f64::min);
    let (mut low, mut high) = (0.0, total / narrowest);
    for _ in 0..64 {
        let level = f64::midpoint(low, high);
        if vessels.iter().map(|vessel| amount(vessel, level)).sum::<f64>() < total {
            low = level;
        } else {
            high = level;
        }
    }
    vessels.iter().map(|vessel| amount(vessel, high)).collect()
}
