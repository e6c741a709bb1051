//! Restores a new cluster from a copy of a member's data directory while the original cluster keeps running.
//!
//! The new cluster is not started, because its log would not be part of the ledger. Its on-disk state is checked
//! instead.

use std::fmt::Debug;
use std::path::Path;
use std::rc::Rc;

use coracle_raft::restore::{
    RestoreAmendment, RestoreOptions, RestoreReport, RestoreSource, restore_cluster,
};
use coracle_raft::storage::checkpoint::{Checkpoint, Options};
use coracle_recipes::{Operation, Recipes, counter, fence, queue, topic};
use coracle_store::{
    Action, Cause, Change, Command, Event, FeatureLevel, Key, Loader, Millis, Principal, Record, Reply,
    ResourceType, Revision, Row, Selection, Store, Table,
};

use super::{FaultContext, trace_fault};
use crate::cluster::DATA;
use crate::ledger::Ledger;
use crate::trace;
use crate::verdict::{Verdict, Violation, ensure};
use crate::world::Process;

const NEW: &str = "/recovered";

pub async fn recovery(injection: &FaultContext) {
    let victim = injection.victim();
    if victim.status().is_none() {
        return;
    }
    trace_fault(format_args!("a copy of the directory of {} is recovered", victim.name));
    let world = injection.cluster.world.clone();
    let host = injection.cluster.host(FeatureLevel::NEWEST);
    host.disk.replace(victim.disk().copy());
    host.disk.borrow().set_capacity(None);
    let process = Process::new(world.clone(), Rc::new(host), injection.rng.derive("recovery"));
    let verification = process.run(async move {
        let (made, mut store) = match recover().await {
            // The member's log lacks the cluster's first entries, or those of its checkpoint.
            Err(reason) if reason.contains("it was catching up") => return Ok(()),
            recovered => recovered.map_err(|reason| Violation::new("R1", "", reason))?,
        };
        check_data_kept(&world.ledger.borrow(), &made, &store)?;
        check_claims_ended(&made, &store)?;
        check_timers_finish(&mut store)
    });
    verification.await.unwrap_or(Ok(())).unwrap_or_else(trace::report_violation);
    process.kill();
}

/// Restores the directory and returns the state that a node would serve once its first leader has started the epoch.
async fn recover() -> Result<(RestoreReport, Store), String> {
    let source = RestoreSource::Directory(Path::new(DATA));
    let data = Path::new(NEW);
    let mut copied = Contents::default();
    let made =
        restore_cluster(source, data, RestoreOptions::default(), || Box::new(Recipes), &mut copied).await;
    let made = made.map_err(|error| error.to_string())?;

    let mut loader = Loader::new(Box::new(Recipes));
    let opened = Checkpoint::open(&data.join("state"), Options::default());
    let read = opened.and_then(|(it, _)| it.load(|table, key, value| loader.row(table, key, value)));
    read.map_err(|error| error.to_string())?;
    let mut store = loader.finish().map_err(|error| error.to_string())?;
    copied.compare(&Contents::of(&store))?;

    let principal = Principal("cluster".into());
    let action = Action::BeginEpoch(made.epoch);
    store.apply(store.now(), &Command { principal, idempotency: None, guards: Vec::new(), action }.encode());
    Ok((made, store))
}

/// What a restore must copy from its source.
#[derive(Default)]
struct Contents {
    /// All rows but the head, which a restore changes.
    rows: Vec<Row>,
    /// The changes after `tail_start`, without their traces, which are not stored.
    changes: Vec<Change>,
    tail_start: Revision,
    etcd_compact_revision: Revision,
}

impl Contents {
    fn of(store: &Store) -> Self {
        let tail_start = store.tail_start();
        let tail = store.changes_after(tail_start).expect("the tail is in memory");
        let changes =
            tail.map(|it| Change::new(it.revision, it.time, it.events.clone(), it.annotations.clone()));
        Self {
            rows: store.rows().split_off(1),
            changes: changes.collect(),
            tail_start,
            etcd_compact_revision: store.etcd_compact_revision(),
        }
    }

    /// Checks that `restored` is the same, except that it may lack changes that an etcd client has compacted.
    fn compare(&self, restored: &Self) -> Result<(), String> {
        if restored.tail_start > self.tail_start.max(self.etcd_compact_revision) {
            return Err(format!(
                "the restore dropped readable history: tail_start={:?}",
                restored.tail_start
            ));
        }

        let remaining = self.changes.iter().filter(|change| change.revision > restored.tail_start);
        check_same("changes", remaining, &restored.changes)?;

        // Dropping a change moves the boundaries of the history's rows, and adds a tombstone for each deleted key.
        let is_comparable =
            |row: &&Row| row.table != Table::Changes || restored.tail_start == self.tail_start;
        check_same("rows", self.rows.iter().filter(is_comparable), restored.rows.iter().filter(is_comparable))
    }
}

impl RestoreAmendment for Contents {
    fn plan(&mut self, store: &Store) -> Vec<coracle_store::Operation> {
        *self = Self::of(store);
        Vec::new()
    }

    fn check(&mut self, _: Vec<Reply>) -> Result<(), String> {
        Ok(())
    }
}

fn check_same<T: PartialEq + Debug>(
    what: &str,
    source: impl IntoIterator<Item = T>,
    on_disk: impl IntoIterator<Item = T>,
) -> Result<(), String> {
    let source = Vec::from_iter(source);
    let on_disk = Vec::from_iter(on_disk);
    if source == on_disk {
        return Ok(());
    }
    let extra = on_disk.iter().find(|item| !source.contains(item));
    let missing = source.iter().find(|item| !on_disk.contains(item));
    Err(format!("the {what} on disk differ from those of the source: extra={extra:?} missing={missing:?}"))
}

/// R1: keys, counters, fences and messages are as they were.
fn check_data_kept(ledger: &Ledger, made: &RestoreReport, store: &Store) -> Verdict {
    // The end of a log may never be committed.
    let last = usize::try_from(made.index).ok().and_then(|index| ledger.entries.get(index));
    if last.is_none_or(|last| (last.revision, last.time) != (made.revision, made.time)) {
        return Ok(());
    }

    for (key, record) in ledger.records(&Selection::All, made.revision) {
        let event =
            Event { key: key.clone(), record: Some(record.clone()), previous: None, cause: Cause::Command };
        let remains = match coracle_recipes::describe(&event) {
            // An item of a barrier queue may stand for a session.
            Some(it) if it.op == "sent" => {
                queue::config(store.view(), &it.name).kind != queue::Kind::Barrier
                    && !is_past_ttl(ledger, &record, made)
            }
            Some(it) if key.resource_type() == topic::RESOURCE_TYPE => it.op == "published",
            _ => {
                [ResourceType::KV, counter::RESOURCE_TYPE, fence::RESOURCE_TYPE]
                    .contains(&key.resource_type())
                    && record.session().is_none()
            }
        };

        ensure!(
            !remains || store.get(&key) == Some(&record),
            "R1",
            "",
            "{key:?} was {record:?} before the restore, but is now {:?}",
            store.get(&key)
        );
    }
    Ok(())
}

/// Whether a message's ttl has passed. Such a message is dropped when it is requeued.
fn is_past_ttl(ledger: &Ledger, message: &Record, made: &RestoreReport) -> bool {
    let Some(entry) = ledger.entry_of_revision(message.create_revision) else { return false };
    let Some(Operation::Queue(queue::Operation::Send(send))) = entry.operation() else { return false };
    send.messages.iter().filter_map(|it| it.ttl).any(|ttl| entry.time.after(ttl) <= made.time)
}

/// R2: revisions have jumped to the new epoch, and no claims are held.
fn check_claims_ended(made: &RestoreReport, store: &Store) -> Verdict {
    let view = store.view();
    ensure!(
        store.epoch() >= made.epoch
            && view.predates(made.revision.next(), store.epoch())
            && store.revision() >= view.epoch_start(),
        "R2",
        "",
        "{made:?}"
    );
    for session in store.sessions() {
        let is_of_keys = view.attached(session.id).all(|key: &Key| key.resource_type() == ResourceType::KV);
        let is_new = view
            .get(&coracle_store::session::key(session.id))
            .is_some_and(|it| it.create_revision > made.revision);
        ensure!(session.private && is_of_keys && is_new, "R2", "", "{session:?} survived the restore");
    }
    for name in queue::list(view, "", None, usize::MAX) {
        let busy = queue::read(view, &name).map_or(0, |it| it.in_flight + it.waiting);
        ensure!(busy == 0, "R2", "", "{busy} deliveries and receivers of queue {name} survived the restore");
    }
    Ok(())
}

/// Checks that timers pending in the old cluster expire in the new one.
fn check_timers_finish(store: &mut Store) -> Verdict {
    let principal = Principal("cluster".into());
    let later = store.now().after(Millis(3_600_000));
    let advance =
        Command { principal, idempotency: None, guards: Vec::new(), action: Action::Advance }.encode();
    let is_at_rest = (0..1000).any(|_| {
        store.apply(later, &advance);
        store.due().is_none_or(|due| due > later)
    });
    ensure!(is_at_rest, "R2", "", "timers from before the restore never finish");
    Ok(())
}
