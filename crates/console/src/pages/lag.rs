//! The cells and the notice that show a group's lag in time and its cause.

use ottla_admin::time_lag::{Cause, GroupTimeLag, PartitionTimeLag};
use ottla_admin::units;
use ottla_admin::utc::Timestamp;

use super::transactions;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};

/// The most sentences above a group's partitions, whose rows have every cause.
const FINDINGS_MAX: usize = 5;

/// Returns the label and the colour of a late partition.
fn label(lag: &PartitionTimeLag) -> Option<(&'static str, Tone)> {
    lag.is_late().then_some(match lag.cause {
        Some(Cause::Paused) => ("Paused", Tone::Warn),
        Some(Cause::NoMembers) => ("No members", Tone::Warn),
        Some(Cause::Rebalancing) => ("Rebalancing", Tone::Warn),
        Some(Cause::Unsubscribed) => ("Not subscribed", Tone::Warn),
        Some(Cause::Unassigned) => ("No owner", Tone::Bad),
        Some(Cause::OpenTransaction) => ("Open transaction", Tone::Warn),
        Some(Cause::Stuck) => ("Stuck", Tone::Bad),
        Some(Cause::Slow) => ("Slow", Tone::Warn),
        None => ("Behind", Tone::Warn),
    })
}

pub fn tone(lag: Option<&PartitionTimeLag>) -> Tone {
    lag.and_then(label).map_or(Tone::Neutral, |(_, tone)| tone)
}

/// Returns a group's state, with the cause of its oldest partition. A late group is never green.
pub fn state(name: &str, oldest: Option<&PartitionTimeLag>) -> Cell {
    let tone = match name {
        "Stable" if oldest.and_then(label).is_none() => Tone::Good,
        "Stable" | "Empty" | "Dead" | "Unknown" => Tone::Neutral,
        _ => Tone::Warn,
    };
    with_cause(Cell::badge(name, tone), oldest)
}

/// Adds the cause of a late partition to a cell.
pub fn with_cause(cell: Cell, lag: Option<&PartitionTimeLag>) -> Cell {
    lag.and_then(label).into_iter().fold(cell, |cell, (text, tone)| cell.and_badge(text, tone))
}

pub fn time(lag: Option<&PartitionTimeLag>) -> Cell {
    Cell::number(lag.and_then(|lag| lag.ms), |ms| if ms == 0 { "0 s".to_owned() } else { units::period(ms) })
}

/// Returns the time since `time_ms`, in whole seconds.
pub fn ago(time_ms: Option<i64>) -> Cell {
    let since = time_ms.map(|time| Timestamp::now().0.saturating_sub(time));
    Cell::number(since, |ms| if ms < 1000 { "now".to_owned() } else { format!("{} ago", units::period(ms)) })
}

/// Returns the reasons why the group is late, with that of its oldest partition as the title.
pub fn notice(times: &GroupTimeLag) -> Option<Notice> {
    let findings = times.findings();
    let (first, others) = findings.split_first()?;
    let lines = others.iter().take(FINDINGS_MAX - 1).map(|finding| finding.sentence.clone());
    let notice = Notice::new(tone(Some(first.oldest)), &first.sentence).lines(lines);
    let waiting = findings.iter().find(|finding| finding.oldest.cause == Some(Cause::OpenTransaction));
    Some(match waiting.map(|finding| &finding.oldest.transactional_id) {
        Some(Some(id)) => notice.link("Show the transaction", transactions::url(id, "")),
        Some(None) => notice.link("Show open transactions", "/transactions?show=open"),
        None => notice,
    })
}
