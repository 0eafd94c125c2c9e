//! The steps that the reset of a running group adds: it pauses the partitions while it commits their offsets.

use std::time::Duration;

use ottla_admin::live_reset::{self, LiveReset, LiveResetOutcome};
use ottla_admin::offsets::Leaderless;
use ottla_admin::pause::{self, Pausable, Positions};
use ottla_admin::reset::{ResetPlan, ResetTo};
use ottla_admin::{Error, units};
use ottla_client::Admin;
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
/// Stands for a partition without a committed offset.
const NO_OFFSET: i64 = -1;

/// Whether a reset pauses its partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pausing {
    /// The group has no members, or they have released the partitions.
    Unneeded,
    Needed,
}

/// Returns how long the members have to release the partitions.
pub fn wait(visit: &Visit) -> Duration {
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
        // Offer a pause only if the group's configs can be read. The visitor may lack that right, or the broker may not
        // support group configs.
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
    let wait = units::period(wait(visit).as_millis() as i64);
    Notice::new(Tone::Warn, "The group is running").lines([
        format!(
            "The reset pauses these partitions, waits up to {wait} for their release, and then resumes them."
        ),
        "A partition that moves back also repeats the records that the group reads until then. Any other keeps its \
         offset if the group passes the new one."
            .to_owned(),
    ])
}

/// Returns the value of the review's field `live`: the current offset of each partition, or -1.
pub fn positions(plan: &ResetPlan) -> String {
    let positions = plan.partitions.values().map(|reset| reset.old.unwrap_or(NO_OFFSET).to_string());
    positions.collect::<Vec<_>>().join(",")
}

/// Commits the reviewed offsets during a pause. It completes even if the request is cancelled, so that no pause stays.
pub async fn apply(
    visit: &Visit,
    id: &str,
    partitions: Vec<TopicPartition>,
    to: ResetTo,
) -> Result<(), Failure> {
    let positions: Option<Vec<i64>> = visit.params.get("live").split(',').map(|it| it.parse().ok()).collect();
    let reviewed = positions
        .filter(|positions| positions.len() == partitions.len())
        .ok_or_else(|| Failure::invalid("The reviewed offsets are missing. Review the reset again."))?;
    let admin = visit.admin().clone();
    let id = id.to_owned();
    let wait = wait(visit);
    let reset = tokio::spawn(async move { reset(&admin, &id, &partitions, &to, &reviewed, wait).await });
    reset.await.expect("invariant: the reset is neither cancelled nor does it panic")
}

/// Fails if a plan would skip more records than its review has shown. A partition that was not to be rewound keeps its
/// offset if the group has read past the new one.
fn fit_to_review(plan: &mut ResetPlan, reviewed: &[i64]) -> Result<(), Failure> {
    for ((partition, reset), &shown) in plan.partitions.iter_mut().zip(reviewed) {
        let current = reset.old.unwrap_or(NO_OFFSET);
        if current < shown && current < reset.new {
            return Err(Failure::invalid(format!(
                "The group has moved from offset {shown} to {current} in {partition} since the review, so nothing was \
                 changed. Review the reset again."
            )));
        }
        if shown <= reset.new {
            reset.new = reset.new.max(current);
        }
    }
    Ok(())
}

async fn reset(
    admin: &Admin,
    id: &str,
    partitions: &[TopicPartition],
    to: &ResetTo,
    reviewed: &[i64],
    wait: Duration,
) -> Result<(), Failure> {
    let group = Pausable::find(admin, id).await?;
    if group.kind == GroupType::Share {
        return Err(Failure::invalid("A share group cannot be reset while it runs. Stop its members first."));
    }
    let mut done = 0;
    for round in live_reset::rounds(admin, partitions) {
        let live = LiveReset::new(admin, &group, id, round, wait);
        let planned = async {
            group
                .await_release(&live.entries, &mut Positions::default(), Instant::now() + wait, |_| ())
                .await?;
            let mut plan = ResetPlan::of_running(admin, id, round, to).await?;
            fit_to_review(&mut plan, &reviewed[done..])?;
            Ok(plan)
        };
        conclude(&live, live.run(planned).await).map_err(|failure| match done {
            0 => failure,
            _ => Failure {
                message: format!("The first {done} partitions are reset. {}", failure.message),
                ..failure
            },
        })?;
        done += round.len();
    }
    Ok(())
}

fn conclude(live: &LiveReset<'_>, outcome: LiveResetOutcome<Failure>) -> Result<(), Failure> {
    let until = units::time(live.end.0);
    let notes = String::from_iter(outcome.notes.iter().map(|it| format!(" Note that {it}.")));
    let reset = outcome.reset.map_err(|it| Failure { message: format!("{}{notes}", it.message), ..it });
    match (reset, outcome.resumed.map_err(Failure::from)) {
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
