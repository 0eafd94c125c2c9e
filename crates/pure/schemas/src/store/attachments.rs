//! Hashes, compares and merges the metadata and the rules of schemas, which stay JSON text.
//!
//! Each function takes time that is about linear in the text. A request pays for them with [`charge`].

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Write;

use md5::{Digest, Md5};
use ottla_budget::{Budget, OverBudget};

use crate::json_text::{CompactJson, Json, JsonObject};

/// The property that has the number of a schema's version.
pub const VERSION_PROPERTY: &str = "confluent:version";
/// The lists of a rule set, in the order in which they count for the guid.
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
/// The fields of a rule, in the order in which they count for the guid.
const RULE_FIELDS: [&str; 10] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure"];
/// The values that a rule has unless it gives others.
const RULE_DEFAULTS: [(&str, &str); 2] = [("kind", "TRANSFORM"), ("mode", "WRITEREAD")];
/// The members that map users' names to strings, and those that have sets of strings.
const MAPS: [&str; 2] = ["properties", "params"];
const SETS: [&str; 2] = ["tags", "sensitive"];
/// The levels that are read. Each takes a pass over its text, so a deeper value counts as one piece of text.
/// Confluent's fields need four.
const LEVELS: usize = 6;
/// The most temporary memory and work of one function for a byte of text.
const BYTES_PER_BYTE: usize = 40;
const STEPS_PER_BYTE: u64 = 5;

/// Charges one function of this module for text of this size. It holds the memory only while it runs.
pub fn charge(bytes: usize, budget: &Budget) -> Result<(), OverBudget> {
    let _temporary = budget.scope();
    budget.spend(STEPS_PER_BYTE * bytes as u64)?;
    budget.allocate(BYTES_PER_BYTE * bytes)
}

/// Returns the members of an object by name. Of those with the same name, the last one counts.
fn sorted(object: Json<'_>) -> Vec<(Cow<'_, str>, Json<'_>)> {
    let mut members = Vec::from_iter(object.members());
    members.reverse();
    members.sort_by(|a, b| a.0.cmp(&b.0));
    members.dedup_by(|later, first| later.0 == first.0);
    members
}

/// Returns the rules of all lists of a rule set.
pub fn rules(rule_set: Json<'_>) -> impl Iterator<Item = Json<'_>> {
    rule_set.fields(RULE_LISTS).into_iter().flat_map(Json::items)
}

/// Adds metadata and rules to the digest of a guid, as Confluent's registry does.
pub fn hash_for_guid(digest: &mut Md5, metadata: Json<'_>, rule_set: Json<'_>) {
    metadata
        .fields(["tags", "properties", "sensitive"])
        .into_iter()
        .for_each(|it| hash_strings(digest, it, LEVELS));
    for rule in rules(rule_set) {
        rule.fields(RULE_FIELDS).into_iter().for_each(|it| hash_strings(digest, it, LEVELS));
        digest.update([u8::from(rule.field("disabled").as_scalar() == Some(true))]);
    }
}

/// Hashes the strings in a value. Maps and sets are sorted first.
fn hash_strings(digest: &mut Md5, value: Json<'_>, levels: usize) {
    let Some(levels) = levels.checked_sub(1) else { return digest.update(value.text()) };
    let mut set = Vec::from_iter(value.as_str().into_iter().chain(value.items().filter_map(Json::as_str)));
    set.sort_unstable();
    set.iter().for_each(|text| digest.update(&**text));
    for (name, value) in sorted(value) {
        digest.update(&*name);
        hash_strings(digest, value, levels);
    }
}

/// Returns a text that is the same however a client has ordered members and sets, and spelled scalars and defaults. It
/// leaves out [`VERSION_PROPERTY`], and is empty if nothing remains.
pub fn essence(value: Json<'_>) -> String {
    let mut out = String::new();
    write_essence(value, "", LEVELS, &mut out);
    out
}

/// Returns whether the names in a member are the user's, and all its values are strings.
fn has_strings(member: &str) -> bool {
    MAPS.contains(&member) || SETS.contains(&member)
}

/// Appends the value of the member `owner`, unless it is null or has no content.
fn write_essence(value: Json<'_>, owner: &str, levels: usize, out: &mut String) {
    let write_text = |text: &str, out: &mut String| {
        write!(out, "\"{}:{text}", text.len()).expect("invariant: a string takes any text")
    };
    if !value.is_object() && !value.is_array() {
        return value.as_text().iter().for_each(|text| write_text(text, out));
    }
    let Some(levels) = levels.checked_sub(1) else { return out.push_str(value.text()) };
    let start = out.len();
    out.push(if value.is_object() { '{' } else { '[' });
    let is_member = |item: &Json<'_>| SETS.contains(&owner) && !item.is_object() && !item.is_array();
    let mut set = Vec::from_iter(value.items().filter(is_member).filter_map(Json::as_text));
    set.sort_unstable();
    set.dedup();
    set.into_iter().for_each(|text| write_text(&text, out));
    value.items().filter(|it| !is_member(it)).for_each(|it| write_essence(it, owner, levels, out));
    let is_default = |name: &str, value: Json<'_>| {
        let is_rules = |text: &str| RULE_LISTS.contains(&owner) && RULE_DEFAULTS.contains(&(name, text));
        !MAPS.contains(&owner)
            && value.as_text().is_some_and(|it| matches!(&*it, "" | "false") || is_rules(&it))
    };
    for (name, value) in sorted(value) {
        let before = out.len();
        if name != VERSION_PROPERTY && !is_default(&name, value) {
            write_essence(value, if has_strings(owner) { owner } else { &name }, levels, out);
        }
        if out.len() > before {
            *out += &format!("={}:{name}", name.len());
        }
    }
    if out.len() == start + 1 { out.truncate(start) } else { out.push('}') }
}

/// Returns metadata or rules as Confluent's registry stores them, and as its clients expect them. Maps and sets have
/// only strings, and each rule has its kind and its mode. The result has at most three times the size.
pub fn with_defaults(value: &CompactJson) -> CompactJson {
    let mut out = String::new();
    write_with_defaults(value.json(), "", LEVELS, &mut out);
    if out == value.text() { value.clone() } else { CompactJson::from_compact(out) }
}

/// Appends the value of the member `owner`.
fn write_with_defaults(value: Json<'_>, owner: &str, levels: usize, out: &mut String) {
    let Some(levels) = levels.checked_sub(1) else { return out.push_str(value.text()) };
    let start = out.len();
    let separate = |out: &mut String| out.push_str(if out.len() == start + 1 { "" } else { "," });
    if value.is_array() {
        out.push('[');
        for item in value.items() {
            separate(out);
            write_with_defaults(item, owner, levels, out);
        }
        out.push(']');
    } else if value.is_object() {
        let missing = if RULE_LISTS.contains(&owner) { missing_defaults(value) } else { Vec::new() };
        out.push('{');
        for (name, member) in value.members().filter(|it| missing.iter().all(|new| new.0 != it.0)) {
            separate(out);
            out.extend([CompactJson::of(&name).text(), ":"]);
            write_with_defaults(member, if has_strings(owner) { owner } else { &name }, levels, out);
        }
        for (name, default) in missing {
            separate(out);
            *out += &format!(r#""{name}":"{default}""#);
        }
        out.push('}');
    } else if has_strings(owner) && value != Json::NULL && !value.text().starts_with('"') {
        out.extend(["\"", value.text(), "\""]);
    } else {
        *out += value.text();
    }
}

/// Returns the defaults that a rule lacks. An object without a name or a type is no rule.
fn missing_defaults(rule: Json<'_>) -> Vec<(&'static str, &'static str)> {
    let [name, r#type, given @ ..] = rule.fields(["name", "type", RULE_DEFAULTS[0].0, RULE_DEFAULTS[1].0]);
    let is_rule = name.given().and(r#type.given()).is_some();
    let missing = RULE_DEFAULTS.into_iter().zip(given).filter(|(_, it)| is_rule && *it == Json::NULL);
    missing.map(|(default, _)| default).collect()
}

/// Returns `base` with the metadata or rules of `over`. Maps and sets are united, and a rule replaces that of its name.
pub fn merge(base: Option<&CompactJson>, over: Option<&CompactJson>) -> Option<CompactJson> {
    let (Some(base), Some(over)) = (base, over) else { return over.or(base).cloned() };
    let mut out = String::new();
    write_merged(base.json(), over.json(), LEVELS, &mut out);
    Some(CompactJson::from_compact(out))
}

fn write_merged(base: Json<'_>, over: Json<'_>, levels: usize, out: &mut String) {
    let start = out.len();
    if base.is_object() && over.is_object() && levels > 0 {
        let (old, new) = (sorted(base), sorted(over));
        let mut written = BTreeSet::new();
        for (name, _) in base.members().chain(over.members()) {
            let [old, new] = [&old, &new].map(|members| {
                members.binary_search_by(|(other, _)| other.cmp(&name)).map_or(Json::NULL, |at| members[at].1)
            });
            if old.given().or(new.given()).is_some() && written.insert(name.clone()) {
                out.extend([if out.len() == start { "{" } else { "," }, CompactJson::of(&name).text(), ":"]);
                write_merged(old, new, levels - 1, out);
            }
        }
        *out += if out.len() == start { "{}" } else { "}" };
    } else if base.is_array() && over.is_array() {
        let replaced: BTreeSet<_> = over.items().map(key_in_set).collect();
        for item in base.items().filter(|it| !replaced.contains(&key_in_set(*it))).chain(over.items()) {
            out.extend([if out.len() == start { "[" } else { "," }, item.text()]);
        }
        *out += if out.len() == start { "[]" } else { "]" };
    } else {
        *out += over.given().unwrap_or(base).text();
    }
}

/// Returns what identifies an item of a list: the name of a rule, or else its content.
fn key_in_set(item: Json<'_>) -> (bool, Cow<'_, str>) {
    match item.field("name").as_str() {
        Some(name) => (true, name),
        None => (false, item.as_str().unwrap_or(item.text().into())),
    }
}

/// Returns metadata whose [`VERSION_PROPERTY`] is `number`.
pub fn with_version(metadata: Option<&CompactJson>, number: i32) -> Option<CompactJson> {
    let properties = CompactJson::from(JsonObject::default().with(VERSION_PROPERTY, number.to_string()));
    merge(metadata, Some(&JsonObject::default().with("properties", properties).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compact(text: &str) -> CompactJson {
        Json::parse(text.as_bytes()).unwrap().into()
    }

    #[test]
    fn merge_unites_maps_and_sets_and_replaces_rules_by_name() {
        let base = compact(r#"{"p":{"a":"1","b":"2"},"s":["x","y"],"r":[{"name":"n","e":1},{"name":"m"}]}"#);
        let over = compact(r#"{"s":["y","z"],"r":[{"name":"n"}],"p":{"b":"3","a":null},"t":null,"u":1e30}"#);
        let expected =
            r#"{"p":{"a":"1","b":"3"},"s":["x","y","z"],"r":[{"name":"m"},{"name":"n"}],"u":1e30}"#;
        assert_eq!(merge(Some(&base), Some(&over)).unwrap().text(), expected);
    }

    #[test]
    fn values_below_the_last_level_are_compared_and_replaced_as_text() {
        let nested = |inner: &str| compact(&(r#"{"a":"#.repeat(LEVELS) + inner + &"}".repeat(LEVELS)));
        let [base, over] = [r#"{"x":1,"y":1}"#, r#"{"y":1,"x":1}"#].map(nested);
        assert_ne!(essence(base.json()), essence(over.json()));
        assert_eq!(merge(Some(&base), Some(&over)), Some(over));
    }

    #[test]
    fn essence_ignores_order_escapes_and_absent_parts() {
        let of = |text| essence(compact(text).json());
        assert_eq!(of(r#"{"a":"\u0041","b":[1],"c":{"d":[],"e":false},"f":""}"#), of(r#"{"b":[1],"a":"A"}"#));
        assert_eq!(of(r#"{"properties":{"confluent:version":"1"},"tags":null}"#), "");
        assert_ne!(of(r#"{"a":100000000000000000001}"#), of(r#"{"a":100000000000000000002}"#));
        assert_ne!(of(r#"{"a":["b","c"]}"#), of(r#"{"a":["bc"]}"#));
        assert_eq!(of(r#"{"sensitive":["b",1,"b"]}"#), of(r#"{"sensitive":["1","b"]}"#));
        assert_ne!(of(r#"{"properties":{"a":false}}"#), of(r#"{"properties":{"a":""}}"#));
        assert_ne!(of(r#"{"domainRules":[{"a":1},{"b":1}]}"#), of(r#"{"domainRules":[{"b":1},{"a":1}]}"#));
    }
}
