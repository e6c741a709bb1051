//! Clients that put and delete keys, with preconditions and in transactions.

use coracle_app::resources::{kv, txn};
use coracle_store::command::{Comparison, Delete, DeleteRange, Precondition, Put, Transaction};
use coracle_store::{Action, Attach, Condition, ContentType, Key, Operation, Outcome, Revision, Selection};

use super::{Folder, model};
use crate::client::Client;
use crate::load::requests::{Write, rest_or_rush};
use crate::load_context::LoadContext;
use crate::rng::SeededRng;
use crate::verdict::{Verdict, ensure};

/// Writes keys in a folder until the run ends. The responses must match the log, and the log must match the model.
pub async fn write(scene: &LoadContext, folder: Folder) -> Verdict {
    let pace = scene.rng.pick(&[200, 500, 1200]);
    let work = async |client: Client| {
        let mut writes = Vec::new();
        while scene.is_running() {
            let action = WriteGenerator { scene, rng: &client.rng, folder }.action();
            // During this pause, other clients may change the keys that the action compares.
            rest_or_rush(&client.rng, pace).await;
            writes.push((ask(&client, folder, action.clone()).await, action));
        }
        writes
    };
    let writes = scene.callers("writer", 1..=4, work).await;

    let ledger = scene.ledger();
    for (write, action) in writes.iter().flatten() {
        let Some(entry) = write.effect(&ledger)? else { continue };
        let returned = write.call.success().map(|done| &done.outcome);
        let mut compacted = entry.reply.clone();
        if write.call.success().is_some_and(|done| done.replayed) && entry.revision <= ledger.compacted() {
            compacted.remove_values();
        }

        let is_same = entry.command.as_ref().is_some_and(|command| command.action == *action)
            && returned.is_none_or(|returned| {
                [&entry.reply, &compacted].iter().any(|it| it.result.as_ref() == Ok(returned))
            });
        ensure!(is_same, "C1", folder.0, "{action:?} returned {returned:?}, but the log has {entry:?}");
        scene.count(if returned.is_some() { "keys: written" } else { "keys: written without a response" });
    }
    model::check(scene, folder)
}

async fn ask(client: &Client, folder: Folder, action: Action) -> Write<Outcome> {
    let what = action.clone();
    let request = async move |app, caller| {
        Ok(match action.clone() {
            Action::One(Operation::Put(put)) => kv::put(&app, caller, put).await?.map(Outcome::Put),
            Action::One(Operation::Delete(it)) => kv::delete(&app, caller, it).await?.map(Outcome::Deleted),
            Action::Transaction(it) => txn::run(&app, caller, it).await?.map(Outcome::Transaction),
            other => unreachable!("the workload never generates {other:?}"),
        })
    };
    Write::submit(client, folder.0, format_args!("{what:?}"), request).await
}

/// Generates random writes.
struct WriteGenerator<'a> {
    scene: &'a LoadContext,
    rng: &'a SeededRng,
    folder: Folder,
}

impl WriteGenerator<'_> {
    fn action(&self) -> Action {
        if self.rng.chance(0.7) {
            return Action::One(self.change(self.folder.any_key(self.rng)));
        }
        let conditions = (0..self.rng.draw(0..=2)).map(|_| self.condition()).collect();
        Action::Transaction(Transaction { conditions, then: self.branch(), otherwise: self.branch() })
    }

    fn change(&self, key: Key) -> Operation {
        let precondition = match self.rng.draw(0..12) {
            0 => Precondition::Absent,
            1 => Precondition::Present,
            2..=4 => Precondition::Matches(self.revision_of(&key)),
            _ => Precondition::None,
        };

        let return_previous = self.rng.chance(0.3);
        if self.rng.chance(0.2) {
            return Operation::Delete(Delete { key, precondition, return_previous });
        }

        let value = self.rng.draw(0..1_000_000).to_string().into_bytes().into();
        let content_type = ContentType::Text;
        let attach = Attach::None;
        Operation::Put(Put {
            key,
            value,
            content_type,
            attach,
            precondition,
            return_previous,
            deadline: None,
            keeps_value: None,
        })
    }

    /// Generates a branch. Each operation gets its own two keys, because a transaction may not write a key twice.
    fn branch(&self) -> Vec<Operation> {
        let Self { rng, folder, .. } = self;
        let operation = |first| match rng.draw(0..8) {
            0 | 1 => None,
            2 => Some(Operation::Get(folder.any_key(rng))),
            3 => Some(Operation::DeleteRange(DeleteRange {
                start: folder.key(first),
                end: Some(folder.key(first + 2)),
            })),
            _ => Some(self.change(folder.key(first + rng.draw(0..2)))),
        };
        (0..Folder::SIZE).step_by(2).filter_map(operation).collect()
    }

    fn condition(&self) -> Condition {
        let key = self.folder.any_key(self.rng);
        let revision = self.revision_of(&key);
        let how =
            self.rng.pick(&[Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater]);
        match self.rng.draw(0..5) {
            0 => Condition::Exists { key, exists: self.rng.chance(0.7) },
            1 => Condition::Version { key, comparison: how, than: self.rng.draw(0..4) },
            2 => Condition::Value { key, comparison: how, than: b"5".as_slice().into() },
            3 => Condition::CreateRevision { key, comparison: how, than: revision },
            _ => Condition::ModRevision { key, comparison: how, than: revision },
        }
    }

    fn revision_of(&self, key: &Key) -> Revision {
        let ledger = self.scene.ledger();
        let found = ledger.records(&Selection::Key(key.clone()), ledger.revision());
        found.first().map_or(Revision(0), |(_, record)| record.mod_revision)
    }
}
