//! The table of remote replication on the list of brokers: the bytes by reference, and those sent directly by cause.

use ottla_admin::load::Reports;
use ottla_client::metadata::Metadata;
use ottla_client::protocol::api::diagnose::DiagnoseRequest;

use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::Table;
use crate::ui::cell::{Cell, Tone};
use crate::ui::url::Url;
use crate::visit::Visit;

/// Returns the table, unless no broker of `metadata` reports such bytes to this session.
pub async fn table(visit: &Visit, metadata: &Metadata) -> Option<Table> {
    let request = DiagnoseRequest { remote_replication: true, ..Default::default() };
    let reports =
        Reports::fetch(visit.admin().client(), metadata, &request, visit.detail_timeout()).await.ok()?;
    let mut rows = Vec::new();
    for (id, response) in &reports.responses {
        let totals = &response.remote_replication;
        let all = totals.direct.iter().fold(totals.reference_bytes, |sum, it| sum.saturating_add(it.bytes));
        let mut add = |route: Cell, cause: Cell, bytes: i64| {
            let share = Cell::number(Some((bytes as f64 * 1000.0 / all as f64).round() as i64), |permille| {
                format!("{}.{} %", permille / 10, permille % 10)
            });
            rows.push(vec![
                Cell::link(format!("Broker {id}"), Url::broker(id)),
                route,
                cause,
                Cell::bytes(bytes),
                share,
            ]);
        };
        if all > 0 {
            add(Cell::badge("By reference", Tone::Good), Cell::default(), totals.reference_bytes);
        }
        for direct in &totals.direct {
            let (text, tone) = describe(&direct.cause);
            let is_ongoing = totals.is_store_unavailable && direct.cause.as_str() == "store_unavailable";
            let cause =
                if is_ongoing { Cell::text(text).and_badge("Now", Tone::Bad) } else { Cell::text(text) };
            add(Cell::badge("Direct", tone), cause, direct.bytes);
        }
    }
    let columns = [Id("Leader"), Text("Route"), Text("Cause"), Number("Since its start"), Number("Share")];
    (!rows.is_empty()).then(|| Table::new("remote-replication", "Remote replication", &columns, rows))
}

/// Returns the text for a cause, and whether an operator should act on it.
fn describe(cause: &str) -> (&str, Tone) {
    match cause {
        "same_rack" => ("The follower is in the same rack", Tone::Info),
        "small_object" => ("Too few bytes for an object", Tone::Info),
        "control_batches" => ("Only transaction markers", Tone::Info),
        "catch_up" => ("A follower was catching up", Tone::Info),
        "shutdown" => ("Controlled shutdown", Tone::Info),
        "store_unavailable" => ("An upload failed or was too slow", Tone::Warn),
        "follower_declined" => ("The follower cannot download, or is Apache Kafka", Tone::Warn),
        "other_store" => ("The follower has another remote.storage.url", Tone::Warn),
        "no_store" => ("The leader has no remote.storage.url", Tone::Warn),
        unknown => (unknown, Tone::Warn),
    }
}
