//! The balancer: its state, the load of each broker, the moves in progress and the plan.

use ottla_admin::balancer::{self, Configs, Settings};
use ottla_admin::units;
use ottla_balancer::{BalancerConfig, BrokerLoad, Mode, Move, MoveProgress, Plan, Snapshot, State, Status};
use ottla_model::{NodeId, TopicPartition};

use super::brokers::{self, Marks};
use crate::controls::table::Column::{Actions, Id, Number, Text};
use crate::controls::table::{List, Table};
use crate::failure::Failure;
use crate::ui::blocks::{Empty, Figures, Notice};
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{BALANCER, Button, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

/// The most brokers in a table that has no pages.
const BROKERS_MAX: usize = 200;

/// Reads the state of the cluster, and runs the planner's `work` on it on another thread.
pub async fn compute<T: Send + 'static>(
    visit: &Visit,
    work: impl FnOnce(Settings, BalancerConfig, Snapshot) -> T + Send + 'static,
) -> Result<T, Failure> {
    // A snapshot has every replica of the cluster, so it shares the budget of the other large reads.
    let _held = visit.console.scans.acquire(&visit.party()).await;
    let (admin, timeout) = (visit.admin(), visit.detail_timeout());
    let settings = Settings::read(admin, timeout).await?;
    let (config, snapshot) = (settings.config(&Configs::new())?, balancer::snapshot(admin, timeout).await?);
    Ok(visit.console.offload(&visit.party(), move || work(settings, config, snapshot)).await?)
}

fn heading(visit: &Visit) -> Page {
    let tabs = [("Status", "/balancer"), ("Plan", "/balancer/plan")];
    tabs.into_iter().fold(Page::of(BALANCER), |page, (label, path)| page.tab(label, path, path == visit.path))
}

pub async fn status(visit: &Visit) -> Outcome {
    let (health, storage) = brokers::survey(visit).await?;
    let (status, config, settings) = compute(visit, |settings, config, snapshot| {
        (balancer::status(&settings, &config, &snapshot), config, settings)
    })
    .await?;
    let mode = match config.mode {
        _ if settings.witness.is_none() => "The brokers do not show the balancer's configs",
        Mode::Off => "Mode: off",
        Mode::Membership => "Mode: membership",
        Mode::Continuous => "Mode: continuous",
    };
    let page = settings.witness.iter().fold(heading(visit).summary(Cell::text(mode)), |page, id| {
        page.button(Button::View, "Configs", Url::broker(id).with("q", "balancer."))
    });
    let figures = Figures::default()
        .with("Moves in progress", Cell::count(status.moves.len() as i64))
        .with("Moves planned", Cell::count(status.moves_planned as i64))
        .with("Left to copy", bytes(status.bytes_left))
        .with(
            "Throttle per broker",
            Cell::text(format!("{}/s", units::bytes(config.throttle_bytes_per_second as f64))),
        );

    let marks = Marks::of(&config);
    let mut rows = brokers::rows(&health, &storage, &marks);
    let mut columns = brokers::COLUMNS.to_vec();
    // The address says nothing about the load.
    columns.remove(1);
    columns.extend((!visit.is_read_only()).then_some(Actions));
    for (id, row) in health.nodes.keys().zip(&mut rows) {
        row.remove(1);
        let actions = marks.actions(*id).into_iter();
        row.push(actions.fold(Cell::default(), |cell, (label, url)| {
            cell.and_action(label, &format!("broker {id}"), url)
        }));
    }
    let load = Table::capped("brokers", "Load", &columns, rows.into_iter(), BROKERS_MAX);

    let columns = [Text("Partition"), Text("Replicas"), Number("Size"), Number("Copied")];
    let empty = Empty::new("reassignments", "No moves", "The balancer is moving no partition.");
    let moves = List::new(visit, "move", &columns).table(status.moves.iter().map(progress).collect(), empty);
    Ok(page
        .with(state(&status, &settings))
        .with(figures)
        .with(load)
        .with(moves.title("Moves in progress"))
        .live()
        .into())
}

fn state(status: &Status, settings: &Settings) -> Notice {
    let (tone, title) = match status.state {
        State::Off => (Tone::Neutral, "The balancer is off"),
        State::Balanced => (Tone::Good, "The cluster is balanced"),
        State::Moving => (Tone::Info, "The balancer is moving replicas"),
        State::Waiting => (Tone::Warn, "The balancer is waiting"),
        State::Stalled => (Tone::Bad, "The balancer is stalled"),
    };
    let notice = Notice::new(tone, title).id("state");
    let once = "To balance the cluster once, review the plan and run: ottla balancer run";
    let always = "To turn it on, run: ottla configs set broker default balancer.mode=continuous";
    match status.state {
        // Apache Kafka's brokers host no balancer.
        State::Off if settings.witness.is_none() => notice.lines([once.to_owned()]),
        State::Off => notice.lines([always, once].map(str::to_owned)),
        _ => notice.sentences([&status.reason]),
    }
}

fn progress(moving: &MoveProgress) -> Vec<Cell> {
    let copied = moving.bytes.saturating_sub(moving.bytes_left);
    vec![
        partition(&moving.partition),
        replica_change(&moving.replicas, &moving.target),
        bytes(moving.bytes),
        Cell::meter(copied as i64, moving.bytes as i64),
    ]
}

pub async fn plan(visit: &Visit) -> Outcome {
    let plan = compute(visit, |_, config, snapshot| balancer::plan(&config, &snapshot)).await?;
    let about = "This plan reaches all goals, whatever the mode is, and looking at it changes nothing. The balancer \
                 carries it out with balancer.mode=continuous, and so does ottla balancer run.";
    let mut page = heading(visit).summary(Cell::text(about));
    if plan.suspended.is_some() || !plan.obstacles.is_empty() {
        let reasons = plan.obstacles.iter().chain(&plan.suspended);
        page = page.with(Notice::new(Tone::Warn, "Some goals cannot be reached now").sentences(reasons));
    }
    let figures = Figures::default()
        .with("Moves", Cell::count(plan.moves.len() as i64))
        .with("To copy", bytes(plan.bytes()));
    Ok(page.with(figures).with(loads(&plan)).with(moves(visit, &plan).title("Moves")).into())
}

/// Returns the load of each broker before and after a plan.
pub fn loads(plan: &Plan) -> Table {
    let row = |broker: &BrokerLoad| {
        let change = |before: String, after: String| {
            Cell::text(if before == after { before } else { format!("{before} → {after}") })
        };
        let count =
            |before: usize, after: usize| change(units::count(before as i64), units::count(after as i64));
        let (before, after) = (&broker.before, &broker.after);
        vec![
            Cell::link(format!("Broker {}", broker.id), Url::broker(broker.id)),
            broker.rack.as_ref().map_or_else(Cell::unknown, Cell::text),
            count(before.replicas, after.replicas),
            count(before.leaders, after.leaders),
            change(units::bytes(before.bytes as f64), units::bytes(after.bytes as f64)),
            broker.capacity_bytes.map_or_else(Cell::unknown, bytes),
        ]
    };
    let columns = [
        Id("Broker"),
        Text("Rack"),
        Number("Replicas"),
        Number("Preferred leaders"),
        Number("Data"),
        Number("Capacity"),
    ];
    Table::capped("loads", "Brokers before and after", &columns, plan.brokers.iter().map(row), BROKERS_MAX)
}

/// Returns one page of the moves. Cells are made for that page only, because a plan can be very long.
fn moves(visit: &Visit, plan: &Plan) -> Table {
    let columns = [Id("Order"), Text("Partition"), Text("Replicas"), Number("Size"), Text("Reason")];
    let mut list = List::new(visit, "move", &columns);
    let mut moves: Vec<(i64, &Move)> = (1..).zip(&plan.moves).collect();
    moves.retain(|(_, it)| list.matches(&it.partition.to_string()) || list.matches(&it.reason));
    let column = list.sorted_by();
    list.cut(&mut moves, |(order, it)| match column {
        "Partition" => partition_key(&it.partition),
        "Replicas" => Key::Number(it.target.first().map_or(0, |id| id.0.into())),
        "Size" => Key::Number(it.bytes as i64),
        "Reason" => Key::text(&it.reason),
        _ => Key::Number(*order),
    });
    let rows = moves.iter().map(|(order, it)| {
        let dirs =
            it.dir.as_ref().map(|dir| format!("from {} to {} on broker {}", dir.from, dir.to, dir.broker));
        vec![
            Cell::count(*order),
            partition(&it.partition),
            replica_change(&it.replicas, &it.target).note(dirs.unwrap_or_default()),
            bytes(it.bytes),
            Cell::text(&it.reason),
        ]
    });
    list.table(rows.collect(), Empty::new("check", "No moves", "No move would improve the cluster now."))
}

fn bytes(bytes: u64) -> Cell {
    Cell::bytes(i64::try_from(bytes).ok())
}

/// Returns a link to a partition.
pub fn partition(of: &TopicPartition) -> Cell {
    Cell::link(of, Url::topic(&of.topic, "/partitions")).sorted_as(partition_key(of))
}

fn partition_key(of: &TopicPartition) -> Key {
    Key::text(&format!("{} {:010}", of.topic, of.partition))
}

/// Returns the replicas after a move, followed by those that it removes.
pub fn replica_change(now: &[NodeId], target: &[NodeId]) -> Cell {
    let cell = target.iter().fold(Cell::default(), |cell, id| match () {
        () if !now.contains(id) => cell.and_replica(format!("+{id}"), Tone::Good, "added"),
        () if target.first() == Some(id) && now.first() != Some(id) => {
            cell.and_replica(id, Tone::Info, "becomes the preferred leader")
        }
        () => cell.and_replica(id, Tone::Neutral, "stays"),
    });
    let removed = now.iter().filter(|id| !target.contains(id));
    removed.fold(cell, |cell, id| cell.and_replica(format!("−{id}"), Tone::Bad, "removed"))
}
