//! Where the replicas of new partitions go: striped over racks and brokers.
//!
//! Leaders rotate over the unfenced brokers of all racks; followers walk the racks from the same place, so that
//! replicas of one partition are in as many racks as possible and neighbours of a failed broker share its load.

use std::collections::BTreeMap;

use ottla_model::NodeId;

use crate::Random;
use crate::balancer_configs::BrokerList;
use crate::full_disks::FullDisks;
use crate::state::State;

/// A broker that may get replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsableBroker {
    pub id: NodeId,
    pub rack: Option<String>,
    pub fenced: bool,
}

/// Why there is no placement; the text is what Kafka's clients see. All are `INVALID_REPLICATION_FACTOR`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    #[error("Invalid replication factor {0}: the replication factor must be positive.")]
    NotPositive(i16),
    #[error(
        "The target replication factor of {wanted} cannot be reached because only {registered} broker(s) are registered or some brokers have all their log directories cordoned."
    )]
    TooFewBrokers { wanted: i16, registered: usize },
    #[error("All brokers are currently fenced, or have all their log directories cordoned.")]
    AllFenced,
}

/// Replica lists for `partitions` new partitions; the first of each is the preferred leader.
pub fn place(
    brokers: impl IntoIterator<Item = UsableBroker>,
    partitions: usize,
    replication_factor: i16,
    random: &mut Random,
) -> Result<Vec<Vec<NodeId>>, PlacementError> {
    let mut racks = Racks::new(brokers, random);
    if replication_factor <= 0 {
        return Err(PlacementError::NotPositive(replication_factor));
    }
    if racks.unfenced == 0 {
        return Err(PlacementError::AllFenced);
    }
    if replication_factor as usize > racks.brokers {
        return Err(PlacementError::TooFewBrokers { wanted: replication_factor, registered: racks.brokers });
    }
    Ok((0..partitions).map(|_| racks.place(replication_factor as usize, random)).collect())
}

/// Returns the brokers that can get replicas. One that has shut down is as good as any other that is fenced.
fn usable_brokers(state: State<'_>) -> Vec<UsableBroker> {
    let usable =
        state.brokers().filter(|it| (it.fenced || !it.in_controlled_shutdown) && !State::is_cordoned(it));
    usable
        .map(|it| UsableBroker { id: it.id, rack: it.rack.as_deref().map(str::to_owned), fenced: it.fenced })
        .collect()
}

/// Returns `brokers` with only as many of the avoided ones as the replication factor requires. Those count as fenced,
/// so that they lead nothing while another broker can.
fn avoiding(
    brokers: Vec<UsableBroker>,
    replication_factor: usize,
    is_avoided: impl Fn(NodeId) -> bool,
) -> Vec<UsableBroker> {
    let (avoided, mut usable): (Vec<_>, Vec<_>) =
        brokers.into_iter().partition(|broker| is_avoided(broker.id));
    if usable.iter().all(|broker| broker.fenced) {
        usable.extend(avoided);
    } else {
        let needed = avoided.into_iter().take(replication_factor.saturating_sub(usable.len()));
        usable.extend(needed.map(|broker| UsableBroker { fenced: true, ..broker }));
    }
    usable
}

/// Returns the brokers for the new partitions of `topic`, or why there are too few.
///
/// A retiring broker is used only where an internal topic needs it, because groups and transactions could not work
/// otherwise. A broker in maintenance is about to stop, and is placed as if it had.
pub(crate) fn candidates(
    state: State<'_>,
    full_disks: &FullDisks,
    topic: &str,
    replication_factor: usize,
) -> Result<Vec<UsableBroker>, String> {
    let (retiring, in_maintenance) =
        (state.listed(BrokerList::Retiring), state.listed(BrokerList::Maintenance));
    let brokers = avoiding(usable_brokers(state), replication_factor, |id| retiring.contains(&id));
    let needed: Vec<String> =
        brokers.iter().filter(|it| retiring.contains(&it.id)).map(|it| it.id.to_string()).collect();
    if !needed.is_empty() && !topic.starts_with("__") {
        return Err(format!(
            "Too few brokers are available without the retiring broker(s) {}. Lower the replication factor, add a \
             broker, or cancel the retirement.",
            needed.join(", ")
        ));
    }
    let mut brokers = avoiding(brokers, replication_factor, |id| full_disks.is_full(state, id));
    if brokers.iter().any(|broker| !broker.fenced && !in_maintenance.contains(&broker.id)) {
        brokers.iter_mut().for_each(|broker| broker.fenced |= in_maintenance.contains(&broker.id));
    }
    Ok(brokers)
}

/// Brokers of one rack and one kind, walked in a circle whose start moves on with every partition.
#[derive(Default)]
struct Ring {
    brokers: Vec<NodeId>,
    start: usize,
    taken: usize,
    partition: usize,
}

impl Ring {
    fn next(&mut self, partition: usize) -> Option<NodeId> {
        if self.brokers.is_empty() {
            return None;
        }
        if self.partition != partition {
            self.partition = partition;
            self.taken = 0;
            self.start = (self.start + 1) % self.brokers.len();
        }
        if self.taken >= self.brokers.len() {
            return None;
        }
        let broker = self.brokers[(self.start + self.taken) % self.brokers.len()];
        self.taken += 1;
        Some(broker)
    }
}

#[derive(Default)]
struct Rack {
    unfenced: Ring,
    fenced: Ring,
}

struct Racks {
    racks: Vec<Rack>,
    brokers: usize,
    unfenced: usize,
    /// Partitions placed so far.
    partition: usize,
    offset: usize,
}

impl Racks {
    fn new(brokers: impl IntoIterator<Item = UsableBroker>, random: &mut Random) -> Self {
        let mut by_name: BTreeMap<Option<String>, Rack> = BTreeMap::new();
        for broker in brokers {
            let rack = by_name.entry(broker.rack).or_default();
            if broker.fenced { &mut rack.fenced } else { &mut rack.unfenced }.brokers.push(broker.id);
        }
        let mut racks: Vec<Rack> = by_name.into_values().collect();
        let (mut count, mut unfenced) = (0, 0);
        for rack in &mut racks {
            count += rack.unfenced.brokers.len() + rack.fenced.brokers.len();
            unfenced += rack.unfenced.brokers.len();
            for ring in [&mut rack.unfenced, &mut rack.fenced] {
                ring.brokers.sort_unstable();
                if !ring.brokers.is_empty() {
                    ring.start = random.below(ring.brokers.len());
                }
            }
        }
        let offset = if racks.is_empty() { 0 } else { random.below(racks.len()) };
        Self { racks, brokers: count, unfenced, partition: 0, offset }
    }

    fn place(&mut self, replicas: usize, random: &mut Random) -> Vec<NodeId> {
        if self.partition > 0 && self.partition.is_multiple_of(self.unfenced) {
            random.shuffle(&mut self.racks);
            for rack in &mut self.racks {
                random.shuffle(&mut rack.unfenced.brokers);
                random.shuffle(&mut rack.fenced.brokers);
            }
        }
        let (partition, count) = (self.partition, self.racks.len());
        let from = self.offset % count;
        self.partition += 1;
        self.offset = from + 1;

        // The caller saw at least one unfenced broker, and as many brokers as replicas: both walks end.
        let (leader_rack, leader) = (0..count)
            .map(|step| (from + step) % count)
            .find_map(|at| self.racks[at].unfenced.next(partition).map(|broker| (at, broker)))
            .expect("placement requires an unfenced broker");
        let mut placed = vec![leader];
        let (mut at, mut skip) = (from, Some(leader_rack));
        while placed.len() < replicas {
            if skip == Some(at) {
                skip = None;
            } else {
                let rack = &mut self.racks[at];
                let next = rack.unfenced.next(partition).or_else(|| rack.fenced.next(partition));
                placed.extend(next);
            }
            at = (at + 1) % count;
        }
        placed
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn broker(id: i32, rack: &str, fenced: bool) -> UsableBroker {
        UsableBroker { id: NodeId(id), rack: (!rack.is_empty()).then(|| rack.to_string()), fenced }
    }

    #[test]
    fn placement_errors_use_kafkas_messages() {
        let mut random = Random::from_seed([1, 2]);
        let one = [broker(1, "", false)];
        let error = place(one.clone(), 1, 3, &mut random).unwrap_err();
        assert_eq!(
            error.to_string(),
            "The target replication factor of 3 cannot be reached because only 1 broker(s) are registered or some brokers have all their log directories cordoned."
        );
        assert_eq!(place([broker(1, "", true)], 1, 1, &mut random), Err(PlacementError::AllFenced));
        assert_eq!(place(one.clone(), 1, 0, &mut random), Err(PlacementError::NotPositive(0)));
        assert_eq!(place(one, 2, 1, &mut random), Ok(vec![vec![NodeId(1)]; 2]));
    }

    #[test]
    fn replicas_and_leaders_are_spread_over_racks() {
        for seed in 0..50 {
            let mut random = Random::from_seed([seed, 7]);
            let brokers: Vec<_> =
                (0..9).map(|id| broker(id, ["a", "b", "c"][id as usize % 3], false)).collect();
            let placed = place(brokers, 90, 3, &mut random).unwrap();
            let mut leaders: BTreeMap<i32, usize> = BTreeMap::new();
            for replicas in &placed {
                *leaders.entry(replicas[0].0 % 3).or_default() += 1;
                let racks: BTreeSet<i32> = replicas.iter().map(|id| id.0 % 3).collect();
                assert_eq!(racks.len(), 3, "{replicas:?}");
            }
            assert!(leaders.values().all(|&count| count == 30), "{leaders:?}");
        }
    }

    #[test]
    fn fenced_brokers_follow_but_do_not_lead() {
        for seed in 0..50 {
            let mut random = Random::from_seed([seed, 7]);
            let brokers = [broker(1, "a", true), broker(2, "a", false), broker(3, "b", true)];
            for replicas in place(brokers, 6, 3, &mut random).unwrap() {
                assert_eq!(replicas[0], NodeId(2));
                assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), 3);
            }
        }
    }
}
