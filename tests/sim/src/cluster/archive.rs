//! Checks continuously that each node's archive lacks history only if a fault explains it (C9). A backfill would
//! otherwise hide a node that loses history in a crash.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_app::resources::service;
use coracle_app::{ApiError, App, Caller};
use coracle_raft::Node;
use coracle_raft::runtime::files::sim::SimDisk;
use coracle_recipes::service::{InstanceRef, InstanceUpdate};
use coracle_store::{HistoryError, Principal, Revision};
use tokio::time::sleep;

use super::{Cluster, DATA, Machine};
use crate::history_query::HistoryQuery;
use crate::trace;
use crate::verdict::{Verdict, Violation, ensure};

/// Shorter than the time that a backfill takes to start, so that most holes are seen.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The holes that one machine's archive may have. Snapshots, damage and failing writes explain holes, and crashes do not.
#[derive(Default)]
pub struct AllowedHoles {
    /// The archive may lack revisions up to this one.
    upto: Cell<Revision>,
    /// Whether the next check must raise `upto` to the current revision.
    is_outdated: Cell<bool>,
    /// Returns whether the latest process has installed a snapshot since the last call.
    has_new_snapshot: RefCell<Option<Box<dyn FnMut() -> bool>>>,
    is_damaged: Cell<bool>,
}

impl AllowedHoles {
    /// Records that the files have been damaged, or copied from a machine on which they may be.
    pub fn note_damage(&self) {
        self.is_damaged.set(true);
        self.is_outdated.set(true);
    }

    /// Records that the process has failed, possibly while it was installing a snapshot.
    pub(super) fn note_failure(&self, disk: &SimDisk) {
        let snapshots = Path::new(DATA).join("snapshots");
        self.is_outdated.update(|it| it || disk.paths().iter().any(|path| path.starts_with(&snapshots)));
    }

    /// Follows the snapshots of a new process. Call it inside that process, because metrics read its clock.
    pub(super) fn note_start(&self, node: &Node) {
        self.note_snapshots();
        let metrics = node.metrics().snapshots;
        let mut seen = 0;
        self.has_new_snapshot.replace(Some(Box::new(move || {
            let installed = metrics.installed.load(Ordering::Relaxed);
            std::mem::replace(&mut seen, installed) != installed
        })));
    }

    /// Returns whether the archive may lack a revision after `compacted`.
    pub(super) fn reach_beyond(&self, compacted: Revision) -> bool {
        self.is_outdated.get() || self.upto.get() > compacted
    }

    fn note_snapshots(&self) {
        if self.has_new_snapshot.borrow_mut().as_mut().is_some_and(|has_new| has_new()) {
            self.is_outdated.set(true);
        }
    }
}

impl Cluster {
    /// Checks all running nodes, and reads from those that have holes. Returns only on a violation.
    pub async fn check_archives(&self) -> Verdict {
        loop {
            for machine in self.machines() {
                if machine.inspect(|node| self.check_archive(&machine, node)).transpose()? == Some(true) {
                    self.read_in_background(&machine);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the archive has holes.
    fn check_archive(&self, machine: &Machine, node: &Node) -> Result<bool, Violation> {
        let allowed = &machine.allowed_holes;
        let name = &machine.host.name;
        let ledger = self.world.ledger.borrow();
        let stats = node.archive().stats();
        allowed.note_snapshots();
        // A checkpoint stops waiting for an archive that cannot be written.
        if allowed.is_outdated.replace(stats.is_full) {
            allowed.upto.set(ledger.revision());
        }

        ensure!(
            stats.damaged_blocks == 0 || allowed.is_damaged.get() || machine.disk().failed() > 0,
            "C9",
            "",
            "{name} cannot read a history file that no fault has damaged"
        );

        let Some((after, upto)) = node.archive().holes().pop() else { return Ok(false) };
        // After a restart, a node lacks the files that it had deleted, until it applies their compaction again.
        ensure!(
            upto <= allowed.upto.get().max(ledger.compacted()),
            "C9",
            "",
            "{name} has lost the changes after revision {after} up to {upto}, and no fault explains it"
        );
        Ok(true)
    }

    fn read_in_background(&self, machine: &Machine) {
        let world = self.world.clone();
        let Some(query) = HistoryQuery::generate(&world.ledger.borrow(), &self.rng) else { return };
        trace::count("history: reads on a node with holes", 1);
        drop(machine.operate(async move |node: Node, _| {
            let result = query.run(&node).await;
            query.check(&world.ledger.borrow(), "", &result).unwrap_or_else(trace::report_violation);
        }));
        drop(machine.operate(async |_, app: App| {
            renew_unknown_instance(&app).await.unwrap_or_else(trace::report_violation);
        }));
    }
}

/// Checks that missing history does not hide that an instance must register again.
async fn renew_unknown_instance(app: &App) -> Verdict {
    let caller = Caller::new(Principal::cluster(), tokio::time::Instant::now(), app.deadline());
    let named = InstanceRef { service: "unknown".into(), id: "unknown".into(), generation: None };
    let error = service::renew(app, caller, &named, InstanceUpdate::default()).await.err();
    let missing = ApiError::from(HistoryError::Missing);
    ensure!(
        error.is_none_or(|it| it.detail != missing.detail),
        "C9",
        "",
        "a renewal failed because history is missing"
    );
    Ok(())
}
