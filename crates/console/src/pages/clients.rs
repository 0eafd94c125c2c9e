//! The lists of clients and of their connections, the busiest first. Any client chooses its id and its software's name.

use ottla_admin::load::{ClientRow, Grouping};
use ottla_admin::units;

use super::load_notes;
use crate::controls::table::Column::{self, Actions, Id, Number, Text};
use crate::controls::table::{List, Table};
use crate::failure::Failure;
use crate::ui::blocks::{Empty, Notes, Notice};
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{CLIENTS, Page};
use crate::ui::text;
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

/// The most characters of a name that a row shows.
const NAME_CHARS_MAX: usize = 80;
/// A broker may have cut a name that is longer than this.
const COMPLETE_BYTES_MAX: usize = 1020;
const CONNECTIONS: &str = "/clients/connections";
const INTERNAL: &str = "/clients/internal";

/// Lists the applications, or on their own tab the clients of the brokers and their services.
pub async fn list(visit: &Visit) -> Outcome {
    let page = page(visit);
    let (rows, notice) = match read(visit, Grouping::ByClient).await {
        Err(failure) if !failure.is_authentication => return Ok(failure.on(page).into()),
        result => result?,
    };
    let rows = rows.iter().filter(|row| row.is_internal() == (visit.path == INTERNAL)).map(|row| {
        let connections = Cell::count(row.connections.map(|count| count as i64));
        let mut cells = vec![client(row), principal(row), Cell::text(row.topics.join(", ")), connections];
        cells.extend(traffic(row));
        cells
    });
    let columns = [Text("Client"), Text("Principal"), Text("Topics"), Number("Connections")];
    let list = List::new(visit, "client", &[&columns[..], &TRAFFIC].concat()).in_given_order();
    let empty = Empty::new("clients", "No clients", "No such client is known.");
    Ok(page.with(Notes::of(notice)).with(list.table(rows.collect(), empty)).live().into())
}

/// Lists the open connections: all, or those of the client that the parameters name.
pub async fn connections(visit: &Visit) -> Outcome {
    let (mut page, params) = (page(visit), &visit.params);
    let (mut rows, notice) = match read(visit, Grouping::ByConnection).await {
        Err(failure) if !failure.is_authentication => return Ok(failure.on(page).into()),
        result => result?,
    };
    if params.has("host") {
        let wanted = IDENTITY.map(|name| params.get(name));
        rows.retain(|row| identity(row) == wanted);
        let [id, principal, host] = wanted.map(|it| text::line(it, NAME_CHARS_MAX));
        let facts = [format!("Only client id {id}"), principal, host];
        page = facts.into_iter().fold(page, |page, fact| page.summary(Cell::text(fact)));
    }
    let rows = rows.iter().map(|row| {
        let [broker, port] = [row.broker.map(|id| id.0), row.port].map(|it| Cell::id(it.map(i64::from)));
        let mut cells = vec![client(row), principal(row), port, broker, Cell::text(row.topics.join(", "))];
        cells.extend(traffic(row));
        cells
    });
    let columns = [Text("Client"), Text("Principal"), Id("Port"), Id("Broker"), Text("Topics")];
    let list = List::new(visit, "connection", &[&columns[..], &TRAFFIC].concat()).in_given_order();
    let empty = Empty::new("clients", "No connections", "No such connection is open.");
    Ok(page.with(Notes::of(notice)).with(list.table(rows.collect(), empty)).live().into())
}

/// Returns the overview's table of the first `rows_max` applications that have traffic.
pub fn busiest(visit: &Visit, rows: &[ClientRow], rows_max: usize) -> Table {
    let rows =
        rows.iter().filter(|row| !row.is_internal() && row.rates.has_traffic()).take(rows_max).map(|row| {
            let [bytes_in, bytes_out] = [row.rates.bytes_in, row.rates.bytes_out].map(Cell::byte_rate);
            vec![name(row).note(&row.host), bytes_in, bytes_out, quota(row)]
        });
    let mut columns = vec![Text("Client"), Number("In"), Number("Out")];
    columns.extend((!visit.is_read_only()).then_some(Actions));
    Table::new("busiest-clients", "Busiest clients", &columns, rows.collect()).or_empty(Empty::new(
        "clients",
        "No traffic measured",
        "Applications appear here while they send requests.",
    ))
}

fn page(visit: &Visit) -> Page {
    let tabs = [("Applications", "/clients"), ("Internal", INTERNAL), ("Connections", CONNECTIONS)];
    tabs.into_iter().fold(Page::of(CLIENTS), |page, (label, path)| page.tab(label, path, path == visit.path))
}

async fn read(visit: &Visit, grouping: Grouping) -> Result<(Vec<ClientRow>, Option<Notice>), Failure> {
    let (admin, health) = (visit.admin(), visit.health().await.clone()?);
    let reading = visit.session().load.clients(admin, &health, visit.detail_timeout()).await;
    let pair = reading.map_err(load_notes::failure)?;
    let rows = pair.latest.since(&pair.earlier, grouping, admin, admin.client().api_timeout()).await?;
    Ok((rows, load_notes::notice(&pair.latest.reports, "The members of groups are listed instead.")))
}

/// The parameters that name a client, in the order of [`identity`].
const IDENTITY: [&str; 3] = ["client-id", "principal", "host"];

fn identity(row: &ClientRow) -> [&str; 3] {
    [&row.client_id, row.principal.as_deref().unwrap_or_default(), &row.host]
}

/// Returns the client id, with a link to the client's connections.
fn name(row: &ClientRow) -> Cell {
    let parameters = IDENTITY.into_iter().zip(identity(row));
    let url = parameters.fold(Url::new(CONNECTIONS), |url, (name, value)| url.with(name, value));
    Cell::link(text::line(&row.client_id, NAME_CHARS_MAX), url)
}

fn client(row: &ClientRow) -> Cell {
    let software = [&row.software, &row.software_version].into_iter().flatten();
    let software: Vec<_> = software.map(|it| text::line(it, NAME_CHARS_MAX)).collect();
    name(row).detail(software.join(" "))
}

fn principal(row: &ClientRow) -> Cell {
    let principal = row.principal.as_ref().map(|it| Cell::text(text::line(it, NAME_CHARS_MAX)));
    principal.unwrap_or_else(Cell::unknown).detail(&row.host)
}

const TRAFFIC: [Column; 5] =
    [Number("In"), Number("Out"), Number("Requests/s"), Number("Throttled"), Actions];

/// Returns the cells of [`TRAFFIC`].
fn traffic(row: &ClientRow) -> [Cell; 5] {
    let bytes = |rate: Option<f64>, total: Option<i64>| {
        Cell::byte_rate(rate)
            .detail(total.map_or(String::new(), |it| format!("{} in all", units::bytes(it as f64))))
    };
    let throttled = match row.throttled_ms {
        Some(ms @ 1..) => Cell::badge(units::period(ms), Tone::Warn).sorted_as(Key::Number(ms)),
        ms => Cell::number(ms, |_| "no".to_owned()),
    };
    let (rates, quota) = (row.rates, quota(row));
    [
        bytes(rates.bytes_in, row.bytes_in),
        bytes(rates.bytes_out, row.bytes_out),
        Cell::rate(rates.requests),
        throttled,
        quota,
    ]
}

/// Returns the link to the quotas of a client's user and client id. An anonymous client has only the latter.
///
/// There is no link if the form would name another entity: a browser changes control characters, and a broker cuts
/// long names.
fn quota(row: &ClientRow) -> Cell {
    let user = row.principal.as_deref().and_then(|it| Some(it.split_once(':')?.1)).unwrap_or_default();
    let user = if user == "ANONYMOUS" { "" } else { user };
    let is_intact = |name: &&str| name.len() <= COMPLETE_BYTES_MAX && !name.contains(char::is_control);
    if !identity(row).iter().all(is_intact) || (user.is_empty() && row.client_id.is_empty()) {
        return Cell::default();
    }
    let url = Url::new("/quotas/set").with("user", user).with("client-id", &row.client_id);
    Cell::default().and_action("Quota", &format!("of {}", text::line(&row.client_id, NAME_CHARS_MAX)), url)
}
