//! Checks rule C13 against the nodes' status samples: each term has one leader, and a node's term never decreases.

use std::collections::BTreeMap;

use crate::history::{History, LeaderSample};

pub fn check(history: &History, wrong: &mut Vec<String>) {
    let mut leaders: BTreeMap<u64, &str> = BTreeMap::new();
    let mut terms: BTreeMap<usize, u64> = BTreeMap::new();
    for LeaderSample { node, term, leader } in &history.samples {
        if let Some(leader) = leader
            && leaders.insert(*term, leader).is_some_and(|other| other != leader)
        {
            wrong.push(format!("C13: {leader} is not the only leader of term {term}"));
        }
        let before = terms.insert(*node, *term).unwrap_or(0);
        if before > *term {
            wrong.push(format!("C13: node {node} fell from term {before} to {term}"));
        }
    }
}
