//! The runs of the mixed workload under random faults, and of the scenarios.

use super::layout::{Scenario, Workload};
use super::world::{RECOVERY_MS, Report, World, simulate};
use super::{faults, full_disks};
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

/// Before anything goes wrong, mostly.
const QUIET_MS: u64 = 6_000;

/// Runs one seed for the given simulated time, then heals all faults, fills one disk and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    simulate(seed, planted_bug, Workload::Mixed, |world| {
        inject_faults(world, seconds * 1000)?;
        world.recover()?;
        full_disks::fill_one(world, RECOVERY_MS)?;
        world.audit_and_report()
    })
}

/// Runs one seed with the faults of a scenario, then audits the result.
pub fn run_scenario(seed: u64, scenario: Scenario) -> Result<Report, Failure> {
    run_scenario_with(seed, scenario, None)
}

/// Like [`run_scenario`], with a planted bug.
pub fn run_scenario_with(
    seed: u64,
    scenario: Scenario,
    planted_bug: Option<PlantedBug>,
) -> Result<Report, Failure> {
    simulate(seed, planted_bug, Workload::Scenario(scenario), |world| {
        scenario.play(world)?;
        world.recover()?;
        world.audit_and_report()
    })
}

fn inject_faults(world: &mut World, ms: u64) -> Result<(), String> {
    let mut next_fault_ms = if world.random.chance(300) { 0 } else { QUIET_MS };
    while world.now_ms < ms {
        if world.now_ms >= next_fault_ms {
            next_fault_ms = world.now_ms + 200 + world.random.below(5000) as u64;
            faults::inject(world);
        }
        world.step()?;
    }
    Ok(())
}
