//! The [`Shape`] of a schema, and the visit of a valid value. Members that the schema does not name are not visited.

use std::collections::{BTreeMap, BTreeSet};

use ottla_budget::{Budget, OverBudget};

use super::graph::{Graph, Id, Keyword, Node};
use super::number::Number;
use super::print::{Printer, Style};
use super::tree;
use super::type_set::Types;
use crate::format::PayloadError;
use crate::shape::{Builder, Built, Conversion, Kind, Scalar, Shape, Value, Visitor};

pub fn shape(graph: &Graph, id: Id, name: &str, builder: &mut Builder<'_>) -> Built {
    let (id, types) = essence(graph, id);
    let node = &graph.nodes[id];
    let is = |wanted: Types| types.overlaps(wanted) && (wanted | Types::NULL).includes(types);
    let recurses_through = |keywords: &[Keyword]| {
        builder.is_recursive(id, |id, all| {
            let edges = graph.nodes[id].edges.iter();
            all.extend(
                edges
                    .filter(|it| it.keyword <= Keyword::OneOf || keywords.contains(&it.keyword))
                    .map(|it| it.to),
            );
        })
    };
    // Many schemas leave out `"type": "object"`.
    if node.has(Keyword::Properties) && (is(Types::OBJECT) || types == Types::ALL) {
        if !builder.is_at_root() && recurses_through(&[Keyword::Properties, Keyword::Items])? {
            return builder.json(name);
        }
        let properties = properties(graph, id, builder.budget)?;
        return builder.record(name, |builder| {
            properties.into_iter().map(|(name, id)| shape(graph, id, name, builder)).collect()
        });
    }
    if let Some(item) = node.one(Keyword::Items)
        && is(Types::ARRAY)
        && !node.has(Keyword::PrefixItems)
        && !recurses_through(&[Keyword::Items])?
    {
        return builder.nested(name, Kind::List, |builder| Ok(vec![shape(graph, item, "element", builder)?]));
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

/// Returns the properties of an object, with those that it inherits through `allOf` and `$ref`.
fn properties<'a>(graph: &'a Graph, id: Id, budget: &Budget) -> Result<BTreeMap<&'a str, Id>, OverBudget> {
    let (mut all, mut seen, mut pending) = (BTreeMap::new(), BTreeSet::new(), vec![id]);
    while let Some(node) = pending.pop().map(|id| &graph.nodes[id]) {
        budget.spend(4 * node.size())?;
        for edge in node.all(Keyword::Properties) {
            all.entry(&*edge.name).or_insert(edge.to);
        }
        pending.extend(node.all(Keyword::AllOf).iter().map(|it| it.to).filter(|it| seen.insert(*it)));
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
            for (child, member) in shape.children.iter().filter_map(|it| Some((it, json.get(&it.name)?))) {
                visit(member, child, visitor, budget)?;
            }
            visitor.end(shape);
            return Ok(());
        }
        (tree::Kind::Boolean, Kind::Scalar(Scalar::Boolean)) => Value::Integer(json.is_true().into()),
        (tree::Kind::String, Kind::Scalar(Scalar::String)) => Value::Bytes(json.text().as_bytes()),
        (tree::Kind::Number, Kind::Scalar(Scalar::Long)) => {
            let integer = Number::read(json.text(), budget)?.floor().and_then(|it| it.try_into().ok());
            Value::Integer(integer.ok_or_else(|| out_of_range("long"))?)
        }
        (tree::Kind::Number, Kind::Scalar(Scalar::Double)) => {
            let real = json.text().parse().ok().filter(|it: &f64| it.is_finite());
            Value::Real(real.ok_or_else(|| out_of_range("double"))?)
        }
        _ => return Err(shape.misfit("expected an object, because the schema has properties")),
    };
    visitor.value(shape, value)
}
