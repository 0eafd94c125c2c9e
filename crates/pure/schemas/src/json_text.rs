//! Reads and writes JSON as text, so that its numbers keep their digits and it takes no more memory than its size.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::json_tokens;

/// The text of one valid JSON value. Each accessor reads it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Json<'a>(&'a str);

/// A JSON value without whitespace. Clones share it.
#[derive(Clone, Debug)]
pub struct CompactJson(Arc<RawValue>);

/// A JSON object that is being written.
#[derive(Clone, Debug, Default)]
pub struct JsonObject(Vec<u8>);

impl<'a> Json<'a> {
    /// `null`.
    pub const NULL: Self = Self("null");

    /// Checks that `bytes` are one JSON value that is nested less than 128 deep.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, serde_json::Error> {
        let text = str::from_utf8(bytes).map_err(serde_json::Error::custom)?;
        serde_json::from_str::<Valid>(text).map(|_| Self(text.trim_ascii()))
    }

    /// Returns the text.
    pub fn text(self) -> &'a str {
        self.0
    }

    /// Returns whether this is an object.
    pub fn is_object(self) -> bool {
        self.0.starts_with('{')
    }

    /// Returns whether this is an array.
    pub fn is_array(self) -> bool {
        self.0.starts_with('[')
    }

    /// Returns the value, unless it is null.
    pub fn given(self) -> Option<Self> {
        (self != Self::NULL).then_some(self)
    }

    /// Returns the content of a string.
    pub fn as_str(self) -> Option<Cow<'a, str>> {
        let content = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if content.contains('\\') {
            serde_json::from_str(self.0).ok().map(Cow::Owned)
        } else {
            Some(content.into())
        }
    }

    /// Returns the content of a string, or the text of a number or a boolean.
    pub fn as_text(self) -> Option<Cow<'a, str>> {
        let is_scalar = self != Self::NULL && !self.is_object() && !self.is_array();
        self.as_str().or(is_scalar.then_some(self.0.into()))
    }

    /// Returns `true`, `false` or an integer.
    pub fn as_scalar<T: std::str::FromStr>(self) -> Option<T> {
        self.0.parse().ok()
    }

    /// Returns the items of an array. Other values have none.
    pub fn items(self) -> impl Iterator<Item = Self> {
        parts(self.0.strip_prefix('[').unwrap_or_default())
    }

    /// Returns the members of an object. Other values have none.
    pub fn members(self) -> impl Iterator<Item = (Cow<'a, str>, Self)> {
        let mut parts = parts(self.0.strip_prefix('{').unwrap_or_default());
        std::iter::from_fn(move || Some((parts.next()?.as_str()?, parts.next()?)))
    }

    /// Returns the last member with each of these names, or null.
    pub fn fields<const N: usize>(self, names: [&str; N]) -> [Self; N] {
        let mut found = [Self::NULL; N];
        for (name, value) in self.members() {
            if let Some(at) = names.iter().position(|it| *it == name) {
                found[at] = value;
            }
        }
        found
    }

    /// Returns the text with each member and item on a line of its own, indented by two spaces for each level.
    pub fn indented(self) -> String {
        json_tokens::indented(self.0, usize::MAX)
    }

    /// Returns the last member with this name, or null.
    pub fn field(self, name: &str) -> Self {
        self.fields([name])[0]
    }
}

/// Returns the values and names that follow an opening bracket.
fn parts(mut rest: &str) -> impl Iterator<Item = Json<'_>> {
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([',', ':', ' ', '\t', '\n', '\r']);
        if rest.is_empty() || rest.starts_with([']', '}']) {
            return None;
        }
        let (part, after) = json_tokens::split_value(rest);
        rest = after;
        Some(Json(part))
    })
}

impl CompactJson {
    /// Prints a value.
    pub fn of(value: &impl Serialize) -> Self {
        Self(serde_json::value::to_raw_value(value).expect("invariant: the value can be printed").into())
    }

    /// Takes text that was put together from valid JSON without whitespace.
    pub(crate) fn from_compact(text: String) -> Self {
        Self(RawValue::from_string(text).expect("invariant: the text is JSON").into())
    }

    /// Returns the text.
    pub fn text(&self) -> &str {
        self.0.get()
    }

    /// Returns the value, to read it.
    pub fn json(&self) -> Json<'_> {
        Json(self.text())
    }
}

impl From<Json<'_>> for CompactJson {
    fn from(Json(text): Json<'_>) -> Self {
        Self::from_compact(json_tokens::compact(text))
    }
}

impl From<JsonObject> for CompactJson {
    fn from(object: JsonObject) -> Self {
        Self::from_compact(String::from_utf8(object.into_bytes()).expect("invariant: JSON is UTF-8"))
    }
}

impl PartialEq for CompactJson {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.text() == other.text()
    }
}

impl Serialize for CompactJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl fmt::Display for CompactJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

impl JsonObject {
    /// Appends a member.
    pub fn put(&mut self, name: &str, value: impl Serialize) -> &mut Self {
        self.0.push(if self.0.is_empty() { b'{' } else { b',' });
        serde_json::to_writer(&mut self.0, name).expect("invariant: a name can be printed");
        self.0.push(b':');
        serde_json::to_writer(&mut self.0, &value).expect("invariant: the value can be printed");
        self
    }

    /// Returns the object with one more member.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Serialize) -> Self {
        self.put(name, value);
        self
    }

    /// Returns the text.
    pub fn into_bytes(mut self) -> Vec<u8> {
        self.0.extend_from_slice(if self.0.is_empty() { b"{}" } else { b"}" });
        self.0
    }
}

/// Any value. Unlike `IgnoredAny`, it has the parser check the depth and the escapes.
struct Valid;

impl<'de> Deserialize<'de> for Valid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

/// Accepts scalars of these types.
macro_rules! accept {
    ($($method:ident($($of:ty)?)),*) => {
        $(fn $method<E: Error>(self $(, _: $of)?) -> Result<Self, E> {
            Ok(self)
        })*
    };
}

impl<'de> Visitor<'de> for Valid {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    accept!(visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        while members.next_entry::<Self, Self>()?.is_some() {}
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#" { "a" : 1, "b\u0041": [ 100000000000000000001 , "x\" ]" ,{ } ], "a": "é\n" } "#;

    #[test]
    fn members_and_items_are_read_from_the_text() {
        let [a, b, c] = Json::parse(TEXT.as_bytes()).unwrap().fields(["a", "bA", "c"]);
        assert_eq!((a.as_str().as_deref(), c.given()), (Some("é\n"), None));
        assert_eq!(Vec::from_iter(b.items().map(Json::text)), ["100000000000000000001", r#""x\" ]""#, "{ }"]);
        assert_eq!(a.items().count() + a.members().count(), 0);
    }

    #[test]
    fn compact_text_keeps_digits_and_strings() {
        let compact = CompactJson::from(Json::parse(TEXT.as_bytes()).unwrap());
        let object = CompactJson::from(JsonObject::default().with("n", 1).with("\"", &compact));
        let expected = r#"{"n":1,"\"":{"a":1,"b\u0041":[100000000000000000001,"x\" ]",{}],"a":"é\n"}}"#;
        assert_eq!(object.text(), expected);
    }

    #[test]
    fn indented_text_has_the_layout_of_serde_json() {
        let value = serde_json::json!({ "a": [1, { "b": [] }, {}], "c": "]" });
        assert_eq!(CompactJson::of(&value).json().indented(), format!("{value:#}"));
    }

    #[test]
    fn deep_or_invalid_text_is_rejected() {
        for text in ["[".repeat(200) + &"]".repeat(200), r#""\ud800""#.into(), "1 2".into(), String::new()] {
            assert!(Json::parse(text.as_bytes()).is_err(), "{text}");
        }
    }
}
