//! A schema and its imports as numbered subschemas, in the keywords of draft 2020-12 and without annotations.
//!
//! An *in-place* keyword, such as `allOf` or `$ref`, applies a subschema to the same value. The others apply it to a
//! member or an item. In-place edges form no cycle, and `link` has bounded their chains and their fan-out.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

/// The index of a subschema in its graph.
pub type Id = usize;

/// The subschema that accepts everything.
pub const ANYTHING: Id = 0;
/// The subschema that accepts nothing.
pub const NOTHING: Id = 1;
/// The name of an `allOf` edge that stands for a `$ref`, and the assertion that stands for one without a target.
pub const REF: &str = "$ref";

/// The deepest nesting of subschemas in a printed document. It bounds the recursion of `jsonschema`'s compiler.
const INLINE_DEPTH_MAX: usize = 4;

/// The subschemas of a schema and of its imports.
#[derive(Debug)]
pub struct Graph {
    pub nodes: Vec<Node>,
    pub root: Id,
}

/// One subschema.
#[derive(Debug, Default)]
pub struct Node {
    /// The keywords that have no subschemas, such as `type` and `required`. Their values are valid.
    pub assertions: Map<String, Value>,
    /// Sorted by keyword and name. Those of a list are in its order.
    pub edges: Vec<Edge>,
    /// A `format` that validation checks. A comparison ignores it, as Confluent's does.
    pub format: Option<String>,
    /// The values that `enum` and `const` allow, each printed in one way.
    pub values: Option<BTreeSet<String>>,
    /// Whether it has a `default`, or references a subschema that has one.
    pub has_default: bool,
    /// Whether a `$ref` leads here.
    pub is_target: bool,
    /// The number of subschemas in the longest chain of in-place edges that starts here. At least 1.
    pub height: usize,
    /// Roughly the steps that reading its assertions and edges takes. At least 1.
    pub size: u64,
}

/// The use of a subschema by a keyword.
#[derive(Debug)]
pub struct Edge {
    pub keyword: &'static str,
    /// The key under `properties`, `patternProperties` or `dependentSchemas`, or [`REF`], or empty.
    pub name: String,
    pub to: Id,
}

/// Whether a printed document has the `format` keywords.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Formats {
    Kept,
    Dropped,
}

impl Edge {
    /// Returns whether the subschema applies to the same value as its parent.
    pub fn is_in_place(&self) -> bool {
        matches!(
            self.keyword,
            "allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else" | "dependentSchemas"
        )
    }

    /// Returns whether the edge stands for a `$ref`.
    pub fn is_ref(&self) -> bool {
        self.keyword == "allOf" && self.name == REF
    }
}

impl Node {
    /// Returns the edges of a keyword.
    pub fn all(&self, keyword: &str) -> &[Edge] {
        let rest = &self.edges[self.edges.partition_point(|it| it.keyword < keyword)..];
        &rest[..rest.partition_point(|it| it.keyword == keyword)]
    }

    /// Returns the subschema of a keyword that has one.
    pub fn one(&self, keyword: &str) -> Option<Id> {
        self.all(keyword).first().map(|it| it.to)
    }

    /// Returns the subschema that `properties`, `patternProperties` or `dependentSchemas` has for a name.
    pub fn named(&self, keyword: &str, name: &str) -> Option<Id> {
        let found = self.edges.binary_search_by(|it| (it.keyword, it.name.as_str()).cmp(&(keyword, name)));
        found.ok().map(|index| self.edges[index].to)
    }

    /// Returns the subschema for the item at an index, if there is one.
    pub fn item(&self, index: usize) -> Option<Id> {
        self.all("prefixItems").get(index).map(|it| it.to).or_else(|| self.one("items"))
    }

    /// Returns the names under `required`.
    pub fn required(&self) -> impl Iterator<Item = &str> {
        self.assertions.get("required").into_iter().flat_map(strings)
    }

    /// Returns the regular expressions of `pattern` and `patternProperties`.
    pub fn patterns(&self) -> impl Iterator<Item = &str> {
        let names = self.all("patternProperties").iter().map(|it| it.name.as_str());
        names.chain(self.assertions.get("pattern").and_then(Value::as_str))
    }

    /// Returns whether it has a keyword that depends on what its in-place subschemas have evaluated.
    pub fn has_unevaluated(&self) -> bool {
        self.edges.last().is_some_and(|it| it.keyword.starts_with("unevaluated"))
    }
}

/// Returns a string, or the strings of an array.
pub fn strings(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

impl Graph {
    /// Follows subschemas that are only a `$ref`. Returns [`ANYTHING`] for one without keywords.
    pub fn target(&self, mut id: Id) -> Id {
        while id != NOTHING && self.nodes[id].assertions.is_empty() {
            match &*self.nodes[id].edges {
                [] => return ANYTHING,
                [edge] if edge.keyword == "allOf" => id = edge.to,
                _ => break,
            }
        }
        id
    }

    /// Returns the subschemas that the root uses, directly or through others.
    pub fn reachable(&self) -> impl Iterator<Item = &Node> {
        let (mut seen, mut pending) = (BTreeSet::from([self.root]), vec![self.root]);
        std::iter::from_fn(move || {
            let node = &self.nodes[pending.pop()?];
            pending.extend(node.edges.iter().map(|it| it.to).filter(|id| seen.insert(*id)));
            Some(node)
        })
    }

    /// Prints the conjunction of some subschemas as a self-contained document of draft 2020-12.
    pub fn document(&self, roots: &[Id], formats: Formats) -> Value {
        let mut printer = Printer { graph: self, formats, numbers: BTreeMap::new(), defined: Vec::new() };
        let roots: Vec<_> = roots.iter().map(|id| printer.subschema(*id, 1)).collect();
        let mut definitions = Map::new();
        while let Some(&id) = printer.defined.get(definitions.len()) {
            definitions.insert(definitions.len().to_string(), printer.body(id, 0));
        }
        Value::from_iter([("allOf", Value::Array(roots)), ("$defs", Value::Object(definitions))])
    }
}

struct Printer<'a> {
    graph: &'a Graph,
    formats: Formats,
    /// The subschemas under `$defs`, and the index of each in that list.
    defined: Vec<Id>,
    numbers: BTreeMap<Id, usize>,
}

impl Printer<'_> {
    fn subschema(&mut self, id: Id, depth: usize) -> Value {
        if id == ANYTHING || id == NOTHING {
            return Value::Bool(id == ANYTHING);
        } else if depth < INLINE_DEPTH_MAX && !self.graph.nodes[id].is_target {
            return self.body(id, depth);
        }
        let number = *self.numbers.entry(id).or_insert_with(|| {
            self.defined.push(id);
            self.defined.len() - 1
        });
        json!({ REF: format!("#/$defs/{number}") })
    }

    fn body(&mut self, id: Id, depth: usize) -> Value {
        let node = &self.graph.nodes[id];
        let mut body = node.assertions.clone();
        if let (Some(format), Formats::Kept) = (&node.format, self.formats) {
            body.insert("format".to_owned(), format.as_str().into());
        }
        if let ([edge], true) = (&*node.edges, body.is_empty())
            && edge.is_ref()
        {
            return self.subschema(edge.to, depth);
        }
        for edges in node.edges.chunk_by(|a, b| a.keyword == b.keyword) {
            let value = match edges[0].keyword {
                "allOf" | "anyOf" | "oneOf" | "prefixItems" => {
                    edges.iter().map(|it| self.subschema(it.to, depth + 1)).collect()
                }
                "properties" | "patternProperties" | "dependentSchemas" => {
                    edges.iter().map(|it| (it.name.clone(), self.subschema(it.to, depth + 1))).collect()
                }
                _ => self.subschema(edges[0].to, depth + 1),
            };
            body.insert(edges[0].keyword.to_owned(), value);
        }
        Value::Object(body)
    }
}
