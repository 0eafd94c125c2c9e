//! Describes `unevaluatedProperties` by two subschemas with `additionalProperties`, which a comparison understands.
//!
//! The properties that are evaluated can depend on the value. One subschema exempts all that may be, and the other only
//! those that always are. Validation uses neither.

use std::collections::{BTreeMap, BTreeSet};

use ottla_budget::{Budget, OverBudget};

use super::charge::{self, Lease, heap_bytes};
use super::graph::{ANYTHING, Edge, Id, Keyword, NOTHING, Node};
use super::type_set::Types;

/// The most units of size that are visited for one schema. The keywords that are left then compare only if unchanged.
const VISITED_SIZE_MAX: u64 = 200_000;
/// The steps and the memory of one unit in the sets.
const STEPS_PER_UNIT: u64 = 6;
const BYTES_PER_UNIT: usize = 128;

/// Sets [`Node::implied`] and [`Node::sufficient`], and appends those subschemas.
pub fn describe(nodes: &mut Vec<Node>, budget: &Budget) -> Result<(), OverBudget> {
    let mut visited_size = 0;
    for id in 0..nodes.len() {
        if !nodes[id].has(Keyword::UnevaluatedProperties) || visited_size > VISITED_SIZE_MAX {
            continue;
        }
        let possible = closure(nodes, id, Edge::is_in_place, &mut visited_size, budget)?;
        let certain = closure(nodes, id, |it| it.keyword == Keyword::AllOf, &mut visited_size, budget)?;
        let is_exact =
            possible.as_ref().map(|it| it.edges.len()) == certain.as_ref().map(|it| it.edges.len());
        nodes[id].implied = append(nodes, possible, budget)?;
        nodes[id].sufficient = if is_exact { nodes[id].implied } else { append(nodes, certain, budget)? };
    }
    Ok(())
}

fn append(nodes: &mut Vec<Node>, node: Option<Node>, budget: &Budget) -> Result<Id, OverBudget> {
    let (Some(mut node), id) = (node, nodes.len()) else { return Ok(ANYTHING) };
    node.target = id;
    charge::push(nodes, node, budget).map(|()| id)
}

/// Returns a subschema that exempts the names and patterns which `first` reaches by the edges that it `follows`.
/// Returns `None` if one of those subschemas evaluates all properties.
fn closure(
    nodes: &[Node],
    first: Id,
    follows: fn(&Edge) -> bool,
    visited_size: &mut u64,
    budget: &Budget,
) -> Result<Option<Node>, OverBudget> {
    let (mut exempt, mut seen, mut pending) = (BTreeMap::new(), BTreeSet::new(), vec![first]);
    let mut memory = Lease::empty(budget);
    while let Some(id) = pending.pop() {
        *visited_size += nodes[id].size();
        budget.spend(STEPS_PER_UNIT * nodes[id].size())?;
        memory.grow(BYTES_PER_UNIT * nodes[id].edges.len())?;
        for edge in &nodes[id].edges {
            match edge.keyword {
                Keyword::Properties | Keyword::PatternProperties => {
                    _ = exempt.insert((edge.keyword, &edge.name), edge)
                }
                Keyword::AdditionalProperties | Keyword::UnevaluatedProperties
                    if id != first && edge.to != NOTHING =>
                {
                    return Ok(None);
                }
                _ if follows(edge) && seen.insert(edge.to) => pending.push(edge.to),
                _ => {}
            }
        }
    }
    budget.allocate(
        (exempt.len() + 1) * size_of::<Edge>() + exempt.keys().map(|it| heap_bytes(&**it.1)).sum::<usize>(),
    )?;
    let exempt = exempt.into_values().map(|it| Edge {
        name: it.name.clone(),
        pattern: it.pattern.clone(),
        to: ANYTHING,
        ..*it
    });
    let others = nodes[first].all(Keyword::UnevaluatedProperties).iter();
    let others = others.map(|it| Edge {
        keyword: Keyword::AdditionalProperties,
        name: Box::default(),
        pattern: None,
        ..*it
    });
    Ok(Some(Node::new(Types::ALL, Box::default(), exempt.chain(others).collect())))
}
