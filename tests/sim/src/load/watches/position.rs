//! Models a watcher as a position in the ledger. Each frame must contain exactly what comes next.

use std::sync::Arc;
use std::time::Duration;

use coracle_app::stream::watch::{self, SnapshotItems};
use coracle_store::{Change, Revision, Selection};

use crate::client::Client;
use crate::load_context::LoadContext;
use crate::trace::{self, Time};
use crate::verdict::{Verdict, Violation, ensure};

/// How soon a healthy cluster reports a change.
pub const PROMPT: Duration = Duration::from_secs(1);

pub type Frame = watch::WatchFrame<SnapshotItems, Vec<Arc<Change>>>;

/// A watcher's position in the ledger.
pub struct Position<'a> {
    pub(super) scene: &'a LoadContext,
    name: String,
    pub(super) subject: &'static str,
    pub(super) keys: Selection,
    /// The watcher has seen everything up to this revision.
    pub(super) after: Revision,
    /// Whether the watcher requested the current state or was notified of a gap.
    pub(super) awaits_snapshot: bool,
}

impl<'a> Position<'a> {
    pub fn new(scene: &'a LoadContext, client: &Client, subject: &'static str, keys: Selection) -> Self {
        Self { scene, name: client.name.clone(), subject, keys, after: Revision(0), awaits_snapshot: false }
    }

    pub(super) fn take(&mut self, frame: &Frame) -> Verdict {
        let Self { scene, subject, after, ref name, .. } = *self;
        match (frame, self.awaits_snapshot) {
            (Frame::Snapshot { revision, items: SnapshotItems::Records(told), more: false }, true) => {
                let real = scene.ledger().records(&self.keys, *revision);
                ensure!(
                    *told == real,
                    "C4",
                    subject,
                    "{name} received the snapshot {told:?} at revision {revision}, expected {real:?}"
                );
                ensure!(
                    *revision >= after,
                    "W1",
                    subject,
                    "{name} moved backwards from revision {after} to {revision}"
                );
                self.after = *revision;
                self.awaits_snapshot = false;
            }
            // The snapshot's revision was compacted before the watcher read it.
            (Frame::Lagged { after: 0 }, true) => self.is_compacted()?,
            (Frame::Changes(changes), false) => changes.iter().try_for_each(|change| self.step(change))?,
            (Frame::Synced { after, .. } | Frame::Progress { after, .. }, false) => {
                self.pass("W6", Revision(*after))?;
                scene.count("watches: progress");
            }
            (Frame::Bye { after, .. }, false) => {
                self.pass("W5", Revision(*after))?;
                scene.count("watches: ended with bye");
            }
            (Frame::Lagged { after }, false) => {
                self.pass("W10", Revision(*after))?;
                self.is_compacted()?;
                scene.count("watches: lagged");
            }
            (Frame::Gap { from, to }, false) => {
                let is_true = *from == after.0 && from < to && *to <= scene.ledger().compacted().0;
                ensure!(
                    is_true,
                    "W10",
                    subject,
                    "{name} is at revision {after}, and received the incorrect {frame:?}"
                );
                self.awaits_snapshot = true;
                scene.count("watches: gaps");
            }
            _ => {
                return Err(Violation::new(
                    "W10",
                    subject,
                    format!("{name} received the unexpected frame {frame:?}"),
                ));
            }
        }
        Ok(())
    }

    fn step(&mut self, received: &Change) -> Verdict {
        let Self { scene, subject, after, .. } = *self;
        let at = received.revision;
        ensure!(at >= after, "W1", subject, "{} received revision {at} after {after}", self.name);
        ensure!(at != after, "W2", subject, "{} received revision {at} twice", self.name);
        self.pass("W4", Revision(at.0 - 1))?;

        let ledger = scene.ledger();
        let real = ledger.touching(&self.keys, self.after).next().map(|(_, change)| change);
        ensure!(
            real.is_some_and(|real| real.revision == at),
            "W7",
            subject,
            "{} received {received:?}, which it does not watch",
            self.name
        );
        ensure!(
            real == Some(received),
            "W3",
            subject,
            "{} received {received:?}, expected {real:?}",
            self.name
        );

        self.after = at;
        scene.count("watches: changes received");
        Ok(())
    }

    /// The next revision that the watcher must receive, and when it was created.
    fn next(&self) -> Option<(Revision, Time)> {
        self.scene
            .ledger()
            .touching(&self.keys, self.after)
            .next()
            .map(|(entry, _)| (entry.revision, entry.at))
    }

    /// Checks a report that nothing else happened up to a revision.
    pub(super) fn pass(&mut self, rule: &'static str, to: Revision) -> Verdict {
        let Self { name, subject, after, .. } = &*self;
        let furthest =
            self.next().map_or(self.scene.ledger().revision().max(*after), |(next, _)| Revision(next.0 - 1));
        ensure!(to >= *after, rule, subject, "{name} moved backwards from revision {after} to {to}");
        ensure!(
            to <= furthest,
            rule,
            subject,
            "{name} moved from revision {after} to {to} and missed {}",
            furthest.next()
        );
        self.after = to;
        Ok(())
    }

    /// Checks a report that the needed history was compacted.
    pub(super) fn is_compacted(&self) -> Verdict {
        let Self { scene, name, subject, after, .. } = self;
        ensure!(
            *after < scene.ledger().compacted(),
            "W10",
            subject,
            "{name} was told that the history after {after} is compacted, but it is retained"
        );
        Ok(())
    }

    /// Checks that a watcher connected since `since` has received all but the most recent changes.
    pub(super) fn is_not_behind(&self, since: Time) -> Verdict {
        let Some((revision, made)) = self.next() else { return Ok(()) };
        let due = trace::now().saturating_sub(PROMPT);
        let is_late = made.max(since) < due && self.scene.was_quiet(due, trace::now());
        ensure!(
            !is_late,
            "W11",
            self.subject,
            "{} has not received revision {revision}, created at {made:?}",
            self.name
        );
        Ok(())
    }
}
