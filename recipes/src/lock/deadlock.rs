//! Deadlock detection for locks. The wait-for graph is searched for a cycle whenever it gains an edge.
//!
//! A session is treated as one actor that releases its holds once all of its waiting claims are granted. The graph has
//! two kinds of nodes, sessions and claims, and these edges:
//!
//! - A session waits for each of its waiting claims, and for the claims that it [encloses](super::nesting).
//! - A claim waits for the sessions that hold one of its locks in an incompatible mode. It also waits for the sessions
//!   ahead of it in a queue that want an incompatible mode, because they will hold the lock first.
//! - A claim waits for a compatible claim on several locks that is ahead of it. That claim only has to be granted.
//!
//! There is no edge between two shared claims on a single lock: the earlier one waits for nothing that the later one
//! does not also wait for.
//!
//! Edges are added when a claim starts to wait, when a hold becomes exclusive, and when a hold is transferred. Each of
//! these concerns one session or claim, so any new cycle passes through it. The search starts there, alternates between outgoing
//! and incoming edges, and stops when either direction is exhausted. Its cost is therefore the smaller of the two
//! reachable sets. Nothing waits for a session that holds nothing, so most searches end immediately.
//!
//! Semaphores and elections are not covered, because their waiters do not wait for a particular session.
//!
//! The lock model (`tests/recipes/lock/model.rs`) checks this against the obvious algorithm: every session that waits
//! for nothing releases everything, until all sessions have been served.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coracle_store::{Key, SessionId, View};

use super::operation::DeadlockLink;
use super::{Hold, Lock, Mode, RESOURCE_TYPE, Rejection, nesting};
use crate::wait_queue::{ClaimKeyKind, SessionClaim, WaitingClaim, decoded};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum GraphNode {
    Session(SessionId),
    /// A waiting claim, identified by its session and the first of its locks.
    Claim(SessionId, Box<str>),
}

/// The target node of an edge and the lock that causes it. `None` is a candidate that turned out not to be an edge.
type Edge = Option<(GraphNode, Box<str>)>;
type Edges<'a> = Box<dyn Iterator<Item = Edge> + 'a>;

/// The result of examining one more edge.
enum SearchStep {
    New(GraphNode),
    /// The edge leads to a node that was already visited, or is not an edge.
    NothingNew,
    /// There are no more edges.
    Done,
}

/// A breadth-first search in one direction.
struct GraphSearch<'a> {
    edges: fn(View<'a>, &GraphNode, &mut ScannedRanges) -> Edges<'a>,
    view: View<'a>,
    /// The predecessor of each visited node, and the lock of the edge between them.
    seen: BTreeMap<GraphNode, (GraphNode, Box<str>)>,
    frontier: VecDeque<GraphNode>,
    /// The node that is being expanded, with its remaining edges.
    current: Option<(GraphNode, Edges<'a>)>,
    scanned: ScannedRanges,
}

/// The parts of each wait queue that a search has already scanned.
///
/// A claim that blocks one waiter also blocks all later waiters of the same mode. No entry has to be read again for
/// each of them, so a search is linear rather than quadratic in the lengths of the queues that it visits.
///
/// Scans for a session that holds the lock it waits for are not recorded, because they omit that session's own claim. A
/// queue has at most one such session.
#[derive(Default)]
struct ScannedRanges {
    holders: BTreeSet<(Box<str>, bool)>,
    /// Keyed by lock and by whether the mode is shared: how far the queue was scanned from its front or its end.
    waiters: BTreeMap<(Box<str>, bool), Key>,
    /// The same bound for scans on behalf of claims on several locks.
    together: BTreeMap<(Box<str>, bool), Key>,
}

/// Rejects the current operation if it has made `session` wait for itself.
pub(super) fn check(view: View<'_>, session: SessionId) -> Result<(), Rejection> {
    check_node(view, &GraphNode::Session(session))
}

/// Rejects a claim that has just started to wait, first for the lock `first`, if it waits for itself.
pub(super) fn check_claim(view: View<'_>, first: &str, waiter: &WaitingClaim<Mode>) -> Result<(), Rejection> {
    // An upgrade also adds edges to its session, from the waiters that it overtakes.
    check(view, waiter.session)?;
    if waiter.within.is_some() { check_node(view, &waiter.node(first)) } else { Ok(()) }
}

fn check_node(view: View<'_>, start: &GraphNode) -> Result<(), Rejection> {
    let mut behind = GraphSearch::new(view, start, incoming_edges);
    let mut ahead = GraphSearch::new(view, start, outgoing_edges);
    let meeting = loop {
        match behind.step() {
            SearchStep::Done => return Ok(()),
            SearchStep::New(node) if node == *start || ahead.seen.contains_key(&node) => break node,
            _ => {}
        }
        match ahead.step() {
            SearchStep::Done => return Ok(()),
            SearchStep::New(node) if node == *start || behind.seen.contains_key(&node) => break node,
            _ => {}
        }
    };

    let mut path: Vec<_> = ahead.path_to_start(start, &meeting).collect();
    path.reverse();
    // The incoming search followed edges backwards, so each lock belongs to the preceding node.
    let mut at = &meeting;
    for (next, lock) in behind.path_to_start(start, &meeting) {
        path.push((at, lock));
        at = next;
    }

    let link = |(node, lock): (&GraphNode, &str)| match node {
        GraphNode::Session(_) => None,
        GraphNode::Claim(session, _) => {
            let (_, waiter) = Lock::new(lock).waiter(view, *session)?;
            Some(DeadlockLink { session: *session, owner: waiter.owner, lock: lock.into() })
        }
    };
    Err(Rejection::WouldDeadlock(path.into_iter().filter_map(link).collect()))
}

impl<'a> GraphSearch<'a> {
    fn new(
        view: View<'a>,
        start: &GraphNode,
        edges: fn(View<'a>, &GraphNode, &mut ScannedRanges) -> Edges<'a>,
    ) -> Self {
        let open = VecDeque::from([start.clone()]);
        let present = None;
        Self {
            edges,
            view,
            seen: BTreeMap::new(),
            frontier: open,
            current: present,
            scanned: ScannedRanges::default(),
        }
    }

    /// Examines one more edge.
    fn step(&mut self) -> SearchStep {
        loop {
            let Some((from, edges)) = &mut self.current else {
                // Create the edge iterator only now, when the scans of all earlier nodes are complete.
                let Some(node) = self.frontier.pop_front() else { return SearchStep::Done };
                let edges = (self.edges)(self.view, &node, &mut self.scanned);
                self.current = Some((node, edges));
                continue;
            };
            let Some(edge) = edges.next() else {
                self.current = None;
                continue;
            };

            let Some((node, lock)) = edge.filter(|(node, _)| !self.seen.contains_key(node)) else {
                return SearchStep::NothingNew;
            };
            self.seen.insert(node.clone(), (from.clone(), lock));
            self.frontier.push_back(node.clone());
            return SearchStep::New(node);
        }
    }

    /// Returns the nodes on the path from `from` back to the start, each with the lock of its edge.
    fn path_to_start<'s>(
        &'s self,
        start: &'s GraphNode,
        from: &'s GraphNode,
    ) -> impl Iterator<Item = (&'s GraphNode, &'s str)> {
        let before = |node: &GraphNode| self.seen.get(node).map(|(node, lock)| (node, &**lock));
        std::iter::successors(before(from), move |(node, _)| if *node == start { None } else { before(node) })
    }
}

/// Returns the nodes that `node` waits for.
fn outgoing_edges<'a>(view: View<'a>, node: &GraphNode, read: &mut ScannedRanges) -> Edges<'a> {
    let (session, first) = match node {
        GraphNode::Session(session) => {
            let edge = move |key: &Key| match claim(view, key)? {
                (name, LockClaimKind::Waits(_, waiter)) => Some((waiter.node(&name), name.into())),
                (_, LockClaimKind::Holds(_)) => None,
            };
            let enclosed = nesting::enclosed_claims(view, *session).map(move |key| edge(&key));
            return Box::new(view.attached_under(*session, &[RESOURCE_TYPE.0]).map(edge).chain(enclosed));
        }
        GraphNode::Claim(session, first) => (*session, first),
    };

    let mut edges: Vec<Edges<'a>> = Vec::new();
    for (name, key, waiter) in queue_entries(view, session, first) {
        let lock = Lock::new(&name);
        let mode = waiter.terms;
        let of = name.clone();
        let line = (name.clone(), mode == Mode::Shared);

        if !read.holders.contains(&line) {
            let holds = matches!(lock.claim(view, session), Some(SessionClaim::Hold(_)));
            if !holds {
                read.holders.insert(line.clone());
            }
            edges.push(Box::new(lock.holds(view).map(move |(_, hold)| {
                let blocks = hold.session != session && !mode.can_join(Some(hold.terms));
                blocks.then(|| (GraphNode::Session(hold.session), of.clone()))
            })));
        }

        let from = read.waiters.get(&line).cloned().unwrap_or_else(|| lock.start_key());
        let waiters = lock.waiters_between(view, &from, Some(&key));
        read.waiters.insert(line, from.max(key));
        edges.push(Box::new(waiters.map(move |(_, other)| {
            if !mode.can_join(Some(other.terms)) {
                Some((GraphNode::Session(other.session), name.clone()))
            } else if other.together.is_empty() {
                None
            } else {
                Some((other.node(&name), name.clone()))
            }
        })));
    }

    Box::new(edges.into_iter().flatten())
}

/// Returns the nodes that wait for `node`.
fn incoming_edges<'a>(view: View<'a>, node: &GraphNode, read: &mut ScannedRanges) -> Edges<'a> {
    let mut edges: Vec<Edges<'a>> = Vec::new();
    let (session, first) = match node {
        GraphNode::Session(session) => {
            let session = *session;
            for (name, claim) in
                view.attached_under(session, &[RESOURCE_TYPE.0]).filter_map(move |key| claim(view, key))
            {
                // Examining a claim counts as one step, even if it yields no edge.
                edges.push(Box::new(std::iter::once(None)));
                let (mode, place) = match claim {
                    LockClaimKind::Holds(hold) => (hold.terms, None),
                    LockClaimKind::Waits(place, waiter) => (waiter.terms, Some(place)),
                };

                let both = place.is_none() && Lock::new(&name).waiter(view, session).is_some();
                let mut unnoted = BTreeMap::new();
                let known = if both { &mut unnoted } else { &mut read.waiters };
                let waiters = waiters_behind(view, &name, place, mode, known).map(move |waiter| {
                    let waits = waiter.session != session && !waiter.terms.can_join(Some(mode));
                    waits.then(|| (waiter.node(&name), name.as_str().into()))
                });
                edges.push(Box::new(waiters));
            }

            return Box::new(edges.into_iter().flatten());
        }
        GraphNode::Claim(session, first) => (*session, first),
    };

    let enclosing = Lock::new(first).waiter(view, session).and_then(|(_, waiter)| waiter.within);
    let sessions = std::iter::once(session).chain(enclosing.unwrap_or_default());
    let lock = first.clone();
    edges.push(Box::new(sessions.map(move |session| Some((GraphNode::Session(session), lock.clone())))));

    for (name, key, waiter) in
        queue_entries(view, session, first).filter(|(.., waiter)| !waiter.together.is_empty())
    {
        let others = waiters_behind(view, &name, Some(&key), waiter.terms, &mut read.together);
        edges.push(Box::new(others.map(move |other| {
            other.terms.can_join(Some(waiter.terms)).then(|| (other.node(&name), name.clone()))
        })));
    }

    Box::new(edges.into_iter().flatten())
}

enum LockClaimKind<'a> {
    Holds(Hold),
    Waits(&'a Key, WaitingClaim<Mode>),
}

/// Decodes a session's lock key into the lock's name and the claim.
fn claim<'a>(view: View<'a>, key: &'a Key) -> Option<(String, LockClaimKind<'a>)> {
    let (lock, name, part) = Lock::parse_key(key)?;
    let value = &view.get(key)?.value;
    match part {
        ClaimKeyKind::Hold(token) if !lock.is_hold_valid(view, token) => None,
        ClaimKeyKind::Hold(_) => Some((name, LockClaimKind::Holds(decoded(value)))),
        ClaimKeyKind::Wait => Some((name, LockClaimKind::Waits(key, decoded(value)))),
        ClaimKeyKind::Other(_) => None,
    }
}

/// Returns the entries of a waiting claim, one in each of its wait queues.
fn queue_entries<'a>(
    view: View<'a>,
    session: SessionId,
    first: &str,
) -> impl Iterator<Item = (Box<str>, Key, WaitingClaim<Mode>)> + use<'a> {
    let waiter = Lock::new(first).waiter(view, session).map(|(_, waiter)| waiter.together);
    let names = match waiter {
        Some(together) if !together.is_empty() => together,
        _ => vec![first.into()],
    };
    names.into_iter().filter_map(move |name| {
        let (key, waiter) = Lock::new(&name).waiter(view, session)?;
        Some((name, key, waiter))
    })
}

/// Returns a lock's waiters after `place` (all, if `None`), last first. Skips those already scanned for this mode.
fn waiters_behind<'a>(
    view: View<'a>,
    name: &str,
    place: Option<&Key>,
    mode: Mode,
    known: &mut BTreeMap<(Box<str>, bool), Key>,
) -> impl Iterator<Item = WaitingClaim<Mode>> + use<'a> {
    let lock = Lock::new(name);
    let next = |place: &Key| Key::new(RESOURCE_TYPE, &[place.name(), &[0]].concat());
    let start = place.map_or_else(|| lock.start_key(), next);
    let line = (name.into(), mode == Mode::Shared);
    let end = known.get(&line).cloned();
    let unread = lock.waiters_between(view, &start, end.as_ref()).rev();
    known.insert(line, end.map_or(start.clone(), |end| end.min(start)));
    unread.map(|(_, waiter)| waiter)
}

impl WaitingClaim<Mode> {
    /// Returns the graph node of this claim, which waits in the queue of `lock`.
    fn node(&self, lock: &str) -> GraphNode {
        GraphNode::Claim(self.session, self.together.first().map_or_else(|| lock.into(), Clone::clone))
    }
}
