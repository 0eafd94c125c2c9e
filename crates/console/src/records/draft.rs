//! The values with which the form Produce starts: none, or those of a stored record that is to be produced again.
//!
//! Submitting a draft unchanged produces the same bytes. Where the form cannot do that, the draft says so.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::decode::{Decoded, PARTS, subject};
use ottla_admin::units;
use ottla_client::ConsumerRecord;
use ottla_registry_client::Encoder;
use ottla_schemas::Part;
use ottla_schemas::store::Subject;

use super::browse::{self, SHOWN_BYTES_MAX};
use super::excerpt::Excerpt;
use crate::failure::Failure;
use crate::pages::topic::Topic;
use crate::visit::Visit;

/// The value that selects base64 in the form's encoding fields. The value for plain text is empty.
pub const BASE64: &str = "base64";

#[derive(Default)]
pub struct Draft {
    /// The texts of the key and the value.
    pub parts: [String; 2],
    /// The subjects that encode them.
    pub subjects: [Option<Subject>; 2],
    /// The encoding of the parts that have no subject.
    pub encoding: &'static str,
    /// One `name=value` per line.
    pub headers: String,
    /// The encoding of the headers' values.
    pub header_encoding: &'static str,
    pub is_tombstone: bool,
    /// A sentence for each part of the record that the form cannot hold.
    pub omissions: Vec<String>,
}

impl Draft {
    /// Reads the record at the offset `at` of `partition`, with the visitor's rights.
    pub async fn of_stored(visit: &Visit, topic: &Topic) -> Result<Self, Failure> {
        let _permit = visit.console.scans.acquire(&visit.party()).await;
        let excerpt = browse::find(visit, topic, SHOWN_BYTES_MAX).await?;
        if excerpt.is_cut().contains(&true) || excerpt.lacks_headers {
            let limit = units::bytes(SHOWN_BYTES_MAX as f64);
            return Err(Failure::too_large(format!(
                "The form holds a key, a value and headers of up to {limit} each. Use Copy to topic, or ottla produce."
            )));
        }
        let encoders = [encoder(visit, &excerpt, 0).await, encoder(visit, &excerpt, 1).await];
        let decoder = visit.console.registry.decoder.clone();
        let build = move || {
            let as_json = [0, 1].map(|at| {
                let encoder = encoders[at].as_ref()?;
                let decoded = decoder.decode_part(&excerpt.source(), PARTS[at]).ok()?;
                reversible(excerpt.source().parts[at]?, PARTS[at], &decoded, encoder)
            });
            Self::of(&excerpt.record, as_json)
        };
        Ok(visit.console.offload(&visit.party(), build).await?)
    }

    /// Builds the draft of a stored record. `as_json` has the JSON of the key and of the value, if the subject's latest
    /// schema encodes that JSON to exactly the stored bytes.
    fn of(record: &ConsumerRecord, as_json: [Option<String>; 2]) -> Self {
        let mut draft = Self { is_tombstone: record.value.is_none(), ..Self::default() };
        let bytes = [&record.key, &record.value].map(|part| part.as_deref().unwrap_or_default());
        // The key's field has a single line.
        let is_text = [is_text(bytes[0], &['\t']), is_text(bytes[1], &['\t', '\n'])];
        if (0..2).any(|at| as_json[at].is_none() && !is_text[at]) {
            draft.encoding = BASE64;
        }
        for (at, json) in as_json.into_iter().enumerate() {
            draft.subjects[at] = json.is_some().then(|| subject(&record.topic, PARTS[at]));
            draft.parts[at] = json.unwrap_or_else(|| encode(bytes[at], draft.encoding));
        }
        if record.key.as_ref().is_some_and(|key| key.is_empty()) {
            draft.omissions.push("The record has an empty key, and the form sends no key.".to_owned());
        }
        draft.add_headers(record);
        draft
    }

    fn add_headers(&mut self, record: &ConsumerRecord) {
        let usable = record.headers.iter().filter(|(name, _)| is_trimmed_text(name) && !name.contains(&b'='));
        let usable = Vec::from_iter(usable.filter_map(|(name, value)| Some((name, value.as_deref()?))));
        if !usable.iter().all(|(_, value)| is_trimmed_text(value)) {
            self.header_encoding = BASE64;
        }
        for (name, value) in &usable {
            self.headers += &format!("{}={}\n", encode(name, ""), encode(value, self.header_encoding));
        }
        if usable.len() < record.headers.len() {
            let omitted = units::plural(record.headers.len() - usable.len(), "header");
            self.omissions
                .push(format!("The form leaves out {omitted} with a null value or an unusual name."));
        }
    }
}

/// Returns the encoder of the topic's subject for a part that names a schema, if the registry has one.
async fn encoder(visit: &Visit, excerpt: &Excerpt, at: usize) -> Option<Encoder> {
    excerpt.source().schemas()[at]?;
    let subject = subject(&excerpt.record.topic, PARTS[at]);
    visit.console.registry.call(visit.party(), move |client| Encoder::latest(client, &subject)).await.ok()
}

/// Returns the JSON of a decoded part, if `encoder` turns that into the same bytes again.
fn reversible(bytes: &[u8], part: Part, decoded: &Decoded, encoder: &Encoder) -> Option<String> {
    let Decoded::Json(json, _) = decoded else { return None };
    let text = Some(json.text()).filter(|text| text.len() <= SHOWN_BYTES_MAX)?;
    let encoded = if part == Part::Key { encoder.encode_key(text) } else { encoder.encode_text(text) };
    (encoded.ok()? == bytes).then(|| text.to_owned())
}

/// Returns whether the bytes are UTF-8 with no control characters except `controls`. A browser alters some control
/// characters in a form.
fn is_text(bytes: &[u8], controls: &[char]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(|it| !it.is_control() || controls.contains(&it)))
}

/// Returns whether a header's name or value stays the same in a line of the form, which is trimmed.
fn is_trimmed_text(bytes: &[u8]) -> bool {
    is_text(bytes, &[]) && str::from_utf8(bytes).is_ok_and(|text| text == text.trim())
}

fn encode(bytes: &[u8], encoding: &str) -> String {
    if encoding == BASE64 { STANDARD.encode(bytes) } else { String::from_utf8_lossy(bytes).into_owned() }
}
