//! Runs an etcd transaction in two passes. The first chooses all branches against the state before the transaction,
//! and the second executes their operations.

use super::query::view_at;
use super::{ANSWER_BYTES, Compare, Found, Keys, Put, Query, Step, Stepped, Target, Transacted, Transaction};
use crate::ids::{Family, Key};
use crate::level::Level;
use crate::record::{Cause, ContentType, Record};
use crate::reply::Refusal;
use crate::store::State;
use crate::txn::{Txn, View};
use crate::{cost, mvcc};

/// An upper bound on the bytes of a response item besides its key, its value and the name of its content type.
const ITEM_BYTES: usize = 64;

/// The operations of the chosen branch.
struct Way<'a> {
    succeeded: bool,
    steps: Vec<Chosen<'a>>,
}

enum Chosen<'a> {
    Range(&'a Query),
    /// The result of a read at a past revision. It runs in the first pass, because the history does not include the
    /// writes of earlier operations in this transaction.
    Found(Found),
    Put(&'a Put),
    Delete(&'a Keys, bool),
    Nested(Way<'a>),
}

pub(super) fn write(txn: &mut Txn<'_>, transaction: &Transaction) -> Result<Transacted, Refusal> {
    if txn.level() >= Level::SEVEN {
        cost::check_scans(txn.state, transaction)?;
    }
    let mut room = Room::new(ANSWER_BYTES);
    let way = choose(txn.state, transaction, &mut room)?;
    take(txn, way, &mut room)
}

fn choose<'a>(state: &State, transaction: &'a Transaction, room: &mut Room) -> Result<Way<'a>, Refusal> {
    let view = View::of(state);
    transaction.compares.iter().try_for_each(|compare| check(compare.keys.first()))?;
    let succeeded = transaction.compares.iter().all(|compare| holds(view, compare));
    let steps = if succeeded { &transaction.then } else { &transaction.otherwise };
    let chosen = |step: &'a Step| {
        Ok(match step {
            Step::Range(query) => {
                check(query.keys.first())?;
                match query.at {
                    None => Chosen::Range(query),
                    at => Chosen::Found(room.found(query.find(view_at(state, at)?))?),
                }
            }
            Step::Put(put) => {
                check(&put.key)?;
                if let Some(id) = put.lease.filter(|id| view.session(*id).is_none()) {
                    return Err(Refusal::SessionExpired(id));
                }
                if (put.value.is_none() || put.keeps_lease) && view.get(&put.key).is_none() {
                    return Err(Refusal::NoKey(put.key.clone()));
                }
                Chosen::Put(put)
            }
            Step::Delete(keys, answers) => check(keys.first()).map(|()| Chosen::Delete(keys, *answers))?,
            Step::Nested(nested) => Chosen::Nested(choose(state, nested, room)?),
        })
    };
    Ok(Way { succeeded, steps: steps.iter().map(chosen).collect::<Result<_, _>>()? })
}

fn check(key: &Key) -> Result<(), Refusal> {
    if key.family() == Family::KV && !key.name().is_empty() { Ok(()) } else { Err(Refusal::Malformed) }
}

fn holds(view: View<'_>, compare: &Compare) -> bool {
    let mut records = compare.keys.of(view).map(|(_, record)| &**record);
    compare.holds_of(records.next()) && records.all(|record| compare.holds_of(Some(record)))
}

impl Compare {
    /// Evaluates the comparison for one key. Pass `None` if the range has no keys.
    #[must_use]
    pub fn holds_of(&self, record: Option<&Record>) -> bool {
        let is = self.is;
        let number = |of: fn(&Record) -> u64| record.map_or(0, |record| of(record).cast_signed());
        match &self.than {
            Target::Version(than) => is.holds(&number(|record| record.version), than),
            Target::Created(than) => is.holds(&number(|record| record.create_revision.0), than),
            Target::Modified(than) => is.holds(&number(|record| record.mod_revision.0), than),
            Target::Lease(than) => is.holds(&number(|record| record.session.map_or(0, |id| id.0)), than),
            Target::Value(than) => record.is_some_and(|record| is.holds(&record.value, than)),
        }
    }
}

fn take(txn: &mut Txn<'_>, way: Way<'_>, room: &mut Room) -> Result<Transacted, Refusal> {
    let mut steps = Vec::with_capacity(way.steps.len());
    for chosen in way.steps {
        let stepped = match chosen {
            Chosen::Range(query) => Stepped::Range(room.found(query.find(txn.view()))?),
            Chosen::Found(found) => Stepped::Range(found),
            Chosen::Put(asked) => Stepped::Put(put(txn, asked, room)?),
            Chosen::Delete(keys, answers) => delete(txn, keys, answers, room)?,
            Chosen::Nested(way) => Stepped::Nested(take(txn, way, room)?),
        };
        txn.has_told_revision = txn.cost() > 0;
        steps.push((if txn.has_told_revision { txn.revision() } else { txn.view().revision() }, stepped));
    }
    Ok(Transacted { succeeded: way.succeeded, steps })
}

fn put(txn: &mut Txn<'_>, put: &Put, room: &mut Room) -> Result<Option<(Key, Record)>, Refusal> {
    let (key, current) = txn.stored(put.key.clone());
    let (value, content_type) = match (&put.value, &current) {
        (Some(value), _) if std::str::from_utf8(value).is_ok() => (value.clone(), ContentType::Text),
        (Some(value), _) => (value.clone(), ContentType::Binary),
        (None, Some(current)) => (current.value.clone(), current.content_type.clone()),
        (None, None) => return Err(Refusal::NoKey(key)),
    };
    let session =
        if put.keeps_lease { current.as_ref().and_then(|current| current.session) } else { put.lease };
    let before = current.as_ref().map_or(0, |current| mvcc::size(&key, current.value.len()));
    txn.make_room(
        usize::try_from(mvcc::size(&key, value.len()).saturating_sub(before)).unwrap_or(usize::MAX),
    )?;
    let previous =
        current.filter(|_| put.answers_previous).map(|record| room.item(&key, &record)).transpose()?;
    txn.put(key, value, content_type, session);
    Ok(previous)
}

fn delete(txn: &mut Txn<'_>, keys: &Keys, answers: bool, room: &mut Room) -> Result<Stepped, Refusal> {
    let (mut gone, mut previous) = (Vec::new(), Vec::new());
    for (key, record) in keys.of(txn.view()) {
        gone.push(key.clone());
        if answers {
            previous.push(room.item(key, record)?);
        }
    }
    for key in &gone {
        txn.delete(key, Cause::Command);
    }
    Ok(Stepped::Delete(gone.len() as u64, previous))
}

/// The number of bytes that a response may still grow by.
pub struct Room {
    left: usize,
    most: usize,
}

impl Room {
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self { left: most, most }
    }

    pub(crate) fn take(&mut self, key: &Key, record: &Record) -> Result<(), Refusal> {
        self.take_value(key, &record.value, &record.content_type)
    }

    pub(crate) fn take_value(&mut self, key: &Key, value: &[u8], kind: &ContentType) -> Result<(), Refusal> {
        let left = self.left.checked_sub(key.as_bytes().len() + value.len() + kind.name_bytes() + ITEM_BYTES);
        self.left = left.ok_or(Refusal::LongAnswer(self.most as u64))?;
        Ok(())
    }

    fn item(&mut self, key: &Key, record: &Record) -> Result<(Key, Record), Refusal> {
        self.take(key, record).map(|()| (key.clone(), record.clone()))
    }

    /// Charges the items of a range result to the budget, and returns the result.
    ///
    /// # Errors
    /// [`Rejection::ResponseTooLarge`] if the budget is exceeded.
    pub fn found(&mut self, found: Found) -> Result<Found, Refusal> {
        found.items.iter().try_for_each(|(key, record)| self.take(key, record))?;
        Ok(found)
    }
}
