//! Builds the graph of a schema: translates each subschema from its draft, and checks its keywords.
//!
//! Nothing here recurses through subschemas. An invalid keyword fails a new schema, and is ignored in a stored one or
//! in an import.

mod assertions;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_budget::{Budget, OverBudget};

use super::assertion::{Assertion, Expression};
use super::chains;
use super::charge::{self, Fault, heap_bytes};
use super::formats::StringFormat;
use super::graph::{ANYTHING, Edge, Graph, Id, Keyword, NOTHING, Node};
use super::meta::Draft;
use super::print::{Printer, Style};
use super::resolve::{Resolver, Source};
use super::text::shortened;
use super::tree::{Document, Kind, Value};
use super::type_set::Types;
use super::unevaluated;
use crate::format::Origin;
use crate::limits::JSON_SUBSCHEMAS_MAX;

/// The keywords with subschemas that mean the same in every draft that has them, and the first such draft.
const APPLICATORS: [(Keyword, Draft); 17] = [
    (Keyword::Properties, Draft::V4),
    (Keyword::PatternProperties, Draft::V4),
    (Keyword::AdditionalProperties, Draft::V4),
    (Keyword::Items, Draft::V4),
    (Keyword::AllOf, Draft::V4),
    (Keyword::AnyOf, Draft::V4),
    (Keyword::OneOf, Draft::V4),
    (Keyword::Not, Draft::V4),
    (Keyword::Contains, Draft::V6),
    (Keyword::PropertyNames, Draft::V6),
    (Keyword::If, Draft::V7),
    (Keyword::Then, Draft::V7),
    (Keyword::Else, Draft::V7),
    (Keyword::DependentSchemas, Draft::V2019),
    (Keyword::UnevaluatedProperties, Draft::V2019),
    (Keyword::UnevaluatedItems, Draft::V2019),
    (Keyword::PrefixItems, Draft::V2020),
];

/// Links a schema with its named imports. Temporary values stay charged, so the caller opens a scope.
pub fn link(
    root: Value<'_>,
    imports: &[(&str, Document<'_>)],
    origin: Origin,
    budget: &Budget,
) -> Result<Graph, Fault> {
    let mut resolver = Resolver::new(root, budget)?;
    for (name, document) in imports {
        resolver.import(name, document.root())?;
    }
    let source = Source { file: 0, value: root };
    let mut linker = Linker {
        resolver,
        origin,
        budget,
        sources: Vec::new(),
        roles: Vec::new(),
        definitions: Vec::new(),
        is_used: true,
        expressions: BTreeMap::new(),
        expression_bytes: 0,
        defect: None,
        printer: Printer::new(Style::Canonical, budget),
        current: source,
        types: Types::ALL,
        assertions: Vec::new(),
        edges: Vec::new(),
    };
    let mut nodes = Vec::new();
    for types in [Types::ALL, Types::NONE] {
        charge::push(&mut linker.sources, source, budget)?;
        charge::push(&mut nodes, Node::new(types, Box::default(), Box::default()), budget)?;
    }
    let root = linker.id(source)?;
    let root = root.ok_or_else(|| Fault::Invalid("the schema must be an object or a boolean".to_owned()))?;
    linker.translate_pending(&mut nodes)?;
    let used = nodes.len();
    linker.is_used = false;
    while let Some(definition) = linker.definitions.pop() {
        linker.id(definition)?;
        linker.translate_pending(&mut nodes)?;
    }
    if let Some((id, reason)) = chains::follow(&mut nodes, budget)? {
        let place = linker.resolver.place(linker.sources[id])?;
        return Err(Fault::Invalid(format!("the subschema at {place} {reason}")));
    }
    nodes.truncate(used);
    mark_shared(&mut nodes, root, budget)?;
    unevaluated::describe(&mut nodes, budget)?;
    budget.allocate(size_of_val(&*nodes))?;
    nodes.shrink_to_fit();
    let node_bytes = size_of_val(&*nodes) + nodes.iter().map(|it| it.bytes).sum::<usize>();
    let bytes = node_bytes + linker.expression_bytes + linker.defect.as_ref().map_or(0, String::len);
    Ok(Graph { nodes, root, defect: linker.defect, bytes })
}

/// What an object of a document has turned out to be.
#[derive(Clone, Copy)]
enum Role {
    Unknown,
    Subschema(u32),
    /// A part of a value under `const` or `enum`.
    Data,
}

struct Linker<'a> {
    resolver: Resolver<'a>,
    origin: Origin,
    budget: &'a Budget,
    /// The JSON of each subschema that has an id so far.
    sources: Vec<Source<'a>>,
    /// The role of each value, by its file and its index.
    roles: Vec<Vec<Role>>,
    /// The definitions of a new schema, which are checked even if nothing references them.
    definitions: Vec<Source<'a>>,
    /// Whether the root leads to the subschemas that are being translated. The graph keeps only those.
    is_used: bool,
    expressions: BTreeMap<&'a str, Arc<Expression>>,
    expression_bytes: usize,
    defect: Option<String>,
    printer: Printer<'a>,
    /// The subschema that is being translated, and the result so far.
    current: Source<'a>,
    types: Types,
    assertions: Vec<Assertion>,
    edges: Vec<Edge>,
}

impl<'a> Linker<'a> {
    fn role(&mut self, source: Source<'_>) -> Result<&mut Role, OverBudget> {
        while self.roles.len() <= source.file {
            charge::push(&mut self.roles, Vec::new(), self.budget)?;
        }
        let (roles, count) = (&mut self.roles[source.file], self.resolver.value_count(source.file));
        if roles.is_empty() {
            charge::reserve(roles, count, self.budget)?;
            roles.resize(count, Role::Unknown);
        }
        Ok(&mut roles[source.value.index()])
    }

    /// Returns the id of a subschema, which is translated later, or `None` if the value is not a schema.
    fn id(&mut self, source: Source<'a>) -> Result<Option<Id>, Fault> {
        match source.value.kind() {
            Kind::Boolean => return Ok(Some(if source.value.is_true() { ANYTHING } else { NOTHING })),
            Kind::Object => {}
            _ => return Ok(None),
        }
        let next = self.sources.len();
        match self.role(source)? {
            Role::Subschema(id) => return Ok(Some(*id as Id)),
            Role::Data => return Err(self.data_as_subschema(source)?),
            role => *role = Role::Subschema(next as u32),
        }
        if next >= JSON_SUBSCHEMAS_MAX {
            return Err(Fault::Invalid(format!("the schema has more than {JSON_SUBSCHEMAS_MAX} subschemas")));
        }
        charge::push(&mut self.sources, source, self.budget)?;
        Ok(Some(next))
    }

    fn data_as_subschema(&self, source: Source<'_>) -> Result<Fault, OverBudget> {
        let place = self.resolver.place(source)?;
        Ok(Fault::Invalid(format!(
            "a $ref leads to {place}, which is a value of const or enum, not a subschema"
        )))
    }

    /// Returns whether an invalid keyword of the current subschema is an error.
    fn is_strict(&self) -> bool {
        self.origin == Origin::New && self.current.file == 0
    }

    fn invalid(&self, value: Value<'a>, reason: &str) -> Result<(), Fault> {
        if !self.is_strict() {
            return Ok(());
        }
        Err(Fault::Invalid(format!(
            "{} is invalid: {reason}",
            self.resolver.place(self.current.with(value))?
        )))
    }

    /// Fails a new schema. A stored one remains fit for comparisons, as another registry may have understood it.
    fn unusable(&mut self, value: Value<'a>, reason: impl FnOnce() -> String) -> Result<(), Fault> {
        if self.defect.is_none() {
            let defect = format!("{}: {}", self.resolver.place(self.current.with(value))?, reason());
            if self.origin == Origin::New {
                return Err(Fault::Invalid(defect));
            }
            self.defect = Some(defect);
        }
        Ok(())
    }

    fn translate_pending(&mut self, nodes: &mut Vec<Node>) -> Result<(), Fault> {
        while let Some(&source) = self.sources.get(nodes.len()) {
            let node = self.translate(source)?;
            charge::push(nodes, node, self.budget)?;
        }
        Ok(())
    }

    fn translate(&mut self, source: Source<'a>) -> Result<Node, Fault> {
        self.budget.spend(25)?;
        (self.current, self.types) = (source, Types::ALL);
        let (schema, draft) = (source.value, self.resolver.draft(source));
        let is_only_ref = draft <= Draft::V7 && schema.get("$ref").and_then(Value::as_str).is_some();
        for (keyword, value) in schema.members() {
            self.budget.spend(6)?;
            if !is_only_ref || matches!(keyword, "$ref" | "definitions" | "$defs") {
                self.keyword(draft, keyword, value)?;
            }
        }
        self.simplify_unevaluated();
        // A stable sort needs a buffer. The members of an object come sorted by name.
        self.budget.allocate(2 * heap_bytes(&*self.edges) + heap_bytes(&*self.assertions))?;
        self.edges.sort_by_key(|it| it.keyword);
        self.assertions.sort_by_key(Assertion::keyword);
        let mut node =
            Node::new(self.types, self.assertions.drain(..).collect(), self.edges.drain(..).collect());
        node.has_default = schema.get("default").is_some();
        if draft <= Draft::V7 && !is_only_ref {
            node.format = schema.get("format").and_then(Value::as_str).and_then(StringFormat::named);
        }
        Ok(node)
    }

    /// Translates one keyword. Those that its draft does not have are ignored.
    fn keyword(&mut self, draft: Draft, keyword: &str, value: Value<'a>) -> Result<(), Fault> {
        let has_tuple = || self.current.value.get("items").is_some_and(|it| it.kind() == Kind::Array);
        match keyword {
            "$ref" => self.reference(value, Resolver::resolve),
            "$recursiveRef" | "$dynamicRef" if draft >= Draft::V2019 => {
                self.reference(value, Resolver::resolve_dynamic)
            }
            // Generators also keep groups and comments here, so a value that is not a schema is no error.
            "definitions" | "$defs" if self.is_strict() => Ok(value.members().try_for_each(|(_, it)| {
                self.budget.spend(2)?;
                charge::push(&mut self.definitions, self.current.with(it), self.budget)
            })?),
            "title" | "description" if value.kind() != Kind::String => {
                self.invalid(value, "it must be a string")
            }
            "dependencies" if draft < Draft::V2019 => {
                for (name, dependency) in value.members().filter(|it| it.1.kind() != Kind::Array) {
                    self.edge(Keyword::DependentSchemas, name, dependency)?;
                }
                self.dependencies(value, |it| it.kind() == Kind::Array)
            }
            "items" if value.kind() == Kind::Array => {
                if draft >= Draft::V2020 {
                    self.invalid(value, "in draft 2020-12, a list of schemas belongs under prefixItems")?;
                }
                self.list(Keyword::PrefixItems, value)
            }
            "additionalItems" if has_tuple() => self.edge(Keyword::Items, "", value),
            _ => match APPLICATORS.iter().find(|it| it.0.name() == keyword && draft >= it.1) {
                Some(&(keyword, _)) => self.applicator(keyword, value),
                None => self.assertion(draft, keyword, value),
            },
        }
    }

    fn applicator(&mut self, keyword: Keyword, value: Value<'a>) -> Result<(), Fault> {
        match keyword {
            Keyword::AllOf | Keyword::AnyOf | Keyword::OneOf | Keyword::PrefixItems => {
                self.list(keyword, value)
            }
            Keyword::Properties | Keyword::PatternProperties | Keyword::DependentSchemas => {
                if value.kind() != Kind::Object {
                    return self.invalid(value, "it must be an object");
                }
                value.members().try_for_each(|(name, it)| self.edge(keyword, name, it))
            }
            _ => self.edge(keyword, "", value),
        }
    }

    fn edge(&mut self, keyword: Keyword, name: &'a str, value: Value<'a>) -> Result<(), Fault> {
        self.budget.spend(4)?;
        let to = match self.id(self.current.with(value))? {
            Some(to) => to,
            None => self.invalid(value, "a schema must be an object or a boolean").map(|()| ANYTHING)?,
        };
        let pattern =
            if keyword == Keyword::PatternProperties { self.expression(name, value)? } else { None };
        let edge = Edge { keyword, name: charge::copy(name, self.budget)?, pattern, is_ref: false, to };
        Ok(charge::push(&mut self.edges, edge, self.budget)?)
    }

    fn list(&mut self, keyword: Keyword, value: Value<'a>) -> Result<(), Fault> {
        if value.kind() != Kind::Array || (value.count() == 0 && keyword != Keyword::PrefixItems) {
            return self.invalid(value, "it must be an array of at least one schema");
        }
        value.items().try_for_each(|it| self.edge(keyword, "", it))
    }

    fn reference(&mut self, value: Value<'a>, resolve: Resolve<'a>) -> Result<(), Fault> {
        let Some(reference) = value.as_str() else { return self.invalid(value, "it must be a string") };
        if let Some(target) = resolve(&mut self.resolver, self.current, reference)?
            && let Some(to) = self.id(target)?
        {
            let edge =
                Edge { keyword: Keyword::AllOf, name: Box::default(), pattern: None, is_ref: true, to };
            return Ok(charge::push(&mut self.edges, edge, self.budget)?);
        }
        self.unusable(value, || {
            format!(
                "the $ref '{}' names no subschema of the schema or of its references; files and URLs are never read",
                shortened(reference, 200)
            )
        })?;
        self.assert(Assertion::Unresolved(charge::copy(reference, self.budget)?))
    }

    /// Replaces the `unevaluated` keywords by plainer ones where they mean the same, as those are compared better.
    fn simplify_unevaluated(&mut self) {
        for (unevaluated, plain, also_evaluating) in [
            (Keyword::UnevaluatedProperties, Keyword::AdditionalProperties, None),
            (Keyword::UnevaluatedItems, Keyword::Items, Some(Keyword::Contains)),
        ] {
            let Some(index) = self.edges.iter().position(|it| it.keyword == unevaluated) else { continue };
            if self.edges.iter().any(|it| it.keyword == plain) {
                self.edges.remove(index);
            } else if !self.edges.iter().any(|it| it.is_in_place() || Some(it.keyword) == also_evaluating) {
                self.edges[index].keyword = plain;
            }
        }
    }
}

type Resolve<'a> = fn(&mut Resolver<'a>, Source<'a>, &str) -> Result<Option<Source<'a>>, OverBudget>;

fn mark_shared(nodes: &mut [Node], root: Id, budget: &Budget) -> Result<(), OverBudget> {
    budget.allocate(nodes.len())?;
    let mut is_reached = vec![false; nodes.len()];
    is_reached[root] = true;
    for id in 0..nodes.len() {
        for index in 0..nodes[id].edges.len() {
            let to = nodes[id].edges[index].to;
            nodes[to].is_shared = std::mem::replace(&mut is_reached[to], true);
        }
    }
    Ok(())
}
