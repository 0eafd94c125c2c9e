//! The words with which `ottla tier rebuild` shows a conflict between a partition's log and the store's.

use anyhow::{Error, anyhow};
use ottla_admin::units::plural;
use ottla_protocol::api::rebuild_tier::{ExtendedRebuildOutline, RebuildConflict};

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Side {
    /// The log on the brokers. The store's later segments are given up
    Log,
    /// The log in the store. The brokers' untiered records are given up, if they differ
    Tier,
}

/// Returns whether the log is merely behind its tier, and cannot catch up because the tier's last segment is
/// unreadable. Keeping the tier is then the only possible resolution.
pub fn is_blocked(conflict: &RebuildConflict) -> bool {
    conflict.tier_loss_segments < 0
}

/// Returns both logs and both choices.
pub fn describe(conflict: &RebuildConflict, outline: &ExtendedRebuildOutline) -> Error {
    if is_blocked(conflict) {
        return anyhow!(
            "its log ends at offset {}, and must continue after a segment that cannot be read. Put the objects back. \
             Otherwise, with `--keep tier`, {}",
            conflict.log_end_offset,
            outcome(conflict, outline, Side::Tier)
        );
    }
    anyhow!(
        "it accepts no writes, because its log ends at offset {} and another in the store at offset {}. With `--keep \
         log`, {}. With `--keep tier`, {}",
        conflict.log_end_offset,
        conflict.tier_end_offset,
        outcome(conflict, outline, Side::Log),
        outcome(conflict, outline, Side::Tier)
    )
}

/// Returns what a choice gives up. `outline` is the rebuild that follows if the tier is kept.
pub fn outcome(conflict: &RebuildConflict, outline: &ExtendedRebuildOutline, side: Side) -> String {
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
                    "its own offsets {log_loss} to {}, which stay in files on each broker only while a tenth of its disk is free",
                    log_end - 1
                ),
                false => "none of its own records".to_owned(),
            };
            let transactions = match is_blocked(conflict) {
                true => {
                    "forgets its producers, counts their open transactions as committed if the objects return"
                }
                false => "aborts the store's open transactions",
            };
            let mut text = format!("it gives up {lost}, {transactions}, and continues at offset {tier_end}");
            let ExtendedRebuildOutline { log_start_offset: start, retained_offset: retained, .. } = *outline;
            if outline.hole_start_offset >= 0 {
                let (first, last) = (outline.hole_start_offset, outline.hole_end_offset - 1);
                text += &format!(". The store lacks at least the offsets {first} to {last}");
            }
            if retained > start {
                text += &format!(
                    ". Retention will then delete the offsets {start} to {} and their objects, unless you raise it first",
                    retained - 1
                );
            }
            text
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
