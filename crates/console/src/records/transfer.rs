//! Exporting records to a file, and copying them to another topic.
//!
//! Both read all selected records first. If those exceed a limit, nothing is exported or copied, so a result is never
//! silently incomplete.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use ottla_admin::delivery::Timing;
use ottla_admin::units;
use ottla_admin::utc::Timestamp;
use ottla_client::{ConsumerRecord, Header, Record};
use ottla_model::Millis;

use super::browse::download;
use super::excerpt::{Entry, HEADERS_MAX};
use super::file::{Allowance, FileFormat};
use super::produce::producer;
use super::query::{Cursor, Origin, Query, format_cursor};
use super::scan::{self, Budget, Limit};
use super::withheld;
use crate::controls::form::{Field, Form};
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::pages::delivery;
use crate::pages::topic::Topic;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::visit::{Outcome, Reply, Visit};

const RECORDS_DEFAULT: usize = 1000;
const RECORDS_MAX: usize = 100_000;

/// The records of an export or a copy, with the oldest first.
struct Selected {
    records: Vec<ConsumerRecord>,
    /// Where reading started in each partition.
    start: Cursor,
}

/// Adds the fields that select the records.
fn with_selection<'a>(visit: &Visit, form: Form<'a>) -> Form<'a> {
    let [text, part, origin, at, partition, uncommitted] = Query::fields();
    let [key, header, conditions] = Query::exact_fields();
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
    let fields = start.into_iter().chain([partition, count, text, part, key, header]);
    fields.fold(form, |form, field| form.field(field.half())).field(conditions).field(uncommitted)
}

/// Reads the selected records.
async fn read(visit: &Visit, topic: &Topic) -> Result<Selected, Failure> {
    let (query, limits) = (Query::parse(&visit.params, topic)?, &visit.console.config.limits);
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
    let mut found = scan::run(visit, topic, &query, budget).await?;
    let is_large = found.records.iter().map(Entry::bytes).sum::<usize>() > memory_bytes;
    let excess = match found.limit.or(is_large.then_some(Limit::Memory)) {
        Some(Limit::Memory) => format!("The records need more than {}", units::bytes(memory_bytes as f64)),
        Some(Limit::Read) => format!("The search has read more than {}", units::bytes(read_bytes as f64)),
        Some(Limit::Time) => format!("Reading took longer than {} s", time.as_secs()),
        None => {
            if query.origin == Origin::Newest {
                found.records.reverse();
            }
            let records = found.records.into_iter().map(whole).collect::<Result<_, _>>()?;
            return Ok(Selected { records, start: found.start });
        }
    };
    let message = format!("{excess}. Select fewer records, or use ottla consume.");
    Err(Failure::new(StatusCode::UNPROCESSABLE_ENTITY, "Too many records", message))
}

/// Returns a record, unless a part of it was not read.
fn whole(entry: Entry) -> Result<ConsumerRecord, Failure> {
    let excerpt = entry.into_record()?;
    let ConsumerRecord { partition, offset, .. } = excerpt.record;
    if excerpt.lacks_headers {
        return Err(Failure::too_large(format!(
            "Offset {offset} of partition {partition} has more than {}. Read it with ottla consume.",
            units::plural(HEADERS_MAX, "header")
        )));
    }
    Ok(excerpt.record)
}

/// Shows the form, or with `file` sends the records in that format.
pub async fn export(visit: &Visit) -> Outcome {
    visit.check_record_access()?;
    let topic = Topic::find(visit).await?;
    let mut page = topic.subpage("Export records");
    if visit.params.has("file") {
        let _permit = visit.console.transfers.acquire(&visit.party()).await;
        match read(visit, &topic).await {
            Ok(found) => return file(visit, &topic, found.records).await,
            Err(failure) if failure.is_authentication => return Err(failure),
            Err(failure) => {
                page = page
                    .status(failure.status)
                    .with(Notice::new(Tone::Bad, failure.title).lines([failure.message]))
            }
        }
    } else if let Ok(query) = Query::parse(&visit.params, &topic) {
        page = withheld::note(visit, &query, page).await;
    }
    let formats = [
        ("jsonl", "JSON lines, which ottla produce --json reads back"),
        ("decoded", "JSON lines, with decoded keys and values"),
        ("csv", "CSV, for spreadsheets"),
    ];
    let form =
        Form::new(visit, "Download", topic.url("")).query().field(Field::select("file", "Format", formats));
    Ok(page.with(with_selection(visit, form)).into())
}

async fn file(visit: &Visit, topic: &Topic, records: Vec<ConsumerRecord>) -> Outcome {
    let (format, extension, content_type) = match visit.params.get("file") {
        "csv" => (FileFormat::Csv, "csv", "text/csv; charset=utf-8"),
        "decoded" => (FileFormat::DecodedLines, "jsonl", "application/jsonl"),
        _ => (FileFormat::JsonLines, "jsonl", "application/jsonl"),
    };
    let (console, time) = (&visit.console, visit.admin().client().api_timeout());
    let allowed = Allowance { bytes: console.config.limits.unsent_bytes_max as usize, time };
    let decoder = console.registry.decoder.clone();
    let content = console.offload(&visit.party(), move || format.write(records, &decoder, allowed)).await??;
    download(visit, &format!("{}.{extension}", topic.name), content_type, content.into())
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
        let _permit = visit.console.transfers.acquire(&visit.party()).await;
        let found = read(visit, &topic).await?;
        let places = BTreeSet::from_iter(found.records.iter().map(|it| (it.partition, it.offset)));
        let basis = Fingerprint::basis(visit, (topic.known().id, target.known().id, places))?;
        check_copy(visit, &found, &target)?;
        let count = units::plural(found.records.len(), "record");
        if !visit.is_confirmed() {
            let page =
                withheld::note(visit, &Query::parse(params, &topic)?, topic.subpage("Copy records")).await;
            let warnings = copy_warnings(visit, &found, &topic, &target).await;
            let page = warnings.into_iter().fold(page, |page, text| page.with(Notice::new(Tone::Warn, text)));
            // The cursor keeps "newest" from moving on before the confirmation.
            return Form::review(visit, "Copy records", topic.url(""))
                .hidden("cursor", format_cursor(&found.start))
                .hidden("basis", basis)
                .hidden("review", u64::from_le_bytes(ottla_login::random_bytes()))
                .hidden("count", found.records.len())
                .text("Consumers of the target topic will receive these records. Produced records cannot be taken back.")
                .fact("Records", Cell::count(found.records.len() as i64))
                .fact("From", Cell::code(&topic.name))
                .fact("To", Cell::code(&target.name))
                .confirm_on(page, None);
        }
        if params
            .number("review", "The review's id")?
            .is_some_and(|id| !visit.session().record_submission(id))
        {
            let message = "It was not repeated. Check the target topic before you copy these records again.";
            return Err(Failure::new(StatusCode::CONFLICT, "This copy was already submitted", message));
        }
        send(visit, &found, &target).await?;
        Reply::done(target.url(""), format!("Copied {count} from {}.", topic.name))
    };
    form.submit(topic.subpage("Copy records"), change).await
}

/// Rejects a copy that would fail halfway for a reason that is known now.
fn check_copy(visit: &Visit, found: &Selected, target: &Topic) -> Result<(), Failure> {
    if found.records.is_empty() {
        return Err(Failure::invalid("No record matches the selection."));
    }
    for record in &found.records {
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

/// Describes what the target's configs would do to the copies, as far as this user may read them.
async fn copy_warnings(visit: &Visit, found: &Selected, source: &Topic, target: &Topic) -> Vec<String> {
    let configs = visit.admin().describe_configs(&target.resource()).await.unwrap_or_default();
    let config = |name| {
        configs.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref()).unwrap_or_default()
    };
    let keeps_times =
        !visit.params.has("new-timestamps") && config("message.timestamp.type") != "LogAppendTime";
    let retention_ms = config("retention.ms").parse::<i64>().ok();
    let retention_ms = retention_ms.filter(|ms| *ms >= 0 && config("cleanup.policy").contains("delete"));
    let (from, to) =
        (delivery::timing(visit, &source.name).await, delivery::timing(visit, &target.name).await);
    let (now, mut expired, mut early) = (Millis(Timestamp::now().0), 0, 0);
    let due = |timing: Timing, time| timing.due(time).map_or(now, |due| due.max(now));
    for record in &found.records {
        let time = if keeps_times && record.timestamp.0 >= 0 { record.timestamp } else { now };
        expired += usize::from(retention_ms.is_some_and(|ms| now.0 - time.0 > ms));
        early += usize::from(due(to, time) < due(from, record.timestamp));
    }
    let [expired, early] = [expired, early].map(|count| (count > 0).then(|| units::plural(count, "record")));
    let expired = expired
        .map(|it| format!("The target's retention can soon delete {it}, unless you use the current time."));
    let early = early.map(|it| format!("The target's consumers will get {it} before the due time."));
    expired.into_iter().chain(early).collect()
}

async fn send(visit: &Visit, found: &Selected, target: &Topic) -> Result<(), Failure> {
    let (keeps_partitions, keeps_times) =
        (visit.params.has("same-partitions"), !visit.params.has("new-timestamps"));
    let (producer, mut receipts, mut failure) = (producer(visit)?, Vec::new(), None);
    for source in &found.records {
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
