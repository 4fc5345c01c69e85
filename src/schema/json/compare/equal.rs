//! Finds the subschemas that two schemas have in common. These are compatible whatever they say,
//! also where no rule could show it.

use std::collections::HashMap;

use indexmap::IndexMap;

use super::goal::{GaveUp, StepBudget};
use crate::json::graph::{Graph, Id, Node};
use crate::json::limits::PAIR_STEPS;

/// A node of the left graph, and one of the right.
type Ids = (Id, Id);

pub struct Equality<'a> {
    left: &'a Graph,
    right: &'a Graph,
    known: HashMap<Ids, bool>,
}

impl<'a> Equality<'a> {
    pub fn new(left: &'a Graph, right: &'a Graph) -> Equality<'a> {
        Equality { left, right, known: HashMap::new() }
    }

    /// Whether two nodes have the same keywords, and so have all nodes that they lead to.
    pub fn holds(&mut self, ids: Ids, budget: &mut StepBudget) -> Result<bool, GaveUp> {
        let start = self.targets(ids);
        if let Some(is_equal) = self.known.get(&start) {
            return Ok(*is_equal);
        }
        // The pairs that were reached, each with the indexes of those that lead to it.
        let mut reached: IndexMap<Ids, Vec<usize>> = IndexMap::from([(start, Vec::new())]);
        let mut unequal = Vec::new();
        let mut at = 0;
        while let Some((&ids, _)) = reached.get_index(at) {
            let left = &self.left.nodes[ids.0];
            let right = &self.right.nodes[ids.1];
            match self.known.get(&ids) {
                Some(true) => {}
                None if look_alike(left, right, budget)? => {
                    for (left, right) in left.edges().zip(right.edges()) {
                        budget.pay(4)?;
                        reached.entry(self.targets((left.to, right.to))).or_default().push(at);
                    }
                }
                _ => unequal.push(at),
            }
            at += 1;
        }
        self.known.extend(reached.keys().map(|ids| (*ids, true)));
        while let Some((ids, users)) = unequal.pop().and_then(|at| reached.get_index_mut(at)) {
            self.known.insert(*ids, false);
            unequal.append(users);
        }
        Ok(self.known[&start])
    }

    fn targets(&self, (left, right): Ids) -> Ids {
        (self.left.target(left), self.right.target(right))
    }
}

/// Whether two nodes are equal, apart from what their subschemas say.
fn look_alike(left: &Node, right: &Node, budget: &mut StepBudget) -> Result<bool, GaveUp> {
    budget.pay((PAIR_STEPS + (left.weight() + right.weight()) / 8) as usize)?;
    let places = |node| Node::edges(node).map(|edge| (edge.keyword, edge.place));
    Ok(left.asserts == right.asserts && places(left).eq(places(right)))
}
