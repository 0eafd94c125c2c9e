//! A page of a topic's records, and the page of a single record.

use std::time::Instant;

use askama::Template;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use ottla_admin::units;

use super::content::{self, RecordView};
use super::excerpt::{Entry, Excerpt};
use super::query::{Origin, Query, format_cursor};
use super::scan::{self, Budget, Found};
use super::view::{Format, View};
use super::withheld;
use crate::controls::form::Field;
use crate::controls::table::ROWS_PER_PAGE;
use crate::failure::Failure;
use crate::pages::topic::Topic;
use crate::ui::blocks::{Empty, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// The most bytes of a key, a value or the headers that a list shows.
pub const LISTED_BYTES_MAX: usize = 8 << 10;
/// The same for the page of one record.
pub const SHOWN_BYTES_MAX: usize = 256 << 10;
/// The most bytes of records that one page holds while it searches.
const MEMORY_BYTES_MAX: usize = 8 << 20;

#[derive(Template)]
#[template(path = "record_query.html")]
struct QueryForm {
    path: String,
    fields: Vec<Field>,
    /// The fields of the second line.
    exact: Vec<Field>,
}

#[derive(Template)]
#[template(path = "records.html")]
struct Listing {
    /// The rendered records.
    rows: String,
    /// The paths of the chosen fields.
    columns: Vec<String>,
    empty: Option<Empty>,
    summary: String,
    /// The links above the list, with their labels.
    tools: Vec<(&'static str, String)>,
    /// The links below it.
    first: String,
    next: String,
    next_label: &'static str,
    /// The URL of the live tail, if it is on.
    tail: String,
}

fn budget(visit: &Visit, records: usize, part_bytes: usize) -> Budget {
    let (read_bytes, time) =
        (visit.console.config.limits.scan_bytes_max, visit.admin().client().api_timeout() / 2);
    Budget { records, part_bytes, memory_bytes: MEMORY_BYTES_MAX, read_bytes, time }
}

pub async fn list(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    if let Err(hidden) = visit.check_record_access() {
        return Ok(topic.page(visit, "").await.with(hidden.block()).into());
    }
    let [text, part, origin, at, partition, uncommitted] = Query::fields();
    let format = Field::select("format", "View", Format::CHOICES);
    let fields = [text, part, origin, at, partition, format, uncommitted].map(|field| field.filled(visit));
    let columns = Field::text("fields", "Columns").placeholder("id, customer.name");
    let exact = Query::exact_fields().into_iter().chain([columns]).map(|field| field.filled(visit));
    let form = QueryForm { path: topic.url("").into(), fields: fields.into(), exact: exact.collect() };
    let page = topic.page(visit, "").await.with(form);
    let search = async {
        let query = Query::parse(&visit.params, &topic)?;
        let _permit = visit.console.scans.acquire(&visit.party()).await;
        let found = scan::run(visit, &topic, &query, budget(visit, ROWS_PER_PAGE, LISTED_BYTES_MAX)).await?;
        let (listing, view) = (
            listing(visit, &topic, &query, &found),
            View::of_topic(visit, &topic.name, &query.columns).await,
        );
        let rows = visit.console.offload(&visit.party(), move || content::rows(found.records, &view)).await?;
        Ok::<_, Failure>((query, Listing { rows, ..listing }))
    };
    let (query, listing) = match search.await {
        Err(failure) if !failure.is_authentication => return Ok(failure.on(page).into()),
        result => result?,
    };
    let page = query.omission().into_iter().fold(page, |page, text| page.with(Notice::new(Tone::Warn, text)));
    // A live tail keeps this note current in its status.
    let page = if listing.tail.is_empty() { withheld::note(visit, &query, page).await } else { page };
    Ok(page.with(listing).into())
}

/// Returns the listing without its rows.
fn listing(visit: &Visit, topic: &Topic, query: &Query, found: &Found) -> Listing {
    let is_backward = query.origin == Origin::Newest;
    let is_live = visit.params.has("live") && is_backward && query.cursor.is_none();
    let here = visit.url().with("live", "");
    let at = |page: &str| here.query.iter().fold(topic.url(page), |url, (name, value)| url.with(name, value));
    let shown = found.records.iter().filter(|entry| matches!(entry, Entry::Record(_)));
    let mut summary = units::plural(shown.count(), "record");
    if !query.filter.is_empty() {
        let (records, bytes) =
            (units::plural(found.records_read, "record"), units::bytes(found.bytes_read as f64));
        summary += &format!(" found in {records} ({bytes})");
    }
    if found.limit.is_some() {
        summary += "; stopped at the limit of one page";
    }
    let empty = match () {
        () if is_live => Empty::new("live", "Waiting for records", "New records appear here as they arrive."),
        () if found.limit.is_some() => {
            Empty::new("search", "Nothing found so far", "Continue to read further.")
        }
        () if !query.filter.is_empty() => {
            Empty::new("search", "Nothing matches", "No record in this range matches the search.")
        }
        () => Empty::new("topics", "No records", "There are no records in this range."),
    };
    let live = here.clone().with("from", "").with("at", "").with("cursor", "").with("live", "yes");
    let tools = [
        (!is_live).then(|| ("Live tail", live.into())),
        Some(("Export", at("/export").into())),
        (!visit.is_read_only()).then(|| ("Copy to topic", at("/copy").into())),
    ];
    let link = |exists: bool, url: Url| if exists { url.into() } else { String::new() };
    Listing {
        rows: String::new(),
        columns: query.columns.iter().map(|path| path.as_str().to_owned()).collect(),
        empty: found.records.is_empty().then_some(empty),
        summary,
        tools: tools.into_iter().flatten().collect(),
        first: link(query.cursor.is_some(), here.clone().with("cursor", "")),
        next: link(
            !found.rest.is_empty() && !is_live,
            here.clone().with("cursor", format_cursor(&found.rest)),
        ),
        next_label: match () {
            () if found.limit.is_some() => "Continue",
            () if is_backward => "Older",
            () => "Newer",
        },
        tail: link(is_live, at("/tail").with("cursor", format_cursor(&found.start))),
    }
}

/// Reads the record at the offset `at` of `partition`, with up to `part_bytes` of its key, its value and its headers.
/// The caller holds a permit for a scan.
pub async fn find(visit: &Visit, topic: &Topic, part_bytes: usize) -> Result<Excerpt, Failure> {
    let partition: i32 = visit.params.required_number("partition", "Partition")?;
    let offset: i64 = visit.params.required_number("at", "Offset")?;
    let query = Query::parse(&visit.params, topic)?;
    let query = Query { origin: Origin::Offset(offset), cursor: None, is_uncommitted: true, ..query };
    let found = scan::run(visit, topic, &query, budget(visit, 1, part_bytes)).await?;
    let entry = found.records.into_iter().next().filter(|entry| entry.offsets().contains(&offset));
    let missing =
        || Failure::not_found(format!("Partition {partition} has no readable record at offset {offset}."));
    entry.ok_or_else(missing)?.into_record()
}

/// Shows the record at the offset `at` of `partition`, or with `download` sends its value.
pub async fn record(visit: &Visit) -> Outcome {
    let (topic, params) = (Topic::find(visit).await?, &visit.params);
    let is_download = params.has("download");
    let _permit = visit.console.scans.acquire(&visit.party()).await;
    let excerpt = find(visit, &topic, if is_download { usize::MAX } else { SHOWN_BYTES_MAX }).await?;
    let partition = excerpt.record.partition;
    let offset = excerpt.record.offset;
    if is_download {
        let (name, value) =
            (format!("{}-{partition}-{offset}.bin", topic.name), excerpt.record.value.clone());
        return download(visit, &name, "application/octet-stream", value.unwrap_or_default());
    }
    let page = topic
        .subpage(&format!("Offset {offset}"))
        .summary(Cell::text(format!("Partition {partition}")))
        .summary(Cell::text(format!("{} UTC", units::time(excerpt.record.timestamp.0))).timed());
    let page = Format::CHOICES.into_iter().fold(page, |page, (name, label)| {
        page.tab(label, visit.url().with("format", name), params.get("format") == name)
    });
    let view = View::of_topic(visit, &topic.name, &[]).await;
    Ok(visit
        .console
        .offload(&visit.party(), move || page.with(RecordView::new(&excerpt, &view, Instant::now()).alone()))
        .await?
        .into())
}

/// Returns a file that the browser saves and never displays.
pub fn download(visit: &Visit, name: &str, content_type: &'static str, content: bytes::Bytes) -> Outcome {
    // Valid topic names need no replacement, but the name comes from a broker.
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
    let disposition = format!("attachment; filename=\"{name}\"");
    let headers = [(CONTENT_TYPE, content_type), (CONTENT_DISPOSITION, &disposition)];
    Ok(Reply::Other((headers, visit.console.count_unsent(&visit.party(), content)?).into_response()))
}
