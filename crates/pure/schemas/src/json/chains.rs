//! Checks the chains of in-place edges, and derives what a subschema inherits through them.

use ottla_budget::{Budget, OverBudget};

use super::charge::Lease;
use super::graph::{ANYTHING, Id, Keyword, Node};
use crate::limits::JSON_CHAIN_MAX;

/// The height of a subschema whose descendants are being visited.
const OPEN: u8 = u8::MAX;
const _: () = assert!(JSON_CHAIN_MAX < OPEN as usize);

/// Sets `target` and `has_default`. Returns a subschema that starts a cycle or too long a chain, with the reason.
pub fn follow(nodes: &mut [Node], budget: &Budget) -> Result<Option<(Id, String)>, OverBudget> {
    let _memory = Lease::new(nodes.len(), budget)?;
    // The subschemas in the longest chain that starts at each, or 0 before its visit.
    let mut heights = vec![0; nodes.len()];
    // The current chain, with the next edge of each subschema.
    let mut chain = Vec::new();
    for first in 0..nodes.len() {
        if heights[first] == 0 {
            chain.push((first, 0));
        }
        while let Some(&(id, next)) = chain.last() {
            budget.spend(2)?;
            heights[id] = OPEN;
            let Some(edge) = nodes[id].edges.get(next).filter(|it| it.is_in_place()) else {
                heights[id] = 1 + nodes[id].edges[..next].iter().map(|it| heights[it.to]).max().unwrap_or(0);
                inherit(nodes, id);
                chain.pop();
                continue;
            };
            let (height, length) = (heights[edge.to], chain.len());
            if height == OPEN {
                return Ok(Some((
                    id,
                    "leads to a cycle of $ref that passes through no property or item".to_owned(),
                )));
            } else if length + usize::from(height.max(1)) > JSON_CHAIN_MAX {
                let reason = format!("starts a chain of more than {JSON_CHAIN_MAX} subschemas for one value");
                return Ok(Some((first, reason)));
            }
            chain[length - 1].1 += 1;
            chain.extend((height == 0).then_some((edge.to, 0)));
        }
    }
    Ok(None)
}

fn inherit(nodes: &mut [Node], id: Id) {
    let node = &nodes[id];
    let has_default = node.has_default || node.all(Keyword::AllOf).iter().any(|it| nodes[it.to].has_default);
    let target = match &*node.edges {
        [] if node.asserts_nothing() => ANYTHING,
        [edge] if node.asserts_nothing() && edge.keyword == Keyword::AllOf => nodes[edge.to].target,
        _ => id,
    };
    (nodes[id].has_default, nodes[id].target) = (has_default, target);
}
