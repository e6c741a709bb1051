//! Models keys as a map, to check the reply and the changes of every log entry (C5, C6, W8, W9).

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use coracle_store::command::reply::{DeleteOutcome, PutOutcome, TransactionOutcome};
use coracle_store::command::{Comparison, Delete, DeleteRange, Precondition, Put};
use coracle_store::{Action, Condition, Key, Operation, Outcome, Record, Rejection, Revision};

use super::Folder;
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};

pub fn check(load_context: &LoadContext, folder: Folder) -> Verdict {
    let mut keys = BTreeMap::new();
    let ours = folder.all().selection();
    for entry in &load_context.ledger().entries {
        let events = entry.change.iter().flat_map(|change| &change.events);
        let events: BTreeMap<_, _> = events
            .filter(|event| ours.matches(event))
            .map(|event| (&event.key, (event.previous.as_deref(), event.record.as_deref())))
            .collect();

        let requested =
            entry.command.as_ref().filter(|it| it.principal.0.starts_with(folder.0) && !entry.reply.replayed);
        let Some(command) = requested else {
            ensure!(events.is_empty(), "C1", folder.0, "keys changed without a client's write in {entry:?}");
            continue;
        };

        let mut draft = Draft { keys: keys.clone(), revision: entry.revision };
        let answer = draft.act(&command.action);
        let rule = if matches!(command.action, Action::Transaction(_)) { "C6" } else { "C5" };
        ensure!(
            answer == entry.reply.result,
            rule,
            folder.0,
            "the model expects the reply {answer:?} for {entry:?}"
        );

        if answer.is_err() {
            load_context.count("keys: rejected by a precondition");
            draft.keys.clone_from(&keys);
        }

        let all: BTreeSet<_> = keys.keys().chain(draft.keys.keys()).collect();
        let both = all.into_iter().map(|key| (key, (keys.get(key), draft.keys.get(key))));
        let changed: BTreeMap<_, _> = both.filter(|(_, (was, is))| was != is).collect();
        ensure!(changed == events, rule, folder.0, "the model expects the changes {changed:?} for {entry:?}");
        keys = draft.keys;
    }
    Ok(())
}

/// A working copy of the keys, to which one entry is applied.
struct Draft {
    keys: BTreeMap<Key, Record>,
    revision: Revision,
}

impl Draft {
    fn act(&mut self, action: &Action) -> Result<Outcome, Rejection> {
        match action {
            Action::One(operation) => self.operate(operation.clone()),
            Action::Transaction(transaction) => {
                let succeeded = transaction.conditions.iter().all(|condition| self.holds(condition));
                let branch = if succeeded { &transaction.then } else { &transaction.otherwise };
                let results = branch.iter().map(|it| self.operate(it.clone())).collect::<Result<_, _>>()?;
                Ok(Outcome::Transaction(TransactionOutcome { succeeded, results }))
            }
            other => unreachable!("the workload never generates {other:?}"),
        }
    }

    fn operate(&mut self, operation: Operation) -> Result<Outcome, Rejection> {
        let deleted = |deleted, previous| Outcome::Deleted(DeleteOutcome { deleted, more: false, previous });
        Ok(match operation {
            Operation::Get(key) => Outcome::Got(key.clone(), self.keys.get(&key).cloned()),
            Operation::Put(Put { key, value, content_type, precondition, return_previous, .. }) => {
                let was = self.take(&key, precondition)?;
                let mod_revision = self.revision;
                let session = None;
                let (create_revision, version) =
                    was.as_ref().map_or((mod_revision, 1), |was| (was.create_revision, was.version + 1));
                let record = Record {
                    value,
                    content_type,
                    create_revision,
                    mod_revision,
                    version,
                    lifetime: session.into(),
                };
                self.keys.insert(key.clone(), record);
                Outcome::Put(PutOutcome {
                    key,
                    version,
                    session,
                    previous: was.filter(|_| return_previous),
                    deadline: None,
                })
            }
            Operation::Delete(Delete { key, precondition, return_previous }) => {
                let was = self.take(&key, precondition)?;
                deleted(was.is_some().into(), was.filter(|_| return_previous))
            }
            Operation::DeleteRange(DeleteRange { start, end: Some(end) }) => {
                deleted(self.keys.extract_if(start..end, |_, _| true).count() as u64, None)
            }
            other => unreachable!("the workload never generates {other:?}"),
        })
    }

    fn take(&mut self, key: &Key, precondition: Precondition) -> Result<Option<Record>, Rejection> {
        let revision = self.keys.get(key).map(|record| record.mod_revision);
        let holds = match precondition {
            Precondition::None => true,
            Precondition::Matches(expected) => revision == Some(expected),
            Precondition::Absent => revision.is_none(),
            Precondition::Present => revision.is_some(),
        };
        if !holds {
            return Err(Rejection::RevisionMismatch(key.clone(), revision.unwrap_or_default()));
        }
        Ok(self.keys.remove(key))
    }

    fn holds(&self, condition: &Condition) -> bool {
        let number = |key: &Key, of: fn(&Record) -> u64| self.keys.get(key).map_or(0, of);
        let is = |how: &Comparison, order: Ordering| match how {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::Greater => order.is_gt(),
        };

        match condition {
            Condition::Exists { key, exists: expected } => self.keys.contains_key(key) == *expected,
            Condition::ModRevision { key, comparison: how, than } => {
                is(how, number(key, |it| it.mod_revision.0).cmp(&than.0))
            }
            Condition::CreateRevision { key, comparison: how, than } => {
                is(how, number(key, |it| it.create_revision.0).cmp(&than.0))
            }
            Condition::Version { key, comparison: how, than } => {
                is(how, number(key, |it| it.version).cmp(than))
            }
            Condition::Value { key, comparison: how, than } => {
                self.keys.get(key).is_some_and(|it| is(how, it.value.cmp(than)))
            }
            other => unreachable!("the workload never generates {other:?}"),
        }
    }
}
