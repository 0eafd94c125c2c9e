//! A phase in which a majority of the nodes has healed, while the others stay down or cut off in one direction.
//!
//! Every partition that has enough replicas in the majority, and one there that may lead, must accept writes.

use std::collections::BTreeSet;

use ottla_commit_log::disk::CrashImage;
use ottla_tier::METADATA_TOPIC;

use super::configs::internal_min_isr;
use super::plan::Part;
use super::state::Combined;
use crate::cluster::findings::Event;
use crate::cluster::run::Run;
use crate::cluster::session::Partition;
use crate::cluster::world::CLIENTS;

/// The acknowledged batches that show progress. It exceeds those that can be in flight.
const BATCHES: usize = 8;

impl Run<'_, Combined> {
    pub(super) fn check_majority(&mut self) -> Result<(), String> {
        let away = self.choose_minority();
        let mut random = self.shared.lock().plan.stream(Part::Minority);
        for &id in &away {
            let way = random.pick(&["down", "deaf", "mute"]);
            self.world.note(format!("host {id} stays {way}"));
            for other in (1..=self.world.hosts.len() as i32).chain([CLIENTS]).filter(|other| *other != id) {
                match way {
                    "deaf" => self.world.net.cut(other, id),
                    "mute" => self.world.net.cut(id, other),
                    _ => {}
                }
            }

            if way == "down" {
                self.world.held_down.insert(id);
                self.world.crash(id, CrashImage::ProcessKilled);
            }
        }
        let before = self.shared.lock().acknowledged.clone();
        let has_grown = |state: &Combined, partition: &Partition| {
            state.acknowledged.get(partition).unwrap_or(&0) - before.get(partition).unwrap_or(&0) >= BATCHES
        };
        self.wait(|_, state| {
            let stalled =
                state.data.iter().find(|it| !has_grown(state, it) && must_progress(state, **it, &away))?;
            Some(format!("{stalled} accepts no writes while only the hosts {away:?} are away"))
        })?;
        let mut state = self.shared.lock();
        let count = state.data.iter().filter(|it| has_grown(&state, it) && !away.is_empty()).count();
        state.history.findings.events.count(Event::ProgressWithoutMinority, count);
        self.world.held_down.clear();
        self.world.heal();
        Ok(())
    }

    /// Returns hosts without which the brokers and the controllers both keep a majority. One of two brokers may go.
    fn choose_minority(&self) -> BTreeSet<i32> {
        let plan = &self.shared.lock().plan;
        let (mut random, first_controller) =
            (plan.stream(Part::Minority), if plan.has_combined_nodes { 1 } else { plan.brokers + 1 });
        let mut away = BTreeSet::new();
        for _ in 0..4 {
            let id = 1 + random.below(self.world.hosts.len() as i64) as i32;
            let count = |first: i32, count: i32| {
                away.iter().chain([&id]).filter(|id| (first..first + count).contains(*id)).count() as i32
            };
            if count(1, plan.brokers) <= plan.brokers / 2
                && count(first_controller, plan.controllers) <= plan.controllers / 2
            {
                away.insert(id);
            }
        }
        away
    }
}

fn must_progress(state: &Combined, partition: Partition, away: &BTreeSet<i32>) -> bool {
    let is_available = |partition: Partition, min_isr: i32| {
        let Some(known) = state.registration(partition) else { return false };
        let present = known.replicas.iter().filter(|id| !away.contains(&id.0)).count();
        present >= min_isr as usize
            && known.isr.iter().chain(&known.elr).any(|id| !away.contains(&id.0))
            && !state.harms.is_touched(partition)
            && !state.history.causes.has_lost(partition)
    };
    let mut metadata = state.all_partitions().into_iter().filter(|it| it.topic == METADATA_TOPIC);
    let seems_lost = state.may_seem_lost(partition) && state.history.causes.log_end(partition) > 0;
    is_available(partition, state.plan.min_isr)
        && !seems_lost
        && (!state.has_feature(partition, Part::Tier)
            || metadata.all(|it| is_available(it, internal_min_isr(&state.plan))))
}
