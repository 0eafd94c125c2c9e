//! The parameters that select records: where to start, in which partitions, and what to search for.

use std::collections::BTreeMap;
use std::str::FromStr;

use memchr::memmem::Finder;
use ottla_admin::decode::{Decoded, PARTS, RecordDecoder, Source};
use ottla_admin::filter::{Path, RecordFilter};
use ottla_client::RecordRef;
use ottla_model::{Millis, TopicPartition};
use ottla_registry_client::RegistryError;

use super::columns::COLUMNS_MAX;
use super::view::integer;
use crate::controls::form::Field;
use crate::failure::Failure;
use crate::pages::topic::Topic;
use crate::visit::Params;

/// The most partitions that are read together. Their offsets must fit into a URL.
pub const PARTITIONS_MAX: usize = 1000;

/// The most bytes of a key or a value that a search decodes. Larger ones are searched as they are.
const DECODED_BYTES_MAX: usize = 2 << 20;

/// The most headers, and the most conditions, of one search.
const CONDITIONS_MAX: usize = 16;
/// The most bytes of a header, a condition or the path of a column.
const ENTRY_BYTES_MAX: usize = 1000;

/// Where reading starts. It goes backwards from `Newest`, and forwards otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Newest,
    Oldest,
    Offset(i64),
    Time(Millis),
}

/// For each partition, the offset at which reading continues: the next one, or the one after it if reading backwards.
pub type Cursor = BTreeMap<i32, i64>;

/// Formats a cursor for the parameter `cursor`.
pub fn format_cursor(cursor: &Cursor) -> String {
    cursor.iter().map(|(partition, offset)| format!("{partition}_{offset}")).collect::<Vec<_>>().join(".")
}

pub struct Query {
    pub partitions: Vec<TopicPartition>,
    /// The number of selected partitions that are not read: those without a leader, and those beyond the limit.
    pub skipped: usize,
    pub origin: Origin,
    /// Replaces the starting point of `origin`.
    pub cursor: Option<Cursor>,
    pub filter: Filter,
    /// The fields of the value that a list shows.
    pub columns: Vec<Path>,
    /// Whether records of open and aborted transactions are included.
    pub is_uncommitted: bool,
}

impl Query {
    /// Returns the form fields that [`Self::parse`] reads, in this order: `q`, `in`, `from`, `at`, `partition` and
    /// `uncommitted`.
    pub fn fields() -> [Field; 6] {
        let parts = [("", "Everything"), ("key", "Key"), ("value", "Value"), ("header", "Headers")];
        let origins = [("", "Newest"), ("oldest", "Oldest"), ("offset", "Offset"), ("time", "Time")];
        [
            Field::text("q", "Search").placeholder("Text in the key, value or headers"),
            Field::select("in", "Search in", parts),
            Field::select("from", "Start at", origins),
            Field::text("at", "Offset or time").placeholder("120, -15m, 2026-11-22 18:00"),
            Field::number("partition", "Partition").placeholder("All"),
            Field::checkbox("uncommitted", "Include uncommitted"),
        ]
    }

    /// Returns the fields `key`, `header` and `where`, which [`Self::parse`] also reads.
    pub fn exact_fields() -> [Field; 3] {
        [
            Field::text("key", "Exact key").placeholder("ord-78"),
            Field::text("header", "Exact header").placeholder("source=shop"),
            Field::text("where", "Conditions on fields").placeholder("status=FAILED && order.total>=100"),
        ]
    }

    pub fn parse(params: &Params, topic: &Topic) -> Result<Self, Failure> {
        let origin = match params.get("from") {
            "oldest" => Origin::Oldest,
            "offset" => Origin::Offset(params.required_number::<i64>("at", "Offset")?.max(0)),
            "time" => Origin::Time(params.time("at")?),
            _ => Origin::Newest,
        };
        let entry = |entry: &str| {
            entry.split_once('_').and_then(|(at, offset)| at.parse().ok().zip(offset.parse().ok()))
        };
        let cursor = match params.get("cursor") {
            "" => None,
            text => Some(
                text.split('.')
                    .map(entry)
                    .collect::<Option<Cursor>>()
                    .ok_or_else(|| Failure::invalid("The link is incomplete."))?,
            ),
        };
        let (known, only) = (&topic.known().partitions, params.number::<i32>("partition", "Partition")?);
        if let Some(index) = only.filter(|index| topic.metadata.partition(&topic.name, *index).is_none()) {
            let missing = TopicPartition::new(topic.name.clone(), index);
            return Err(ottla_admin::Error::PartitionOutOfRange(missing, known.len()).into());
        }
        let selected = (0..).zip(known).filter(|(index, _)| {
            only.is_none_or(|only| only == *index)
                && cursor.as_ref().is_none_or(|cursor| cursor.contains_key(index))
        });
        let readable =
            selected.clone().filter(|(_, partition)| partition.leader.is_some()).take(PARTITIONS_MAX);
        let partitions: Vec<_> =
            readable.map(|(index, _)| TopicPartition::new(topic.name.clone(), index)).collect();
        let (skipped, filter) = (selected.count() - partitions.len(), Filter::parse(params)?);
        let columns = list(params.get("fields"), ",", "Columns", COLUMNS_MAX)?;
        Ok(Self {
            partitions,
            skipped,
            origin,
            cursor,
            filter,
            columns,
            is_uncommitted: params.has("uncommitted"),
        })
    }

    /// Returns a sentence about the skipped partitions, if there are any.
    pub fn omission(&self) -> Option<String> {
        (self.skipped > 0).then(|| {
            format!(
                "{} of the partitions cannot be read: they have no leader, or are beyond the limit of {PARTITIONS_MAX}. \
                 Choose a single partition.",
                self.skipped
            )
        })
    }
}

/// Parses the entries of a form's field. Each has at most [`ENTRY_BYTES_MAX`], because a column's name is in every row.
fn list<T: FromStr<Err = String>>(
    text: &str,
    separator: &str,
    label: &str,
    max: usize,
) -> Result<Vec<T>, Failure> {
    let entries = text.split(separator).map(str::trim).filter(|entry| !entry.is_empty());
    if entries.clone().count() > max {
        return Err(Failure::invalid(format!("{label}: at most {max} are allowed.")));
    }
    if entries.clone().any(|entry| entry.len() > ENTRY_BYTES_MAX) {
        return Err(Failure::invalid(format!("{label}: each may have at most {ENTRY_BYTES_MAX} bytes.")));
    }
    let invalid =
        |entry, reason| Failure::invalid(format!("{label}: {}: {reason}.", ottla_auth::quote(entry)));
    entries.map(|entry| entry.parse().map_err(|reason| invalid(entry, reason))).collect()
}

/// Returns the keys that are shown as this text: itself, and the binary forms of an integer.
fn keys(text: &str) -> Vec<Vec<u8>> {
    let is_canonical = |number: &i64| number.to_string() == text;
    let long = text.parse().ok().filter(is_canonical);
    let short = long.and_then(|it| i32::try_from(it).ok()).map(|it| it.to_be_bytes().to_vec());
    let binary =
        [long.map(|it| it.to_be_bytes().to_vec()), short].into_iter().flatten().filter(|it| is_binary(it));
    (!text.is_empty()).then(|| text.as_bytes().to_vec()).into_iter().chain(binary).collect()
}

fn is_binary(key: &[u8]) -> bool {
    !key.iter().all(|it| it.is_ascii_graphic() || *it == b' ')
}

/// The exact filters of `ottla consume`, and a search for a text that ignores the case of ASCII letters. That searches
/// a header as `name=value`.
#[derive(Clone)]
pub struct Filter {
    exact: RecordFilter,
    finder: Finder<'static>,
    /// `key`, `value` or `header`; anything else selects all three.
    part: String,
    buffer: Vec<u8>,
}

impl Filter {
    fn parse(params: &Params) -> Result<Self, Failure> {
        let (text, part) = (params.get("q"), params.get("in"));
        let part = if ["key", "value", "header"].contains(&part) { part } else { "" };
        Ok(Self {
            exact: RecordFilter {
                keys: keys(params.get("key")),
                headers: list(params.get("header"), "&&", "Exact header", CONDITIONS_MAX)?,
                conditions: list(params.get("where"), "&&", "Conditions", CONDITIONS_MAX)?,
                texts: Vec::new(),
            },
            finder: Finder::new(&text.to_ascii_lowercase()).into_owned(),
            part: part.to_owned(),
            buffer: Vec::new(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.finder.needle().is_empty() && self.exact.is_empty()
    }

    /// Returns whether a record meets all conditions. This blocks the thread.
    pub fn matches(
        &mut self,
        record: &RecordRef<'_>,
        decoder: Option<&RecordDecoder>,
    ) -> Result<bool, RegistryError> {
        let decode = |part| decoder.map_or(Ok(Decoded::Raw), |it| it.decode_part(&decodable(record), part));
        Ok(self.exact.matches(record, decode)? && self.matches_text(record, decoder)?)
    }

    /// Searches the bytes of a record, and then the forms in which it is shown: a key as an integer, and the decoded
    /// key and value as JSON without spaces.
    fn matches_text(
        &mut self,
        record: &RecordRef<'_>,
        decoder: Option<&RecordDecoder>,
    ) -> Result<bool, RegistryError> {
        if self.matches_bytes(record) {
            return Ok(true);
        }
        let binary_key = record.key().filter(|key| is_binary(key));
        if binary_key.and_then(integer).is_some_and(|(_, it)| self.finds("key", &[it.to_string().as_bytes()]))
        {
            return Ok(true);
        }
        let Some(decoder) = decoder.filter(|_| self.part != "header") else { return Ok(false) };
        Ok(PARTS.into_iter().zip(decoder.decode(&decodable(record))?).any(|(part, decoded)| {
            matches!(decoded, Decoded::Json(value, _) if self.finds(part.name(), &[value.text().as_bytes()]))
        }))
    }

    fn matches_bytes(&mut self, record: &RecordRef<'_>) -> bool {
        self.finder.needle().is_empty()
            || self.finds("key", &[record.key().unwrap_or_default()])
            || self.finds("value", &[record.value().unwrap_or_default()])
            || record
                .headers()
                .any(|(name, value)| self.finds("header", &[name, b"=", value.unwrap_or_default()]))
    }

    fn finds(&mut self, part: &str, pieces: &[&[u8]]) -> bool {
        if !self.part.is_empty() && self.part != part {
            return false;
        }
        self.buffer.clear();
        pieces.iter().for_each(|piece| self.buffer.extend_from_slice(piece));
        self.buffer.make_ascii_lowercase();
        self.finder.find(&self.buffer).is_some()
    }
}

/// Returns the parts of a record that are small enough to be decoded.
fn decodable<'a>(record: &RecordRef<'a>) -> Source<'a> {
    let source = Source::from(record);
    Source { parts: source.parts.map(|part| part.filter(|part| part.len() <= DECODED_BYTES_MAX)), ..source }
}
