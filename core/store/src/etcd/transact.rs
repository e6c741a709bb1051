//! Runs an etcd transaction in two passes. The first chooses all branches against the state before the transaction,
//! and the second executes their operations.

use super::query::{check_revision, view_at};
use super::scan_limit;
use super::{
    EtcdCompare, EtcdCompareTarget, EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdPut, EtcdTxn, EtcdTxnResult,
    RangeQuery, RangeResult, TXN_RESPONSE_BYTES,
};
use crate::command::reply::Rejection;
use crate::ids::{Key, ResourceType};
use crate::mvcc;
use crate::mvcc::record::{Cause, ContentType, Record};
use crate::quota::Purpose;
use crate::store::State;
use crate::txn::{RecordDraft, Txn};
use crate::view::View;

/// An upper bound on the bytes of a response item besides its key, its value and the name of its content type.
const ITEM_BYTES: usize = 64;

/// The operations of the chosen branch.
struct ChosenBranch<'a> {
    succeeded: bool,
    steps: Vec<ChosenOp<'a>>,
}

enum ChosenOp<'a> {
    Range(&'a RangeQuery),
    /// The result of a read at a past revision. It runs in the first pass, because the history does not include the
    /// writes of earlier operations in this transaction.
    PastRange(RangeResult),
    Put(&'a EtcdPut),
    Delete {
        keys: &'a EtcdKeyRange,
        returns_previous: bool,
    },
    Nested(ChosenBranch<'a>),
}

pub(super) fn write(txn: &mut Txn<'_>, transaction: &EtcdTxn) -> Result<EtcdTxnResult, Rejection> {
    if txn.level().limits_transaction_cost() {
        scan_limit::check_scans(txn.state, transaction)?;
    }
    let mut budget = ResponseBudget::new(TXN_RESPONSE_BYTES);
    let branch = choose_branch(txn.state, transaction, &mut budget)?;
    execute_branch(txn, branch, &mut budget)
}

fn choose_branch<'a>(
    state: &State,
    transaction: &'a EtcdTxn,
    budget: &mut ResponseBudget,
) -> Result<ChosenBranch<'a>, Rejection> {
    let view = View::of(state);
    transaction.compares.iter().try_for_each(|compare| check_key(compare.keys.first()))?;
    let succeeded = transaction.compares.iter().all(|compare| holds(view, compare));
    let steps = if succeeded { &transaction.then } else { &transaction.otherwise };

    let chosen = |step: &'a EtcdOp| {
        Ok(match step {
            EtcdOp::Range(query) => {
                check_key(query.keys.first())?;
                match (query.at, query.resolved_bytes.filter(|_| state.level.archives_history())) {
                    (None, _) => ChosenOp::Range(query),
                    (Some(at), None) => {
                        ChosenOp::PastRange(budget.charge_range(query.run(view_at(state, at)?))?)
                    }
                    (Some(at), Some(bytes)) => {
                        check_revision(state, at)?;
                        budget.charge_bytes(usize::try_from(bytes).unwrap_or(usize::MAX))?;
                        ChosenOp::PastRange(RangeResult::default())
                    }
                }
            }
            EtcdOp::Put(put) => {
                check_key(&put.key)?;
                if let Some(id) = put.lease.filter(|id| view.session(*id).is_none()) {
                    return Err(Rejection::SessionExpired(id));
                }
                if (put.value.is_none() || put.keeps_lease) && view.get(&put.key).is_none() {
                    return Err(Rejection::KeyNotFound(put.key.clone()));
                }
                ChosenOp::Put(put)
            }
            EtcdOp::Delete { keys, returns_previous } => check_key(keys.first())
                .map(|()| ChosenOp::Delete { keys, returns_previous: *returns_previous })?,
            EtcdOp::Nested(nested) => ChosenOp::Nested(choose_branch(state, nested, budget)?),
        })
    };

    Ok(ChosenBranch { succeeded, steps: steps.iter().map(chosen).collect::<Result<_, _>>()? })
}

fn check_key(key: &Key) -> Result<(), Rejection> {
    if key.resource_type() == ResourceType::KV && !key.name().is_empty() {
        Ok(())
    } else {
        Err(Rejection::Malformed)
    }
}

fn holds(view: View<'_>, compare: &EtcdCompare) -> bool {
    let mut records = compare.keys.records(view).map(|(_, record)| &**record);
    compare.matches(records.next()) && records.all(|record| compare.matches(Some(record)))
}

impl EtcdCompare {
    /// Evaluates the comparison for one key. Pass `None` if the range has no keys.
    #[must_use]
    pub fn matches(&self, record: Option<&Record>) -> bool {
        let is = self.comparison;
        let number = |of: fn(&Record) -> u64| record.map_or(0, |record| of(record).cast_signed());
        match &self.target {
            EtcdCompareTarget::Version(than) => is.holds(&number(|record| record.version), than),
            EtcdCompareTarget::Created(than) => is.holds(&number(|record| record.create_revision.0), than),
            EtcdCompareTarget::Modified(than) => is.holds(&number(|record| record.mod_revision.0), than),
            EtcdCompareTarget::Lease(than) => {
                is.holds(&number(|record| record.session().map_or(0, |id| id.0)), than)
            }
            EtcdCompareTarget::Value(than) => record.is_some_and(|record| is.holds(&record.value, than)),
        }
    }
}

fn execute_branch(
    txn: &mut Txn<'_>,
    branch: ChosenBranch<'_>,
    budget: &mut ResponseBudget,
) -> Result<EtcdTxnResult, Rejection> {
    let mut steps = Vec::with_capacity(branch.steps.len());
    for chosen in branch.steps {
        let stepped = match chosen {
            ChosenOp::Range(query) => EtcdOpResult::Range(budget.charge_range(query.run(txn.view()))?),
            ChosenOp::PastRange(found) => EtcdOpResult::Range(found),
            ChosenOp::Put(request) => EtcdOpResult::Put(put(txn, request, budget)?),
            ChosenOp::Delete { keys, returns_previous } => delete(txn, keys, returns_previous, budget)?,
            ChosenOp::Nested(branch) => EtcdOpResult::Nested(execute_branch(txn, branch, budget)?),
        };
        txn.needs_revision = txn.cost() > 0;
        steps.push((if txn.needs_revision { txn.revision() } else { txn.view().revision() }, stepped));
    }
    Ok(EtcdTxnResult { succeeded: branch.succeeded, results: steps })
}

fn put(
    txn: &mut Txn<'_>,
    put: &EtcdPut,
    budget: &mut ResponseBudget,
) -> Result<Option<(Key, Record)>, Rejection> {
    let (key, current) = txn.stored(put.key.clone());
    let (value, content_type) = match (&put.value, &current) {
        (Some(value), _) if std::str::from_utf8(value).is_ok() => (value.clone(), ContentType::Text),
        (Some(value), _) => (value.clone(), ContentType::Binary),
        (None, Some(current)) => (current.value.clone(), current.content_type.clone()),
        (None, None) => return Err(Rejection::KeyNotFound(key)),
    };
    let lifetime = current.as_ref().filter(|_| put.keeps_lease).map_or(put.lease.into(), |it| it.lifetime);

    let before = current.as_ref().map_or(0, |current| mvcc::quota_size(&key, current.value.len()));
    // Clients of etcd build their locks, elections and registrations from small keys with a lease.
    let is_claim = lifetime.session().is_some() && value.len() <= crate::limits::META_BYTES;
    txn.check_quota(
        if is_claim { Purpose::Lease } else { Purpose::Keys },
        usize::try_from(mvcc::quota_size(&key, value.len()).saturating_sub(before)).unwrap_or(usize::MAX),
    )?;

    let previous = current
        .filter(|_| put.return_previous)
        .map(|record| budget.charge_item(&key, &record))
        .transpose()?;
    txn.write(key, RecordDraft { value, content_type, lifetime }, Cause::Command);
    Ok(previous)
}

fn delete(
    txn: &mut Txn<'_>,
    keys: &EtcdKeyRange,
    return_previous: bool,
    budget: &mut ResponseBudget,
) -> Result<EtcdOpResult, Rejection> {
    let mut gone = Vec::new();
    let mut previous = Vec::new();
    for (key, record) in keys.records(txn.view()) {
        gone.push(key.clone());
        if return_previous {
            previous.push(budget.charge_item(key, record)?);
        }
    }
    for key in &gone {
        txn.delete(key, Cause::Command);
    }
    Ok(EtcdOpResult::Delete(gone.len() as u64, previous))
}

/// The number of bytes that a response may still grow by.
pub struct ResponseBudget {
    remaining: usize,
    limit: usize,
}

impl ResponseBudget {
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self { remaining: max, limit: max }
    }

    pub(crate) fn charge(&mut self, key: &Key, record: &Record) -> Result<(), Rejection> {
        self.charge_value(key, &record.value, &record.content_type)
    }

    pub(crate) fn charge_value(
        &mut self,
        key: &Key,
        value: &[u8],
        kind: &ContentType,
    ) -> Result<(), Rejection> {
        self.charge_bytes(item_bytes(key, value, kind))
    }

    fn charge_bytes(&mut self, bytes: usize) -> Result<(), Rejection> {
        let left = self.remaining.checked_sub(bytes);
        self.remaining = left.ok_or(Rejection::ResponseTooLarge(self.limit as u64))?;
        Ok(())
    }

    fn charge_item(&mut self, key: &Key, record: &Record) -> Result<(Key, Record), Rejection> {
        self.charge(key, record).map(|()| (key.clone(), record.clone()))
    }

    /// Charges the items of a range result to the budget, and returns the result.
    ///
    /// # Errors
    /// [`Rejection::ResponseTooLarge`] if the budget is exceeded.
    pub fn charge_range(&mut self, found: RangeResult) -> Result<RangeResult, Rejection> {
        self.charge_bytes(found.response_bytes()).map(|()| found)
    }
}

impl RangeResult {
    /// Returns the size of the items, as a [`ResponseBudget`] counts it.
    #[must_use]
    pub fn response_bytes(&self) -> usize {
        self.items.iter().map(|(key, record)| item_bytes(key, &record.value, &record.content_type)).sum()
    }
}

fn item_bytes(key: &Key, value: &[u8], kind: &ContentType) -> usize {
    key.as_bytes().len() + value.len() + kind.name_bytes() + ITEM_BYTES
}
