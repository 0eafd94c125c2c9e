//! The cluster's events, the newest first.

use futures_util::future::join;
use ottla_admin::load::{self, Event};
use ottla_admin::units;

use super::load_notes;
use crate::controls::table::Column::{Id, Text};
use crate::controls::table::List;
use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{EVENTS, Page};
use crate::ui::text;
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

/// The beginnings of the kinds, with their labels.
const FILTERS: [(&str, &str); 7] = [
    ("", "All"),
    ("broker", "Brokers"),
    ("controller", "Controller"),
    ("leader", "Leaders"),
    ("reassignment", "Reassignments"),
    ("config", "Configs"),
    ("topic", "Topics"),
];
/// More than the length to which a broker cuts a message.
const MESSAGE_CHARS_MAX: usize = 600;

pub async fn list(visit: &Visit) -> Outcome {
    // The page shows the health check's warning.
    let (events, _) = join(load::events(visit.admin(), None, visit.detail_timeout()), visit.health()).await;
    let page = Page::of(EVENTS);
    let events = match events.map_err(load_notes::failure) {
        Ok(Some(events)) => events,
        Ok(None) => {
            let text = "Apache Kafka does not report events. The log of its active controller has them.";
            return Ok(page.with(Empty::new("events", "No events", text)).into());
        }
        Err(failure) if failure.is_authentication => return Err(failure),
        Err(failure) => return Ok(failure.on(page).into()),
    };
    let show = visit.params.get("show");
    let rows = events.iter().rev().filter(|event| event.kind.starts_with(show)).map(row);
    let columns = [Id("Time (UTC)"), Text("Kind"), Text("Event"), Text("Topic")];
    let list = List::new(visit, "event", &columns).filters(visit, &FILTERS).in_given_order();
    let empty = Empty::new("events", "No events", "The metadata log has no event that you may see.");
    Ok(page.with(list.table(rows.collect(), empty)).into())
}

fn row(event: &Event) -> Vec<Cell> {
    let tone = match &*event.kind {
        "broker_fenced" | "topic_deleted" => Tone::Warn,
        "broker_unfenced" => Tone::Good,
        "controller_changed" => Tone::Info,
        _ => Tone::Neutral,
    };
    let topic = event.topic.as_ref().map(|name| match &*event.kind {
        "topic_deleted" => Cell::text(name),
        _ => Cell::link(name, Url::topic(name, "/partitions")),
    });
    vec![
        Cell::text(units::time(event.time.0)).timed().sorted_as(Key::Number(event.time.0)),
        Cell::badge(event.kind.replace('_', " "), tone),
        Cell::text(text::line(&event.message, MESSAGE_CHARS_MAX)),
        topic.unwrap_or_default(),
    ]
}
