//! Builds the graph of a schema: translates each subschema from its draft, and checks it against the meta-schema.
//!
//! Nothing here recurses through subschemas. An invalid keyword fails a new schema, and is ignored in a stored one.

use std::collections::{BTreeMap, BTreeSet};

use jsonschema::Draft::{self, Draft4, Draft6, Draft7, Draft201909, Draft202012};
use serde_json::{Map, Value};

use super::graph::{ANYTHING, Edge, Graph, Id, NOTHING, Node, REF};
use super::resolve::{Resolver, address};
use super::text::{self, segment, shortened};
use crate::format::Origin;
use crate::limits::{JSON_CHAIN_MAX, JSON_FAN_OUT_MAX, JSON_SUBSCHEMAS_MAX};

/// Links a schema with its imports, which are given by name.
pub fn link(root: &Value, imports: &[(&str, Value)], origin: Origin) -> Result<Graph, String> {
    let mut linker = Linker {
        resolver: Resolver::new(root, imports),
        origin,
        sources: vec![(&Value::Bool(true), String::new()), (&Value::Bool(false), String::new())],
        ids: BTreeMap::new(),
        targets: Vec::new(),
        current: ANYTHING,
        node: Node::default(),
    };
    let root = linker.id(root, "#").ok_or("the schema must be an object or a boolean")?;
    let mut nodes = Vec::new();
    while nodes.len() < linker.sources.len() {
        if linker.sources.len() > JSON_SUBSCHEMAS_MAX {
            return Err(format!("the schema has more than {JSON_SUBSCHEMAS_MAX} subschemas"));
        }
        nodes.push(linker.translate(nodes.len())?);
    }
    linker.targets.iter().for_each(|id| nodes[*id].is_target = true);
    measure(&mut nodes)
        .map_err(|(id, reason)| format!("the subschema at {} {reason}", linker.sources[id].1))?;
    Ok(Graph { nodes, root })
}

struct Linker<'a> {
    resolver: Resolver<'a>,
    origin: Origin,
    /// The JSON of each subschema that has an id so far, and its place for messages.
    sources: Vec<(&'a Value, String)>,
    /// The id of each subschema, by its address.
    ids: BTreeMap<usize, Id>,
    targets: Vec<Id>,
    /// The subschema that is being translated, and the result so far.
    current: Id,
    node: Node,
}

impl<'a> Linker<'a> {
    /// Returns the id of a subschema, which is translated later, or `None` if the value is not a schema.
    fn id(&mut self, value: &'a Value, place: &str) -> Option<Id> {
        match value {
            Value::Bool(accepts) => Some(if *accepts { ANYTHING } else { NOTHING }),
            Value::Object(_) => Some(*self.ids.entry(address(value)).or_insert_with(|| {
                self.sources.push((value, shortened(place, 300)));
                self.sources.len() - 1
            })),
            _ => None,
        }
    }

    fn place(&self, keyword: &str) -> String {
        format!("{}/{keyword}", self.sources[self.current].1)
    }

    fn invalid(&self, keyword: &str, reason: &str) -> Result<(), String> {
        if self.origin == Origin::Stored || self.resolver.is_imported(self.sources[self.current].0) {
            return Ok(());
        }
        Err(format!("{} is invalid: {}", self.place(keyword), shortened(reason, 200)))
    }

    fn translate(&mut self, id: Id) -> Result<Node, String> {
        self.current = id;
        let source = self.sources[id].0;
        let draft = self.resolver.draft(source);
        let is_only_ref = draft <= Draft7 && source[REF].is_string();
        for (keyword, value) in source.as_object().into_iter().flatten() {
            if !is_only_ref || matches!(keyword.as_str(), REF | "definitions" | "$defs" | "default") {
                self.keyword(source, draft, keyword, value)?;
            }
        }
        self.check_assertions()?;
        let mut node = std::mem::take(&mut self.node);
        node.edges.sort_by(|a, b| (a.keyword, &a.name).cmp(&(b.keyword, &b.name)));
        simplify_unevaluated(&mut node);
        node.values = allowed_values(&node.assertions);
        let edges = node.edges.iter().map(|it| 1 + it.name.len() as u64 / 32);
        node.size = 1 + edges.chain(node.assertions.values().map(text::size)).sum::<u64>();
        Ok(node)
    }

    /// Translates one keyword. Those that its draft does not have are ignored.
    fn keyword(
        &mut self,
        source: &'a Value,
        draft: Draft,
        keyword: &str,
        value: &'a Value,
    ) -> Result<(), String> {
        let since = |first: Draft| draft >= first;
        match keyword {
            REF => return self.reference(keyword, value, Resolver::resolve),
            "$recursiveRef" | "$dynamicRef" if since(Draft201909) => {
                return self.reference(keyword, value, Resolver::resolve_dynamic);
            }
            "definitions" | "$defs" if self.origin == Origin::New && !self.resolver.is_imported(source) => {
                // Linked only to be checked. Generators also keep groups and comments here.
                for (name, definition) in value.as_object().into_iter().flatten() {
                    self.id(definition, &self.place(&format!("{keyword}/{}", segment(name))));
                }
            }
            "default" => self.node.has_default = true,
            "title" | "description" if !value.is_string() => self.invalid(keyword, "it must be a string")?,
            // Checking the format `regex` would compile an expression from a record.
            "format" if !since(Draft201909) && value != "regex" => {
                self.node.format = value.as_str().map(str::to_owned);
            }
            "minimum" if draft == Draft4 && source["exclusiveMinimum"] == true => {
                self.assert("exclusiveMinimum", value);
            }
            "maximum" if draft == Draft4 && source["exclusiveMaximum"] == true => {
                self.assert("exclusiveMaximum", value);
            }
            "exclusiveMinimum" | "exclusiveMaximum" if draft == Draft4 && value.is_boolean() => {}
            "type" | "enum" | "multipleOf" | "minimum" | "maximum" | "exclusiveMinimum"
            | "exclusiveMaximum" | "minLength" | "maxLength" | "pattern" | "minItems" | "maxItems"
            | "uniqueItems" | "minProperties" | "maxProperties" | "required" => self.assert(keyword, value),
            "const" if since(Draft6) => self.assert(keyword, value),
            "minContains" | "maxContains" | "dependentRequired" if since(Draft201909) => {
                self.assert(keyword, value);
            }
            "dependencies" if !since(Draft201909) => self.dependencies(value)?,
            "items" if value.is_array() => {
                if since(Draft202012) {
                    self.invalid(keyword, "in draft 2020-12, a list of schemas belongs under prefixItems")?;
                }
                self.list("prefixItems", keyword, value)?;
            }
            "additionalItems" if source["items"].is_array() => self.edge("items", "", keyword, value)?,
            _ => return self.applicator(draft, keyword, value),
        }
        Ok(())
    }

    /// Translates a keyword with subschemas that means the same in every draft that has it.
    fn applicator(&mut self, draft: Draft, keyword: &str, value: &'a Value) -> Result<(), String> {
        const APPLICATORS: [(&str, Draft); 17] = [
            ("properties", Draft4),
            ("patternProperties", Draft4),
            ("additionalProperties", Draft4),
            ("items", Draft4),
            ("allOf", Draft4),
            ("anyOf", Draft4),
            ("oneOf", Draft4),
            ("not", Draft4),
            ("contains", Draft6),
            ("propertyNames", Draft6),
            ("if", Draft7),
            ("then", Draft7),
            ("else", Draft7),
            ("dependentSchemas", Draft201909),
            ("unevaluatedProperties", Draft201909),
            ("unevaluatedItems", Draft201909),
            ("prefixItems", Draft202012),
        ];
        let Some(&(keyword, _)) = APPLICATORS.iter().find(|it| it.0 == keyword && draft >= it.1) else {
            return Ok(());
        };
        match (keyword, value) {
            ("allOf" | "anyOf" | "oneOf" | "prefixItems", _) => self.list(keyword, keyword, value),
            ("properties" | "patternProperties" | "dependentSchemas", Value::Object(named)) => {
                named.iter().try_for_each(|(name, it)| {
                    self.edge(keyword, name, &format!("{keyword}/{}", segment(name)), it)
                })
            }
            ("properties" | "patternProperties" | "dependentSchemas", _) => {
                self.invalid(keyword, "it must be an object")
            }
            _ => self.edge(keyword, "", keyword, value),
        }
    }

    fn edge(
        &mut self,
        keyword: &'static str,
        name: &str,
        written: &str,
        value: &'a Value,
    ) -> Result<(), String> {
        let to = match self.id(value, &self.place(written)) {
            Some(to) => to,
            None => self.invalid(written, "a schema must be an object or a boolean").map(|()| ANYTHING)?,
        };
        self.node.edges.push(Edge { keyword, name: name.to_owned(), to });
        Ok(())
    }

    fn list(&mut self, keyword: &'static str, written: &str, value: &'a Value) -> Result<(), String> {
        match value.as_array().filter(|it| !it.is_empty() || keyword == "prefixItems") {
            Some(list) => {
                (0..).zip(list).try_for_each(|(n, it)| self.edge(keyword, "", &format!("{written}/{n}"), it))
            }
            None => self.invalid(written, "it must be an array of at least one schema"),
        }
    }

    fn dependencies(&mut self, value: &'a Value) -> Result<(), String> {
        let Some(named) = value.as_object() else {
            return self.invalid("dependencies", "it must be an object");
        };
        let mut required = Map::new();
        for (name, dependency) in named {
            if dependency.is_array() {
                required.insert(name.clone(), dependency.clone());
            } else {
                self.edge("dependentSchemas", name, &format!("dependencies/{}", segment(name)), dependency)?;
            }
        }
        if !required.is_empty() {
            self.assert("dependentRequired", &Value::Object(required));
        }
        Ok(())
    }

    fn reference(
        &mut self,
        keyword: &str,
        value: &Value,
        resolve: fn(&Resolver<'a>, &Value, &str) -> Option<&'a Value>,
    ) -> Result<(), String> {
        let Some(reference) = value.as_str() else { return self.invalid(keyword, "it must be a string") };
        let target = resolve(&self.resolver, self.sources[self.current].0, reference);
        match target.and_then(|it| self.id(it, reference)) {
            Some(to) => {
                self.targets.push(to);
                self.node.edges.push(Edge { keyword: "allOf", name: REF.to_owned(), to });
            }
            // Another registry may have fetched it. The rest of such a schema can still be compared.
            None if self.origin == Origin::Stored => self.assert(REF, value),
            None => return Err(format!("{}: {}", self.place(keyword), unresolved(reference))),
        }
        Ok(())
    }

    fn assert(&mut self, keyword: &str, value: &Value) {
        let mut value = value.clone();
        if let ("required" | "type", Value::Array(names)) = (keyword, &mut value) {
            // Confluent's registry accepts duplicates.
            names.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            names.dedup();
        }
        self.node.assertions.insert(keyword.to_owned(), value);
    }

    /// Checks the translated assertions. The drafts' meta-schemas differ on them only where the last is more tolerant.
    fn check_assertions(&mut self) -> Result<(), String> {
        let meta = jsonschema::draft202012::meta::validator();
        for (keyword, value) in std::mem::take(&mut self.node.assertions) {
            let mut alone = Value::from_iter([(keyword.as_str(), value)]);
            let fault =
                if keyword == REF { None } else { meta.validate(&alone).err().map(|it| it.to_string()) };
            match fault {
                Some(_) if keyword == "type" => {
                    let found = shortened(&alone[&keyword].to_string(), 60);
                    let types = "null, boolean, integer, number, string, array and object";
                    self.invalid(&keyword, &format!("it is {found}, but the types are {types}"))?;
                }
                Some(reason) => self.invalid(&keyword, &reason)?,
                None => {
                    let value = alone[&keyword].take();
                    self.node.assertions.insert(keyword, value);
                }
            }
        }
        Ok(())
    }
}

/// Returns the message for a `$ref` without a target.
pub fn unresolved(reference: &str) -> String {
    format!(
        "the $ref '{}' names no subschema of the schema or of its references; files and URLs are never read",
        shortened(reference, 200)
    )
}

/// Replaces `unevaluatedProperties` by `additionalProperties` where they mean the same, as the latter can be compared.
fn simplify_unevaluated(node: &mut Node) {
    if node.one("additionalProperties").is_none()
        && !node.edges.iter().any(Edge::is_in_place)
        && let Some(mut edge) = node.edges.pop_if(|it| it.keyword == "unevaluatedProperties")
    {
        edge.keyword = "additionalProperties";
        node.edges.insert(0, edge);
    }
}

fn allowed_values(assertions: &Map<String, Value>) -> Option<BTreeSet<String>> {
    let print = |value: &Value| match value.as_f64() {
        Some(number) if value.is_f64() && number.fract() == 0.0 => format!("{number:.0}"),
        _ => text::sorted(value.clone()),
    };
    let listed = assertions.get("enum").and_then(Value::as_array).map(|it| it.iter().map(print).collect());
    let Some(only) = assertions.get("const").map(print) else { return listed };
    let is_listed = listed.is_none_or(|it: BTreeSet<_>| it.contains(&only));
    Some(is_listed.then_some(only).into_iter().collect())
}

/// Sets the heights, children first, and checks the limits on in-place edges. An error has the subschema at fault.
fn measure(nodes: &mut [Node]) -> Result<(), (Id, String)> {
    let in_place = |node: &Node| node.edges.iter().filter(|it| it.is_in_place()).map(|it| it.to).collect();
    let children: Vec<Vec<Id>> = nodes.iter().map(in_place).collect();
    let mut parents = vec![Vec::new(); nodes.len()];
    for (id, children) in children.iter().enumerate() {
        children.iter().for_each(|child| parents[*child].push(id));
    }
    let mut waiting: Vec<_> = children.iter().map(Vec::len).collect();
    let mut ready: Vec<_> = (0..nodes.len()).filter(|id| waiting[*id] == 0).collect();
    let (mut fan_outs, mut tracked) = (vec![0; nodes.len()], 0);
    while let Some(id) = ready.pop() {
        nodes[id].height = 1 + children[id].iter().map(|it| nodes[*it].height).max().unwrap_or(0);
        nodes[id].has_default |= nodes[id].all("allOf").iter().any(|it| nodes[it.to].has_default);
        fan_outs[id] = 1 + children[id].iter().map(|it| fan_outs[*it]).sum::<u64>();
        if nodes[id].has_unevaluated() {
            // These keywords compile and apply the in-place subschemas a second time.
            tracked += fan_outs[id];
            fan_outs[id] *= 2;
        }
        if nodes[id].height > JSON_CHAIN_MAX {
            return Err((
                id,
                format!("starts a chain of more than {JSON_CHAIN_MAX} subschemas for one value"),
            ));
        } else if fan_outs[id].max(tracked) > JSON_FAN_OUT_MAX {
            return Err((id, format!("applies more than {JSON_FAN_OUT_MAX} subschemas to one value")));
        }
        for &parent in &parents[id] {
            waiting[parent] -= 1;
            ready.extend((waiting[parent] == 0).then_some(parent));
        }
    }
    match waiting.iter().rposition(|it| *it > 0) {
        Some(id) => Err((id, "leads to a cycle of $ref that passes through no property or item".to_owned())),
        None => Ok(()),
    }
}
