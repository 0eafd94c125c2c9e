//! Exporting records to a file, and copying them to another topic.
//!
//! Both read all selected records first. If those exceed a limit, nothing is exported or copied, so a result is never
//! silently incomplete.

use std::borrow::Cow;
use std::io;

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::envelope;
use ottla_admin::units;
use ottla_admin::utc::Timestamp;
use ottla_client::{ConsumerRecord, Header, Record};

use super::browse::download;
use super::produce::producer;
use super::query::{Origin, Query, format_cursor};
use super::scan::{self, Budget, Found, Limit};
use crate::failure::Failure;
use crate::pages::topic::Topic;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::form::{Field, Form};
use crate::visit::{Outcome, Reply, Visit};

const RECORDS_DEFAULT: usize = 1000;
const RECORDS_MAX: usize = 100_000;

/// Adds the fields that select the records.
fn with_selection<'a>(visit: &Visit, form: Form<'a>) -> Form<'a> {
    let [text, part, origin, at, partition, uncommitted] = Query::fields();
    let count = Field::number("count", "Number of records, at most").value(RECORDS_DEFAULT).required();
    // A cursor replaces the starting point.
    let (form, start) = match visit.params.has("cursor") {
        true => (
            form.keep(&["cursor", "from", "at"])
                .fact("Start at", Cell::text("The page that you were viewing")),
            vec![],
        ),
        false => (form, vec![origin, at]),
    };
    let fields = start.into_iter().chain([partition, count, text, part]);
    fields.fold(form, |form, field| form.field(field.half())).field(uncommitted)
}

/// Reads the selected records, and returns them with the oldest first.
async fn read(visit: &Visit, topic: &Topic) -> Result<Found, Failure> {
    let (mut query, limits) = (Query::parse(&visit.params, topic)?, &visit.console.config.limits);
    if let Some(omission) = query.omission() {
        return Err(Failure::invalid(omission));
    }
    let records = visit.params.number("count", "The number of records")?.unwrap_or(RECORDS_DEFAULT);
    if !(1..=RECORDS_MAX).contains(&records) {
        return Err(Failure::invalid(format!(
            "The number of records must be from 1 to {}.",
            units::count(RECORDS_MAX as i64)
        )));
    }
    let (memory_bytes, read_bytes) = (limits.transfer_bytes_max, limits.read_bytes_max);
    let time = visit.admin().client().api_timeout() * 3;
    let budget = Budget { records, part_bytes: usize::MAX, memory_bytes, read_bytes, time };
    let mut found = scan::run(visit, topic, &mut query, budget).await?;
    let is_large = found.records.iter().map(|excerpt| excerpt.bytes).sum::<usize>() > memory_bytes;
    let excess = match found.limit.or(is_large.then_some(Limit::Memory)) {
        Some(Limit::Memory) => format!("The records need more than {}", units::bytes(memory_bytes as f64)),
        Some(Limit::Read) => format!("The search has read more than {}", units::bytes(read_bytes as f64)),
        Some(Limit::Time) => format!("Reading took longer than {} s", time.as_secs()),
        None => {
            if query.origin == Origin::Newest {
                found.records.reverse();
            }
            return Ok(found);
        }
    };
    let message = format!("{excess}. Select fewer records, or use ottla consume.");
    Err(Failure::new(StatusCode::UNPROCESSABLE_ENTITY, "Too many records", message))
}

/// Shows the form, or with `file` sends the records in that format.
pub async fn export(visit: &Visit) -> Outcome {
    visit.check_record_access()?;
    let topic = Topic::find(visit).await?;
    let mut page = topic.subpage("Export records");
    if visit.params.has("file") {
        let _permit = visit.console.transfers.acquire().await;
        match read(visit, &topic).await {
            Ok(found) => return file(&topic, found, visit.params.get("file") == "csv").await,
            Err(failure) if failure.is_authentication => return Err(failure),
            Err(failure) => {
                page = page
                    .status(failure.status)
                    .with(Notice::new(Tone::Bad, failure.title).lines([failure.message]))
            }
        }
    }
    let formats =
        [("jsonl", "JSON lines, which ottla produce --json reads back"), ("csv", "CSV, for spreadsheets")];
    let form =
        Form::new(visit, "Download", topic.url("")).query().field(Field::select("file", "Format", formats));
    Ok(page.with(with_selection(visit, form)).into())
}

async fn file(topic: &Topic, found: Found, is_csv: bool) -> Outcome {
    let write = move || {
        let (mut records, mut out) = (found.records.into_iter().map(|excerpt| excerpt.record), Vec::new());
        match is_csv {
            true => write_csv(records, &mut out),
            false => records.try_for_each(|record| envelope::write(&record, &mut out)),
        }
        .map(|()| out)
    };
    let content = tokio::task::spawn_blocking(write).await.map_err(io::Error::other).flatten();
    let content = content.map_err(|error| {
        Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "Export failed", error.to_string())
    })?;
    let (extension, content_type) =
        if is_csv { ("csv", "text/csv; charset=utf-8") } else { ("jsonl", "application/jsonl") };
    Ok(Reply::Other(download(&format!("{}.{extension}", topic.name), content_type, content.into())))
}

fn write_csv(records: impl Iterator<Item = ConsumerRecord>, out: &mut Vec<u8>) -> io::Result<()> {
    // The byte order mark makes spreadsheets read UTF-8, and quoting keeps them from splitting a field at a semicolon.
    out.extend_from_slice(ottla_model::text::UTF8_MARK);
    let mut csv = csv::WriterBuilder::new().quote_style(csv::QuoteStyle::Always).from_writer(out);
    csv.write_record(["partition", "offset", "timestamp", "key", "value", "headers"])?;
    for record in records {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| format!("{}={}", text(Some(name)), text(value.as_deref())));
        csv.write_record([
            record.partition.to_string(),
            record.offset.to_string(),
            inert(&Timestamp(record.timestamp.0).to_string()),
            inert(&text(record.key.as_deref())),
            inert(&text(record.value.as_deref())),
            inert(&headers.collect::<Vec<_>>().join("\n")),
        ])?;
    }
    csv.flush()
}

fn text(bytes: Option<&[u8]>) -> Cow<'_, str> {
    let bytes = bytes.unwrap_or_default();
    let text = std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.map_or_else(|| format!("base64:{}", STANDARD.encode(bytes)).into(), Cow::from)
}

/// Prefixes an apostrophe to a field that a spreadsheet would evaluate as a formula.
fn inert(field: &str) -> String {
    let start = field.trim_start_matches(|it: char| it.is_whitespace() || it.is_control());
    let is_formula =
        field.starts_with(['\t', '\r']) || start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    if is_formula { format!("'{field}") } else { field.to_owned() }
}

pub async fn copy(visit: &Visit) -> Outcome {
    let (topic, params) = (Topic::find(visit).await?, &visit.params);
    let form =
        Form::new(visit, "Review", topic.url("")).field(Field::text("target", "Target topic").required());
    let form = with_selection(visit, form)
        .field(Field::checkbox("same-partitions", "Keep partition numbers"))
        .field(Field::checkbox("new-timestamps", "Use the current time as the timestamp"));
    let change = async {
        let target = Topic::named(visit, params.required("target", "Target topic")?).await?;
        let _permit = visit.console.transfers.acquire().await;
        let found = read(visit, &topic).await?;
        check_copy(visit, &found, &target)?;
        let count = units::plural(found.records.len(), "record");
        if !visit.is_confirmed() {
            // The cursor keeps "newest" from moving on before the confirmation.
            return Form::review(visit, "Copy records", topic.url(""))
                .hidden("cursor", format_cursor(&found.start))
                .hidden("count", found.records.len())
                .text("Consumers of the target topic will receive these records. Produced records cannot be taken back.")
                .fact("Records", Cell::count(found.records.len() as i64))
                .fact("From", Cell::code(&topic.name))
                .fact("To", Cell::code(&target.name))
                .confirm_on(topic.subpage("Copy records"), None);
        }
        send(visit, &found, &target).await?;
        Reply::done(target.url(""), format!("Copied {count} from {}.", topic.name))
    };
    form.submit(topic.subpage("Copy records"), change).await
}

/// Rejects a copy that would fail halfway for a reason that is known now.
fn check_copy(visit: &Visit, found: &Found, target: &Topic) -> Result<(), Failure> {
    if found.records.is_empty() {
        return Err(Failure::invalid("No record matches the selection."));
    }
    for record in found.records.iter().map(|excerpt| &excerpt.record) {
        let ConsumerRecord { partition, offset, .. } = record;
        if visit.params.has("same-partitions")
            && target.metadata.partition(&target.name, *partition).is_none()
        {
            return Err(Failure::invalid(format!("Topic {} has no partition {partition}.", target.name)));
        }
        if record.headers.iter().any(|(name, _)| std::str::from_utf8(name).is_err()) {
            return Err(Failure::invalid(format!(
                "Offset {offset} of partition {partition} has a header name that is not UTF-8."
            )));
        }
    }
    Ok(())
}

async fn send(visit: &Visit, found: &Found, target: &Topic) -> Result<(), Failure> {
    let (keeps_partitions, keeps_times) =
        (visit.params.has("same-partitions"), !visit.params.has("new-timestamps"));
    let (producer, mut receipts, mut failure) = (producer(visit)?, Vec::new(), None);
    for excerpt in &found.records {
        let source = &excerpt.record;
        let headers = source.headers.iter();
        let headers: Vec<_> = headers
            .map(|(name, value)| Header {
                key: std::str::from_utf8(name).unwrap_or_default(),
                value: value.as_deref(),
            })
            .collect();
        let record = Record {
            topic: &target.name,
            partition: keeps_partitions.then_some(source.partition),
            timestamp: Some(source.timestamp).filter(|time| keeps_times && time.0 >= 0),
            key: source.key.as_deref(),
            value: source.value.as_deref(),
            headers: &headers,
        };
        tokio::task::consume_budget().await;
        match producer.send(record).await {
            Ok(receipt) => receipts.push(receipt),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    let mut copied = 0;
    for receipt in receipts {
        match receipt.await {
            Ok(_) => copied += 1,
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure.map(Failure::from).map_or(Ok(()), |failure| {
        let message = format!("{copied} of {} records were copied. {}", found.records.len(), failure.message);
        Err(Failure { message, ..failure })
    })
}
