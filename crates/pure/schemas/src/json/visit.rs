//! The [`Shape`] of a schema, and the visit of a valid value. Members that the schema does not name are not visited.

use std::collections::{BTreeMap, BTreeSet};

use ottla_budget::{Budget, OverBudget};

use super::graph::{Edge, Graph, Id, Keyword, Node};
use super::number::Number;
use super::print::{Printer, Style};
use super::tree;
use super::type_set::Types;
use crate::format::PayloadError;
use crate::limits::JSON_CHAIN_MAX;
use crate::shape::{Builder, Built, Conversion, Kind, Scalar, Shape, Value, Visitor};

/// The subschemas that describe one value, each with whether it always applies, or only in a branch such as `oneOf`.
type Parts = BTreeSet<(Id, bool)>;

pub fn shape(graph: &Graph, parts: Parts, name: &str, builder: &mut Builder<'_>) -> Built {
    builder.budget.spend(JSON_CHAIN_MAX as u64 * parts.len() as u64)?;
    let essences = Vec::from_iter(parts.into_iter().map(|(id, is_certain)| (essence(graph, id), is_certain)));
    let parts = Parts::from_iter(essences.iter().map(|((id, _), is_certain)| (*id, *is_certain)));
    // What always applies decides the type. Otherwise the type must hold the values of every branch.
    let is_certain = parts.iter().any(|it| it.1);
    let deciding = essences.iter().filter(|it| it.1 == is_certain).map(|it| it.0);
    let types = deciding.clone().map(|it| it.1).reduce(|a, b| if is_certain { a & b } else { a | b });
    let types = types.unwrap_or(Types::ALL);
    let is = |wanted: Types| types.overlaps(wanted) && (wanted | Types::NULL).includes(types);
    let has = |keyword| {
        let mut each = deciding.clone().map(|it| graph.nodes[it.0].has(keyword));
        if is_certain { each.any(|it| it) } else { each.all(|it| it) }
    };
    let recurses_through = |keywords: &[Keyword]| {
        let next = |id: Id, all: &mut Vec<Id>| {
            let edges = graph.nodes[id].edges.iter();
            all.extend(edges.filter(|it| describes(it) || keywords.contains(&it.keyword)).map(|it| it.to));
        };
        parts.iter().try_fold(false, |found, it| builder.is_recursive(it.0, next).map(|is| is || found))
    };
    // Many schemas leave out `"type": "object"`.
    if has(Keyword::Properties) && (is(Types::OBJECT) || types == Types::ALL) {
        if !builder.is_at_root() && recurses_through(&[Keyword::Properties, Keyword::Items])? {
            return builder.json(name);
        }
        let properties = children(graph, parts, Keyword::Properties, builder.budget)?;
        return builder.record(name, |builder| {
            properties.into_iter().map(|(name, parts)| shape(graph, parts, name, builder)).collect()
        });
    }
    let is_tuple = parts.iter().any(|it| graph.nodes[it.0].has(Keyword::PrefixItems));
    if has(Keyword::Items) && is(Types::ARRAY) && !is_tuple && !recurses_through(&[Keyword::Items])? {
        let items = children(graph, parts, Keyword::Items, builder.budget)?.into_values().flatten().collect();
        return builder
            .nested(name, Kind::List, |builder| Ok(vec![shape(graph, items, "element", builder)?]));
    }
    let scalars = [
        (Types::BOOLEAN, Scalar::Boolean),
        (Types::INTEGER, Scalar::Long),
        (Types::NUMBER, Scalar::Double),
        (Types::STRING, Scalar::String),
    ];
    match scalars.into_iter().find(|it| is(it.0)) {
        Some((_, scalar)) => builder.scalar(name, scalar, Conversion::None),
        None => builder.json(name),
    }
}

/// Returns whether a subschema says more about the value of its parent, and is not only a test of it.
fn describes(edge: &Edge) -> bool {
    edge.is_in_place() && !matches!(edge.keyword, Keyword::Not | Keyword::If)
}

/// The values of an `enum` give the type only if the subschema has none, so that another value changes no column.
fn types_of(node: &Node) -> Types {
    node.values().filter(|_| node.types == Types::ALL).map_or(node.types, |it| it.types)
}

/// Follows references, and unions of null and one other subschema. Also returns the types that all of them allow.
fn essence(graph: &Graph, mut id: Id) -> (Id, Types) {
    let is_null = |id| types_of(&graph.nodes[graph.target(id)]) == Types::NULL;
    let mut types = Types::ALL;
    loop {
        let node = &graph.nodes[id];
        types = types & types_of(node);
        id = match [Keyword::AllOf, Keyword::AnyOf, Keyword::OneOf].map(|it| node.all(it)) {
            _ if node.has(Keyword::Properties) || node.has(Keyword::Items) => return (id, types),
            [[only], [], []] => only.to,
            [[], [a, b], []] | [[], [], [a, b]] if is_null(a.to) => b.to,
            [[], [a, b], []] | [[], [], [a, b]] if is_null(b.to) => a.to,
            _ => return (id, types),
        };
    }
}

/// Returns the properties or the items of a value by name, with those of `$ref`, `allOf`, `oneOf` and the like.
fn children<'a>(
    graph: &'a Graph,
    mut seen: Parts,
    keyword: Keyword,
    budget: &Budget,
) -> Result<BTreeMap<&'a str, Parts>, OverBudget> {
    let (mut all, mut pending) = (BTreeMap::<_, Parts>::new(), Vec::from_iter(seen.iter().copied()));
    while let Some((id, is_certain)) = pending.pop() {
        let node = &graph.nodes[id];
        budget.spend(4 * node.size())?;
        for edge in node.all(keyword) {
            all.entry(&*edge.name).or_default().insert((edge.to, is_certain));
        }
        let inner = node.edges.iter().filter(|it| describes(it));
        pending.extend(
            inner.map(|it| (it.to, is_certain && it.keyword == Keyword::AllOf)).filter(|it| seen.insert(*it)),
        );
    }
    Ok(all)
}

pub fn visit(
    json: tree::Value<'_>,
    shape: &Shape,
    visitor: &mut impl Visitor,
    budget: &Budget,
) -> Result<(), PayloadError> {
    let out_of_range =
        |kind| shape.misfit(format_args!("{:.40} is outside the range of a {kind}", json.text()));
    let value = match (json.kind(), shape.kind) {
        (tree::Kind::Null, _) => Value::Null,
        _ if shape.conversion == Conversion::Json => {
            let (_temporary, mut printer) = (budget.scope(), Printer::new(Style::Given, budget));
            printer.value(json)?;
            return visitor.value(shape, Value::Bytes(&printer.out));
        }
        (tree::Kind::Object, Kind::Struct) | (tree::Kind::Array, Kind::List) => {
            visitor.begin(shape)?;
            json.items().try_for_each(|item| visit(item, &shape.children[0], visitor, budget))?;
            let mut visited = 0;
            for (child, member) in shape.children.iter().filter_map(|it| Some((it, json.get(&it.name)?))) {
                visit(member, child, visitor, budget)?;
                visited += 1;
            }
            if shape.kind == Kind::Struct && visited < json.count() {
                visitor.skip();
            }
            visitor.end(shape);
            return Ok(());
        }
        (tree::Kind::Boolean, Kind::Scalar(Scalar::Boolean)) => Value::Integer(json.is_true().into()),
        (tree::Kind::String, Kind::Scalar(Scalar::String)) => Value::Bytes(json.text().as_bytes()),
        (tree::Kind::Number, Kind::Scalar(Scalar::Long)) => {
            let number = Number::read(json.text(), budget)?;
            let integer = number.floor().filter(|_| number.is_integer()).and_then(|it| it.try_into().ok());
            Value::Integer(integer.ok_or_else(|| out_of_range("long"))?)
        }
        (tree::Kind::Number, Kind::Scalar(Scalar::Double)) => {
            let real = json.text().parse().ok().filter(|it: &f64| it.is_finite());
            Value::Real(real.ok_or_else(|| out_of_range("double"))?)
        }
        _ => return Err(shape.misfit("the value does not have the type of its column")),
    };
    visitor.value(shape, value)
}
