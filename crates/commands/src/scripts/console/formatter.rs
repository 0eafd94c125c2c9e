//! The formatters of the console consumers.

use std::io::{Result, Write};

use ottla_client::RecordRef;
use ottla_record::TimestampType;

use super::deserializer::{self, Deserializer};
use super::internal::Internal;
use super::{Properties, bytes, is_true};

/// A way to print records.
pub enum Formatter {
    Default(Box<Columns>),
    Internal(Internal),
    /// Prints nothing.
    NoOp,
}

/// Which columns the default formatter prints, and what is between them.
pub struct Columns {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: Vec<u8>,
    line_separator: Vec<u8>,
    headers_separator: Vec<u8>,
    null: Vec<u8>,
    key_deserializer: Option<Deserializer>,
    value_deserializer: Option<Deserializer>,
    headers_deserializer: Option<Deserializer>,
    on_error: OnError,
}

/// The treatment of a record with a field that its deserializer rejects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnError {
    /// Print the reason in place of the field.
    Describe,
    /// Report the record on stderr, and do not print it.
    Skip,
}

/// The text of a column, or the reason why the record is skipped.
type Column = std::result::Result<Vec<u8>, String>;

impl Formatter {
    /// The formatter of a class's name, with or without its package.
    pub fn new(class: &str, properties: &Properties, on_error: OnError) -> std::result::Result<Self, String> {
        let name = class.rsplit('.').next().unwrap_or(class);
        match name {
            "NoOpMessageFormatter" => Ok(Self::NoOp),
            // `LoggingMessageFormatter` also logs each record, at a level that Apache Kafka's tools do not show.
            "DefaultMessageFormatter" | "LoggingMessageFormatter" => {
                Columns::new(properties, on_error).map(|columns| Self::Default(Box::new(columns)))
            }
            _ => Internal::new(name).map(Self::Internal).ok_or_else(|| {
                format!("--formatter {class}: cannot load Java classes; only Apache Kafka's own formatters are supported")
            }),
        }
    }

    pub fn write(&self, record: &RecordRef<'_>, out: &mut impl Write) -> Result<()> {
        match self {
            Self::Default(columns) => columns.write(record, out),
            Self::Internal(internal) => internal.write(record, out),
            Self::NoOp => Ok(()),
        }
    }
}

impl Columns {
    fn new(properties: &Properties, on_error: OnError) -> std::result::Result<Self, String> {
        let deserializer = |name: &str| {
            let named =
                |class: &String| deserializer::named(class).map_err(|why| format!("{name}={class}: {why}"));
            properties.get(name).map(named).transpose()
        };
        Ok(Self {
            timestamp: is_true(properties, "print.timestamp", false),
            partition: is_true(properties, "print.partition", false),
            offset: is_true(properties, "print.offset", false),
            delivery: is_true(properties, "print.delivery", false),
            epoch: is_true(properties, "print.epoch", false),
            headers: is_true(properties, "print.headers", false),
            key: is_true(properties, "print.key", false),
            value: is_true(properties, "print.value", true),
            key_separator: bytes(properties, "key.separator", "\t"),
            line_separator: bytes(properties, "line.separator", "\n"),
            headers_separator: bytes(properties, "headers.separator", ","),
            null: bytes(properties, "null.literal", "null"),
            key_deserializer: deserializer("key.deserializer")?,
            value_deserializer: deserializer("value.deserializer")?,
            headers_deserializer: deserializer("headers.deserializer")?,
            on_error,
        })
    }

    fn write(&self, record: &RecordRef<'_>, out: &mut impl Write) -> Result<()> {
        let mut columns: Vec<Vec<u8>> = Vec::new();
        if self.timestamp {
            let kind = match record.timestamp_type() {
                TimestampType::CreateTime => "CreateTime",
                TimestampType::LogAppendTime => "LogAppendTime",
            };
            columns.push(format!("{kind}:{}", record.timestamp().0).into());
        }
        if self.partition {
            columns.push(format!("Partition:{}", record.partition()).into());
        }
        if self.offset {
            columns.push(format!("Offset:{}", record.offset().0).into());
        }
        if self.delivery {
            let count = record.delivery_count().map_or("NOT_PRESENT".into(), |count| count.to_string());
            columns.push(format!("Delivery:{count}").into());
        }
        // Apache Kafka's console consumers do not pass the epoch to their formatter.
        if self.epoch {
            columns.push(b"Epoch:NOT_PRESENT".to_vec());
        }
        let fields = [
            self.headers.then(|| self.headers(record)),
            self.key.then(|| self.field(self.key_deserializer, record.key())),
            self.value.then(|| self.field(self.value_deserializer, record.value())),
        ];
        for field in fields.into_iter().flatten() {
            match field {
                Ok(column) => columns.push(column),
                Err(reason) => {
                    let place = format!("{} at offset {}", record.topic_partition(), record.offset());
                    eprintln!("ERROR Error processing message, skipping this message: {place}: {reason}");
                    return Ok(());
                }
            }
        }
        out.write_all(&columns.join(&self.key_separator[..]))?;
        if columns.is_empty() { Ok(()) } else { out.write_all(&self.line_separator) }
    }

    fn headers(&self, record: &RecordRef<'_>) -> Column {
        let mut headers = Vec::new();
        for (key, value) in record.headers() {
            headers.push([key, b":", &self.field(self.headers_deserializer, value)?].concat());
        }
        Ok(if headers.is_empty() {
            b"NO_HEADERS".to_vec()
        } else {
            headers.join(&self.headers_separator[..])
        })
    }

    fn field(&self, deserializer: Option<Deserializer>, field: Option<&[u8]>) -> Column {
        // As in Apache Kafka's formatter, the deserializer receives `null.literal` in place of a null.
        let bytes = field.unwrap_or(&self.null);
        let Some(deserialize) = deserializer else { return Ok(bytes.to_vec()) };
        match deserialize(bytes) {
            Ok(text) => Ok(text.into()),
            Err(_) if field.is_none() => Ok(bytes.to_vec()),
            Err(reason) if self.on_error == OnError::Describe => Ok(format!("({reason})").into()),
            Err(reason) => Err(reason),
        }
    }
}
