//! Sticky picks: maps a key to the same instance on every node, regardless of which other instances come and go.
//!
//! Rendezvous hashing guarantees this, but scores every instance for every key. Here each instance has a few points on
//! a ring, each key is probed at [`PROBES`] positions, and the instance closest after any probe wins (multi-probe
//! consistent hashing: Appleton and O'Reilly, 2015). The guarantee is the same: a removed instance's keys go to the
//! others, a new instance takes its share from all, and no other key moves. A pick costs a few lookups in an ordered
//! map.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::pool::Candidate;

/// The number of positions at which a key is probed. More probes give a more even distribution.
const PROBES: u64 = 21;
/// The number of ring points of an instance with weight 100.
const POINTS: u64 = 4;
/// The odd number nearest to 2^64 divided by the golden ratio. Its multiples are spread evenly.
pub(super) const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;

#[derive(Debug)]
pub(super) struct HashRing {
    /// Keyed by ring position and instance ID.
    points: BTreeMap<(u64, Arc<str>), Arc<Candidate>>,
    members: usize,
}

impl HashRing {
    /// Builds a ring in bulk, which is many times faster than inserting the candidates one by one.
    pub fn of(candidates: &[Arc<Candidate>]) -> Self {
        Self { points: candidates.iter().flat_map(ring_entries).collect(), members: candidates.len() }
    }

    /// Adds a candidate. It must not be in the ring.
    pub fn insert(&mut self, candidate: &Arc<Candidate>) {
        self.points.extend(ring_entries(candidate));
        self.members += 1;
    }

    /// Removes a candidate. It must be in the ring.
    pub fn remove(&mut self, candidate: &Candidate) {
        let id: Arc<str> = (&*candidate.id).into();
        for point in points(candidate) {
            self.points.remove(&(point, id.clone()));
        }
        self.members -= 1;
    }

    /// Returns up to `enough` instances in their order of preference for `key`, skipping those in `without`.
    pub fn order(&self, key: &str, enough: usize, without: &BTreeSet<Box<str>>) -> Vec<Arc<Candidate>> {
        let hash = hash(key);
        let place = |n: u64| mix(hash.wrapping_add(n.wrapping_mul(GOLDEN)));
        let before_all: Arc<str> = "".into();
        let behind = |at| self.points.range((at, before_all.clone())..).chain(self.points.iter());
        let mut probes: Vec<_> =
            (0..PROBES).map(place).map(|at| (at, behind(at).take(self.points.len()).peekable())).collect();

        let mut found: Vec<Arc<Candidate>> = Vec::new();
        let mut seen = BTreeSet::new();
        // Stop once every member has been seen, because the remaining points only repeat them.
        while found.len() < enough && seen.len() < self.members {
            let distance = |at: u64, walk: &mut std::iter::Peekable<_>| {
                let (point, _): &(&(u64, Arc<str>), &Arc<Candidate>) = walk.peek()?;
                Some(point.0.wrapping_sub(at))
            };
            let nearest = probes
                .iter_mut()
                .enumerate()
                .filter_map(|(n, (at, walk))| Some((distance(*at, walk)?, n)))
                .min();
            let Some((_, (_, candidate))) = nearest.and_then(|(d, n)| Some((d, probes[n].1.next()?))) else {
                break;
            };

            if seen.insert(candidate.id.clone()) && !without.contains(&candidate.id) {
                found.push(candidate.clone());
            }
        }

        found
    }
}

fn ring_entries(
    candidate: &Arc<Candidate>,
) -> impl Iterator<Item = ((u64, Arc<str>), Arc<Candidate>)> + use<> {
    let id: Arc<str> = (&*candidate.id).into();
    let candidate = candidate.clone();
    points(&candidate).map(move |point| ((point, id.clone()), candidate.clone()))
}

fn points(candidate: &Candidate) -> impl Iterator<Item = u64> + use<> {
    let weight = u64::from(candidate.instance.weight());
    let hash = hash(&candidate.id);
    (0..(weight * POINTS).div_ceil(100)).map(move |n| mix(hash ^ n.wrapping_mul(GOLDEN)))
}

/// Hashes a string with FNV-1a and [`mix`]. This must never change: picks are sticky across nodes and versions.
fn hash(text: &str) -> u64 {
    mix(text.bytes().fold(0xCBF2_9CE4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01B3)
    }))
}

/// The finalizer of `SplitMix64`: every input bit affects every output bit.
pub(super) fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ (number >> 31)
}
