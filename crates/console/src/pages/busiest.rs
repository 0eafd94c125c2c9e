//! The overview's tables of the busiest topics, partitions, brokers and clients.

use askama::Template;
use futures_util::future::join;
use ottla_admin::health::Health;
use ottla_admin::load::{Grouping, Top};

use super::{clients, load_notes};
use crate::controls::table::Column::{Number, Text};
use crate::controls::table::Table;
use crate::load::is_unsupported;
use crate::ui::blocks::{Empty, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::url::Url;
use crate::visit::Visit;

/// The rows of each table.
const ROWS_MAX: usize = 5;

/// A block that live updates replace as a whole.
#[derive(Template)]
#[template(path = "busiest.html")]
pub struct Busiest {
    notice: Option<Notice>,
    tables: Vec<Table>,
}

impl Busiest {
    pub async fn read(visit: &Visit, health: &Health) -> Self {
        let (load, admin, timeout) = (&visit.session().load, visit.admin(), visit.detail_timeout());
        let (top, clients) =
            join(load.top(admin, health, timeout), load.clients(admin, health, timeout)).await;
        let top = match top {
            Ok(pair) => pair,
            Err(error) => {
                let text = format!("The load is not shown. {}", load_notes::failure(error).message);
                return Self { notice: Some(Notice::new(Tone::Neutral, text)), tables: Vec::new() };
            }
        };
        let mut rates = top.latest.since(&top.earlier);
        // In a quiet cluster, the commits of idle groups would lead the tables.
        let internal = visit.session().internal_topics(&health.metadata).await;
        let is_internal = |name: &str| health.metadata.topic(name).is_some_and(|it| internal.contains(it));
        rates.topics.retain(|row| !is_internal(&row.topic));
        rates.partitions.retain(|row| !is_internal(&row.partition.topic));
        let mut tables = Vec::from(tables(&rates));
        if let Some(pair) = clients.ok().filter(|pair| !is_unsupported(&pair.latest.reports)) {
            tables.push(clients::busiest(
                visit,
                &pair.latest.counted(&pair.earlier, Grouping::ByClient),
                ROWS_MAX,
            ));
        }
        let instead = "Records are counted by offsets instead, and bytes and clients are unknown.";
        Self { notice: load_notes::notice(&top.latest.reports, instead), tables }
    }
}

fn tables(top: &Top) -> [Table; 3] {
    let topics = top
        .topics
        .iter()
        .filter(|it| it.rates.has_traffic())
        .map(|it| (Cell::link(&it.topic, Url::topic(&it.topic, "/partitions")), it.rates, it.size_bytes));
    let partitions = top.partitions.iter().filter(|it| it.rates.has_traffic()).map(|it| {
        let (of, leader) = (&it.partition, it.leader.map(|id| format!("on {id}")));
        let link = Cell::link(of, Url::topic(&of.topic, "").with("partition", of.partition));
        (link.note(leader.unwrap_or_default()), it.rates, it.size_bytes)
    });
    let brokers = top.brokers.iter().map(|it| {
        (Cell::link(format!("Broker {}", it.broker), Url::broker(it.broker)), it.rates, it.size_bytes)
    });
    let tables: [(_, _, _, Vec<_>); 3] = [
        ("busiest-topics", "Busiest topics", "Topic", topics.take(ROWS_MAX).collect()),
        ("busiest-partitions", "Busiest partitions", "Partition", partitions.take(ROWS_MAX).collect()),
        ("busiest-brokers", "Busiest brokers", "Broker", brokers.take(ROWS_MAX).collect()),
    ];
    tables.map(|(id, title, label, rows)| {
        let rows = rows.into_iter().map(|(name, rates, size)| {
            let [bytes_in, bytes_out] = [rates.bytes_in, rates.bytes_out].map(Cell::byte_rate);
            vec![name, Cell::rate(rates.records_in), bytes_in, bytes_out, Cell::bytes(size)]
        });
        let columns = [Text(label), Number("Records/s"), Number("In"), Number("Out"), Number("Size")];
        let empty = Empty::new(
            "topics",
            "No traffic measured",
            "Topics that you may see appear here while they are written or read.",
        );
        Table::new(id, title, &columns, rows.collect()).or_empty(empty)
    })
}
