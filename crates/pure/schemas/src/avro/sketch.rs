//! A digest of a schema's text that needs neither its imports nor its types.
//!
//! It has the name and doc of the root, and the names, docs and types of its fields. Any other named type counts only
//! by its short name, because equal schemas can define it in different places, or import it.

use std::borrow::Cow;
use std::fmt;

use ottla_budget::{Budget, OverBudget};
use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::model::Name;
use super::source::Source;

/// The attributes that the sketch reads.
const KEYS: [&str; 8] = ["type", "name", "namespace", "doc", "fields", "symbols", "items", "values"];

/// Returns the sketch, which is empty for a text that is not JSON.
pub fn sketch(text: &str, budget: &Budget) -> Result<String, OverBudget> {
    let mut out = String::new();
    if let Ok(source) = Source::scan(text, budget)? {
        // An outline takes less than half the memory of a tree.
        budget.allocate(source.tree_bytes / 2 + 4 * text.len())?;
        if let Ok(json) = serde_json::from_slice::<Outline<'_>>(&source.clean) {
            json.root(&mut out);
        }
    }
    Ok(out)
}

/// JSON with only the attributes of [`KEYS`], which borrows its strings where it can.
enum Outline<'a> {
    Text(Cow<'a, str>),
    List(Vec<Self>),
    Object(Vec<(&'static str, Self)>),
    Other,
}

impl Outline<'_> {
    /// Returns the last attribute of this name.
    fn get(&self, key: &str) -> &Self {
        let Self::Object(entries) = self else { return &Self::Other };
        entries.iter().rfind(|(name, _)| *name == key).map_or(&Self::Other, |(_, value)| value)
    }

    fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }

    fn list(&self) -> &[Self] {
        if let Self::List(list) = self { list } else { &[] }
    }

    fn root(&self, out: &mut String) {
        let kind = self.get("type");
        let members = match kind.text() {
            "record" | "error" => self.get("fields").list(),
            "enum" => self.get("symbols").list(),
            "fixed" => &[],
            _ if matches!(kind, Self::Object(_)) => return kind.root(out),
            _ => return self.shape(out),
        };
        let name = Name::new(self.get("name").text(), self.get("namespace").text());
        out.extend([name.full(), " ", self.get("doc").text()]);
        for member in members {
            out.extend([";", member.text(), member.get("name").text(), " ", member.get("doc").text(), ":"]);
            member.get("type").shape(out);
        }
    }

    fn shape(&self, out: &mut String) {
        match self {
            Self::Text(name) => out.extend([name.rsplit('.').next().unwrap_or(name), ","]),
            Self::List(branches) => branches.iter().for_each(|branch| branch.shape(out)),
            Self::Object(_) => {
                let (mark, key) = match self.get("type").text() {
                    "record" | "error" | "enum" | "fixed" => ("", "name"),
                    "array" => ("[", "items"),
                    "map" => ("{", "values"),
                    _ => ("", "type"),
                };
                out.push_str(mark);
                self.get(key).shape(out);
            }
            Self::Other => {}
        }
    }
}

impl<'de> Deserialize<'de> for Outline<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OutlineVisitor)
    }
}

struct OutlineVisitor;

impl<'de> Visitor<'de> for OutlineVisitor {
    type Value = Outline<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Outline::Text(text.into()))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Outline::Text(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(Outline::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<Outline<'de>>()? {
            match KEYS.into_iter().find(|known| *known == key.text()) {
                Some(key) => entries.push((key, map.next_value()?)),
                None => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        Ok(Outline::Object(entries))
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Outline::Other)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self::Value, E> {
        Ok(Outline::Other)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self::Value, E> {
        Ok(Outline::Other)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self::Value, E> {
        Ok(Outline::Other)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self::Value, E> {
        Ok(Outline::Other)
    }
}
