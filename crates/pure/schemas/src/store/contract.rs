//! Checks the metadata and the rules of a request.
//!
//! Later versions inherit them, and one value of a wrong type makes the subject unreadable for Confluent's clients.
//! Unknown fields are kept. What is stored or imported is never checked.

use std::collections::BTreeSet;

use super::error::{Code, StoreError};
use crate::json_text::Json;

const NAME_CHARS_MAX: usize = 256;
/// The lists of a rule set, with the modes of their rules.
const LISTS: [(&str, [&str; 3]); 3] = [
    ("migrationRules", ["UPGRADE", "DOWNGRADE", "UPDOWN"]),
    ("domainRules", ["WRITE", "READ", "WRITEREAD"]),
    ("encodingRules", ["WRITE", "READ", "WRITEREAD"]),
];

/// A test of a value that is not null, and what it expects.
type Kind = (fn(Json<'_>) -> bool, &'static str);

const TEXT: Kind = (is_scalar, "a string");
const SET: Kind = (is_set, "a list of strings");
const MAP: Kind = (|it| is_map(it, is_scalar), "an object of strings");
const METADATA: [(&str, Kind); 3] = [
    ("tags", (|it| is_map(it, is_set), "an object of lists of strings")),
    ("properties", MAP),
    ("sensitive", SET),
];
const RULE: [(&str, Kind); 9] = [
    ("kind", (|it| is_one_of(it, &["TRANSFORM", "CONDITION"]), "TRANSFORM or CONDITION")),
    ("type", TEXT),
    ("doc", TEXT),
    ("tags", SET),
    ("params", MAP),
    ("expr", TEXT),
    ("onSuccess", TEXT),
    ("onFailure", TEXT),
    ("disabled", (|it| it.as_scalar::<bool>().is_some(), "true or false")),
];
const ENABLE_AT: Kind = (
    |it| is_one_of(it, &["ALL", "CLIENT", "GATEWAY", "SERVER", "NONE"]),
    "ALL, CLIENT, GATEWAY, SERVER or NONE",
);

/// Confluent's registry takes a number or a boolean as its text.
fn is_scalar(value: Json<'_>) -> bool {
    !value.is_object() && !value.is_array()
}

fn is_set(value: Json<'_>) -> bool {
    value.is_array() && value.items().all(is_scalar)
}

fn is_map(value: Json<'_>, is_valid: fn(Json<'_>) -> bool) -> bool {
    value.is_object() && value.members().all(|(_, it)| it.given().is_none_or(is_valid))
}

fn is_one_of(value: Json<'_>, names: &[&str]) -> bool {
    value.as_str().is_some_and(|name| names.contains(&&*name))
}

fn check_fields<const N: usize>(object: Json<'_>, fields: [(&str, Kind); N]) -> Result<(), String> {
    let values = object.fields(fields.map(|(name, _)| name));
    for ((name, (is_valid, expected)), value) in fields.into_iter().zip(values) {
        if !value.given().is_none_or(is_valid) {
            return Err(format!("{name} must be {expected}"));
        }
    }
    Ok(())
}

/// Checks the metadata in the request's `field`. Errors: 42201.
pub fn check_metadata(field: &str, metadata: Json<'_>) -> Result<(), StoreError> {
    check_fields(metadata, METADATA)
        .map_err(|cause| StoreError::new(Code::InvalidSchema, format!("Invalid {field}: {cause}")))
}

/// Checks the rule set in the request's `field`. Errors: 42210.
pub fn check_rule_set(field: &str, rule_set: Json<'_>) -> Result<(), StoreError> {
    let invalid = |cause: String| StoreError::new(Code::InvalidRuleSet, format!("Invalid {field}: {cause}"));
    check_fields(rule_set, [("enableAt", ENABLE_AT)]).map_err(invalid)?;
    let mut names = BTreeSet::new();
    for ((list, modes), rules) in LISTS.into_iter().zip(rule_set.fields(LISTS.map(|(list, _)| list))) {
        if rules != Json::NULL && !rules.is_array() {
            return Err(invalid(format!("{list} must be a list of rules")));
        }
        for (index, rule) in rules.items().enumerate() {
            let invalid = |cause: &str| invalid(format!("{list}[{index}].{cause}"));
            let name = rule.field("name").as_str().unwrap_or_default();
            if !is_name(&name) {
                return Err(invalid(&format!(
                    "name must have up to {NAME_CHARS_MAX} letters, digits, _ and -, and start with a letter or _"
                )));
            } else if !names.insert(name) {
                return Err(invalid("name is that of an earlier rule"));
            }
            check_rule(rule, modes).map_err(|cause| invalid(&cause))?;
        }
    }
    Ok(())
}

fn is_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_alphabetic() || it == '_')
        && name.chars().all(|it| it.is_alphanumeric() || it == '_' || it == '-')
        && name.chars().count() <= NAME_CHARS_MAX
}

/// `modes` has one for each direction, and then one for both.
fn check_rule(rule: Json<'_>, modes @ [one, other, both]: [&str; 3]) -> Result<(), String> {
    check_fields(rule, RULE)?;
    let [kind, mode, success, failure] = rule.fields(["type", "mode", "onSuccess", "onFailure"]);
    let mode = mode.given().map_or(Some("WRITEREAD".into()), Json::as_str).unwrap_or_default();
    let has_two_actions = [success, failure].into_iter().filter_map(Json::as_str).any(|it| it.contains(','));
    if kind == Json::NULL {
        Err("type is missing".to_owned())
    } else if !modes.contains(&&*mode) {
        Err(format!("mode must be {one}, {other} or {both}"))
    } else if has_two_actions && mode != both {
        Err(format!("mode must be {both} if onSuccess or onFailure has two actions"))
    } else {
        Ok(())
    }
}
