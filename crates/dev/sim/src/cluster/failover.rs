//! The scripts of fast failover: a killed broker is fenced before any timeout, and a live broker that can reach the
//! controller is never fenced. The second is checked after every step.

use ottla_model::NodeId;

use super::host::Host;
use super::layout::{BROKERS, CLIENT_PORT};
use super::net::Disconnect;
use super::world::{RECOVERY_MS, World};
use crate::node::CONTROLLER_PORT;

/// How long an active controller may take to fence a killed broker. The shortest timeout in these scripts is 6 s.
const FENCING_MS_MAX: u64 = 400;
/// How long an election may take, with split votes.
const ELECTION_MS_MAX: u64 = 15_000;
/// The time in which every broker opens its watch connections on a fast network.
const CONNECT_MS: u64 = 1_000;

/// Kills a broker, then the active controller with a broker, and then all brokers within moments.
pub(super) fn kill_processes(world: &mut World) -> Result<(), String> {
    let controller = settle(world)?;
    kill_and_restart(world, &[controller % BROKERS + 1])?;

    let (controller, broker) = (settle(world)?, any_broker(world));
    match controller <= BROKERS {
        true => kill_and_restart(world, &[controller])?,
        false => kill_and_restart(world, &[broker, controller])?,
    }

    // The ISR shrinks between some of the kills. The final audit finds any acknowledged record that this loses.
    settle(world)?;
    let first = any_broker(world);
    for next in 0..BROKERS {
        world.kill((first + next) % BROKERS + 1);
        let ms = world.duration(0, 400);
        world.advance(ms)?;
    }
    (1..=BROKERS).for_each(|id| world.start(id));
    Ok(())
}

/// Gives live brokers some of the signs of an exit, first under one controller and then during an election.
pub(super) fn reject_connections(world: &mut World) -> Result<(), String> {
    settle(world)?;
    for how in [Disconnect::Close, Disconnect::Reset] {
        let delay_ms = [3, 10, 30][world.random.below(3) as usize];
        world.net.set_delay(delay_ms);
        reject_probes(world);
        // The controllers have reached the brokers' ports before the first time, and not before the second.
        for _ in 0..2 {
            disconnect(world, how);
            keep_sessions(world, 800)?;
        }
        remove_firewalls(world)?;
    }

    // A paused broker cannot reconnect in time, so another part of the evidence must protect it.
    world.note("the ports still accept".to_owned());
    disconnect_during_pause(world, Disconnect::Close)?;
    reject_probes(world);
    disconnect_during_pause(world, Disconnect::Reset)?;
    world.note("the controllers have not reached the ports since the brokers reconnected".to_owned());
    disconnect_during_pause(world, Disconnect::Close)?;
    remove_firewalls(world)?;

    let controller = await_controller(world)?;
    reject_probes(world);
    world.kill(controller);
    let ms = world.duration(0, 300);
    keep_sessions(world, ms)?;
    disconnect(world, Disconnect::Close);
    await_controller(world)?;
    keep_sessions(world, 1_000)?;
    world.start(controller);
    Ok(())
}

/// Kills hosts, of which the first is a broker, and restarts them once that is fenced.
fn kill_and_restart(world: &mut World, hosts: &[i32]) -> Result<(), String> {
    hosts.iter().for_each(|id| world.kill(*id));
    await_controller(world)?;
    keep_sessions(world, FENCING_MS_MAX)?;
    if !is_fenced(world, hosts[0]) {
        return Err(format!("the killed broker {} is not fenced after {FENCING_MS_MAX} ms", hosts[0]));
    }
    hosts.iter().for_each(|id| world.start(*id));
    Ok(())
}

fn reject_probes(world: &mut World) {
    world.note("firewalls reject new connections to the brokers".to_owned());
    (1..=BROKERS).for_each(|id| world.net.reject(id, CLIENT_PORT));
}

/// Heals the network, and makes the controllers verify the brokers' ports again.
fn remove_firewalls(world: &mut World) -> Result<(), String> {
    world.heal();
    disconnect(world, Disconnect::Reset);
    keep_sessions(world, 300)
}

fn disconnect(world: &mut World, how: Disconnect) {
    world.note(format!("the brokers' connections to the controllers end: {how:?}"));
    (1..=BROKERS).for_each(|id| world.net.disconnect(id, CONTROLLER_PORT, how));
}

fn disconnect_during_pause(world: &mut World, how: Disconnect) -> Result<(), String> {
    let id = if await_controller(world)? == 1 { 2 } else { 1 };
    world.note(format!("host {id} pauses"));
    world.hosts[id - 1].paused_until = world.now_ms + FENCING_MS_MAX;
    disconnect(world, how);
    keep_sessions(world, FENCING_MS_MAX + 200)
}

/// Runs the simulation for `ms`, and fails as soon as a running broker is fenced.
fn keep_sessions(world: &mut World, ms: u64) -> Result<(), String> {
    for _ in 0..ms {
        world.step()?;
        if let Some(id) =
            (1..=BROKERS).find(|id| world.hosts[*id as usize - 1].is_up() && is_fenced(world, *id))
        {
            return Err(format!("broker {id} is fenced, although it runs and can reach the controller"));
        }
    }
    Ok(())
}

/// Waits until the cluster is whole and its brokers are watched. Returns the active controller.
fn settle(world: &mut World) -> Result<i32, String> {
    world.wait(RECOVERY_MS, "all replicas are in sync", World::is_whole)?;
    keep_sessions(world, CONNECT_MS)?;
    await_controller(world)
}

fn await_controller(world: &mut World) -> Result<i32, String> {
    let is_active = |host: &&Host| host.node().is_some_and(|node| node.controller().active_epoch().is_some());
    for _ in 0..ELECTION_MS_MAX {
        if let Some(host) = world.hosts.iter().find(is_active) {
            return Ok(host.id);
        }
        keep_sessions(world, 1)?;
    }
    Err(format!("no controller is active after {ELECTION_MS_MAX} ms"))
}

/// Returns whether any node's metadata has the broker as fenced.
fn is_fenced(world: &World, broker: i32) -> bool {
    world.hosts.iter().filter_map(Host::node).any(|node| !node.image().cluster.is_alive(NodeId(broker)))
}

fn any_broker(world: &mut World) -> i32 {
    1 + world.random.below(BROKERS.into()) as i32
}
