//! Subscriptions by regular expression.
//!
//! Matching costs time for every topic of the cluster, and needs the authorizer. The coordinator therefore returns the
//! expressions with a heartbeat response, the caller resolves them outside the coordinator's lock, and the result
//! arrives as another request.

use ottla_model::Millis;
use ottla_protocol::Str;
use ottla_protocol::records::group::{ConsumerGroupRegularExpressionValue, GroupRecordValue};

use super::group::ConsumerWrite;
use super::membership;
use crate::group::request::resolved_regexes::ResolvedRegexes;
use crate::group::timers::TimerKind;

/// The minimum time between two refreshes of a group's expressions, and the time after which a refresh without a result
/// is requested again.
const REFRESH_INTERVAL_MS_MIN: i32 = 10_000;
/// The name of the timer that runs while a refresh is in progress.
const REFRESH_TIMER: Str = Str::from_static("regex");

/// Returns the group's expressions if they need a refresh: one is new, a topic was created, or the result is old.
pub(super) fn start_refresh(write: &mut ConsumerWrite<'_>) -> Vec<Str> {
    let group = write.group();
    if group.regexes.len() == 0 || write.has_timer(TimerKind::Group, &REFRESH_TIMER) {
        return Vec::new();
    }
    // All expressions are refreshed together, so any result has the time and version of the last refresh.
    let is_due = group.resolved.get_min().is_none_or(|(_, last)| {
        let age_ms = write.now.wall - Millis(last.timestamp);
        let is_outdated = group.resolved.len() != group.regexes.len()
            || last.version < write.cluster.topics_created_at.0
            || !(0..=write.config.consumer.regex_refresh_interval_ms).contains(&age_ms);
        is_outdated && !(0..=i64::from(REFRESH_INTERVAL_MS_MIN)).contains(&age_ms)
    });
    if !is_due {
        return Vec::new();
    }
    let regexes = group.regexes.keys().cloned().collect();
    write.set_timer(TimerKind::Group, &REFRESH_TIMER, REFRESH_INTERVAL_MS_MIN);
    regexes
}

/// Stores the result of a refresh, and raises the group epoch if any expression matches other topics than before.
pub(crate) fn store_regexes(write: &mut ConsumerWrite<'_>, resolved: ResolvedRegexes) {
    write.cancel_timer(TimerKind::Group, &REFRESH_TIMER);
    let before = write.snapshot();
    let mut have_topics_changed = false;
    for (regex, topics) in resolved.topics.into_iter().filter(|(regex, _)| before.regexes.contains(regex)) {
        have_topics_changed |= before.resolved.get(&regex).map_or(&[][..], |old| &old.topics) != topics;
        let value = ConsumerGroupRegularExpressionValue {
            topics,
            version: resolved.version.0,
            timestamp: write.now.wall.0,
        };
        write.record(before.regex_key(&regex), Some(GroupRecordValue::ConsumerGroupRegularExpression(value)));
    }
    membership::delete_unused_regexes(write, &before);
    membership::update_epoch(write, &before, have_topics_changed);
}
