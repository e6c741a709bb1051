//! Models a service as a table. After each log entry, the events so far must describe exactly these rows.

use std::collections::BTreeMap;

use coracle_recipes as recipes;
use coracle_recipes::service::{
    Instance, InstanceRef, Operation, Rejection, Settings, Status, instance_change,
};
use coracle_store::{self as store, Action, Attach, Cause, Millis, Revision, SessionId, Timestamp, session};

use super::NAME;
use crate::ledger::Entry;
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};

#[derive(Debug, PartialEq, Eq)]
struct Row {
    generation: Revision,
    session: SessionId,
    status: Status,
    note: Option<Box<str>>,
    is_unverified: bool,
    /// The log time at which the instance is removed, if its session has expired.
    leaves: Option<Timestamp>,
}

impl Row {
    fn of(it: &Instance) -> Option<Self> {
        Some(Self {
            generation: it.generation,
            session: it.session()?,
            status: it.status(),
            note: it.note.clone(),
            is_unverified: it.unverified.is_some(),
            leaves: it.remove_at,
        })
    }
}

#[derive(Default)]
struct Table {
    rows: BTreeMap<Box<str>, Row>,
    settings: Settings,
}

pub fn check(load_context: &LoadContext) -> Verdict {
    let mut table = Table::default();
    let mut real = BTreeMap::new();
    for entry in &load_context.ledger().entries {
        let mut rule = "D2";
        if let Some(recipes::Operation::Service(operation)) = entry.operation()
            && !entry.reply.replayed
        {
            rule = "D3";
            let done = table.operate(operation, entry.revision).map_err(store::Rejection::from);
            let is_same = done.as_ref().err() == entry.reply.result.as_ref().err();
            ensure!(is_same, rule, NAME, "the model expects the reply {done:?} for {entry:?}");
            load_context.count(done.unwrap_or("services: late call rejected"));
        } else if entry.command.as_ref().is_some_and(|command| command.action == Action::Advance) {
            table.rows.retain(|_, row| row.leaves.is_none_or(|at| at > entry.time));
        }

        for event in entry.change.iter().flat_map(|change| &change.events) {
            if let Some((id, _, is)) = instance_change(event) {
                real.remove(&*id);
                real.extend(is.as_ref().and_then(Row::of).map(|row| (id.into_boxed_str(), row)));
            } else if let Some(session) = session::id_of(&event.key)
                && event.record.is_none()
                && table.lose(session, entry)
            {
                ensure!(
                    event.cause == Cause::SessionExpired,
                    "D1",
                    NAME,
                    "an instance's session ended without expiring in {entry:?}"
                );
                load_context.count("services: lost");
            }
        }

        ensure!(
            real == table.rows,
            rule,
            NAME,
            "the instances are {real:?}, expected {:?} after {entry:?}",
            table.rows
        );
    }
    Ok(())
}

impl Table {
    /// Applies an operation and returns the name of the coverage counter to increment.
    fn operate(&mut self, operation: Operation, generation: Revision) -> Result<&'static str, Rejection> {
        match operation {
            Operation::Configure(_, settings) => {
                self.settings = settings;
                Ok("services: configured")
            }
            Operation::Register(register) => {
                let Attach::Private(open) = register.attach else {
                    unreachable!("every registration has a ttl")
                };
                let status = register.status;
                let note = register.note;
                let is_unverified = register.unverified.is_some() && status == Status::Critical;
                let row = Row { generation, session: open.id, status, note, is_unverified, leaves: None };
                Ok(self
                    .rows
                    .insert(register.named.id, row)
                    .map_or("services: registered", |_| "services: replaced"))
            }
            Operation::Renew(named, news) => {
                let row = self.find(&named)?;
                if row.leaves.is_some() {
                    return Err(Rejection::Lost(row.session));
                }
                if let Some(status) = news.status.filter(|status| *status != row.status) {
                    row.status = status;
                    row.note = news.note;
                    row.is_unverified &= status == Status::Critical;
                }
                Ok("services: status updated")
            }
            Operation::Deregister(named) => {
                self.find(&named)?;
                self.rows.remove(&named.id);
                Ok("services: deregistered")
            }
            other => unreachable!("the workload never generates {other:?}"),
        }
    }

    fn find(&mut self, named: &InstanceRef) -> Result<&mut Row, Rejection> {
        let row = self.rows.get_mut(&named.id).ok_or(Rejection::NotFound)?;
        if named.generation == Some(row.generation) {
            Ok(row)
        } else {
            Err(Rejection::Replaced(row.generation))
        }
    }

    /// Ends a session. Returns whether an instance was attached to it.
    fn lose(&mut self, session: SessionId, entry: &Entry) -> bool {
        let Some((id, row)) = self.rows.extract_if(.., |_, row| row.session == session).next() else {
            return false;
        };
        let retention = self.settings.deregister_after;
        if retention > Millis(0) {
            self.rows.insert(
                id,
                Row { status: Status::Critical, leaves: Some(entry.time.after(retention)), ..row },
            );
        }
        true
    }
}
