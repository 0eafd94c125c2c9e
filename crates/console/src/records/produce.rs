//! The form that produces one record, which may start as a copy of a stored one.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::decode::{PARTS, subject};
use ottla_client::{ClientConfig, Header, Producer, Record};
use ottla_registry_client::Encoder;
use ottla_schemas::Part;
use ottla_schemas::store::{Deleted, Subject};
use tokio::time::timeout;

use super::draft::{BASE64, Draft};
use crate::controls::form::{Field, Form};
use crate::failure::Failure;
use crate::pages::topic::Topic;
use crate::ui::blocks::Notice;
use crate::ui::cell::Tone;
use crate::visit::{Outcome, Params, Reply, Visit};

/// The most bytes of one record. The topic's `max.message.bytes` applies too.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// Returns a producer on the session's client. It creates a missing topic, so the caller checks that first.
pub fn producer(visit: &Visit) -> Result<Producer, Failure> {
    let client = visit.admin().client();
    let ms = |timeout: Duration| timeout.as_millis().min(i32::MAX as u128);
    let config = ClientConfig::default()
        .with("max.request.size", RECORD_BYTES_MAX)?
        .with("buffer.memory", RECORD_BYTES_MAX)?
        .with("max.block.ms", ms(client.api_timeout()))?
        .with("request.timeout.ms", ms(client.api_timeout()))?
        .with("delivery.timeout.ms", ms(client.api_timeout() * 2))?;
    Ok(Producer::with_client(client.clone(), &config)?)
}

/// Converts the text of a field to bytes.
fn decode(text: &str, encoding: &str, label: &str) -> Result<Vec<u8>, Failure> {
    let digits = || text.split_whitespace().collect::<String>().into_bytes();
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let bytes = match encoding {
        "hex" => digits()
            .chunks(2)
            .map(|pair| Some((digit(&pair[0])? * 16 + digit(pair.get(1)?)?) as u8))
            .collect(),
        BASE64 => STANDARD.decode(digits()).ok(),
        // Browsers send every line break of a form as CR LF.
        _ => Some(text.replace("\r\n", "\n").into_bytes()),
    };
    bytes.ok_or_else(|| Failure::invalid(format!("{label} is not valid {encoding}.")))
}

/// Returns the key or the value of the form: encoded with the latest schema of its subject, if the form names one.
async fn part(visit: &Visit, part: Part) -> Result<Vec<u8>, Failure> {
    let (params, label) = (&visit.params, format!("The {}", part.name()));
    let (text, name) = (params.get(part.name()), params.get(&format!("{}-schema", part.name())).trim());
    if name.is_empty() {
        return decode(text, params.get("encoding"), &label);
    }
    let (subject, text) = (Subject::new(name), text.replace("\r\n", "\n"));
    let encoder =
        visit.console.registry.call(visit.party(), move |client| Encoder::latest(client, &subject)).await?;
    let encode =
        move || if part == Part::Key { encoder.encode_key(&text) } else { encoder.encode_text(&text) };
    visit
        .console
        .offload(&visit.party(), encode)
        .await?
        .map_err(|reason| Failure::invalid(format!("{label} {reason}.")))
}

/// Returns the topic's subjects that exist, as far as the registry responds in time.
async fn existing_subjects(visit: &Visit, topic: &Topic) -> [Option<Subject>; 2] {
    let subjects = PARTS.map(|part| subject(&topic.name, part));
    let existing = visit.console.registry.call(visit.party(), move |client| {
        Ok(subjects
            .map(|it| client.versions(&it, Deleted::Hidden).is_ok_and(|all| !all.is_empty()).then_some(it)))
    });
    timeout(visit.detail_timeout(), existing).await.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns the form with the values of a draft.
fn fields<'a>(visit: &'a Visit, topic: &Topic, draft: &Draft) -> Form<'a> {
    let mut form = Form::new(visit, "Produce", topic.url(""))
        .field(Field::text("key", "Key").value(&draft.parts[0]).placeholder("No key"))
        .field(Field::lines("value", "Value", 10).value(&draft.parts[1]));
    if visit.console.registry.is_configured() {
        let names = [("key-schema", "Key subject"), ("value-schema", "Value subject")];
        for ((name, label), subject) in names.into_iter().zip(&draft.subjects) {
            let field = Field::text(name, label).value(subject.clone().unwrap_or_default());
            form = form.field(
                field.placeholder("No schema").help("Its latest schema encodes the JSON above.").half(),
            );
        }
    }
    let headers = Field::lines("headers", "Headers", 2).value(&draft.headers);
    form = form.field(headers.placeholder("trace-id=4711").help("One name=value per line."));
    let encodings = [("", "Text"), ("hex", "Hex"), (BASE64, "Base64")];
    if !draft.header_encoding.is_empty() || visit.params.has("header-encoding") {
        let field = Field::select("header-encoding", "Header values are", encodings);
        form = form.field(field.value(draft.header_encoding));
    }
    let tombstone = Field::checkbox("tombstone", "Send a null value (a tombstone)");
    form.field(Field::select("encoding", "Key and value are", encodings).value(draft.encoding).half())
        .field(Field::number("partition", "Partition").placeholder("Chosen by the key").half())
        .field(tombstone.value(if draft.is_tombstone { "yes" } else { "" }))
}

/// Returns the names and the values of the form's headers.
fn headers(params: &Params) -> Result<Vec<(String, Vec<u8>)>, Failure> {
    let pairs = params.pairs("headers", "Headers")?.into_iter();
    let encoding = params.get("header-encoding");
    pairs.map(|(name, value)| Ok((name, decode(&value, encoding, "The value of a header")?))).collect()
}

/// Shows the form, or produces its record. With `partition` and `at`, the form starts with the record at that offset.
pub async fn form(visit: &Visit) -> Outcome {
    let (topic, params) = (Topic::find(visit).await?, &visit.params);
    let draft = match () {
        () if visit.is_post => Draft::default(),
        () if params.has("at") => Draft::of_stored(visit, &topic).await?,
        () => Draft { subjects: existing_subjects(visit, &topic).await, ..Draft::default() },
    };
    let form = fields(visit, &topic, &draft);
    let mut page = topic.subpage("Produce a record");
    if !draft.omissions.is_empty() {
        page = page.with(Notice::new(Tone::Warn, "This is not an exact copy").lines(draft.omissions));
    }
    let change = async {
        let key = if params.has("key") { Some(part(visit, Part::Key).await?) } else { None };
        let value = match (params.has("tombstone"), params.has("value")) {
            (true, true) => {
                return Err(Failure::invalid("A tombstone has no value. Clear the value or the checkbox."));
            }
            (true, false) => None,
            (false, _) => Some(part(visit, Part::Value).await?),
        };
        let partition = params.number("partition", "Partition")?;
        if let Some(index) = partition.filter(|index| topic.metadata.partition(&topic.name, *index).is_none())
        {
            return Err(Failure::invalid(format!("Topic {} has no partition {index}.", topic.name)));
        }
        let pairs = headers(params)?;
        let headers: Vec<_> = pairs.iter().map(|(name, value)| Header::new(name, value)).collect();
        let record = Record {
            partition,
            key: key.as_deref(),
            value: value.as_deref(),
            headers: &headers,
            ..Record::to(&topic.name)
        };
        let producer = producer(visit)?;
        let sent = producer.send(record).await?.await?;
        Reply::done(
            topic.url(""),
            format!("Produced a record to partition {} at offset {}.", sent.partition, sent.offset),
        )
    };
    form.submit(page, change).await
}
