//! The cells that show a topic's delay or schedule, and the waiting records of a share group.

use ottla_admin::delivery::{self, Timing, Waiting};
use ottla_admin::units;

use crate::controls::table::Column;
use crate::ui::cell::{Cell, Tone};
use crate::visit::Visit;

/// The columns of [`waiting`].
pub const COLUMNS: [Column; 2] = [Column::Number("Waiting"), Column::Number("Next due (UTC)")];

/// Returns the timing of a topic. If that is unknown, the pages show none.
pub async fn timing(visit: &Visit, topic: &str) -> Timing {
    delivery::timing(visit.admin().client(), topic, visit.detail_timeout()).await.unwrap_or_default()
}

/// Returns the badge of a delayed or scheduled topic.
pub fn badge(timing: Timing) -> Option<Cell> {
    match timing {
        Timing::Immediate => None,
        Timing::Delayed(ms) => {
            Some(Cell::badge(format!("Delivery delay {}", delivery::period(ms)), Tone::Neutral))
        }
        Timing::Scheduled => Some(Cell::badge("Scheduled delivery", Tone::Neutral)),
    }
}

/// Returns the cells of one partition.
pub fn waiting(waiting: Option<&Waiting>) -> [Cell; 2] {
    let holder = waiting.and_then(|it| it.held_by).map(|offset| format!("held by offset {}", offset.0));
    let count = Cell::count(waiting.map(|it| it.records)).note(holder.unwrap_or_default());
    let count =
        if waiting.is_some_and(|it| it.is_blocked) { count.and_badge("Blocked", Tone::Bad) } else { count };
    [count, Cell::number(waiting.and_then(|it| it.next_due_ms), units::time).timed()]
}
