//! Injects the faults and the operator's actions of a plan, each on its own schedule and regardless of the others.
//!
//! No fault waits for the cluster to recover, so they can destroy records. `harms` then records which.

use std::sync::Arc;

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_store::Store;

use super::configs::OFFSET_EXPIRY_MS;
use super::copies::Copy;
use super::disks::{self, Change};
use super::plan::Part;
use super::state::{Combined, StoreState};
use super::{damage, observer, operator, store};
use crate::cluster::findings::Event;
use crate::cluster::host::Delays;
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::net::Disconnect;
use crate::cluster::run::{DELAY_MS_MAX, Run};
use crate::cluster::session::Partition;
use crate::cluster::world::CLIENTS;
use crate::node::CONTROLLER_PORT;
use crate::random::Random;

const HOUR_MS: i64 = 3_600_000;
/// How long a fault waits for a request after which it does the most harm.
const TRIGGER_WAIT_MS_MAX: u64 = 200;

/// The next strike of a part.
struct Strike {
    part: Part,
    random: Random,
    at_ms: u64,
    /// The count of triggers when the strike became due, while it waits for the next one.
    waits_since: Option<usize>,
}

/// What ends a fault.
enum Ending {
    HealLinks,
    Release(i32),
    StoreReturns,
    OwnStore(i32),
}

/// Work that waits until its hosts are down.
enum Job {
    Disks(Vec<(i32, Change)>),
    UseStore(i32, Arc<dyn Store>),
}

pub struct Nemesis<'a, 'b> {
    run: &'a mut Run<'b, Combined>,
    endings: Vec<(u64, Ending)>,
    jobs: Vec<Job>,
    /// The choices that belong to no part.
    random: Random,
}

impl<'a, 'b> Nemesis<'a, 'b> {
    pub fn new(run: &'a mut Run<'b, Combined>) -> Self {
        let random = Random::new(run.shared.lock().plan.seed.rotate_left(17));
        Self { run, endings: Vec::new(), jobs: Vec::new(), random }
    }

    /// Injects faults for `ms`, and then ends them all.
    pub fn inject(mut self, ms: u64) -> Result<(), String> {
        let (plan, began_ms) = (self.run.shared.lock().plan.clone(), self.run.world.now_ms);
        let mut strikes = Vec::new();
        for &part in plan.parts.iter().filter(|part| part.is_scheduled()) {
            let mut random = Random::new(plan.stream(part).number());
            let at_ms = began_ms + random.below(2 * plan.intervals_ms[&part]).min(ms as i64 * 3 / 4) as u64;
            strikes.push(Strike { part, random, at_ms, waits_since: None });
        }
        // The logs are so small that a move would otherwise end at once.
        let file = plan.has(Part::MoveDir).then_some("moves.rs");
        let delays = Delays { seed: plan.has(Part::SlowWork).then_some(plan.seed), file };
        self.run.world.hosts.iter_mut().for_each(|host| host.delays = delays);
        self.run.world.net.set_delay(DELAY_MS_MAX);
        self.run.shared.lock().store = StoreState::Faulty;
        while self.run.world.now_ms < began_ms + ms {
            self.run.advance(1)?;
            self.follow_up();
            for index in 0..strikes.len() {
                if self.is_due(&mut strikes[index]) {
                    let Strike { part, random, at_ms, .. } = &mut strikes[index];
                    *at_ms = self.run.world.now_ms + 1 + random.below(2 * plan.intervals_ms[part]) as u64;
                    let part = *part;
                    self.strike(part, &mut Random::new(random.number()))?;
                    self.hasten(&mut strikes, part);
                }
            }
        }
        self.heal();
        Ok(())
    }

    fn is_due(&mut self, strike: &mut Strike) -> bool {
        let now_ms = self.run.world.now_ms;
        if now_ms < strike.at_ms {
            return false;
        }
        let triggers = self.run.shared.lock().triggers;
        match strike.waits_since {
            Some(usize::MAX) => strike.waits_since = None,
            Some(seen) if seen == triggers && now_ms < strike.at_ms + TRIGGER_WAIT_MS_MAX => return false,
            None => strike.waits_since = Some(triggers),
            Some(_) => {
                strike.waits_since = Some(usize::MAX);
                strike.at_ms = now_ms + self.random.below(6 * DELAY_MS_MAX) as u64;
            }
        }
        strike.waits_since.is_none()
    }

    /// Sometimes lets another part strike right after this one, because faults come together.
    fn hasten(&mut self, strikes: &mut [Strike], after: Part) {
        let per_thousand = if after.is_request() && after != Part::MoveLeader { 500 } else { 150 };
        if self.random.chance(per_thousand)
            && let Some(strike) = self
                .random
                .choose(strikes.iter_mut().filter(|it| it.part != after && it.part != Part::Expiry))
        {
            let delay_ms_max = self.random.pick(&[80, 80, 1_000]);
            strike.at_ms = strike.at_ms.min(self.run.world.now_ms + self.random.below(delay_ms_max) as u64);
            strike.waits_since = Some(usize::MAX);
        }
    }

    fn strike(&mut self, part: Part, random: &mut Random) -> Result<(), String> {
        if part.is_request() {
            self.run.change(move |session| operator::act(session, part));
            return Ok(());
        }
        let shared = self.run.shared.clone();
        let (world, state) = (&mut *self.run.world, &mut **shared.lock());
        observer::observe_replicas(world, state);
        let hosts = Vec::from_iter(1..=world.hosts.len() as i32);
        let (id, broker) = (random.pick(&hosts), 1 + random.below(world.brokers.into()) as i32);
        let (host, ms) = (&mut world.hosts[id as usize - 1], 30 + random.below(2_700) as u64);
        match part {
            Part::Kill => world.crash(id, CrashImage::ProcessKilled),
            Part::KillAll => hosts.iter().for_each(|id| world.crash(*id, CrashImage::ProcessKilled)),
            Part::Shutdown if host.node().is_some() => world.stop(id),
            Part::Outage => {
                self.take_down(broker, random);
                self.end_after(2_000 + 3 * ms, Ending::Release(broker));
            }
            Part::Interruption => {
                let host = random.choose(world.hosts.iter().filter(|host| host.node().is_none()));
                let host = host.unwrap_or(&world.hosts[id as usize - 1]);
                let operations_max = random.pick(&[10, 60, 300]);
                host.disk
                    .inject(SimFault::StopAt(host.disk.operations() + random.below(operations_max) as u64));
            }
            Part::PowerFailure => self.cut_power(state, &[id], Change::PowerFailure, random),
            Part::PowerFailureOfAll => self.cut_power(state, &hosts, Change::PowerFailure, random),
            Part::Remount => self.cut_power(state, &[id], Change::Remount, random),
            Part::Freeze => {
                host.paused_until = world.now_ms + ms;
                world.note(format!("host {id} freezes for {ms} ms"));
            }
            Part::Cut | Part::Isolation | Part::ClientCut => {
                let (others, [inward, outward]) = match part {
                    Part::Cut => (vec![random.pick(&hosts)], [false, true]),
                    Part::ClientCut => (vec![CLIENTS], [true, random.chance(500)]),
                    _ => (hosts, random.pick(&[[true, true], [true, false], [false, true]])),
                };
                world.note(format!("host {id} is cut from {others:?}: inward {inward}, outward {outward}"));
                for other in others.into_iter().filter(|other| *other != id) {
                    inward.then(|| world.net.cut(other, id));
                    outward.then(|| world.net.cut(id, other));
                }
                self.end_after(ms, Ending::HealLinks);
            }
            Part::ConnectionReset => {
                let (from, port) =
                    random.pick(&[(id, CLIENT_PORT), (id, CONTROLLER_PORT), (CLIENTS, CLIENT_PORT)]);
                world.note(format!("the connections of host {from} to port {port} end"));
                world.net.disconnect(from, port, random.pick(&[Disconnect::Reset, Disconnect::Close]));
            }
            Part::SlowNetwork => world.net.set_delay(random.pick(&[1, 10, 50])),
            Part::ClockStep | Part::ClockLeap | Part::Expiry => self.step_clocks(state, part, id, random),
            Part::FullDisk if host.is_up() => {
                state.doubtful.insert(id);
                world.fill_disk(id);
            }
            Part::FailedWrite | Part::FailedSync | Part::NoInodes | Part::NoDescriptors if host.is_up() => {
                let fault = match part {
                    Part::FailedWrite => SimFault::FailWrite(random.below(21) as u64),
                    Part::FailedSync => SimFault::FailSync(random.below(6) as u64),
                    Part::NoInodes => SimFault::InodesLeft(random.below(4) as usize),
                    _ => SimFault::OpenFilesMax(host.disk.open_files() + random.below(3) as usize),
                };
                state.doubtful.insert(id);
                world.break_disk(id, fault);
            }
            Part::FailedDir if world.hosts[broker as usize - 1].runs_on_two_dirs() => {
                state.doubtful.insert(broker);
                world.break_dir(broker);
            }
            Part::Damage => damage::strike(world, state, random, 1),
            Part::SharedDamage => {
                let count = random.pick(&[2, 2, 3]);
                damage::strike(world, state, random, count);
            }
            Part::RestoreFile => _ = damage::restore(world, state, random),
            Part::StoreOutage => {
                state.store = StoreState::Down;
                world.note(format!("the store is down for {ms} ms"));
                self.end_after(ms, Ending::StoreReturns);
            }
            Part::LostObjects => store::lose_objects(world, state, random)?,
            Part::ReplaceDisks | Part::RemoveReplicas | Part::GiveUpDir => {
                self.change_disks(state, part, broker, random)
            }
            Part::OtherStore if state.host_with_other_store.is_none() && self.jobs.is_empty() => {
                self.take_down(broker, random);
                self.jobs.push(Job::UseStore(broker, store::other_store(broker, shared.clone())));
            }
            _ => {}
        }
        Ok(())
    }

    fn end_after(&mut self, ms: u64, ending: Ending) {
        self.endings.push((self.run.world.now_ms + ms, ending));
    }

    /// Stops or kills a host, and keeps it down.
    fn take_down(&mut self, id: i32, random: &mut Random) {
        let world = &mut *self.run.world;
        world.held_down.insert(id);
        match world.hosts[id as usize - 1].node().is_some() && random.chance(400) {
            true => world.stop(id),
            false => world.crash(id, CrashImage::ProcessKilled),
        }
    }

    fn cut_power(
        &mut self,
        state: &mut Combined,
        ids: &[i32],
        change: fn(CrashImage) -> Change,
        random: &mut Random,
    ) {
        let mut changes = Vec::new();
        for &id in ids {
            let seed = random.number();
            let images = [CrashImage::LoseUnsynced, CrashImage::Torn(seed), CrashImage::Scattered(seed)];
            self.run.world.crash(id, CrashImage::ProcessKilled);
            changes.push((id, change(random.pick(&images))));
        }
        disks::change(self.run.world, state, &changes);
    }

    fn step_clocks(&mut self, state: &mut Combined, part: Part, id: i32, random: &mut Random) {
        let world = &mut *self.run.world;
        if part == Part::Expiry {
            world.hosts.iter_mut().for_each(|host| host.skew_ms += OFFSET_EXPIRY_MS);
            state.clock_shift_ms += OFFSET_EXPIRY_MS;
        } else {
            let step_ms_max = if part == Part::ClockLeap { 6 * HOUR_MS } else { 3_000 };
            world.hosts[id as usize - 1].skew_ms =
                state.clock_shift_ms + random.below(2 * step_ms_max) - step_ms_max;
        }
        let skews = Vec::from_iter(world.hosts.iter().map(|host| host.skew_ms));
        for skew_ms in &skews {
            state.skew_ms_max = state.skew_ms_max.max(*skew_ms);
            let lag_ms = &mut state.history.causes.clock_lag_max;
            *lag_ms = (state.clock_shift_ms - skew_ms).max(*lag_ms);
        }
        world.note(format!("the wall clocks are ahead by {skews:?} ms"));
    }

    /// Takes hosts down to change their disks: one broker, or some or all replicas of a partition.
    fn change_disks(&mut self, state: &Combined, part: Part, broker: i32, random: &mut Random) {
        let (partition, index) = (random.pick(&state.data), random.below(2) as usize);
        let mut replicas = state.replicas(partition);
        replicas.truncate(random.pick(&[1, 2, usize::MAX]));
        let changes = match part {
            Part::GiveUpDir => vec![self.moving_source().unwrap_or((broker, Change::GiveUp(index)))],
            Part::RemoveReplicas => {
                replicas.into_iter().map(|id| (id, Change::RemoveReplica(partition))).collect()
            }
            _ => {
                let change = Change::Replace(random.chance(300).then_some(index));
                let ids = if random.chance(400) { vec![broker] } else { replicas };
                ids.into_iter().map(|id| (id, change)).collect()
            }
        };
        changes.iter().for_each(|(id, _)| self.take_down(*id, random));
        self.jobs.push(Job::Disks(changes));
    }

    /// Returns a directory from which a replica is being moved, as from a failing disk.
    fn moving_source(&self) -> Option<(i32, Change)> {
        self.run.world.hosts[..self.run.world.brokers as usize].iter().find_map(|host| {
            let name = host.node()?.broker().log_dir_moves.running().pop()?.partition.clone();
            let copy = Copy::of(host, Partition::named(&name.topic, name.partition)?)?;
            Some((host.id, Change::GiveUp(host.log_dirs().iter().position(|dir| copy.dir.starts_with(dir))?)))
        })
    }

    /// Ends the faults whose time is over, and does the jobs whose hosts are down.
    fn follow_up(&mut self) {
        let now_ms = self.run.world.now_ms;
        for (_, ending) in Vec::from_iter(self.endings.extract_if(.., |(at_ms, _)| *at_ms <= now_ms)) {
            self.end(ending);
        }
        let shared = self.run.shared.clone();
        let state = &mut **shared.lock();
        for id in std::mem::take(&mut self.run.world.interrupted) {
            state.history.count(Event::Interruption);
            if state.plan.has(Part::PowerFailure) && self.random.chance(500) {
                let mut random = Random::new(self.random.number());
                self.cut_power(state, &[id], Change::PowerFailure, &mut random);
            }
        }
        for job in std::mem::take(&mut self.jobs) {
            let world = &mut *self.run.world;
            let ids = match &job {
                Job::Disks(changes) => Vec::from_iter(changes.iter().map(|(id, _)| *id)),
                Job::UseStore(id, _) => vec![*id],
            };
            world.held_down.extend(&ids);
            if ids.iter().any(|id| world.hosts[*id as usize - 1].is_up()) {
                self.jobs.push(job);
                continue;
            }
            world.held_down.retain(|id| !ids.contains(id));
            match job {
                Job::Disks(changes) => disks::change(world, state, &changes),
                Job::UseStore(id, store) => {
                    world.note(format!("host {id} has another store"));
                    (world.hosts[id as usize - 1].store, state.host_with_other_store) = (store, Some(id));
                    self.end_after(6_000, Ending::OwnStore(id));
                }
            }
        }
    }

    fn end(&mut self, ending: Ending) {
        let (world, mut state) = (&mut *self.run.world, self.run.shared.lock());
        match ending {
            Ending::HealLinks => {
                world.note("links heal".to_owned());
                world.net.heal();
            }
            Ending::Release(id) => _ = world.held_down.remove(&id),
            Ending::StoreReturns => state.store = StoreState::Faulty,
            Ending::OwnStore(id) => {
                world.net.crash(id, false);
                world.crash(id, CrashImage::ProcessKilled);
                world.hosts[id as usize - 1].store = world.store.clone();
                // Its last responses must not arrive.
                state.host_with_other_store = None;
            }
        }
    }

    /// Ends all faults. All clocks continue at the latest time, so that no stored timestamp is in the future.
    fn heal(&mut self) {
        for (_, ending) in std::mem::take(&mut self.endings) {
            self.end(ending);
        }
        self.run.heal();
        let (world, mut state) = (&mut *self.run.world, self.run.shared.lock());
        (state.store, state.clock_shift_ms) = (StoreState::Fast, state.skew_ms_max);
        world.held_down.clear();
        for host in &mut world.hosts {
            (host.delays, host.skew_ms) = (Delays::default(), state.skew_ms_max);
            host.disk.inject(SimFault::StopAt(u64::MAX));
        }
    }
}
