//! Subscriptions by regular expression.
//!
//! Matching costs time for every topic of the cluster, and needs the authorizer. The coordinator therefore returns the
//! expressions with a heartbeat response, the caller resolves them outside the coordinator's lock, and the result
//! arrives as another request.

use ottla_metadata::MetadataImage;
use ottla_model::{Millis, Offset};
use ottla_protocol::Str;
use ottla_protocol::records::group::{ConsumerGroupRegularExpressionValue, GroupRecordValue};

use super::group::ConsumerWrite;
use super::{membership, re2};
use crate::group::timers::TimerKind;

/// The minimum time between two refreshes of a group's expressions, and the time after which a refresh without a result
/// is requested again.
const REFRESH_INTERVAL_MS_MIN: i32 = 10_000;
/// The name of the timer that runs while a refresh is in progress.
const REFRESH_TIMER: Str = Str::from_static("regex");

/// The topics that a group's regular expressions match.
#[derive(Debug)]
pub struct ResolvedRegexes {
    /// The offset of the image whose topics were matched.
    version: Offset,
    /// Each expression with its sorted topics.
    topics: Vec<(Str, Vec<Str>)>,
}

impl ResolvedRegexes {
    /// Matches each expression against the whole name of every topic, and keeps those that the member `may_describe`.
    /// An invalid expression, which only another broker can have stored, matches nothing.
    ///
    /// Gives up and returns `None` as soon as the caller's time limit `is_exceeded`.
    pub fn new(
        regexes: Vec<Str>,
        image: &MetadataImage,
        may_describe: impl Fn(&str) -> bool,
        is_exceeded: impl Fn() -> bool,
    ) -> Option<Self> {
        let resolve = |regex: Str| {
            let mut topics = Vec::new();
            match re2::compile(&regex) {
                Ok(compiled) => {
                    for topic in image.topics.iter_by_name("") {
                        if is_exceeded() {
                            return None;
                        }
                        if compiled.is_match(topic.name.as_bytes()) && may_describe(&topic.name) {
                            topics.push(Str::from(&*topic.name));
                        }
                    }
                }
                Err(reason) => {
                    tracing::warn!(
                        regex = regex.as_str(),
                        "ignoring a member's invalid regular expression: {reason}"
                    )
                }
            }
            Some((regex, topics))
        };
        Some(Self {
            version: image.provenance.offset,
            topics: regexes.into_iter().map(resolve).collect::<Option<_>>()?,
        })
    }
}

/// Returns the group's expressions if they need a refresh: one is new, a topic was created, or the result is old.
pub(super) fn start_refresh(write: &mut ConsumerWrite<'_>) -> Vec<Str> {
    let group = write.group();
    if group.regexes.len() == 0 || write.has_timer(TimerKind::Group, &REFRESH_TIMER) {
        return Vec::new();
    }
    // All expressions are refreshed together, so any result has the time and version of the last refresh.
    let is_due = group.resolved.get_min().is_none_or(|(_, last)| {
        let age_ms = write.now - Millis(last.timestamp);
        let is_outdated = group.resolved.len() != group.regexes.len()
            || last.version < write.cluster.topics_created_at.0
            || age_ms > write.config.consumer.regex_refresh_interval_ms;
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
            timestamp: write.now.0,
        };
        write.record(before.regex_key(&regex), Some(GroupRecordValue::ConsumerGroupRegularExpression(value)));
    }
    membership::delete_unused_regexes(write, &before);
    membership::update_epoch(write, &before, have_topics_changed);
}
