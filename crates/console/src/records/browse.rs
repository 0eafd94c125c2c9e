//! A page of a topic's records, and the page of a single record.

use askama::Template;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use ottla_admin::units;

use super::content::{Format, RecordView};
use super::query::{Origin, Query, format_cursor};
use super::reader::Excerpt;
use super::scan::{self, Budget, Found};
use crate::failure::Failure;
use crate::pages::topic::Topic;
use crate::ui::blocks::{Empty, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::form::Field;
use crate::ui::table::ROWS_PER_PAGE;
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// The most bytes of a key, a value or the headers that a list shows.
pub const LISTED_BYTES_MAX: usize = 8 << 10;
/// The same for the page of one record.
const SHOWN_BYTES_MAX: usize = 256 << 10;
/// The most bytes of records that one page holds while it searches.
const MEMORY_BYTES_MAX: usize = 8 << 20;

#[derive(Template)]
#[template(path = "record_query.html")]
struct QueryForm {
    path: String,
    fields: Vec<Field>,
}

#[derive(Template)]
#[template(path = "records.html")]
struct Listing {
    records: Vec<RecordView>,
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
        return Ok(topic.page("").with(hidden.block()).into());
    }
    let [text, part, origin, at, partition, uncommitted] = Query::fields();
    let format = Field::select("format", "View", Format::CHOICES);
    let fields = [text, part, origin, at, partition, format, uncommitted].map(|field| field.filled(visit));
    let page = topic.page("").with(QueryForm { path: topic.url("").into(), fields: fields.into() });
    let search = async {
        let mut query = Query::parse(&visit.params, &topic)?;
        let _permit = visit.console.scans.acquire().await;
        let found =
            scan::run(visit, &topic, &mut query, budget(visit, ROWS_PER_PAGE, LISTED_BYTES_MAX)).await?;
        Ok::<_, Failure>((query, found))
    };
    let (query, found) = match search.await {
        Err(failure) if !failure.is_authentication => return Ok(failure.on(page).into()),
        result => result?,
    };
    let page = query.omission().into_iter().fold(page, |page, text| page.with(Notice::new(Tone::Warn, text)));
    Ok(page.with(listing(visit, &topic, &query, &found)).into())
}

fn listing(visit: &Visit, topic: &Topic, query: &Query, found: &Found) -> Listing {
    let (format, is_backward) =
        (Format::from_name(visit.params.get("format")), query.origin == Origin::Newest);
    let is_live = visit.params.has("live") && is_backward && query.cursor.is_none();
    let here = visit.url().with("live", "");
    let at = |page: &str| here.query.iter().fold(topic.url(page), |url, (name, value)| url.with(name, value));
    let mut summary = units::plural(found.records.len(), "record");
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
            Empty::new("search", "Nothing matches", "No record in this range contains the text.")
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
        records: found.records.iter().map(|excerpt| RecordView::new(excerpt, format)).collect(),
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

/// Shows the record at the offset `at` of `partition`, or with `download` sends its value.
pub async fn record(visit: &Visit) -> Outcome {
    let (topic, params) = (Topic::find(visit).await?, &visit.params);
    let (partition, offset): (i32, i64) =
        (params.required_number("partition", "Partition")?, params.required_number("at", "Offset")?);
    let is_download = params.has("download");
    let query = Query::parse(params, &topic)?;
    let mut query = Query { origin: Origin::Offset(offset), cursor: None, is_uncommitted: true, ..query };
    let _permit = visit.console.scans.acquire().await;
    let budget = budget(visit, 1, if is_download { usize::MAX } else { SHOWN_BYTES_MAX });
    let found = scan::run(visit, &topic, &mut query, budget).await?;
    let excerpt: &Excerpt =
        found.records.first().filter(|it| it.record.offset.0 == offset).ok_or_else(|| {
            Failure::not_found(format!("Partition {partition} has no readable record at offset {offset}."))
        })?;
    if is_download {
        let (name, value) =
            (format!("{}-{partition}-{offset}.bin", topic.name), excerpt.record.value.clone());
        return Ok(Reply::Other(download(&name, "application/octet-stream", value.unwrap_or_default())));
    }
    let page = topic
        .subpage(&format!("Offset {offset}"))
        .summary(Cell::text(format!("Partition {partition}")))
        .summary(Cell::text(format!("{} UTC", units::time(excerpt.record.timestamp.0))));
    let page = Format::CHOICES.into_iter().fold(page, |page, (name, label)| {
        page.tab(label, visit.url().with("format", name), params.get("format") == name)
    });
    Ok(page.with(RecordView::new(excerpt, Format::from_name(params.get("format"))).alone()).into())
}

/// Returns a file that the browser saves and never displays.
pub fn download(name: &str, content_type: &'static str, content: bytes::Bytes) -> Response {
    // Valid topic names need no replacement, but the name comes from a broker.
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
    (
        [(CONTENT_TYPE, content_type), (CONTENT_DISPOSITION, &format!("attachment; filename=\"{name}\""))],
        content,
    )
        .into_response()
}
