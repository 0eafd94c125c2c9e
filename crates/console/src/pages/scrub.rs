//! The damaged ranges, the progress of the scrub in each log directory, and the form that requests a pass.

use axum::http::StatusCode;
use ottla_admin::health::{Health, NodeState};
use ottla_admin::scrub::{Damage, Replicas, Reports, State};
use ottla_admin::units;
use ottla_model::NodeId;

use super::selection::{partitions, partitions_field};
use super::topic::Topic;
use super::{balancer, load_notes};
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::Table;
use crate::failure::Failure;
use crate::ui::blocks::{Empty, Figures, Notes, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{BROKERS, Button, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

pub const PATH: &str = "/brokers/scrub";
/// The most rows of each table.
const ROWS_MAX: usize = 500;

pub async fn page(visit: &Visit) -> Outcome {
    let replicas = Replicas::all(&*visit.admin().metadata().await?);
    let reports = Reports::fetch(visit.admin().client(), &replicas, visit.detail_timeout()).await;
    let reports = reports.map_err(load_notes::failure)?;
    let page = Page::under(BROKERS, "Scrub").button(Button::Primary, "Run a scrub", "/brokers/scrub/run");
    Ok(page.with(notes(&reports)).with(damage(&reports)).with(directories(&reports)).live().into())
}

/// Adds the number of damaged replicas, as a link to the page.
pub fn with_figure(figures: Figures, health: &Health) -> Figures {
    const LABEL: &str = "Damaged replicas";
    let Some(count) = health.scrub.damaged_replicas() else { return figures.with(LABEL, Cell::unknown()) };
    let is_complete = health.nodes.values().all(|node| node.state == NodeState::Up)
        && health.scrub.unsupported.is_empty()
        && health.scrub.describe_unknown().is_empty();
    let link = Cell::link(units::count(count as i64), PATH).note(if is_complete { "" } else { "known" });
    figures.toned(LABEL, link, if count > 0 { Tone::Bad } else { Tone::Neutral })
}

fn notes(reports: &Reports) -> Notes {
    let mut lines = reports.describe_unknown();
    lines.extend(reports.describe_hidden());
    let tone = if lines.is_empty() { Tone::Info } else { Tone::Warn };
    lines.extend(reports.describe_unsupported().into_iter().chain(reports.describe_overdue()));
    Notes::of((!lines.is_empty()).then(|| Notice::new(tone, "Notes").sentences(lines)))
}

fn damage(reports: &Reports) -> Table {
    let mut ranges = reports.damage();
    ranges.sort_by_key(|it| std::cmp::Reverse(it.state));
    let rows = ranges.iter().map(|it| {
        let partition = match it.is_in_metadata_log() {
            true => Cell::text("Metadata log"),
            false => balancer::partition(&it.partition),
        };
        vec![
            partition.detail(&it.file),
            broker(it.node),
            Cell::text(format!("{} to {}", it.offsets.start(), it.offsets.end())),
            Cell::text(&it.kind),
            state(it),
            time(it.since.0),
        ]
    });
    let columns =
        [Text("Partition"), Id("Broker"), Text("Offsets"), Text("Kind"), Text("State"), Text("Found")];
    let empty = match reports.damaged_replicas() {
        Some(0) => {
            let text =
                format!("The brokers have reported on {}.", units::plural(reports.replicas(), "replica"));
            Empty::new("check", "No damage is known", &text)
        }
        Some(_) => Empty::new("lock", "The damage is hidden", "Your principal may not describe its topics."),
        None => Empty::new("info", "Damage is unknown", "No broker has reported on its replicas."),
    };
    Table::capped("damage", "Damage", &columns, rows, ROWS_MAX).or_empty(empty)
}

/// Returns the state of a repair, with its cause or its remedy.
fn state(damage: &Damage) -> Cell {
    match damage.state {
        State::Repairing => Cell::badge("Repairing", Tone::Info),
        State::Waiting => {
            let cell = Cell::badge("Waiting", Tone::Warn).detail(damage.cause.as_deref().unwrap_or_default());
            let sources = damage.waiting_for.iter();
            sources.fold(cell, |cell, id| cell.and_replica(id, Tone::Bad, "does not respond, or is behind"))
        }
        State::Lost => Cell::badge("Lost", Tone::Bad)
            .detail(format!("To give up these offsets, run: {}", damage.accept_loss_command())),
    }
}

fn directories(reports: &Reports) -> Table {
    let rows = reports.directories().map(|(id, it)| {
        let interval = match it.interval_ms {
            ..0 => Cell::muted("On request"),
            ms => Cell::text(units::period(ms)),
        };
        vec![
            broker(id),
            Cell::code(it.path.as_str()),
            Cell::bytes(it.bytes_left),
            time(it.oldest_pass_ms),
            interval,
        ]
    });
    let columns =
        [Id("Broker"), Text("Directory"), Number("Left to read"), Text("Oldest pass"), Text("Interval")];
    Table::capped("directories", "Log directories", &columns, Vec::from_iter(rows).into_iter(), ROWS_MAX)
}

fn broker(id: NodeId) -> Cell {
    Cell::link(format!("Broker {id}"), Url::broker(id))
}

fn time(ms: i64) -> Cell {
    Cell::number(Some(ms).filter(|ms| *ms >= 0), |ms| format!("{:.19}", units::time(ms))).timed()
}

pub async fn run(visit: &Visit) -> Outcome {
    let form = Form::new(visit, "Run scrub", PATH)
        .text("Each broker reads these replicas from its disks at log.scrub.bytes.per.second, and repairs any damage.")
        .field(Field::text("topic", "Topic").placeholder("All topics").half())
        .field(partitions_field().half());
    let change = async {
        let replicas = if visit.params.get("topic").trim().is_empty() && !visit.params.has("partitions") {
            Replicas::all(&*visit.admin().metadata().await?)
        } else {
            let topic = Topic::find(visit).await?;
            Replicas::of(&topic.metadata, &partitions(visit, topic.known())?)
        };
        let reports = Reports::start(visit.admin().client(), &replicas, visit.detail_timeout()).await?;
        let done = format!("Requested a scrub of {}", units::plural(reports.replicas(), "replica"));
        let unsupported = reports.describe_unsupported().filter(|_| reports.responses.is_empty());
        match reports.describe_unknown().into_iter().chain(unsupported).next() {
            Some(cause) => {
                let title = "The request has not reached every replica";
                Err(Failure::new(StatusCode::BAD_GATEWAY, title, format!("{done}, but {cause}.")))
            }
            None => Reply::done(PATH, format!("{done}.")),
        }
    };
    form.submit(Page::under(BROKERS, "Run a scrub").crumb("Scrub", PATH), change).await
}
