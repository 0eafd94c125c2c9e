//! The words with which `ottla tier rebuild` shows a conflict between a partition's log and the store's.

use anyhow::{Error, anyhow};
use ottla_admin::units::plural;
use ottla_protocol::api::rebuild_tier::RebuildConflict;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Side {
    /// The log on the brokers. The store's later segments are given up
    Log,
    /// The log in the store. The brokers' untiered records are given up, if they differ
    Tier,
}

/// Returns both logs and both choices.
pub fn describe(conflict: &RebuildConflict) -> Error {
    anyhow!(
        "it accepts no writes, because its log ends at offset {} and another in the store at offset {}. With `--keep \
         log`, {}. With `--keep tier`, {}",
        conflict.log_end_offset,
        conflict.tier_end_offset,
        outcome(conflict, Side::Log),
        outcome(conflict, Side::Tier)
    )
}

/// Returns what a choice gives up.
pub fn outcome(conflict: &RebuildConflict, side: Side) -> String {
    let RebuildConflict {
        log_end_offset: log_end, tier_end_offset: tier_end, log_loss_offset: log_loss, ..
    } = *conflict;
    match side {
        Side::Log => format!(
            "it gives up the store's {} with the offsets {} to {}, and continues at offset {log_end}",
            plural(conflict.tier_loss_segments as usize, "segment"),
            conflict.tier_loss_offset,
            tier_end - 1
        ),
        Side::Tier => {
            let lost = match log_loss < log_end {
                true => format!(
                    "its own offsets {log_loss} to {}, which stay in files on the brokers",
                    log_end - 1
                ),
                false => "no record".to_owned(),
            };
            format!(
                "it gives up {lost}, aborts the store's open transactions, and continues at offset {tier_end}"
            )
        }
    }
}

pub fn question(partitions: &str, side: Side, takes_store: bool) -> String {
    let kept = if side == Side::Log { "the brokers' log" } else { "the store's log" };
    let takeover = match takes_store {
        true => {
            ", and take the store over from the other copy of this cluster. Retention then deletes objects there"
        }
        false => "",
    };
    format!("keep {kept} of {partitions}{takeover}")
}
