//! Decides whether a reader accepts every value of a writer, and names the places where it does not.
//!
//! The comparison descends both schemas together. That takes about linear time for two versions of one schema, and
//! gives each problem a path and a rule. Where the rules cannot decide, [`Covers`] looks for a proof about just those
//! subschemas. What neither proves is incompatible.
//!
//! Like Confluent's check, it permits three things that can reject a writer's value: requiring a property that has a
//! default, branches of a `oneOf` that overlap, and a new pattern in `patternProperties` that overlaps an old one.

mod members;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ottla_budget::{Budget, OverBudget};

use super::charge::{self, Lease};
use super::covers::{Containment, Covers};
use super::equality::Equality;
use super::graph::{ANYTHING, BYTES_PER_UNIT, Edge, Graph, Id, Keyword, NOTHING, Node};
use super::keywords;
use super::problems::{Problems, UNKNOWN};
use super::text::segment;
use super::type_set::Types;
use crate::format::{Incompatibility, Policy};
use crate::limits::JSON_COMPARISON_DEPTH_MAX;

/// The steps that a pair of subschemas takes, and those for each unit of their size.
const STEPS_PER_PAIR: u64 = 30;
const STEPS_PER_UNIT: u64 = 6;
/// The memory of a remembered pair, without its ids and its problems.
const BYTES_PER_PAIR: usize = 256;
/// The memory of a name or an id in a set, and in the lists that are built from that set.
const BYTES_PER_ENTRY: usize = 64;

/// Returns the reasons why `reader` may reject a value of `writer`. The caller opens a scope for the memory.
pub fn check(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, OverBudget> {
    let mut comparison = Comparison {
        reader,
        writer,
        policy,
        budget,
        depth: 0,
        covers: Covers::new(reader, writer, budget),
        equality: Equality::new(reader, writer, budget),
        compatible: Rc::new(Problems::new(budget)),
        results: BTreeMap::new(),
        assumed: Vec::new(),
        branches: BTreeMap::new(),
    };
    let mut problems = Problems::new(budget);
    problems.nest("#", &*comparison.reads(reader.root, &[writer.root])?)?;
    Ok(problems.list)
}

/// The problems of a pair.
type Found<'a> = Rc<Problems<'a>>;
/// A subschema of the reader, and [`Written::ids`].
type Pair = (Id, Rc<[Id]>);

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    policy: Policy,
    budget: &'a Budget,
    depth: usize,
    covers: Covers<'a>,
    equality: Equality<'a>,
    /// The result without problems.
    compatible: Found<'a>,
    /// A pair that is being compared has no problems here, which ends the recursion of recursive schemas.
    results: BTreeMap<Pair, (Found<'a>, Lease<'a>)>,
    /// The pairs without problems, oldest first. Each may rely on earlier ones that are still being compared.
    assumed: Vec<Pair>,
    /// The sorted targets of the writer's `anyOf` and `oneOf` keywords.
    branches: BTreeMap<(Id, Keyword), Box<[Id]>>,
}

/// What the writer says about one value: subschemas that all accept it.
struct Written<'a> {
    /// Sorted. It has the members of each `allOf` too.
    ids: Rc<[Id]>,
    nodes: Vec<&'a Node>,
    /// The branches of each `anyOf` and `oneOf` for which it is not known which branch accepts the value.
    choices: Vec<&'a [Edge]>,
    _memory: Lease<'a>,
}

impl Written<'_> {
    fn and(&self, others: impl IntoIterator<Item = Id>) -> Vec<Id> {
        self.ids.iter().copied().chain(others).collect()
    }

    fn all(&self, keyword: Keyword) -> Vec<Id> {
        self.nodes.iter().filter_map(|it| it.one(keyword)).collect()
    }
}

impl<'a> Comparison<'a> {
    /// Returns the reasons why `reader` may reject a value that all of `writers` accept.
    fn reads(&mut self, reader: Id, writers: &[Id]) -> Result<Found<'a>, OverBudget> {
        let (reader, written) = (self.reader.target(reader), self.written(writers)?);
        if let Some(found) = self.known_result(reader, &written)? {
            return Ok(found);
        } else if self.depth == JSON_COMPARISON_DEPTH_MAX {
            return Err(OverBudget::Depth);
        }
        let assumed_before = self.assumed.len();
        self.remember(reader, &written, self.compatible.clone())?;
        charge::push(&mut self.assumed, (reader, written.ids.clone()), self.budget)?;
        self.depth += 1;
        let mut problems = self.apply_rules(reader, &written)?;
        if !problems.is_empty() {
            self.reconsider(reader, &written, &mut problems)?;
        }
        self.depth -= 1;
        if problems.is_empty() {
            return Ok(self.compatible.clone());
        }
        self.assumed.drain(assumed_before..).for_each(|relying| drop(self.results.remove(&relying)));
        self.remember(reader, &written, Rc::new(problems))
    }

    fn known_result(&mut self, reader: Id, written: &Written<'a>) -> Result<Option<Found<'a>>, OverBudget> {
        if reader == ANYTHING || written.ids.contains(&NOTHING) {
            return Ok(Some(self.compatible.clone()));
        }
        Ok(match self.results.get(&(reader, written.ids.clone())) {
            Some((found, _)) => Some(found.clone()),
            None => self.equality.holds_for_any(reader, &written.ids)?.then(|| self.compatible.clone()),
        })
    }

    fn remember(
        &mut self,
        reader: Id,
        written: &Written<'a>,
        found: Found<'a>,
    ) -> Result<Found<'a>, OverBudget> {
        self.budget.spend(STEPS_PER_PAIR)?;
        let memory = Lease::new(BYTES_PER_PAIR + size_of_val(&*written.ids), self.budget)?;
        self.results.insert((reader, written.ids.clone()), (found.clone(), memory));
        Ok(found)
    }

    fn written(&mut self, writers: &[Id]) -> Result<Written<'a>, OverBudget> {
        self.budget.spend(STEPS_PER_PAIR + 2 * writers.len() as u64)?;
        let (graph, mut memory) = (self.writer, Lease::new(3 * size_of_val(writers), self.budget)?);
        let (mut ids, mut pending) = (BTreeSet::new(), writers.to_vec());
        while let Some(id) = pending.pop().map(|it| graph.target(it)) {
            if ids.insert(id) {
                let members = graph.nodes[id].all(Keyword::AllOf);
                self.budget.spend(STEPS_PER_UNIT + 2 * members.len() as u64)?;
                memory.grow(2 * BYTES_PER_ENTRY + 3 * members.len() * size_of::<Id>())?;
                pending.extend(members.iter().map(|it| it.to));
                pending.extend(Some(graph.nodes[id].implied).filter(|it| *it != ANYTHING));
            }
        }
        let (ids, mut choices) = (Rc::<[Id]>::from_iter(ids), Vec::new());
        for (&id, keyword) in ids.iter().flat_map(|it| [(it, Keyword::AnyOf), (it, Keyword::OneOf)]) {
            if graph.nodes[id].has(keyword) && !self.has_branch_among((id, keyword), &ids)? {
                choices.push(graph.nodes[id].all(keyword));
            }
        }
        let nodes = ids.iter().map(|id| &graph.nodes[*id]).collect();
        Ok(Written { ids, nodes, choices, _memory: memory })
    }

    /// Returns whether sorted ids include a branch of a choice of the writer.
    fn has_branch_among(&mut self, choice: (Id, Keyword), ids: &[Id]) -> Result<bool, OverBudget> {
        let branches = match self.branches.entry(choice) {
            Entry::Occupied(known) => &**known.into_mut(),
            Entry::Vacant(vacant) => {
                let edges = self.writer.nodes[choice.0].all(choice.1);
                self.budget.allocate(2 * BYTES_PER_ENTRY + edges.len() * size_of::<Id>())?;
                charge::sort(edges.len(), 0, self.budget)?;
                let branches = vacant.insert(edges.iter().map(|it| self.writer.target(it.to)).collect());
                branches.sort_unstable();
                branches
            }
        };
        let (few, many) = if ids.len() < branches.len() { (ids, branches) } else { (branches, ids) };
        self.budget.spend(STEPS_PER_UNIT + few.len() as u64)?;
        Ok(few.iter().any(|it| many.binary_search(it).is_ok()))
    }

    /// Splits the writer into its alternatives, and at last looks for a proof that refutes the problems.
    fn reconsider(
        &mut self,
        reader: Id,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let node = &self.reader.nodes[reader];
        let is_only_choice =
            node.asserts_nothing() && node.edges.last().is_none_or(|it| it.keyword <= Keyword::OneOf);
        if let Some(branches) = written.choices.first().filter(|_| !is_only_choice) {
            *problems = Problems::new(self.budget);
            for branch in *branches {
                problems.nest("", &*self.reads(reader, &written.and([branch.to]))?)?;
            }
        }
        // The rules ignore these keywords of the writer, which exclude some of its values.
        let ignored = [Keyword::Not, Keyword::If, Keyword::DependentSchemas, Keyword::PropertyNames];
        problems.is_doubtful |=
            written.nodes.iter().any(|node| node.has_unevaluated() || ignored.iter().any(|it| node.has(*it)));
        if problems.is_doubtful && !problems.is_empty() {
            match self.covers.ask(reader, &written.ids, &mut self.equality)? {
                Containment::Yes => problems.list.clear(),
                Containment::No => {}
                Containment::Unknown => problems.annotate(
                    "; compatibility could not be proven in another way, and unknown counts as incompatible",
                )?,
            }
        }
        Ok(())
    }

    fn apply_rules(&mut self, reader: Id, written: &Written<'a>) -> Result<Problems<'a>, OverBudget> {
        let (node, mut problems) = (&self.reader.nodes[reader], Problems::new(self.budget));
        self.budget.spend(STEPS_PER_UNIT * written.nodes.len() as u64)?;
        let types = keywords::common_types(&written.nodes);
        if reader == NOTHING {
            problems.suspect("TYPE_NARROWED", "", "the reader accepts no value here")?;
            return Ok(problems);
        } else if !keywords::check_type(node, types, &mut problems)? {
            return Ok(problems);
        }
        let written_size: u64 = written.nodes.iter().map(|it| size_without_choices(it)).sum();
        self.budget.spend(
            STEPS_PER_UNIT * (size_without_choices(node) * written.nodes.len() as u64 + written_size),
        )?;
        keywords::check_assertions(node, &written.nodes, types, &mut problems, self.budget)?;
        if types.overlaps(Types::OBJECT) {
            self.check_object(node, written, &mut problems)?;
        }
        if types.overlaps(Types::ARRAY) {
            self.check_array(node, written, &mut problems)?;
        }
        // The rules for members do not look at the values that the writer lists.
        let lists_containers = types.overlaps(Types::OBJECT | Types::ARRAY);
        problems.is_doubtful |= lists_containers && written.nodes.iter().any(|it| it.values().is_some());
        self.check_combinations(node, written, &mut problems)?;
        self.check_conditions(node, written, &mut problems)?;
        self.check_dependent_schemas(node, written, &mut problems)?;
        self.check_unevaluated(node, written, &mut problems)?;
        Ok(problems)
    }

    fn check_combinations(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        for (index, member) in node.all(Keyword::AllOf).iter().filter(|it| !it.is_ref).enumerate() {
            problems.nest(&format!("/allOf/{index}"), &*self.reads(member.to, &written.ids)?)?;
        }
        for reference in node.all(Keyword::AllOf).iter().filter(|it| it.is_ref) {
            problems.nest("", &*self.reads(reference.to, &written.ids)?)?;
        }
        for keyword in [Keyword::AnyOf, Keyword::OneOf].into_iter().filter(|it| node.has(*it)) {
            self.check_choice(node.all(keyword), written, problems)?;
        }
        Ok(())
    }

    /// Checks that the branches of the reader's `anyOf` or `oneOf` read each of the writer's alternatives.
    fn check_choice(
        &mut self,
        branches: &[Edge],
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        let has = |keyword| written.nodes.iter().any(|it| it.all(keyword).len() > 1);
        if branches[0].keyword == Keyword::OneOf
            && branches.len() > 1
            && has(Keyword::AnyOf)
            && !has(Keyword::OneOf)
        {
            let description = "the reader rejects a value that matches several branches, unlike the writer";
            return problems.suspect("COMBINED_TYPE_CHANGED", "/oneOf", description);
        }
        let mut closest: Option<Problems<'a>> = None;
        let choices = written.choices.iter().map(Some).chain(written.choices.is_empty().then_some(None));
        for choice in choices {
            let (mut found, mut start) = (Problems::new(self.budget), 0);
            match choice {
                None => drop(self.find_branch(branches, 0, &written.ids, &mut found)?),
                Some(theirs) => {
                    for branch in *theirs {
                        start = self.find_branch(branches, start, &written.and([branch.to]), &mut found)?;
                    }
                }
            }
            if found.is_empty() {
                return Ok(());
            }
            closest = closest.filter(|it| it.list.len() <= found.list.len()).or(Some(found));
        }
        closest.map_or(Ok(()), |closest| {
            problems.is_doubtful |= closest.is_doubtful;
            problems.nest("", &closest)
        })
    }

    /// Searches from `start` for a branch that reads `writers`, and returns where the next search should start. If
    /// there is none, it adds the problems of the most similar branch.
    fn find_branch(
        &mut self,
        branches: &[Edge],
        start: usize,
        writers: &[Id],
        problems: &mut Problems<'a>,
    ) -> Result<usize, OverBudget> {
        let distance =
            |it: &Problems<'_>| (it.list.iter().any(|it| it.path.ends_with("/const")), it.list.len());
        let (mut closest, mut similar_count) = (None::<(usize, Found<'a>)>, 0);
        for index in (start..branches.len()).chain(0..start) {
            let found = self.reads(branches[index].to, writers)?;
            if found.is_empty() {
                return Ok(index + 1);
            }
            // A branch with another type or constant is another alternative, and not an edit of this one.
            let is_other =
                |it: &Incompatibility| it.rule == "TYPE_CHANGED" || it.rule == "ENUM_ARRAY_CHANGED";
            if !found.list.iter().any(|it| is_other(it) && matches!(&*it.path, "" | "/const")) {
                similar_count += 1;
                closest = closest.filter(|it| distance(&it.1) <= distance(&found)).or(Some((index, found)));
            }
        }
        // Several branches together may read what none of them reads alone.
        problems.is_doubtful |= similar_count > 1;
        let path = format!("/{}", branches[0].keyword.name());
        let description = "no branch of the reader reads an alternative of the writer";
        match closest {
            Some((index, found)) => problems.nest(&format!("{path}/{index}"), &found)?,
            None => problems.add("SUM_TYPE_NARROWED", &path, description)?,
        }
        Ok(start)
    }

    /// Checks `not` and `if`. The writer must have the same condition.
    fn check_conditions(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        if let Some(excluded) = node.one(Keyword::Not)
            && !self.equality.holds_for_any(excluded, &written.all(Keyword::Not))?
        {
            problems.suspect(
                "NOT_TYPE_EXTENDED",
                "/not",
                "the reader excludes other values than the writer",
            )?;
        }
        let Some(condition) = node.one(Keyword::If) else { return Ok(()) };
        let mut same = None;
        for &theirs in &written.nodes {
            if self.equality.holds_for_any(condition, theirs.one(Keyword::If).as_slice())? {
                same = Some(theirs);
            }
        }
        for (keyword, path) in [(Keyword::Then, "/then"), (Keyword::Else, "/else")] {
            let writers = written.and(same.and_then(|it| it.one(keyword)));
            let found = self.reads(node.one(keyword).unwrap_or(ANYTHING), &writers)?;
            problems.is_doubtful |= !found.is_empty();
            problems.nest(path, &found)?;
        }
        Ok(())
    }

    fn check_dependent_schemas(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        for Edge { keyword, name, to, .. } in node.all(Keyword::DependentSchemas) {
            let writers = written.and(written.nodes.iter().filter_map(|it| it.named(*keyword, name)));
            let found = self.reads(*to, &writers)?;
            if found.is_empty() {
                continue;
            }
            problems.is_doubtful = true;
            let path = format!("/dependencies/{}", segment(name));
            if writers.len() == written.ids.len() {
                problems.add(
                    "DEPENDENCY_SCHEMA_ADDED",
                    &path,
                    "only the reader has a schema for this property",
                )?;
            } else {
                problems.nest(&path, &found)?;
            }
        }
        Ok(())
    }

    fn check_unevaluated(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems<'a>,
    ) -> Result<(), OverBudget> {
        for keyword in [Keyword::UnevaluatedProperties, Keyword::UnevaluatedItems] {
            let Some(ours) = node.one(keyword).filter(|it| self.reader.target(*it) != ANYTHING) else {
                continue;
            };
            if keyword == Keyword::UnevaluatedProperties {
                let found = self.reads(node.sufficient, &written.ids)?;
                if found.is_empty() || node.sufficient == node.implied {
                    problems.nest("", &found)?;
                    continue;
                } else if self.policy == Policy::Lenient && self.reader.target(ours) == NOTHING {
                    continue;
                }
            }
            let description =
                format!("the subschemas that the reader's {} depends on have changed", keyword.name());
            problems.suspect(UNKNOWN, &format!("/{}", keyword.name()), &description)?;
        }
        Ok(())
    }
}

/// Returns the size of what the rules read of a subschema. Each branch of a choice is charged as a pair of its own.
fn size_without_choices(node: &Node) -> u64 {
    let choices = size_of_val(node.all(Keyword::AnyOf)) + size_of_val(node.all(Keyword::OneOf));
    1 + ((node.bytes - choices) / BYTES_PER_UNIT) as u64
}
