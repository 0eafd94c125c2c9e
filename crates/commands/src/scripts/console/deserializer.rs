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

#[cfg(test)]
mod tests {
    use super::*;

    fn print(name: &str, bytes: &[u8]) -> Result<String, String> {
        named(&format!("org.apache.kafka.common.serialization.{name}Deserializer"))?(bytes)
    }

    #[test]
    fn values_are_printed_as_in_java() {
        for (name, bytes, expected) in [
            ("Boolean", &[1][..], "true"),
            ("Boolean", &[0], "false"),
            ("ByteBuffer", b"abc", "java.nio.HeapByteBuffer[pos=0 lim=3 cap=3]"),
            ("Bytes", b"a ~\\\n\x7f\xfe", r"a ~\x5C\x0A\x7F\xFE"),
            ("Double", &1.5e10_f64.to_be_bytes(), "1.5E10"),
            ("Float", &0.1_f32.to_be_bytes(), "0.1"),
            ("Integer", &[255, 255, 255, 254], "-2"),
            ("Long", &[0, 0, 0, 0, 0, 0, 1, 0], "256"),
            ("Short", &[128, 0], "-32768"),
            ("String", b"a\xff", "a\u{fffd}"),
            ("UUID", b"A-2-12345-4-5", "0000000a-0002-2345-0004-000000000005"),
        ] {
            assert_eq!(print(name, bytes).unwrap(), expected);
        }
        assert!(print("ByteArray", b"abc").unwrap().starts_with("[B@"));
    }

    #[test]
    fn invalid_bytes_and_other_classes_are_rejected() {
        assert_eq!(print("Short", b"abc").unwrap_err(), "3 bytes, not a 2-byte number");
        for (name, bytes) in [("Boolean", "2"), ("UUID", "1-2-3-4"), ("UUID", "1-2-3-4-x"), ("Void", "")] {
            assert!(print(name, bytes.as_bytes()).unwrap_err().contains(" bytes, not "), "{name} {bytes}");
        }
        assert!(named("my.Own").is_err_and(|error| error.contains("DoubleDeserializer")));
    }
}
