//! An indexed set of candidates, in which every strategy can pick one without scanning the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::hash_ring::HashRing;
use super::pool::Candidate;
use super::weights::WeightTree;

/// The candidates that can be picked. Instances with weight 0 get no traffic and are left out.
#[derive(Debug, Default)]
pub(super) struct CandidateSet {
    members: Vec<Arc<Candidate>>,
    indexes: BTreeMap<Box<str>, usize>,
    weights: WeightTree,
    sum_of_squared_weights: u64,
    /// Built on first use.
    ring: Option<HashRing>,
}

impl CandidateSet {
    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn member(&self, index: usize) -> &Arc<Candidate> {
        &self.members[index]
    }

    pub fn weights(&self) -> &WeightTree {
        &self.weights
    }

    pub fn has_unequal_weights(&self) -> bool {
        // The variance is 0 only if all are equal.
        u128::from(self.sum_of_squared_weights) * self.len() as u128
            != u128::from(self.weights.total()).pow(2)
    }

    pub fn has_ring(&self) -> bool {
        self.ring.is_some()
    }

    pub fn ring(&mut self) -> &HashRing {
        self.ring.get_or_insert_with(|| HashRing::of(&self.members))
    }

    pub fn insert(&mut self, candidate: &Arc<Candidate>) {
        let weight = u64::from(candidate.instance.weight());
        if weight == 0 {
            self.remove(&candidate.id);
            return;
        }

        self.sum_of_squared_weights += weight.pow(2);
        if let Some(index) = self.indexes.get(&candidate.id) {
            let was = std::mem::replace(&mut self.members[*index], candidate.clone());
            self.sum_of_squared_weights -= u64::from(was.instance.weight()).pow(2);
            self.weights.set(*index, was.instance.weight().into(), weight);
            if let Some(ring) = &mut self.ring {
                ring.remove(&was);
            }
        } else {
            self.indexes.insert(candidate.id.clone(), self.members.len());
            self.members.push(candidate.clone());
            self.weights.push(weight);
        }

        if let Some(ring) = &mut self.ring {
            ring.insert(candidate);
        }
    }

    /// Removes a candidate. The last candidate moves into its index.
    pub fn remove(&mut self, id: &str) {
        let Some(index) = self.indexes.remove(id) else { return };
        let gone = self.members.swap_remove(index);
        let weight = |candidate: &Candidate| u64::from(candidate.instance.weight());
        self.sum_of_squared_weights -= weight(&gone).pow(2);
        let last = self.members.len();
        if let Some(moved) = self.members.get(index) {
            self.weights.set(last, weight(moved), 0);
            self.weights.set(index, weight(&gone), weight(moved));
            self.indexes.insert(moved.id.clone(), index);
        }
        self.weights.pop();
        if let Some(ring) = &mut self.ring {
            ring.remove(&gone);
        }
    }
}
