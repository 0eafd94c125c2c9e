//! The steps that the reset of a running group adds: it pauses the partitions while it commits their offsets.

use std::time::Duration;

use ottla_admin::live_reset::{COMMIT_TIME, LiveReset};
use ottla_admin::offsets::Leaderless;
use ottla_admin::pause::{self, Pausable};
use ottla_admin::reset::{ResetPlan, ResetTo};
use ottla_admin::{Error, units};
use ottla_client::admin::GroupType;
use ottla_model::TopicPartition;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::ui::blocks::Notice;
use crate::ui::cell::Tone;
use crate::visit::Visit;

/// The members have this many times `default.api.timeout.ms` to release the partitions. The request's own limit leaves
/// time for the other steps.
const WAIT_API_TIMEOUTS: u32 = 5;

/// Whether a reset pauses its partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pausing {
    /// The group has no members, or they have released the partitions.
    Unneeded,
    Needed,
}

fn wait(visit: &Visit) -> Duration {
    visit.admin().client().api_timeout() * WAIT_API_TIMEOUTS
}

/// Returns the plan for a review, and whether applying it needs a pause. It changes nothing.
pub async fn plan(
    visit: &Visit,
    kind: GroupType,
    id: &str,
    partitions: &[TopicPartition],
    to: &ResetTo,
) -> Result<(ResetPlan, Pausing), Failure> {
    let admin = visit.admin();
    match ResetPlan::checked(admin, kind, id, partitions, to).await {
        // A pause needs the group's configs, which this visitor or this broker may lack.
        Err(Error::NotPaused { .. } | Error::StillOwned { .. })
            if pause::entries(admin, id).await.is_ok() =>
        {
            let plan = ResetPlan::of_type(admin, kind, id, partitions, to, Leaderless::Skip).await?;
            Ok((plan, Pausing::Needed))
        }
        checked => Ok((checked?, Pausing::Unneeded)),
    }
}

/// Returns the notice that explains the pause on the review.
pub fn notice(visit: &Visit) -> Notice {
    let [wait, end] = [wait(visit), wait(visit) + COMMIT_TIME].map(|it| units::period(it.as_millis() as i64));
    Notice::new(Tone::Warn, "The group is running").lines([
        format!(
            "The reset pauses these partitions, waits up to {wait} for their release, and then resumes them."
        ),
        "It commits the new offsets below, even if the group has read on since this review.".to_owned(),
        format!("If you leave the page before it has finished, the pause ends by itself after {end}."),
    ])
}

/// Commits the reviewed offsets during a pause.
pub async fn apply(
    visit: &Visit,
    id: &str,
    partitions: &[TopicPartition],
    to: &ResetTo,
) -> Result<(), Failure> {
    let admin = visit.admin();
    let group = Pausable::find(admin, id).await?;
    if group.kind == GroupType::Share {
        return Err(Failure::invalid("A share group cannot be reset while it runs. Stop its members first."));
    }
    let live = LiveReset::new(admin, &group, id, partitions, wait(visit));
    let deadline = Instant::now() + wait(visit);
    let planned = async {
        group.await_release(&live.entries, deadline, |_| ()).await?;
        ResetPlan::of_running(admin, id, partitions, to).await
    };
    let outcome = live.run(planned).await;
    let until = units::time(live.end.0);
    match (outcome.reset.map_err(Failure::from), outcome.resumed.map_err(Failure::from)) {
        (Ok(_), Ok(())) => Ok(()),
        (Err(failure), Ok(())) => Err(failure),
        (Err(failure), Err(_)) => {
            let cause = failure.message.trim_end_matches('.');
            let message = format!("{cause}. The partitions may stay paused until {until} UTC.");
            Err(Failure { message, ..failure })
        }
        (Ok(_), Err(failure)) => {
            let message =
                format!("The offsets are reset, but stay paused until {until} UTC. {}", failure.message);
            Err(Failure { message, ..failure })
        }
    }
}
