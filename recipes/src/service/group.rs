//! An indexed set of candidates, in which every strategy can pick one without scanning the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fair::Shares;
use super::pool::Candidate;
use super::ring::Ring;

/// The candidates that can be picked. Instances with weight 0 get no traffic and are left out.
#[derive(Debug, Default)]
pub(super) struct Group {
    members: Vec<Arc<Candidate>>,
    places: BTreeMap<Box<str>, usize>,
    shares: Shares,
    /// Built on first use.
    ring: Option<Ring>,
}

impl Group {
    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn member(&self, place: usize) -> &Arc<Candidate> {
        &self.members[place]
    }

    pub fn shares(&self) -> &Shares {
        &self.shares
    }

    pub fn has_ring(&self) -> bool {
        self.ring.is_some()
    }

    pub fn ring(&mut self) -> &Ring {
        self.ring.get_or_insert_with(|| Ring::of(&self.members))
    }

    pub fn insert(&mut self, candidate: &Arc<Candidate>) {
        let weight = u64::from(candidate.instance.description.weight);
        if weight == 0 {
            self.remove(&candidate.id);
            return;
        }
        if let Some(place) = self.places.get(&candidate.id) {
            let was = std::mem::replace(&mut self.members[*place], candidate.clone());
            self.shares.set(*place, was.instance.description.weight.into(), weight);
            if let Some(ring) = &mut self.ring {
                ring.remove(&was);
            }
        } else {
            self.places.insert(candidate.id.clone(), self.members.len());
            self.members.push(candidate.clone());
            self.shares.push(weight);
        }
        if let Some(ring) = &mut self.ring {
            ring.insert(candidate);
        }
    }

    /// Removes a candidate. The last candidate moves into its index.
    pub fn remove(&mut self, id: &str) {
        let Some(place) = self.places.remove(id) else { return };
        let gone = self.members.swap_remove(place);
        let weight = |candidate: &Candidate| u64::from(candidate.instance.description.weight);
        let last = self.members.len();
        if let Some(moved) = self.members.get(place) {
            self.shares.set(last, weight(moved), 0);
            self.shares.set(place, weight(&gone), weight(moved));
            self.places.insert(moved.id.clone(), place);
        }
        self.shares.pop();
        if let Some(ring) = &mut self.ring {
            ring.remove(&gone);
        }
    }
}
