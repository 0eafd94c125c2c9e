//! Decides whether a reader accepts every value of a writer, and names the places where it does not.
//!
//! The comparison descends both schemas together. That takes about linear time for two versions of one schema, and
//! gives each problem a path and a rule. Where the rules cannot decide, [`Covers`] compares the canonical forms of just
//! those subschemas. What neither proves is incompatible.
//!
//! Like Confluent's check, it permits three things that can reject a writer's value: requiring a property that has a
//! default, branches of a `oneOf` that overlap, and a new pattern in `patternProperties` that overlaps an old one.

mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::covers::Covers;
use super::graph::{ANYTHING, Edge, Graph, Id, NOTHING, Node};
use super::keywords::{self, Problems, Types, UNKNOWN};
use super::pattern::Pattern;
use super::text::segment;
use crate::format::{Incompatibility, Policy};
use crate::limits::{Budget, JSON_COMPARISON_DEPTH_MAX, OverBudget};

/// The steps that a pair of subschemas takes, those for each unit of their size, and those for each problem.
const STEPS_PER_PAIR: u64 = 100;
const STEPS_PER_UNIT: u64 = 8;
const STEPS_PER_PROBLEM: u64 = 50;

/// Returns the reasons why `reader` may reject a value of `writer`.
pub fn check(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, OverBudget> {
    let mut comparison = Comparison {
        reader,
        writer,
        policy,
        budget,
        depth: 0,
        covers: Covers::default(),
        results: BTreeMap::new(),
        assumed: Vec::new(),
        equal: BTreeMap::new(),
        patterns: BTreeMap::new(),
    };
    let mut problems = Problems::default();
    problems.nest("#", &comparison.reads(reader.root, &[writer.root])?);
    Ok(problems.list)
}

/// The problems of a pair, with paths that are relative to it.
type Found = Rc<[Incompatibility]>;
/// A subschema of the reader, and [`Written::ids`].
type Pair = (Id, Vec<Id>);

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    policy: Policy,
    budget: &'a mut Budget,
    depth: usize,
    covers: Covers,
    /// A pair that is being compared has no problems here, which ends the recursion of recursive schemas.
    results: BTreeMap<Pair, Found>,
    /// The pairs without problems, oldest first. Each may rely on earlier ones that are still being compared.
    assumed: Vec<Pair>,
    /// Whether a subschema of the reader and one of the writer have the same keywords throughout.
    equal: BTreeMap<(Id, Id), bool>,
    patterns: BTreeMap<&'a str, Option<Pattern>>,
}

/// What the writer says about one value: subschemas that all accept it.
struct Written<'a> {
    /// Sorted. It has the members of each `allOf` too.
    ids: Vec<Id>,
    nodes: Vec<&'a Node>,
    /// The branches of each `anyOf` and `oneOf` for which it is not known which branch accepts the value.
    choices: Vec<&'a [Edge]>,
}

impl Written<'_> {
    fn and(&self, branch: &Edge) -> Vec<Id> {
        self.ids.iter().copied().chain([branch.to]).collect()
    }

    fn all(&self, keyword: &str) -> Vec<Id> {
        self.nodes.iter().filter_map(|it| it.one(keyword)).collect()
    }
}

impl<'a> Comparison<'a> {
    /// Returns the reasons why `reader` may reject a value that all of `writers` accept.
    fn reads(&mut self, reader: Id, writers: &[Id]) -> Result<Found, OverBudget> {
        let (reader, written) = (self.reader.target(reader), self.written(writers)?);
        if reader == ANYTHING || written.ids.contains(&NOTHING) {
            return Ok(Found::default());
        }
        let pair = (reader, written.ids.clone());
        if let Some(found) = self.results.get(&pair) {
            self.budget.spend(found.len() as u64 * STEPS_PER_PROBLEM)?;
            return Ok(found.clone());
        } else if self.equals_any(reader, &written.ids)? {
            return Ok(Found::default());
        } else if self.depth == JSON_COMPARISON_DEPTH_MAX {
            return Err(OverBudget);
        }
        let assumed_before = self.assumed.len();
        self.results.insert(pair.clone(), Found::default());
        self.assumed.push(pair.clone());
        self.depth += 1;
        let found: Found = self.decide(reader, &written)?.list.into();
        self.depth -= 1;
        if !found.is_empty() {
            let text_bytes: usize = found.iter().map(|it| it.path.len() + it.description.len()).sum();
            self.budget.spend(found.len() as u64 * STEPS_PER_PROBLEM + text_bytes as u64)?;
            for relying in self.assumed.drain(assumed_before..) {
                self.results.remove(&relying);
            }
            self.results.insert(pair, found.clone());
        }
        Ok(found)
    }

    fn written(&mut self, writers: &[Id]) -> Result<Written<'a>, OverBudget> {
        let (graph, mut ids, mut pending) = (self.writer, BTreeSet::new(), writers.to_vec());
        self.budget.spend(STEPS_PER_PAIR)?;
        while let Some(id) = pending.pop().map(|it| graph.target(it)) {
            if ids.insert(id) {
                self.budget.spend(STEPS_PER_UNIT + graph.nodes[id].size / 4)?;
                pending.extend(graph.nodes[id].all("allOf").iter().map(|it| it.to));
            }
        }
        let nodes: Vec<_> = ids.iter().map(|id| &graph.nodes[*id]).collect();
        let is_open =
            |it: &&[Edge]| !it.is_empty() && !it.iter().any(|it| ids.contains(&graph.target(it.to)));
        let choices =
            nodes.iter().flat_map(|it| [it.all("anyOf"), it.all("oneOf")]).filter(is_open).collect();
        Ok(Written { ids: ids.into_iter().collect(), nodes, choices })
    }

    fn equals_any(&mut self, reader: Id, writers: &[Id]) -> Result<bool, OverBudget> {
        for &writer in writers {
            if self.equals(reader, writer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether two subschemas differ only in annotations and in how they use `$ref`. It does not recurse.
    fn equals(&mut self, reader: Id, writer: Id) -> Result<bool, OverBudget> {
        let first = (self.reader.target(reader), self.writer.target(writer));
        // Each pair has the index of the pair that led to it.
        let (mut pairs, mut seen, mut next) = (vec![(first, None)], BTreeSet::from([first]), 0);
        while let Some(&(pair, _)) = pairs.get(next) {
            let (ours, theirs) = (&self.reader.nodes[pair.0], &self.writer.nodes[pair.1]);
            let known = self.equal.get(&pair).copied();
            let is_alike = known.is_none() && ours.size == theirs.size;
            self.budget.spend(STEPS_PER_UNIT * if is_alike { 2 + ours.size } else { 2 })?;
            let edges = || ours.edges.iter().zip(&theirs.edges);
            if is_alike
                && (pair.0 == NOTHING) == (pair.1 == NOTHING)
                && ours.edges.len() == theirs.edges.len()
                && ours.assertions == theirs.assertions
                && edges().all(|(a, b)| a.keyword == b.keyword && (a.keyword == "allOf" || a.name == b.name))
            {
                let children = edges().map(|(a, b)| (self.reader.target(a.to), self.writer.target(b.to)));
                pairs.extend(children.filter(|it| seen.insert(*it)).map(|it| (it, Some(next))));
            } else if known != Some(true) {
                let ancestors = std::iter::successors(Some(next), |index| pairs[*index].1);
                self.equal.extend(ancestors.map(|index| (pairs[index].0, false)));
                return Ok(false);
            }
            next += 1;
        }
        self.equal.extend(seen.into_iter().map(|pair| (pair, true)));
        Ok(true)
    }

    /// Applies the rules, then splits the writer into its alternatives, and at last compares canonical forms.
    fn decide(&mut self, reader: Id, written: &Written<'a>) -> Result<Problems, OverBudget> {
        let mut problems = self.apply_rules(reader, written)?;
        if problems.list.is_empty() {
            return Ok(problems);
        }
        let node = &self.reader.nodes[reader];
        let is_only_choice =
            node.assertions.is_empty() && node.edges.iter().all(|it| it.keyword.ends_with("Of"));
        if let Some(branches) = written.choices.first().filter(|_| !is_only_choice || reader == NOTHING) {
            problems = Problems::default();
            for branch in *branches {
                problems.nest("", &self.reads(reader, &written.and(branch))?);
            }
        }
        // The rules ignore these keywords of the writer, which exclude some of its values.
        let is_ignored =
            |it: &Edge| matches!(it.keyword, "not" | "if" | "dependentSchemas" | "propertyNames");
        problems.is_doubtful |=
            written.nodes.iter().any(|it| it.has_unevaluated() || it.edges.iter().any(is_ignored));
        if problems.is_doubtful && !problems.list.is_empty() {
            self.settle(reader, written, &mut problems)?;
        }
        Ok(problems)
    }

    fn settle(
        &mut self,
        reader: Id,
        written: &Written<'a>,
        problems: &mut Problems,
    ) -> Result<(), OverBudget> {
        const NOTE: &str =
            "; compatibility could not be proven in another way, and unknown counts as incompatible";
        let members: BTreeSet<_> =
            written.nodes.iter().flat_map(|it| it.all("allOf")).map(|it| self.writer.target(it.to)).collect();
        let roots: Vec<_> = written.ids.iter().copied().filter(|it| !members.contains(it)).collect();
        match self.covers.ask((self.reader, reader), (self.writer, &roots), self.budget)? {
            Some(true) => problems.list.clear(),
            Some(false) => {}
            None if problems.list[0].description.ends_with(NOTE) => {}
            None => problems.list[0].description.push_str(NOTE),
        }
        Ok(())
    }

    fn apply_rules(&mut self, reader: Id, written: &Written<'a>) -> Result<Problems, OverBudget> {
        let (node, mut problems) = (&self.reader.nodes[reader], Problems::default());
        let written_size: u64 = written.nodes.iter().map(|it| it.size).sum();
        self.budget.spend(STEPS_PER_UNIT * (node.size * written.nodes.len() as u64 + written_size))?;
        let types = Types::of(&written.nodes);
        if reader == NOTHING {
            problems.suspect("TYPE_NARROWED", "", "the reader accepts no value here");
            return Ok(problems);
        } else if !keywords::check_type(node, types, &mut problems) {
            return Ok(problems);
        }
        keywords::check_assertions(node, &written.nodes, types, &mut problems);
        if types.has("object") {
            self.check_object(node, written, &mut problems)?;
        }
        if types.has("array") {
            self.check_array(node, written, &mut problems)?;
        }
        // The rules for members do not look at the values that the writer lists.
        let lists_containers = types.has("object") || types.has("array");
        problems.is_doubtful |= lists_containers && written.nodes.iter().any(|it| it.values.is_some());
        for (index, member) in node.all("allOf").iter().enumerate() {
            let path = if member.is_ref() { String::new() } else { format!("/allOf/{index}") };
            problems.nest(&path, &self.reads(member.to, &written.ids)?);
        }
        for branches in [node.all("anyOf"), node.all("oneOf")].into_iter().filter(|it| !it.is_empty()) {
            self.check_choice(branches, written, &mut problems)?;
        }
        self.check_conditions(node, written, &mut problems)?;
        Ok(problems)
    }

    /// Checks that the branches of the reader's `anyOf` or `oneOf` read each of the writer's alternatives.
    fn check_choice(
        &mut self,
        branches: &[Edge],
        written: &Written<'a>,
        problems: &mut Problems,
    ) -> Result<(), OverBudget> {
        let has = |keyword| written.nodes.iter().any(|it| it.all(keyword).len() > 1);
        if branches[0].keyword == "oneOf" && branches.len() > 1 && has("anyOf") && !has("oneOf") {
            let description = "the reader rejects a value that matches several branches, unlike the writer";
            problems.suspect("COMBINED_TYPE_CHANGED", "/oneOf", description);
            return Ok(());
        }
        let mut closest: Option<Problems> = None;
        let choices = written.choices.iter().map(Some).chain(written.choices.is_empty().then_some(None));
        for choice in choices {
            let (mut found, mut start) = (Problems::default(), 0);
            match choice {
                None => drop(self.find_branch(branches, 0, &written.ids, &mut found)?),
                Some(theirs) => {
                    for branch in *theirs {
                        start = self.find_branch(branches, start, &written.and(branch), &mut found)?;
                    }
                }
            }
            if found.list.is_empty() {
                return Ok(());
            }
            closest = closest.filter(|it| it.list.len() <= found.list.len()).or(Some(found));
        }
        let closest = closest.unwrap_or_default();
        problems.nest("", &closest.list);
        problems.is_doubtful |= closest.is_doubtful;
        Ok(())
    }

    /// Searches from `start` for a branch that reads `writers`, and returns where the next search should start. If
    /// there is none, it adds the problems of the most similar branch.
    fn find_branch(
        &mut self,
        branches: &[Edge],
        start: usize,
        writers: &[Id],
        problems: &mut Problems,
    ) -> Result<usize, OverBudget> {
        let mut similar = Vec::new();
        for index in (start..branches.len()).chain(0..start) {
            let found = self.reads(branches[index].to, writers)?;
            if found.is_empty() {
                return Ok(index + 1);
            }
            // A branch with another type or constant is another alternative, and not an edit of this one.
            let is_other =
                |it: &Incompatibility| it.rule == "TYPE_CHANGED" || it.rule == "ENUM_ARRAY_CHANGED";
            if !found.iter().any(|it| is_other(it) && matches!(&*it.path, "" | "/const")) {
                similar.push((index, found));
            }
        }
        // Several branches together may read what none of them reads alone.
        problems.is_doubtful |= similar.len() > 1;
        let distance = |found: &Found| (found.iter().any(|it| it.path.ends_with("/const")), found.len());
        let path = format!("/{}", branches[0].keyword);
        match similar.into_iter().min_by_key(|it| distance(&it.1)) {
            Some((index, found)) => problems.nest(&format!("{path}/{index}"), &found),
            None => problems.add(
                "SUM_TYPE_NARROWED",
                &path,
                "no branch of the reader reads an alternative of the writer",
            ),
        }
        Ok(start)
    }

    /// Checks `not`, `if` and the dependent and unevaluated subschemas. The writer must have the same condition.
    fn check_conditions(
        &mut self,
        node: &Node,
        written: &Written<'a>,
        problems: &mut Problems,
    ) -> Result<(), OverBudget> {
        if let Some(excluded) = node.one("not")
            && !self.equals_any(excluded, &written.all("not"))?
        {
            problems.suspect("NOT_TYPE_EXTENDED", "/not", "the reader excludes other values than the writer");
        }
        if let Some(condition) = node.one("if") {
            let mut same = None;
            for &theirs in &written.nodes {
                if self.equals_any(condition, theirs.one("if").as_slice())? {
                    same = Some(theirs);
                }
            }
            for keyword in ["then", "else"] {
                let writers =
                    same.and_then(|it| it.one(keyword)).into_iter().chain(written.ids.iter().copied());
                let found =
                    self.reads(node.one(keyword).unwrap_or(ANYTHING), &writers.collect::<Vec<_>>())?;
                problems.is_doubtful |= !found.is_empty();
                problems.nest(&format!("/{keyword}"), &found);
            }
        }
        for Edge { keyword, name, to } in node.all("dependentSchemas") {
            let theirs: Vec<_> = written.nodes.iter().filter_map(|it| it.named(keyword, name)).collect();
            let found = self.reads(*to, &[&*theirs, &*written.ids].concat())?;
            let path = format!("/dependencies/{}", segment(name));
            problems.is_doubtful |= !found.is_empty();
            if theirs.is_empty() && !found.is_empty() {
                problems.add(
                    "DEPENDENCY_SCHEMA_ADDED",
                    &path,
                    "only the reader has a schema for this property",
                );
            } else {
                problems.nest(&path, &found);
            }
        }
        for keyword in ["unevaluatedProperties", "unevaluatedItems"] {
            if node.one(keyword).is_some_and(|it| self.reader.target(it) != ANYTHING) {
                let description =
                    format!("the subschemas that the reader's {keyword} depends on have changed");
                problems.suspect(UNKNOWN, &format!("/{keyword}"), description);
            }
        }
        Ok(())
    }
}
