//! Whether and how a request decodes the records that it shows, and the time that it may spend on that.

use std::time::{Duration, Instant};

use ottla_admin::decode::{Decoded, RecordDecoder, Source};
use ottla_admin::delivery::Timing;
use ottla_admin::filter::Path;

use super::excerpt::Excerpt;
use crate::pages::delivery;
use crate::visit::Visit;

/// How keys and values are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Decoded if there is a schema, else JSON if the bytes are an object or an array, else text if they are printable,
    /// else an integer for a key of that size, else hex.
    Auto,
    /// Decoded if there is a schema, else JSON if the bytes are any JSON value, else text.
    Json,
    /// UTF-8, with visible control characters.
    Text,
    /// A hex dump.
    Hex,
    /// An integer if there are 4 or 8 bytes, else as the bytes suggest.
    Integer,
}

impl Format {
    /// The values of the parameter `format`, with their labels.
    pub const CHOICES: [(&str, &str); 5] =
        [("", "Automatic"), ("json", "JSON"), ("text", "Text"), ("hex", "Hex"), ("integer", "Integer")];

    fn from_name(name: &str) -> Self {
        match name {
            "json" => Self::Json,
            "text" => Self::Text,
            "hex" => Self::Hex,
            "integer" => Self::Integer,
            _ => Self::Auto,
        }
    }
}

#[derive(Clone)]
pub struct View {
    pub format: Format,
    /// `None` if the format shows the bytes as they are.
    pub decoder: Option<RecordDecoder>,
    /// The fields that a list shows in the place of the value.
    pub columns: Vec<Path>,
    /// Whether a schema id can link to its schema.
    pub has_registry: bool,
    /// Whether a record can link to the form Produce.
    pub can_produce: bool,
    /// The time after which the remaining records of a list are shown without decoding.
    pub time: Duration,
    /// When the records are due.
    pub timing: Timing,
}

impl View {
    pub fn of(visit: &Visit) -> Self {
        let (format, registry) = (Format::from_name(visit.params.get("format")), &visit.console.registry);
        let decoder = matches!(format, Format::Auto | Format::Json).then(|| registry.decoder.clone());
        Self {
            format,
            decoder,
            columns: Vec::new(),
            has_registry: registry.is_configured(),
            can_produce: !visit.is_read_only(),
            time: visit.detail_timeout(),
            timing: Timing::Immediate,
        }
    }

    /// Returns the view of a topic's records. A list may have `columns`.
    pub async fn of_topic(visit: &Visit, topic: &str, columns: &[Path]) -> Self {
        Self { columns: columns.to_vec(), timing: delivery::timing(visit, topic).await, ..Self::of(visit) }
    }

    /// Decodes the key and the value of a record, for a list that was begun at `start`. This blocks the thread.
    pub fn decode(&self, excerpt: &Excerpt, start: Instant) -> [Decoded; 2] {
        let mut source = excerpt.source();
        let Some(decoder) = self.decoder.as_ref().filter(|it| it.applies_to(&source)) else {
            return [Decoded::Raw, Decoded::Raw];
        };
        let is_cut = excerpt.is_cut();
        let applies = [0, 1].map(|at| {
            let parts = [0, 1].map(|other| source.parts[other].filter(|_| other == at));
            source.parts[at].is_some() && decoder.applies_to(&Source { parts, ..source })
        });
        source.parts = [0, 1].map(|at| source.parts[at].filter(|_| !is_cut[at]));
        let decoded = match start.elapsed() < self.time {
            true => decoder.decode(&source).map_err(|error| error.to_string()),
            false => Err("decoding this list took too long; open the record".to_owned()),
        };
        let mut decoded = decoded.unwrap_or_else(|reason| {
            applies.map(|applies| if applies { Decoded::Failed(reason.clone()) } else { Decoded::Raw })
        });
        for at in (0..2).filter(|at| is_cut[*at] && applies[*at]) {
            decoded[at] =
                Decoded::Failed("it is too large; open the record, or use ottla consume --decode".into());
        }
        decoded
    }
}

/// Returns the integer that 4 or 8 bytes are, with the name of its type.
pub fn integer(bytes: &[u8]) -> Option<(&'static str, i64)> {
    let short = bytes.try_into().ok().map(|it| ("int32", i32::from_be_bytes(it).into()));
    short.or(bytes.try_into().ok().map(|it| ("int64", i64::from_be_bytes(it))))
}
