//! The rules for the properties of objects and the items of arrays.
//!
//! In Confluent's terms, a content model is *open* if it allows any other member, *closed* if it allows none, and
//! *partially open* if it has a schema for the others.

use std::collections::BTreeSet;

use super::{Comparison, STEPS_PER_UNIT, Written};
use crate::format::Policy;
use crate::json::graph::{ANYTHING, Edge, Id, NOTHING, Node};
use crate::json::keywords::Problems;
use crate::json::pattern::Pattern;
use crate::json::text::segment;
use crate::limits::{OverBudget, PATTERN_COMPILED_BYTES_MAX};

/// The rules for one kind of member.
struct Rules {
    noun: &'static str,
    /// For a member that only the reader declares, where the writer is open and where it is partially open.
    added: [&'static str; 2],
    /// For a member that only the writer declares, where the reader is closed and where it is partially open.
    removed: [&'static str; 2],
    /// For the other members, where the reader is closed and where it is partially open.
    others: [&'static str; 2],
}

const PROPERTIES: Rules = Rules {
    noun: "property",
    added: [
        "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
        "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    ],
    removed: [
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
        "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    ],
    others: ["ADDITIONAL_PROPERTIES_REMOVED", "ADDITIONAL_PROPERTIES_NARROWED"],
};

const ITEMS: Rules = Rules {
    noun: "item",
    added: ["ITEM_ADDED_TO_OPEN_CONTENT_MODEL", "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"],
    removed: [
        "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
        "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    ],
    others: ["ADDITIONAL_ITEMS_REMOVED", "ADDITIONAL_ITEMS_NARROWED"],
};

/// The schemas that declare a member by its name or its index.
#[derive(Clone, Copy)]
enum Declared {
    Both,
    Reader,
    Writer,
    Neither,
}

impl Declared {
    fn by(reader: bool, writer: bool) -> Self {
        match (reader, writer) {
            (true, true) => Self::Both,
            (true, false) => Self::Reader,
            (false, true) => Self::Writer,
            (false, false) => Self::Neither,
        }
    }
}

impl<'a> Comparison<'a> {
    /// Checks the keywords for objects.
    pub(super) fn check_object(
        &mut self,
        node: &'a Node,
        written: &Written<'a>,
        problems: &mut Problems,
    ) -> Result<(), OverBudget> {
        let required: BTreeSet<_> = written.nodes.iter().flat_map(|it| it.required()).collect();
        let declared: BTreeSet<_> = written.nodes.iter().flat_map(|it| names(it, "properties")).collect();
        // While the writer has a choice, one of its branches may declare the property.
        let is_lenient = self.policy == Policy::Lenient && written.choices.is_empty();
        let all: BTreeSet<_> = names(node, "properties").chain(declared.iter().copied()).collect();
        for name in all {
            let by = Declared::by(node.named("properties", name).is_some(), declared.contains(name));
            if is_lenient && !matches!(by, Declared::Both) && !required.contains(name) {
                continue;
            }
            let mut theirs = Vec::new();
            for &writer in &written.nodes {
                theirs.extend(self.for_property(writer, name, false)?);
            }
            for ours in self.for_property(node, name, true)? {
                let path = format!("/properties/{}", segment(name));
                self.check_member(&PROPERTIES, by, &path, (ours, &theirs), problems)?;
            }
        }
        for name in node.required().filter(|it| !required.contains(it)) {
            let property = node.named("properties", name);
            if !property.is_some_and(|it| self.reader.nodes[it].has_default) {
                let is_new = property.is_some() && !declared.contains(name);
                let rule = if is_new && !self.is_open(&written.all("additionalProperties")) {
                    "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"
                } else {
                    "REQUIRED_ATTRIBUTE_ADDED"
                };
                let description =
                    "the reader requires this property and has no default, but the writer may omit it";
                problems.add(rule, &format!("/properties/{}", segment(name)), description);
                let may_imply = |key: &String| key == "minProperties" || key == "dependentRequired";
                problems.is_doubtful |= written.nodes.iter().any(|it| it.assertions.keys().any(may_imply));
            }
        }
        self.check_other_properties(node, written, problems)
    }

    /// Checks the properties that neither schema declares by name.
    fn check_other_properties(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems,
    ) -> Result<(), OverBudget> {
        let pattern_path = |name: &str| format!("/patternProperties/{}", segment(name));
        for Edge { keyword, name, to } in node.all("patternProperties") {
            let for_pattern = |it: &&Node| it.named(keyword, name).or(it.one("additionalProperties"));
            let theirs: Vec<_> = written.nodes.iter().filter_map(for_pattern).collect();
            let by = Declared::by(true, written.nodes.iter().any(|it| it.named(keyword, name).is_some()));
            self.check_member(&PROPERTIES, by, &pattern_path(name), (*to, &theirs), problems)?;
        }
        if let Some(ours) = node.one("additionalProperties") {
            let theirs = written.all("additionalProperties");
            self.check_member(
                &PROPERTIES,
                Declared::Neither,
                "/additionalProperties",
                (ours, &theirs),
                problems,
            )?;
            for Edge { keyword, name, to } in written.nodes.iter().flat_map(|it| it.all("patternProperties"))
            {
                if node.named(keyword, name).is_none() {
                    self.check_member(
                        &PROPERTIES,
                        Declared::Writer,
                        &pattern_path(name),
                        (ours, &[*to]),
                        problems,
                    )?;
                }
            }
        }
        if let Some(ours) = node.one("propertyNames") {
            let found = self.reads(ours, &written.all("propertyNames"))?;
            problems.is_doubtful |= !found.is_empty();
            problems.nest("/propertyNames", &found);
        }
        problems.is_doubtful |= written.nodes.iter().any(|it| it.assertions.contains_key("maxProperties"));
        Ok(())
    }

    /// Returns the subschemas that `node` applies to a property. A pattern that does not compile gives `if_unknown`.
    fn for_property(&mut self, node: &'a Node, name: &str, if_unknown: bool) -> Result<Vec<Id>, OverBudget> {
        self.budget.spend(STEPS_PER_UNIT)?;
        let (mut applied, mut is_known) = (Vec::from_iter(node.named("properties", name)), true);
        for edge in node.all("patternProperties") {
            if !self.patterns.contains_key(&*edge.name) {
                let pattern = Pattern::compile(&edge.name, PATTERN_COMPILED_BYTES_MAX).ok();
                self.budget
                    .spend(pattern.as_ref().map_or(PATTERN_COMPILED_BYTES_MAX, |it| it.bytes) as u64)?;
                self.patterns.insert(&edge.name, pattern);
            }
            let pattern = self.patterns[&*edge.name].as_ref();
            self.budget.spend(STEPS_PER_UNIT + pattern.map_or(0, |it| it.steps(name.len())))?;
            is_known &= pattern.is_some();
            applied.extend(pattern.map_or(if_unknown, |it| it.is_match(name)).then_some(edge.to));
        }
        let is_additional = if is_known { applied.is_empty() } else { if_unknown };
        applied.extend(node.one("additionalProperties").filter(|_| is_additional));
        Ok(applied)
    }

    /// Checks the keywords for arrays.
    pub(super) fn check_array(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems,
    ) -> Result<(), OverBudget> {
        let our_count = node.all("prefixItems").len();
        let their_count = written.nodes.iter().map(|it| it.all("prefixItems").len()).max().unwrap_or(0);
        let count = our_count.max(their_count);
        let length_max = written.nodes.iter().filter_map(|it| it.assertions.get("maxItems")?.as_u64()).min();
        for index in (0..=count).take_while(|index| length_max.is_none_or(|it| (*index as u64) < it)) {
            let theirs: Vec<_> = written.nodes.iter().filter_map(|it| it.item(index)).collect();
            if theirs.iter().any(|it| self.writer.target(*it) == NOTHING) {
                break;
            }
            let (by, path) = match index {
                _ if count == 0 => (Declared::Both, "/items".to_owned()),
                _ if index == count => (Declared::Neither, "/additionalItems".to_owned()),
                _ => (Declared::by(index < our_count, index < their_count), format!("/items/{index}")),
            };
            self.check_member(&ITEMS, by, &path, (node.item(index).unwrap_or(ANYTHING), &theirs), problems)?;
        }
        if let Some(ours) = node.one("contains") {
            let has_counts =
                |it: &Node| ["minContains", "maxContains"].map(|key| it.assertions.get(key).cloned());
            let alike = written.nodes.iter().filter(|it| has_counts(it) == has_counts(node));
            let theirs: Vec<_> = alike.filter_map(|it| it.one("contains")).collect();
            if !self.equals_any(ours, &theirs)? {
                problems.suspect(
                    "CONTAINS_CHANGED",
                    "/contains",
                    "the reader demands other items than the writer",
                );
            }
        }
        Ok(())
    }

    fn is_open(&self, writers: &[Id]) -> bool {
        writers.iter().all(|it| self.writer.target(*it) == ANYTHING)
    }

    /// Compares the subschemas of one member, and names the rule by the content model that it breaks.
    fn check_member(
        &mut self,
        rules: &Rules,
        declared: Declared,
        path: &str,
        (ours, theirs): (Id, &[Id]),
        problems: &mut Problems,
    ) -> Result<(), OverBudget> {
        let found = self.reads(ours, theirs)?;
        let Some(first) = found.first() else { return Ok(()) };
        let (is_closed, is_open, noun) =
            (self.reader.target(ours) == NOTHING, self.is_open(theirs), rules.noun);
        let cause = &first.description;
        let (rule, description) = match declared {
            Declared::Reader if is_open => (
                rules.added[0],
                format!("the reader constrains this {noun}, but the writer is open and allows any value"),
            ),
            Declared::Reader => {
                (rules.added[1], format!("only the reader declares this {noun}, and {cause}"))
            }
            Declared::Writer if is_closed => (
                rules.removed[0],
                format!("the writer has this {noun}, but the reader is closed and lacks it"),
            ),
            Declared::Writer => {
                (rules.removed[1], format!("only the writer declares this {noun}, and {cause}"))
            }
            Declared::Neither if is_closed => {
                (rules.others[0], format!("the writer allows an undeclared {noun}, but the reader does not"))
            }
            Declared::Neither if is_open => (rules.others[1], format!("for an undeclared {noun}, {cause}")),
            Declared::Both | Declared::Neither => {
                problems.nest(path, &found);
                return Ok(());
            }
        };
        problems.add(rule, path, description);
        Ok(())
    }
}

fn names<'a>(node: &'a Node, keyword: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    node.all(keyword).iter().map(|it| it.name.as_str())
}
