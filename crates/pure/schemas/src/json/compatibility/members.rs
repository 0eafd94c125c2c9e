//! The rules for the properties of objects and the items of arrays.
//!
//! In Confluent's terms, a content model is *open* if it allows any other member, *closed* if it allows none, and
//! *partially open* if it has a schema for the others.

use std::collections::BTreeSet;

use ottla_budget::OverBudget;

use super::{BYTES_PER_ENTRY, Comparison, STEPS_PER_UNIT, Written};
use crate::format::Policy;
use crate::json::charge::Lease;
use crate::json::graph::{ANYTHING, Edge, Id, Keyword, NOTHING, Node};
use crate::json::number::Number;
use crate::json::problems::Problems;
use crate::json::text::segment;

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
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let name_count = |it: &&Node| it.required().len() + 2 * it.all(Keyword::Properties).len();
        let name_count: usize = written.nodes.iter().chain([&node]).map(name_count).sum();
        let _memory = Lease::new(name_count * BYTES_PER_ENTRY, self.budget)?;
        let required: BTreeSet<_> =
            written.nodes.iter().flat_map(|it| it.required()).map(|it| &**it).collect();
        let declared: BTreeSet<_> =
            written.nodes.iter().flat_map(|it| it.names(Keyword::Properties)).collect();
        let added = node.names(Keyword::Properties).filter(|it| !declared.contains(it));
        let mut all: Vec<_> = added.chain(declared.iter().copied()).collect();
        all.sort();
        for name in all {
            let by = Declared::by(node.named(Keyword::Properties, name).is_some(), declared.contains(name));
            self.check_property(node, written, (name, by), required.contains(name), problems)?;
        }
        for name in node.required().iter().filter(|it| !required.contains(&***it)) {
            self.check_newly_required(node, written, name, declared.contains(&**name), problems)?;
        }
        self.check_other_properties(node, written, problems)
    }

    fn check_property(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        (name, by): (&str, Declared),
        is_always_written: bool,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let (mut ours, mut theirs, mut memory) = (Vec::new(), Vec::new(), Lease::empty(self.budget));
        self.for_property(node, name, true, &mut ours, &mut memory)?;
        for writer in &written.nodes {
            self.for_property(writer, name, false, &mut theirs, &mut memory)?;
        }
        let is_waived = self.is_lenient(written)
            && !is_always_written
            && match by {
                Declared::Reader => self.is_open(&theirs),
                Declared::Writer => ours.iter().any(|it| self.reader.target(*it) == NOTHING),
                Declared::Both | Declared::Neither => false,
            };
        for ours in ours.into_iter().filter(|_| !is_waived) {
            self.check_member(&PROPERTIES, by, ("/properties/", name), (ours, &theirs), problems)?;
        }
        Ok(())
    }

    fn check_newly_required(
        &self,
        node: &Node,
        written: &Written<'a>,
        name: &str,
        was_declared: bool,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let property = node.named(Keyword::Properties, name);
        if property.is_some_and(|it| self.reader.nodes[it].has_default) {
            return Ok(());
        }
        let is_new = property.is_some() && !was_declared;
        let rule = if is_new && !self.is_open(&written.all(Keyword::AdditionalProperties)) {
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"
        } else {
            "REQUIRED_ATTRIBUTE_ADDED"
        };
        let may_imply =
            |it: &&Node| it.assertion("minProperties").or(it.assertion("dependentRequired")).is_some();
        problems.is_doubtful |= written.nodes.iter().any(may_imply);
        let description = "the reader requires this property and has no default, but the writer may omit it";
        problems.add(rule, &format!("/properties/{}", segment(name)), description)
    }

    /// Checks the properties that neither schema declares by name.
    fn check_other_properties(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        const PATTERNS: &str = "/patternProperties/";
        let is_lenient = self.is_lenient(written);
        for Edge { keyword, name, to, .. } in node.all(Keyword::PatternProperties) {
            let for_pattern = |it: &&Node| it.named(*keyword, name).or(it.one(Keyword::AdditionalProperties));
            let theirs: Vec<_> = written.nodes.iter().filter_map(for_pattern).collect();
            let by = Declared::by(true, written.nodes.iter().any(|it| it.named(*keyword, name).is_some()));
            if !(is_lenient && self.is_waived(*to, &theirs)) {
                self.check_member(&PROPERTIES, by, (PATTERNS, name), (*to, &theirs), problems)?;
            }
        }
        if let Some(ours) = node.one(Keyword::AdditionalProperties) {
            let theirs = written.all(Keyword::AdditionalProperties);
            if !(is_lenient && self.is_waived(ours, &theirs)) {
                let path = ("/additionalProperties", "");
                self.check_member(&PROPERTIES, Declared::Neither, path, (ours, &theirs), problems)?;
            }
            for edge in written.nodes.iter().flat_map(|it| it.all(Keyword::PatternProperties)) {
                let theirs = &[edge.to];
                if node.named(edge.keyword, &edge.name).is_none()
                    && !(is_lenient && self.is_waived(ours, theirs))
                {
                    self.check_member(
                        &PROPERTIES,
                        Declared::Writer,
                        (PATTERNS, &edge.name),
                        (ours, theirs),
                        problems,
                    )?;
                }
            }
        }
        if let Some(ours) = node.one(Keyword::PropertyNames) {
            let found = self.reads(ours, &written.all(Keyword::PropertyNames))?;
            problems.is_doubtful |= !found.is_empty();
            problems.nest("/propertyNames", &found)?;
        }
        problems.is_doubtful |= written.nodes.iter().any(|it| it.assertion("maxProperties").is_some());
        Ok(())
    }

    /// Returns whether the lenient policy applies. While the writer has a choice, a branch may declare more properties.
    fn is_lenient(&self, written: &Written<'a>) -> bool {
        self.policy == Policy::Lenient && written.choices.is_empty()
    }

    /// Returns whether the lenient policy allows a change of the schema for undeclared properties. It does if the
    /// reader is closed or the writer is open. Two schemas are compared, as in Confluent's registry.
    fn is_waived(&self, ours: Id, theirs: &[Id]) -> bool {
        self.reader.target(ours) == NOTHING || self.is_open(theirs)
    }

    /// Adds the subschemas that `node` applies to a property. A pattern that does not compile gives `if_unknown`.
    fn for_property(
        &self,
        node: &Node,
        name: &str,
        if_unknown: bool,
        applied: &mut Vec<Id>,
        memory: &mut Lease<'_>,
    ) -> Result<(), OverBudget> {
        self.budget.spend(STEPS_PER_UNIT + name.len() as u64 / 32)?;
        let (before, patterns, mut is_known) = (applied.len(), node.all(Keyword::PatternProperties), true);
        memory.grow(3 * (2 + patterns.len()) * size_of::<Id>())?;
        applied.extend(node.named(Keyword::Properties, name));
        for edge in patterns {
            let is_found = edge.matches(name, self.budget)?;
            is_known &= is_found.is_some();
            applied.extend(is_found.unwrap_or(if_unknown).then_some(edge.to));
        }
        let is_additional = if is_known { applied.len() == before } else { if_unknown };
        applied.extend(node.one(Keyword::AdditionalProperties).filter(|_| is_additional));
        Ok(())
    }

    /// Checks the keywords for arrays.
    pub(super) fn check_array(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let our_count = node.all(Keyword::PrefixItems).len();
        let their_count =
            written.nodes.iter().map(|it| it.all(Keyword::PrefixItems).len()).max().unwrap_or(0);
        let count = our_count.max(their_count);
        let mut end = count + 1;
        for limit in written.nodes.iter().filter_map(|it| it.assertion("maxItems")) {
            end = end.min(Number::read(limit.argument(), self.budget)?.to_count());
        }
        for index in 0..end {
            self.budget.spend(STEPS_PER_UNIT + written.nodes.len() as u64)?;
            let theirs: Vec<_> = written.nodes.iter().filter_map(|it| it.item(index)).collect();
            if theirs.iter().any(|it| self.writer.target(*it) == NOTHING) {
                break;
            }
            let (by, path) = match index {
                _ if count == 0 => (Declared::Both, "/items".to_owned()),
                _ if index == count => (Declared::Neither, "/additionalItems".to_owned()),
                _ => (Declared::by(index < our_count, index < their_count), format!("/items/{index}")),
            };
            self.check_member(
                &ITEMS,
                by,
                (&path, ""),
                (node.item(index).unwrap_or(ANYTHING), &theirs),
                problems,
            )?;
        }
        self.check_contains(node, written, problems)
    }

    fn check_contains(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let Some(ours) = node.one(Keyword::Contains) else { return Ok(()) };
        let alike = written.nodes.iter().filter(|it| it.contained_range() == node.contained_range());
        let theirs: Vec<_> = alike.filter_map(|it| it.one(Keyword::Contains)).collect();
        if self.equality.holds_for_any(ours, &theirs)? {
            return Ok(());
        }
        problems.suspect("CONTAINS_CHANGED", "/contains", "the reader demands other items than the writer")
    }

    fn is_open(&self, writers: &[Id]) -> bool {
        writers.iter().all(|it| self.writer.target(*it) == ANYTHING)
    }

    /// Compares the subschemas of one member. Its path is given as a prefix and a name.
    fn check_member(
        &mut self,
        rules: &Rules,
        declared: Declared,
        (prefix, name): (&str, &str),
        (ours, theirs): (Id, &[Id]),
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let found = self.reads(ours, theirs)?;
        let Some(first) = found.list.first() else { return Ok(()) };
        let path = [prefix, &segment(name)].concat();
        match self.broken_model(rules, declared, (ours, theirs), &first.description) {
            Some((rule, description)) => problems.add(rule, &path, &description),
            None => problems.nest(&path, &found),
        }
    }

    /// Returns the rule and the description for a member whose problem is one of the content model.
    fn broken_model(
        &self,
        rules: &Rules,
        declared: Declared,
        (ours, theirs): (Id, &[Id]),
        cause: &str,
    ) -> Option<(&'static str, String)> {
        let (is_closed, is_open, noun) =
            (self.reader.target(ours) == NOTHING, self.is_open(theirs), rules.noun);
        Some(match declared {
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
            Declared::Both | Declared::Neither => return None,
        })
    }
}
