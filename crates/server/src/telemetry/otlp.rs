//! Turns the `MetricsData` of a client into an `ExportMetricsServiceRequest` whose resources carry its identity.
//!
//! Both messages are a list of `ResourceMetrics` in field 1, so several requests can be joined by concatenation. The
//! messages down to a resource's attributes are encoded again from their known fields, so that no unusual encoding can
//! hide an attribute from this code and show it to the collector. The metrics are copied without being decoded.

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

// The numbers of fields in OpenTelemetry's `metrics.proto`, `resource.proto` and `common.proto`.
const RESOURCE_METRICS: u32 = 1;
const RESOURCE: u32 = 1;
const SCOPE_METRICS: u32 = 2;
const SCHEMA_URL: u32 = 3;
const ATTRIBUTES: u32 = 1;
const KEY: u32 = 1;
const VALUE: u32 = 2;
const STRING_VALUE: u32 = 1;

/// The encoded fields of a `ResourceMetrics`.
#[derive(Default)]
struct Entry<'a> {
    /// The client's own attributes.
    attributes: Vec<u8>,
    scopes: Vec<u8>,
    schema_url: &'a [u8],
}

/// Returns the request that forwards `metrics`, with `labels` in the place of any resource attributes of those names.
/// Adjacent entries with equal resources are merged, because the Java client sends an entry for each metric.
///
/// # Errors
/// INVALID_RECORD if `metrics` is malformed, and TELEMETRY_TOO_LARGE if the request would exceed `bytes_max`.
pub fn labelled(metrics: &[u8], labels: &[(&str, Str)], bytes_max: usize) -> Result<Vec<u8>, ErrorCode> {
    let mut identity = Vec::new();
    for (name, text) in labels {
        let mut value = Vec::new();
        put(&mut value, STRING_VALUE, text.as_bytes());
        put_attribute(&mut identity, name.as_bytes(), &value);
    }
    let mut request = Vec::new();
    let mut append = |entry: Entry<'_>| {
        entry.write(&identity, &mut request);
        if request.len() > bytes_max { Err(ErrorCode::TelemetryTooLarge) } else { Ok(()) }
    };
    let mut pending = Entry::default();
    for_each_field(metrics, |number, bytes| {
        if number != RESOURCE_METRICS {
            return Ok(());
        }
        let entry = Entry::parse(bytes, labels)?;
        if (&entry.attributes, entry.schema_url) == (&pending.attributes, pending.schema_url) {
            pending.scopes.extend(entry.scopes);
            return Ok(());
        }
        append(std::mem::replace(&mut pending, entry))
    })?;
    append(pending)?;
    Ok(request)
}

impl<'a> Entry<'a> {
    fn parse(bytes: &'a [u8], labels: &[(&str, Str)]) -> Result<Self, ErrorCode> {
        let mut entry = Self::default();
        for_each_field(bytes, |number, bytes| {
            match number {
                RESOURCE => for_each_field(bytes, |number, attribute| match number {
                    ATTRIBUTES => entry.add_attribute(attribute, labels),
                    _ => Ok(()),
                })?,
                SCOPE_METRICS => put(&mut entry.scopes, SCOPE_METRICS, bytes),
                SCHEMA_URL => entry.schema_url = bytes,
                _ => {}
            }
            Ok(())
        })?;
        Ok(entry)
    }

    /// Adds a `KeyValue`, unless its key is one of the labels. Prometheus reads `client.id` as `client_id` too.
    fn add_attribute(&mut self, attribute: &[u8], labels: &[(&str, Str)]) -> Result<(), ErrorCode> {
        let (mut key, mut value): (&[u8], &[u8]) = (&[], &[]);
        for_each_field(attribute, |number, bytes| {
            match number {
                KEY => key = bytes,
                VALUE => value = bytes,
                _ => {}
            }
            Ok(())
        })?;
        let letters = key.iter().filter(|byte| byte.is_ascii_alphanumeric()).map(u8::to_ascii_lowercase);
        if !labels.iter().any(|(name, _)| letters.clone().eq(name.bytes().filter(|byte| *byte != b'_'))) {
            put_attribute(&mut self.attributes, key, value);
        }
        Ok(())
    }

    /// Appends the entry to a request, unless it has no metrics.
    fn write(&self, identity: &[u8], request: &mut Vec<u8>) {
        if self.scopes.is_empty() {
            return;
        }
        let mut entry = Vec::new();
        put(&mut entry, RESOURCE, &[identity, &self.attributes].concat());
        entry.extend(&self.scopes);
        if !self.schema_url.is_empty() {
            put(&mut entry, SCHEMA_URL, self.schema_url);
        }
        put(request, RESOURCE_METRICS, &entry);
    }
}

/// Calls `visit` with the number and the content of each length-delimited field of a message.
fn for_each_field<'a>(
    mut message: &'a [u8],
    mut visit: impl FnMut(u32, &'a [u8]) -> Result<(), ErrorCode>,
) -> Result<(), ErrorCode> {
    const MALFORMED: ErrorCode = ErrorCode::InvalidRecord;
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).map_err(|_| MALFORMED)?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut message).map(|_| 0).map_err(|_| MALFORMED)?,
            WireType::LengthDelimited => decode_varint(&mut message).map_err(|_| MALFORMED)?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::StartGroup | WireType::EndGroup => return Err(MALFORMED),
        };
        let length = usize::try_from(length).map_err(|_| MALFORMED)?;
        let content = message.split_off(..length).ok_or(MALFORMED)?;
        if wire_type == WireType::LengthDelimited {
            visit(number, content)?;
        }
    }
    Ok(())
}

/// Appends a length-delimited field.
pub fn put(message: &mut Vec<u8>, number: u32, content: &[u8]) {
    encode_key(number, WireType::LengthDelimited, message);
    encode_varint(content.len() as u64, message);
    message.extend_from_slice(content);
}

/// Appends an attribute to a resource. `value` is an encoded `AnyValue`.
fn put_attribute(resource: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let mut attribute = Vec::new();
    put(&mut attribute, KEY, key);
    put(&mut attribute, VALUE, value);
    put(resource, ATTRIBUTES, &attribute);
}
