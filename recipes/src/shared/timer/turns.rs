//! Chooses the timers that fire next while there is a backlog, so that one object's burst does not delay the others.
//!
//! The timers of one object with one deadline are adjacent keys, a *run*. One lookup skips a run, however long it is, so
//! finding the objects with due timers needs no index and no state (`docs/internals/design/time.md`).

use std::collections::{BTreeMap, VecDeque};

use coracle_store::{Key, ResourceType, View};

use super::{MAX_FIRED_PER_ENTRY, OwnerOf, RESOURCE_TYPE, deadline_of, from, payload_of};

/// The number of runs that one entry examines. For one object, they cover at least eight seconds of deadlines.
const MAX_RUNS: usize = 8_192;
/// Consecutive multiples of this number are spread evenly (Fibonacci hashing).
const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;

/// The key prefixes of each object's runs, the oldest first.
type RunsByObject<'a> = BTreeMap<(ResourceType, &'a [u8]), Vec<&'a [u8]>>;

/// Returns one batch of due timers: the oldest of each object, then the second oldest of each, and so on.
pub(super) fn next_batch(view: View<'_>, owner_of: OwnerOf) -> Vec<Key> {
    let objects = due_runs(view, owner_of);
    // A batch may end before every object has had a turn, so each one starts at another object.
    let fraction = view.revision().0.wrapping_mul(GOLDEN_RATIO) >> 32;
    let first = usize::try_from((fraction * objects.len() as u64) >> 32).unwrap_or(0);
    let rotated = objects.values().skip(first).chain(objects.values().take(first));
    let mut turns: VecDeque<_> =
        rotated.take(MAX_FIRED_PER_ENTRY).map(|runs| timers_of(view, runs)).collect();
    let mut batch = Vec::with_capacity(MAX_FIRED_PER_ENTRY);
    while batch.len() < MAX_FIRED_PER_ENTRY
        && let Some(mut timers) = turns.pop_front()
    {
        if let Some(timer) = timers.next() {
            batch.push(timer);
            turns.push_back(timers);
        }
    }
    batch
}

fn timers_of(view: View<'_>, runs: &[&[u8]]) -> impl Iterator<Item = Key> {
    let prefixes = runs.iter().filter_map(|run| Key::from_bytes(run));
    let with_prefix = move |prefix: Key| {
        from(view, &prefix).take_while(move |key| key.as_bytes().starts_with(prefix.as_bytes()))
    };
    prefixes.flat_map(with_prefix).cloned()
}

fn due_runs(view: View<'_>, owner_of: OwnerOf) -> RunsByObject<'_> {
    let mut objects = RunsByObject::new();
    let mut timers = from(view, &Key::new(RESOURCE_TYPE, &[])).peekable();
    for _ in 0..MAX_RUNS {
        let Some(key) = timers.next().filter(|key| deadline_of(key) <= view.now()) else { break };
        let (recipe, what) = payload_of(key);
        let owner = owner_of(recipe, what);
        let run = &key.as_bytes()[..key.as_bytes().len() - what.len() + owner.end];
        objects.entry((recipe, &what[owner])).or_default().push(run);
        if timers.peek().is_some_and(|next| next.as_bytes().starts_with(run))
            && let Some(after) = Key::after_prefix(run)
        {
            timers = from(view, &after).peekable();
        }
    }
    objects
}
