//! Load balancing: indexes the instances of a service and picks which ones to call.
//!
//! A pool is updated incrementally ([`Pool::put`], [`Pool::remove`]) and answers [`PickRequest`]s. The cursor, a random
//! number and the time are passed in as a [`PickContext`], so the same pool, request and context always pick the same
//! instances. No strategy scans all instances. A pick falls back to a linear scan only if many instances are excluded
//! or in slow start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coracle_store::{Timestamp, View};
use minicbor::{Decode, Encode};

use super::candidate_set::CandidateSet;
use super::hash_ring::{GOLDEN, mix};
use super::{Filter, Instance, Rotation, RotationCounts, Settings, StoredInstance, instances, settings};

/// The load assumed for an instance that has not reported one, in thousandths.
const UNKNOWN_LOAD: u16 = 500;
/// Up to this many instances can be indexed during a pick without a noticeable delay.
const SMALL_POOL: usize = 100;
/// The number of attempts, per requested instance, to find one that is neither excluded nor held back by slow start.
const TRIES_PER_PICK: usize = 16;
/// The memory of an instance's ID, index entries and fixed-size fields, in bytes.
const INSTANCE_OVERHEAD: usize = 1024;

/// An instance to call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub id: Box<str>,
    pub instance: Instance,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Strategy {
    /// Each instance in turn. The caller keeps the cursor, which is not replicated.
    #[n(0)]
    RoundRobin,
    /// Uniformly at random.
    #[n(1)]
    Random,
    /// In proportion to the weights, and evenly interleaved.
    #[n(2)]
    Weighted,
    /// The less loaded of two random instances.
    #[n(3)]
    Least,
    /// The same instance for the same key.
    #[n(4)]
    Sticky,
}

/// The parameters of a pick.
#[derive(Debug, Clone)]
pub struct PickRequest {
    /// `None` means the service's strategy, or else [`Strategy::RoundRobin`].
    pub strategy: Option<Strategy>,
    /// The key for [`Strategy::Sticky`].
    pub key: Box<str>,
    /// The preferred zone. Other zones are used if it has too few instances.
    pub zone: Option<Box<str>>,
    /// The number of distinct instances to pick.
    pub count: usize,
    /// The IDs of instances that must not be picked.
    pub exclude: BTreeSet<Box<str>>,
}

/// The inputs that vary from one pick to the next.
#[derive(Debug, Clone, Copy)]
pub struct PickContext {
    /// The [`PickResult::cursor`] of the previous pick.
    pub cursor: u64,
    pub random: u64,
    pub now: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PickResult {
    /// At most `count` instances. Empty if none is available.
    pub candidates: Vec<Arc<Candidate>>,
    /// Whether too few instances are healthy, so that unhealthy ones were eligible too.
    pub degraded: bool,
    /// The cursor for the next pick.
    pub cursor: u64,
}

#[derive(Debug)]
pub struct Pool {
    filter: Filter,
    settings: Settings,
    instances: BTreeMap<Box<str>, Arc<Candidate>>,
    healthy: Tier,
    /// The candidates of a wider scope, kept only while they are needed.
    fallback: Option<(Rotation, Tier)>,
    counts: RotationCounts,
    /// The estimated memory of the instances.
    bytes: usize,
}

/// The candidates of one scope, both as a whole and by zone.
#[derive(Debug, Default)]
struct Tier {
    all: CandidateSet,
    zones: BTreeMap<Box<str>, CandidateSet>,
}

impl Tier {
    fn insert(&mut self, candidate: &Arc<Candidate>) {
        self.all.insert(candidate);
        let zone = &candidate.instance.description.zone;
        if !zone.is_empty() {
            self.zones.entry(zone.clone()).or_default().insert(candidate);
        }
    }

    fn remove(&mut self, candidate: &Candidate) {
        self.all.remove(&candidate.id);
        let zone = &candidate.instance.description.zone;
        if let Some(group) = self.zones.get_mut(zone) {
            group.remove(&candidate.id);
            if group.is_empty() {
                self.zones.remove(zone);
            }
        }
    }
}

impl Pool {
    /// Builds a pool from the service's instances that match the filter. `filter.healthy` is ignored.
    #[must_use]
    pub fn of(view: View<'_>, service: &str, filter: Filter) -> Self {
        Self::new(settings(view, service).unwrap_or_default(), instances(view, service, None), filter)
    }

    /// Like [`Self::of`], from instances that were read earlier, so that building the pool does not block the store.
    pub fn new(settings: Settings, rows: impl IntoIterator<Item = StoredInstance>, filter: Filter) -> Self {
        let mut pool = Self {
            filter: Filter { healthy: false, ..filter },
            settings,
            instances: BTreeMap::new(),
            healthy: Tier::default(),
            fallback: None,
            counts: RotationCounts::default(),
            bytes: 0,
        };
        for row in rows {
            let (id, instance) = row.read();
            pool.put(&id, instance);
        }
        pool
    }

    /// Returns the number of instances that match the filter.
    #[must_use]
    pub fn len(&self) -> usize {
        self.instances.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    /// Estimates the memory of the instances, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of healthy instances that match the filter, regardless of their weights.
    #[must_use]
    pub fn healthy(&self) -> usize {
        self.counts.healthy()
    }

    /// Returns whether this pick needs no expensive indexing. Otherwise it first builds a fallback tier or a hash ring,
    /// which is slow for ten thousand instances.
    #[must_use]
    pub fn is_indexed(&self, request: &PickRequest) -> bool {
        let scope = self.scope();
        let tier = match &self.fallback {
            Some((kind, tier)) if *kind == scope => tier,
            _ if !scope.is_degraded() => &self.healthy,
            _ => return self.instances.len() <= SMALL_POOL,
        };
        let zone = request.zone.as_ref().and_then(|zone| tier.zones.get(zone));
        let mut groups = [Some(&tier.all), zone].into_iter().flatten();
        request.strategy != Some(Strategy::Sticky)
            || groups.all(|group| group.has_ring() || group.len() <= SMALL_POOL)
    }

    /// Applies new service settings.
    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
        self.fallback = None;
    }

    /// Adds or updates an instance.
    pub fn put(&mut self, id: &str, instance: Instance) {
        if !self.filter.admits(&instance) {
            self.remove(id);
            return;
        }

        let candidate = Arc::new(Candidate { id: id.into(), instance });
        let was = self.instances.insert(candidate.id.clone(), candidate.clone());
        if let Some(was) = &was {
            self.uncount(&was.instance);
            let same_zone = was.instance.description.zone == candidate.instance.description.zone;
            if !candidate.instance.is_healthy() || !same_zone {
                self.healthy.remove(was);
            }
        }

        self.counts.add(Rotation::of(&candidate.instance), candidate.instance.weight());
        self.bytes += INSTANCE_OVERHEAD + candidate.instance.heap_bytes();
        if candidate.instance.is_healthy() {
            self.healthy.insert(&candidate);
        }

        if let Some((scope, tier)) = &mut self.fallback {
            if let Some(was) = &was {
                tier.remove(was);
            }
            if scope.includes(Rotation::of(&candidate.instance)) {
                tier.insert(&candidate);
            }
        }
    }

    /// Removes an instance.
    pub fn remove(&mut self, id: &str) {
        let Some(was) = self.instances.remove(id) else { return };
        self.uncount(&was.instance);
        self.healthy.remove(&was);
        if let Some((_, tier)) = &mut self.fallback {
            tier.remove(&was);
        }
    }

    /// Picks instances, from the preferred zone first.
    pub fn pick(&mut self, request: &PickRequest, context: PickContext) -> PickResult {
        let scope = self.scope();
        if scope.is_degraded() && self.fallback.as_ref().is_none_or(|(kind, _)| *kind != scope) {
            let mut tier = Tier::default();
            let eligible = self.instances.values().filter(|it| scope.includes(Rotation::of(&it.instance)));
            eligible.for_each(|it| tier.insert(it));
            self.fallback = Some((scope, tier));
        }

        let tier = match &mut self.fallback {
            Some((kind, tier)) if *kind == scope => tier,
            _ => {
                self.fallback = None;
                &mut self.healthy
            }
        };

        let default = if tier.all.has_unequal_weights() { Strategy::Weighted } else { Strategy::RoundRobin };
        let mut picker = Picker {
            request,
            strategy: request.strategy.or(self.settings.strategy).unwrap_or(default),
            context,
            slow_start: self.settings.slow_start.0,
            used: 0,
            taken: BTreeSet::new(),
            candidates: Vec::new(),
        };

        if let Some(group) = request.zone.as_ref().and_then(|zone| tier.zones.get_mut(zone)) {
            picker.pick_from(group);
        }
        picker.pick_from(&mut tier.all);

        PickResult {
            candidates: picker.candidates,
            degraded: scope.is_degraded(),
            cursor: context.cursor.wrapping_add(picker.used.max(1)),
        }
    }

    fn scope(&self) -> Rotation {
        self.counts.rotation(&self.settings)
    }

    fn uncount(&mut self, instance: &Instance) {
        self.counts.remove(Rotation::of(instance), instance.weight());
        self.bytes -= INSTANCE_OVERHEAD + instance.heap_bytes();
    }
}

/// The state of one pick in progress.
struct Picker<'a> {
    request: &'a PickRequest,
    context: PickContext,
    strategy: Strategy,
    slow_start: u64,
    /// How far the cursor advances: past the last instance taken, so that skipped instances do not count as a turn.
    used: u64,
    taken: BTreeSet<Box<str>>,
    candidates: Vec<Arc<Candidate>>,
}

impl Picker<'_> {
    /// Picks from `group` until the request is satisfied or the group is exhausted.
    fn pick_from(&mut self, group: &mut CandidateSet) {
        let missing = self.missing();
        if missing == 0 || group.is_empty() {
            return;
        }

        if self.strategy == Strategy::Sticky {
            let without = self.taken.union(&self.request.exclude).cloned().collect();
            for candidate in group.ring().order(&self.request.key, missing, &without) {
                self.take(&candidate);
            }
            return;
        }

        self.pick_by_sampling(group, missing);
        self.pick_in_order(group);
    }

    /// Tries a limited number of the candidates that the strategy chooses, to find the `missing` ones.
    fn pick_by_sampling(&mut self, group: &CandidateSet, missing: usize) {
        let mut held_back = Vec::new();
        // If the group is no larger than the number still needed, skip sampling, because all of it is taken.
        let tries = if group.len() > missing { (TRIES_PER_PICK * missing) as u64 } else { 0 };
        for number in 0..tries {
            if self.missing() == 0 {
                return;
            }
            let candidate = group.member(self.nth_index(group, number));
            if self.unusable(candidate) {
                continue;
            }
            if self.holds_back(candidate, number) {
                held_back.push(candidate.clone());
                continue;
            }
            self.take(&candidate.clone());
            self.used = self.used.max(number + 1);
        }

        // An instance in slow start is better than none.
        for candidate in held_back {
            if self.missing() > 0 && !self.unusable(&candidate) {
                self.take(&candidate);
            }
        }
    }

    /// Goes once through the whole group, and takes usable candidates while any are missing.
    fn pick_in_order(&mut self, group: &CandidateSet) {
        let start = match self.strategy {
            Strategy::RoundRobin => self.nth_index(group, 0),
            _ => self.scaled(mix(self.context.random), group.len()),
        };
        for index in (start..group.len()).chain(0..start) {
            if self.missing() == 0 {
                return;
            }
            let candidate = group.member(index).clone();
            if !self.unusable(&candidate) {
                self.take(&candidate);
            }
        }
    }

    /// Returns the index of the nth candidate to try.
    fn nth_index(&self, group: &CandidateSet, n: u64) -> usize {
        let turn = self.context.cursor.wrapping_add(n);
        let random = |part: u64| mix(self.context.random.wrapping_add((2 * n + part).wrapping_mul(GOLDEN)));

        match self.strategy {
            Strategy::RoundRobin => usize::try_from(turn % group.len() as u64).unwrap_or(0),
            Strategy::Random | Strategy::Sticky => self.scaled(random(0), group.len()),
            // Multiples of the golden ratio are spread evenly over the range, even if there are only a few.
            Strategy::Weighted => {
                let point = u128::from(turn.wrapping_mul(GOLDEN)) * u128::from(group.weights().total());
                group.weights().index_at(u64::try_from(point >> 64).unwrap_or(0))
            }
            Strategy::Least => {
                let one = self.scaled(random(0), group.len());
                // Choose a different second candidate, if there is one.
                let step = 1 + self.scaled(random(1), (group.len() - 1).max(1));
                let two = (one + step) % group.len();
                let load = |index: usize| {
                    let candidate = group.member(index);
                    (self.unusable(candidate), candidate.instance.load.unwrap_or(UNKNOWN_LOAD))
                };
                if load(two) < load(one) { two } else { one }
            }
        }
    }

    #[allow(clippy::unused_self, reason = "consistent with the other methods")]
    fn scaled(&self, random: u64, length: usize) -> usize {
        usize::try_from((u128::from(random) * length as u128) >> 64).unwrap_or(0)
    }

    fn missing(&self) -> usize {
        self.request.count.saturating_sub(self.candidates.len())
    }

    fn unusable(&self, candidate: &Candidate) -> bool {
        self.request.exclude.contains(&candidate.id) || self.taken.contains(&candidate.id)
    }

    /// Returns whether slow start skips this candidate. Its share grows from a tenth to all over the slow start period.
    fn holds_back(&self, candidate: &Candidate, n: u64) -> bool {
        let Some(since) = candidate.instance.up_since.filter(|_| self.slow_start > 0) else { return false };
        let age = self.context.now.since(since).0.max(self.slow_start / 10);
        age < self.slow_start && mix(self.context.random ^ n.wrapping_mul(GOLDEN)) % self.slow_start >= age
    }

    fn take(&mut self, candidate: &Arc<Candidate>) {
        self.taken.insert(candidate.id.clone());
        self.candidates.push(candidate.clone());
    }
}
