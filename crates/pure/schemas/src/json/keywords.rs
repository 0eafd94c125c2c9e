//! Compares the keywords that have no subschemas, and names each problem by Confluent's rule.

use std::collections::BTreeSet;

use serde_json::Value;

use super::graph::{Node, REF, strings};
use super::text::{segment, shortened};
use crate::format::Incompatibility;
use crate::limits::INCOMPATIBILITIES_MAX;

/// The rule for schemas that cannot be compared. Confluent has none.
pub const UNKNOWN: &str = "COMPATIBILITY_UNKNOWN";

/// The problems of one pair of subschemas, with paths that are relative to it.
#[derive(Clone, Default)]
pub struct Problems {
    pub list: Vec<Incompatibility>,
    /// Whether the rules may have missed a reason why the writer has no value that the reader rejects.
    pub is_doubtful: bool,
}

impl Problems {
    /// Adds a problem, unless there are enough.
    pub fn add(&mut self, rule: &'static str, path: &str, description: impl Into<String>) {
        if self.list.len() < INCOMPATIBILITIES_MAX
            && !self.list.iter().any(|it| it.rule == rule && it.path == path)
        {
            self.list.push(Incompatibility { rule, path: path.to_owned(), description: description.into() });
        }
    }

    /// Adds a problem that a comparison of the canonical forms may disprove.
    pub fn suspect(&mut self, rule: &'static str, path: &str, description: impl Into<String>) {
        self.is_doubtful = true;
        self.add(rule, path, description);
    }

    /// Adds the problems of the subschemas at `path`.
    pub fn nest(&mut self, path: &str, inner: &[Incompatibility]) {
        inner.iter().for_each(|it| self.add(it.rule, &format!("{path}{}", it.path), &*it.description));
    }
}

/// A set of JSON types, with a bit for each of [`Self::NAMES`]. `number` stands for the numbers with a fraction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Types(u8);

impl Types {
    const NAMES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];
    const ALL: Self = Self(0x7f);

    fn named(name: &str) -> u8 {
        let bit = |name| Self::NAMES.iter().position(|it| *it == name).map_or(0, |index| 1 << index);
        bit(name) | if name == "number" { bit("integer") } else { 0 }
    }

    fn declared(node: &Node) -> Self {
        node.assertions
            .get("type")
            .map_or(Self::ALL, |it| Self(strings(it).fold(0, |all, it| all | Self::named(it))))
    }

    /// Returns the types that a value of all these subschemas may have.
    pub fn of(nodes: &[&Node]) -> Self {
        let of_value = |printed: &String| {
            Self::named(match printed.as_bytes().first() {
                Some(b'n') => "null",
                Some(b't' | b'f') => "boolean",
                Some(b'"') => "string",
                Some(b'[') => "array",
                Some(b'{') => "object",
                _ if printed.contains(['.', 'e']) => "number",
                _ => "integer",
            })
        };
        let listed = |values: &BTreeSet<String>| values.iter().fold(0, |all, it| all | of_value(it));
        let of_node =
            |node: &&Node| Self::declared(node).0 & node.values.as_ref().map_or(Self::ALL.0, listed);
        Self(nodes.iter().map(of_node).fold(Self::ALL.0, |all, it| all & it))
    }

    /// Returns whether a value may have the type `name`.
    pub fn has(self, name: &str) -> bool {
        self.0 & Self::named(name) != 0
    }

    /// Returns whether the sets share a type.
    pub fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    fn names(self) -> String {
        let is_listed = |name: &&str| {
            let has_all = |name| self.0 & Self::named(name) == Self::named(name);
            has_all(name) && !(*name == "integer" && has_all("number"))
        };
        let names: Vec<_> = Self::NAMES.into_iter().filter(is_listed).collect();
        if self == Self::ALL { "any type".to_owned() } else { names.join(" or ") }
    }
}

/// A keyword that bounds a number, a length or a count.
struct Bound {
    keyword: &'static str,
    /// The type of the values that it constrains.
    of: &'static str,
    /// The rules for a bound that the writer does not have, and for one that it has looser.
    rules: [&'static str; 2],
}

const BOUNDS: [Bound; 10] = [
    Bound { keyword: "maxLength", of: "string", rules: ["MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"] },
    Bound { keyword: "minLength", of: "string", rules: ["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"] },
    Bound { keyword: "maximum", of: "number", rules: ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"] },
    Bound { keyword: "minimum", of: "number", rules: ["MINIMUM_ADDED", "MINIMUM_INCREASED"] },
    Bound {
        keyword: "exclusiveMaximum",
        of: "number",
        rules: ["EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"],
    },
    Bound {
        keyword: "exclusiveMinimum",
        of: "number",
        rules: ["EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"],
    },
    Bound { keyword: "maxItems", of: "array", rules: ["MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"] },
    Bound { keyword: "minItems", of: "array", rules: ["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"] },
    Bound {
        keyword: "maxProperties",
        of: "object",
        rules: ["MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"],
    },
    Bound {
        keyword: "minProperties",
        of: "object",
        rules: ["MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"],
    },
];

/// Adds the problems with the reader's `type`. Returns whether the two have a type in common.
pub fn check_type(reader: &Node, written: Types, problems: &mut Problems) -> bool {
    let read = Types::declared(reader);
    if written.0 & !read.0 != 0 {
        let rule = if read.overlaps(written) { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
        problems.add(
            rule,
            "",
            format!("the reader accepts {}, but the writer {}", read.names(), written.names()),
        );
    }
    read.overlaps(written)
}

/// Adds the problems with the reader's other assertions, except `required`. A value satisfies all of `writers`.
pub fn check_assertions(reader: &Node, writers: &[&Node], types: Types, problems: &mut Problems) {
    check_values(reader, writers, problems);
    let is_finite = writers.iter().any(|it| it.values.is_some());
    for (keyword, read) in &reader.assertions {
        let written: Vec<_> = writers.iter().filter_map(|it| it.assertions.get(keyword)).collect();
        let rules = match keyword.as_str() {
            _ if written.contains(&read) => continue,
            "pattern" if types.has("string") => ["PATTERN_ADDED", "PATTERN_CHANGED"],
            "uniqueItems" if types.has("array") && read == true => ["UNIQUE_ITEMS_ADDED"; 2],
            "multipleOf" if !types.has("number") || written.iter().any(|it| divides(read, it)) => continue,
            "multipleOf" if written.iter().any(|it| divides(it, read)) => ["MULTIPLE_OF_EXPANDED"; 2],
            "multipleOf" => ["MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"],
            "dependentRequired" if types.has("object") => {
                check_dependencies(read, &written, problems);
                continue;
            }
            REF => [UNKNOWN; 2],
            _ => match BOUNDS.iter().find(|it| it.keyword == keyword && types.has(it.of)) {
                Some(bound) if !written.iter().any(|it| is_within(keyword, it, read)) => bound.rules,
                _ => continue,
            },
        };
        let quote = |value: &Value| shortened(&value.to_string(), 100);
        let theirs = written.first().map_or("none".to_owned(), |it| quote(it));
        let description = format!("the reader has {keyword} {}, and the writer {theirs}", quote(read));
        problems.add(rules[usize::from(!written.is_empty())], &format!("/{keyword}"), description);
        // Only a string's length does not follow from other keywords.
        problems.is_doubtful |= is_finite || keyword != "maxLength";
    }
}

fn check_values(reader: &Node, writers: &[&Node], problems: &mut Problems) {
    let Some(read) = &reader.values else { return };
    let path = if reader.assertions.contains_key("const") { "/const" } else { "/enum" };
    let lists: Vec<_> = writers.iter().filter_map(|it| it.values.as_ref()).collect();
    let Some(written) = lists.first() else {
        return problems.suspect(
            "ENUM_ARRAY_NARROWED",
            path,
            "the reader lists its values, but the writer does not",
        );
    };
    let is_lost = |value: &&String| !read.contains(*value) && lists.iter().all(|it| it.contains(*value));
    if let Some(lost) = written.iter().find(is_lost) {
        let rule = if read.is_subset(written) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
        problems.add(rule, path, format!("the reader lacks the writer's value {}", shortened(lost, 100)));
        // Another keyword of the writer may exclude that value.
        problems.is_doubtful |= writers.iter().any(|it| it.assertions.len() > 2);
    }
}

fn check_dependencies(read: &Value, written: &[&Value], problems: &mut Problems) {
    for (name, needed) in read.as_object().into_iter().flatten() {
        let present: BTreeSet<_> = written.iter().flat_map(|it| strings(&it[name])).collect();
        if let Some(missing) = strings(needed).find(|it| !present.contains(it)) {
            let rule = match present.len() {
                0 => "DEPENDENCY_ARRAY_ADDED",
                _ if strings(needed).filter(|it| present.contains(it)).count() == present.len() => {
                    "DEPENDENCY_ARRAY_EXTENDED"
                }
                _ => "DEPENDENCY_ARRAY_CHANGED",
            };
            let description =
                format!("with this property, only the reader requires '{}'", shortened(missing, 100));
            problems.suspect(rule, &format!("/dependencies/{}", segment(name)), description);
        }
    }
}

/// Returns whether the writer's bound is at least as tight as the reader's.
fn is_within(keyword: &str, written: &Value, read: &Value) -> bool {
    let integer = |value: &Value| value.as_number()?.as_i128();
    let order = match (integer(written), integer(read)) {
        (Some(written), Some(read)) => Some(written.cmp(&read)),
        _ => written.as_f64().partial_cmp(&read.as_f64()),
    };
    let is_upper = keyword.starts_with("max") || keyword == "exclusiveMaximum";
    order.is_some_and(|it| if is_upper { it.is_le() } else { it.is_ge() })
}

/// Returns whether both are integers and the first divides the second.
fn divides(divisor: &Value, multiple: &Value) -> bool {
    divisor
        .as_u64()
        .zip(multiple.as_u64())
        .is_some_and(|(divisor, multiple)| multiple.is_multiple_of(divisor))
}
