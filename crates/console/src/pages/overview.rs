//! The overview: health, key figures, throughput, brokers and the metadata quorum.

use futures_util::future::join;
use ottla_admin::health::{Health, Quorum};
use ottla_admin::health_notes;
use ottla_admin::quorum::{QuorumView, Role};
use ottla_admin::reach::Reach;
use ottla_admin::selection;
use ottla_admin::survey::Storage;
use ottla_admin::units;

use super::brokers::{self, Marks};
use crate::history::{self, Subject};
use crate::session::Session;
use crate::ui::blocks::{Figures, Notes, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::chart::{Chart, Charts, Unit};
use crate::ui::page::{OVERVIEW, Page};
use crate::ui::table::Column::{Id, Number, Text};
use crate::ui::table::{ROWS_PER_PAGE, Table};
use crate::visit::{Outcome, Visit};
use crate::{health, live};

pub async fn page(visit: &Visit) -> Outcome {
    let (health, storage) = brokers::survey(visit).await?;
    let notes = health_notes::collect(visit.admin(), &health, visit.detail_timeout());
    let (notes, marks) = join(notes, Marks::read(visit)).await;
    let page = Page::of(OVERVIEW)
        .with(status(visit.health().await))
        .with(Notes::new(notes))
        .with(figures(&health))
        .with(charts(visit.session()));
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

fn figures(health: &Health) -> Figures {
    let (up, all) = (health.nodes_up(), health.nodes.len());
    let internal = health.metadata.topics.values().filter(|topic| selection::is_internal(topic));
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
    health::with_alarms(
        figures,
        &Reach::of(health),
        health.metadata.topics.values().flat_map(|topic| &topic.partitions),
    )
}

fn charts(session: &Session) -> Charts {
    let charts = [
        ("Records in", Unit::RecordsPerSecond, Subject::Records),
        ("Bytes in", Unit::BytesPerSecond, Subject::Bytes),
        ("Lag of all groups", Unit::Records, Subject::Lag),
    ];
    Charts {
        charts: charts.map(|(title, unit, of)| Chart::new(title, unit, &history::points(session, of))).into(),
    }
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
            Cell::count(Some(view.lag(replica)).filter(|_| replica.log_end_offset >= 0)),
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
