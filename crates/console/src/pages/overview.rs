//! The overview: health, key figures, throughput, what is busiest, brokers and the metadata quorum.

use askama::Template;
use futures_util::future::join4;
use ottla_admin::health::{Health, Quorum};
use ottla_admin::health_notes;
use ottla_admin::internal_topics::InternalTopics;
use ottla_admin::load::{Rates, Totals};
use ottla_admin::quorum::{QuorumView, Role};
use ottla_admin::reach::Reach;
use ottla_admin::survey::Storage;
use ottla_admin::units;
use ottla_admin::utc::Timestamp;

use super::brokers::{self, Marks};
use super::busiest::Busiest;
use super::scrub;
use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::{ROWS_PER_PAGE, Table};
use crate::history::Subject;
use crate::sampling;
use crate::session::Session;
use crate::ui::blocks::{Figures, Notes, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::chart::Point;
use crate::ui::chart::{Chart, Charts, Unit};
use crate::ui::page::{OVERVIEW, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};
use crate::{health, live};

/// The times that the charts can span: the value of the parameter `span`, its label and its hours.
const SPANS: [(&str, &str, i64); 3] =
    [("", "Last hour", 1), ("6h", "Last 6 hours", 6), ("24h", "Last 24 hours", 24)];

/// The links that choose one of [`SPANS`]: each label, its target, and whether it is the current one.
#[derive(Template)]
#[template(path = "spans.html")]
struct Spans {
    links: [(&'static str, String, bool); 3],
}

pub async fn page(visit: &Visit) -> Outcome {
    let (health, storage) = brokers::survey(visit).await?;
    let notes = health_notes::collect(visit.admin(), &health, visit.detail_timeout());
    let totals = visit.session().load.totals(visit.admin(), &health, visit.detail_timeout());
    let (mut notes, marks, busiest, totals) =
        join4(notes, Marks::read(visit), Busiest::read(visit, &health), totals).await;
    let totals = totals.unwrap_or_default();
    let (span, _, hours) = SPANS.into_iter().find(|it| it.0 == visit.params.get("span")).unwrap_or(SPANS[0]);
    let since_ms = Timestamp::now().0 - hours * 3_600_000;
    notes.extend(missing_history(&totals, &health, since_ms));
    let internal = visit.session().internal_topics(&health.metadata).await;
    let mut page = Page::of(OVERVIEW)
        .with(status(visit.health().await))
        .with(Notes::new(notes))
        .with(figures(&health, &internal));
    if !totals.rows.is_empty() {
        let links = SPANS.map(|(it, label, _)| (label, Url::new("/").with("span", it).into(), it == span));
        page = page.with(Spans { links });
    }
    let page = page.with(charts(visit.session(), &totals, since_ms)).with(busiest);
    let page = page.with(broker_table(&health, &storage, &marks)).live();
    Ok(match &health.quorum {
        Quorum::Active(view) => page.with(quorum(view)),
        Quorum::Unknown(reason) => {
            page.with(Notice::new(Tone::Neutral, format!("The quorum is not shown: {reason}.")))
        }
        Quorum::Missing => page,
    }
    .into())
}

/// Sends the health after each sample, which is also the signal for any live page to reload its figures.
pub async fn updates(visit: &Visit) -> Outcome {
    live::updates(visit, |session| {
        let health = session.history.borrow().health.clone();
        health.map(|checked| status(&checked).to_string()).unwrap_or_default()
    })
}

fn status(checked: &health::Checked) -> Notice {
    health::status(checked).id("health")
}

fn figures(health: &Health, internal: &InternalTopics) -> Figures {
    let (up, all) = (health.nodes_up(), health.nodes.len());
    let internal = health.metadata.topics.values().filter(|topic| internal.contains(topic));
    let (topics, partitions) =
        internal.fold((0, 0), |(topics, sum), it| (topics + 1, sum + it.partitions.len()));
    let count = |all: usize, internal: usize| {
        let note = if internal > 0 { format!("+ {internal} internal") } else { String::new() };
        Cell::count((all - internal) as i64).note(note)
    };
    let figures = Figures::default()
        .toned(
            "Brokers online",
            Cell::text(up).note(format!("of {all}")),
            if up < all { Tone::Bad } else { Tone::Neutral },
        )
        .with("Topics", count(health.metadata.topics.len(), topics))
        .with("Partitions", count(health.partitions(), partitions));
    let partitions = health.metadata.topics.values().flat_map(|topic| &topic.partitions);
    scrub::with_figure(health::with_alarms(figures, &Reach::of(health), partitions), health)
}

/// Returns the charts from `since_ms` on. The brokers' history precedes the session's own samples.
fn charts(session: &Session, totals: &Totals, since_ms: i64) -> Charts {
    let chart = |title, unit, subject, rate: fn(&Rates) -> Option<f64>| {
        let own = sampling::points(session, subject);
        // The first sample of a session has no rates.
        let own = &own[usize::from(own.first().is_some_and(|(_, value)| value.is_none()))..];
        let until_ms = own.first().map_or(i64::MAX, |(time, _)| *time);
        let earlier = totals.rows.iter().filter(|(time, _)| time.0 < until_ms);
        let earlier = earlier.filter_map(|(time, rates)| Some((time.0, Some(rate(rates)?))));
        let points: Vec<Point> =
            earlier.chain(own.iter().copied()).filter(|(time, _)| *time >= since_ms).collect();
        Chart::new(title, unit, &points)
    };
    let charts = vec![
        chart("Records in", Unit::RecordsPerSecond, Subject::Records, |it| it.records_in),
        chart("Bytes in", Unit::BytesPerSecond, Subject::Bytes, |it| it.bytes_in),
        chart("Lag of all groups", Unit::Records, Subject::Lag, |_| None),
    ];
    Charts { charts }
}

/// Returns a note on the brokers that the history in the charts lacks, because they have restarted or do not report it.
fn missing_history(totals: &Totals, health: &Health, since_ms: i64) -> Option<String> {
    let first_ms = totals.rows.iter().map(|(time, _)| time.0).find(|time| *time >= since_ms)?;
    let missing = health.nodes.keys().filter_map(|id| match totals.beginnings.get(id) {
        Some(from) if from.0 < first_ms => None,
        Some(from) => Some(format!("broker {id} before {:.19} UTC", units::time(from.0))),
        None => Some(format!("broker {id}")),
    });
    let missing = Vec::from_iter(missing).join(", ");
    (!missing.is_empty()).then(|| format!("the charts' history from before this session lacks {missing}"))
}

fn broker_table(health: &Health, storage: &Storage, marks: &Marks) -> Table {
    let rows = brokers::rows(health, storage, marks).into_iter();
    Table::capped("brokers", "Brokers", brokers::COLUMNS, rows, ROWS_PER_PAGE)
}

fn quorum(view: &QuorumView) -> Table {
    let rows = view.replicas().take(ROWS_PER_PAGE).map(|(role, replica)| {
        let ago = |ms: i64| if ms < 1000 { "now".to_owned() } else { format!("{} ago", units::period(ms)) };
        vec![
            Cell::text(replica.replica_id),
            Cell::badge(role.name(), if role == Role::Leader { Tone::Info } else { Tone::Neutral }),
            Cell::count(Some(replica.log_end_offset).filter(|offset| *offset >= 0)),
            Cell::count((replica.log_end_offset >= 0).then(|| view.lag(replica))),
            Cell::number(view.lag_ms(replica), ago),
        ]
    });
    let columns = [Id("Node"), Text("Role"), Number("Log end offset"), Number("Lag"), Number("Caught up")];
    Table::new(
        "quorum",
        format!("Metadata quorum, epoch {}", view.quorum.leader_epoch),
        &columns,
        rows.collect(),
    )
}
