//! The deserializers of `org.apache.kafka.common.serialization` for single values.

use std::fmt::Write as _;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::super::java;

/// A function that returns what `toString` prints for the deserialized object, or else why the bytes are invalid.
pub type Deserializer = fn(&[u8]) -> Result<String, String>;

/// The deserializers by the names of their classes, without the suffix `Deserializer`.
const BUILT_IN: &[(&str, Deserializer)] = &[
    ("Boolean", boolean),
    ("ByteArray", |bytes| Ok(array_identity(bytes))),
    ("ByteBuffer", |bytes| Ok(format!("java.nio.HeapByteBuffer[pos=0 lim={0} cap={0}]", bytes.len()))),
    ("Bytes", |bytes| Ok(escaped(bytes))),
    ("Double", |bytes| Ok(java::double(f64::from_be_bytes(number(bytes)?)))),
    ("Float", |bytes| Ok(java::double(f32::from_be_bytes(number(bytes)?)))),
    ("Integer", |bytes| Ok(i32::from_be_bytes(number(bytes)?).to_string())),
    ("Long", |bytes| Ok(i64::from_be_bytes(number(bytes)?).to_string())),
    ("Short", |bytes| Ok(i16::from_be_bytes(number(bytes)?).to_string())),
    ("String", |bytes| Ok(String::from_utf8_lossy(bytes).into_owned())),
    ("UUID", |bytes| uuid(bytes).ok_or_else(|| mismatch(bytes, "a UUID"))),
    ("Void", |bytes| Err(mismatch(bytes, "null"))),
];

/// Returns the deserializer of a class's name, with or without its package.
pub fn named(class: &str) -> Result<Deserializer, String> {
    let name = class.rsplit('.').next().and_then(|name| name.strip_suffix("Deserializer"));
    let found = BUILT_IN.iter().find(|(known, _)| Some(*known) == name);
    found.map(|(_, deserializer)| *deserializer).ok_or_else(|| {
        let names: Vec<_> = BUILT_IN.iter().map(|(name, _)| format!("{name}Deserializer")).collect();
        format!("cannot load Java classes; the built-in deserializers are {}", names.join(", "))
    })
}

fn mismatch(bytes: &[u8], expected: &str) -> String {
    format!("{} bytes, not {expected}", bytes.len())
}

fn number<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    bytes.try_into().map_err(|_| mismatch(bytes, &format!("a {N}-byte number")))
}

fn boolean(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [byte @ (0 | 1)] => Ok((*byte == 1).to_string()),
        _ => Err(mismatch(bytes, "a boolean")),
    }
}

/// Formats an array as Java does: its type and an arbitrary hash of 31 bits, but not its contents.
fn array_identity(bytes: &[u8]) -> String {
    format!("[B@{:x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes) >> 33)
}

/// Keeps printable ASCII except the backslash, and writes any other byte as `\xFF`.
fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        if matches!(byte, b' '..=b'~') && byte != b'\\' {
            text.push(byte.into());
        } else {
            let _ = write!(text, "\\x{byte:02X}");
        }
    }
    text
}

/// Normalizes the text of a UUID. Like `UUID.fromString`, it pads a short group and keeps the end of a long one.
fn uuid(bytes: &[u8]) -> Option<String> {
    let text = str::from_utf8(bytes).ok().filter(|text| text.len() <= 36)?;
    let groups: [&str; 5] = text.split('-').collect::<Vec<_>>().try_into().ok()?;
    let groups = groups.into_iter().zip([8, 4, 4, 4, 12]).map(|(group, digits)| {
        let number = i64::from_str_radix(group, 16).ok()? & ((1 << (4 * digits)) - 1);
        Some(format!("{number:0digits$x}"))
    });
    Some(groups.collect::<Option<Vec<_>>>()?.join("-"))
}
