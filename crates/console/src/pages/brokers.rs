//! The list of brokers, and the log directories and configs of one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join;
use ottla_admin::balancer::{Configs, Settings};
use ottla_admin::health::{Health, NodeState, Quorum};
use ottla_admin::selection;
use ottla_admin::survey::{self, Storage};
use ottla_balancer::BalancerConfig;
use ottla_client::admin::{ConfigResourceType, LogDir, Resource};
use ottla_model::NodeId;

use super::{configs, remote_replication};
use crate::controls::table::Column::{self, Id, Number, Text};
use crate::controls::table::{List, Table};
use crate::failure::Failure;
use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{BROKERS, Button, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

pub const COLUMNS: &[Column] = &[
    Id("Broker"),
    Text("Address"),
    Text("Rack"),
    Text("State"),
    Number("Leaders"),
    Number("Replicas"),
    Number("Data"),
    Number("Disk used"),
];

/// The brokers that are retiring, and those in maintenance.
#[derive(Default)]
pub struct Marks {
    pub retiring: BTreeSet<NodeId>,
    pub maintenance: BTreeSet<NodeId>,
}

impl Marks {
    pub fn of(config: &BalancerConfig) -> Self {
        Self { retiring: config.retiring_brokers.clone(), maintenance: config.maintenance_brokers.clone() }
    }

    /// Returns no marks if the brokers do not show them to this session.
    pub async fn read(visit: &Visit) -> Self {
        let settings = Settings::read(visit.admin(), visit.detail_timeout()).await;
        settings.and_then(|it| it.config(&Configs::new())).map(|config| Self::of(&config)).unwrap_or_default()
    }

    fn add_badges(&self, id: NodeId, cell: Cell) -> Cell {
        let marks = [(&self.maintenance, "Maintenance"), (&self.retiring, "Retiring")].into_iter();
        marks
            .filter(|(ids, _)| ids.contains(&id))
            .fold(cell, |cell, (_, label)| cell.and_badge(label, Tone::Warn))
    }

    /// Returns the forms that change a broker's maintenance and its retirement.
    pub fn actions(&self, id: NodeId) -> [(&'static str, Url); 2] {
        let maintenance = match self.maintenance.contains(&id) {
            true => ("End maintenance", "/end-maintenance"),
            false => ("Start maintenance", "/start-maintenance"),
        };
        let retirement = match self.retiring.contains(&id) {
            true => ("Cancel retirement", "/cancel-retirement"),
            false => ("Retire", "/retire"),
        };
        [maintenance, retirement].map(|(label, page)| (label, Url::of_broker(id, page)))
    }
}

/// Returns the broker that a request names.
pub fn id_of(visit: &Visit) -> Result<NodeId, Failure> {
    visit.params.required_number("broker", "Broker").map(NodeId)
}

/// Returns a page below a broker, such as a form.
pub fn subpage(id: NodeId, title: &str) -> Page {
    Page::under(BROKERS, title).crumb(&format!("Broker {id}"), Url::broker(id))
}

/// Checks the brokers, and describes the log directories of those that respond.
pub async fn survey(visit: &Visit) -> Result<(Arc<Health>, Storage), Failure> {
    let (admin, timeout) = (visit.admin(), visit.detail_timeout());
    let health = visit.health().await.clone()?;
    let storage = Storage::fetch(admin, &health.reachable(), None, timeout).await;
    Ok((health, storage))
}

/// Returns a row with [`COLUMNS`] for each broker.
pub fn rows(health: &Health, storage: &Storage, marks: &Marks) -> Vec<Vec<Cell>> {
    let (mut leaders, mut replicas) = (BTreeMap::<NodeId, i64>::new(), BTreeMap::<NodeId, i64>::new());
    for partition in health.metadata.topics.values().flat_map(|topic| &topic.partitions) {
        partition.leader.iter().for_each(|id| *leaders.entry(*id).or_default() += 1);
        partition.replicas.iter().for_each(|id| *replicas.entry(*id).or_default() += 1);
    }
    let rows = health.nodes.iter().map(|(id, node)| {
        let state = match node.state {
            NodeState::Up => Cell::badge("Online", Tone::Good),
            NodeState::Unreachable(_) => Cell::badge("Unreachable", Tone::Bad),
            NodeState::Fenced => Cell::badge("Fenced", Tone::Warn),
        };
        let state = marks.add_badges(*id, state);
        let is_controller = matches!(&health.quorum, Quorum::Active(view) if view.leader.replica_id == id.0);
        let disks = storage.brokers.get(id).into_iter().flatten().map(disk);
        vec![
            Cell::link(format!("Broker {id}"), Url::broker(id)).sorted_as(Key::Number(id.0.into())),
            Cell::code(&node.address),
            node.rack.as_ref().map_or_else(Cell::unknown, Cell::text),
            if is_controller { state.and_badge("Controller", Tone::Info) } else { state },
            Cell::count(leaders.get(id).copied().unwrap_or(0)),
            Cell::count(replicas.get(id).copied().unwrap_or(0)),
            Cell::bytes(storage.bytes_of(*id)),
            disks.max_by_key(Cell::key).unwrap_or_else(Cell::unknown),
        ]
    });
    rows.collect()
}

/// Returns how full the volume of a log directory is.
fn disk(directory: &LogDir) -> Cell {
    Cell::meter(directory.total_bytes.saturating_sub(directory.usable_bytes), directory.total_bytes)
}

pub async fn list(visit: &Visit) -> Outcome {
    let (surveyed, marks) = join(survey(visit), Marks::read(visit)).await;
    let (health, storage) = surveyed?;
    let empty = Empty::new("brokers", "No brokers", "No broker is registered.");
    let (top, mut rows) = (visit.session().load.known(), rows(&health, &storage, &marks));
    for (id, row) in health.nodes.keys().zip(&mut rows) {
        let rates = top.brokers.iter().find(|it| it.broker == *id).map(|it| it.rates).unwrap_or_default();
        row.extend([
            Cell::byte_rate(rates.bytes_in),
            Cell::byte_rate(rates.bytes_out),
            Cell::rate(rates.requests),
        ]);
    }
    let columns = [COLUMNS, &[Number("In"), Number("Out"), Number("Requests/s")]].concat();
    let routes = remote_replication::table(visit, &health.reachable()).await;
    let page = Page::of(BROKERS)
        .button(Button::View, "Scrub", "/brokers/scrub")
        .button(Button::Change, "Elect leaders", "/brokers/elect")
        .with(List::new(visit, "broker", &columns).table(rows, empty));
    Ok(routes.into_iter().fold(page, Page::with).live().into())
}

pub async fn page(visit: &Visit) -> Outcome {
    let (admin, id) = (visit.admin(), id_of(visit)?);
    let metadata = admin.metadata().await?;
    selection::require_brokers(&metadata, [id.0])?;
    let broker = &metadata.brokers[&id];
    let page = Page::under(BROKERS, &format!("Broker {id}"))
        .summary(Cell::code(format!("{}:{}", broker.host, broker.port)));
    let page = broker.rack.iter().fold(page, |page, rack| page.summary(Cell::text(format!("Rack {rack}"))));
    let marks = Marks::read(visit).await;
    let [(maintain, maintenance), (retire, retirement)] = marks.actions(id);
    let page = page
        .summary(marks.add_badges(id, Cell::default()))
        .button(Button::View, "Can it be stopped?", Url::of_broker(id, "/can-stop"))
        .button(Button::Change, maintain, maintenance)
        .button(Button::Danger, retire, retirement);
    let directories = admin.describe_log_dirs(id).await?;
    let page = page.with(log_dirs(&directories));
    let resource = Resource { kind: ConfigResourceType::Broker, name: id.to_string() };
    Ok(match admin.describe_configs(&resource).await {
        Ok(configs) => page.with(
            configs::list(visit, &resource, &configs, Url::of_broker(id, "/configure")).title("Configs"),
        ),
        Err(error) => Failure::from(error).on(page),
    }
    .into())
}

pub async fn configure(visit: &Visit) -> Outcome {
    let id = id_of(visit)?;
    selection::require_brokers(&*visit.admin().metadata().await?, [id.0])?;
    let resource = Resource { kind: ConfigResourceType::Broker, name: id.to_string() };
    let back = Url::broker(id).with("q", visit.params.get("name"));
    configs::configure(visit, resource, back, |title| subpage(id, title)).await
}

fn log_dirs(directories: &[LogDir]) -> Table {
    let rows = directories.iter().map(|directory| {
        let state = match (directory.error_code, directory.is_cordoned) {
            (0, false) => Cell::badge("Online", Tone::Good),
            (0, true) => Cell::badge("Cordoned", Tone::Warn),
            _ => Cell::badge("Offline", Tone::Bad),
        };
        vec![
            Cell::code(directory.log_dir.as_str()),
            state,
            Cell::count(directory.topics.iter().map(|topic| topic.partitions.len() as i64).sum::<i64>()),
            Cell::bytes(survey::bytes_in(directory)),
            Cell::bytes(Some(directory.usable_bytes).filter(|bytes| *bytes >= 0)),
            disk(directory),
        ]
    });
    let columns = [
        Text("Path"),
        Text("State"),
        Number("Replicas"),
        Number("Data"),
        Number("Free"),
        Number("Disk used"),
    ];
    Table::new("log-dirs", "Log directories", &columns, rows.collect())
}
