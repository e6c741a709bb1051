//! Validates and applies barrier operations. The state transitions that they cause are in [`super::lifecycle`].

use coracle_store::command::Attach;
use coracle_store::limits::NAME_BYTES;
use coracle_store::{Principal, Rejection as StoreRejection, Txn};

use super::lifecycle::BarrierHandle;
use super::state::{PartyStage, State};
use super::{
    BarrierPassage, BreakReason, Config, Create, Enter, Kind, MAX_PARTIES, MAX_TIMEOUT_MS, MAX_WAITERS,
    Operation, Outcome, PartyRef, RESOURCE_TYPE, Rejection,
};
use crate::check_bounds;
use crate::shared::{declared_members, idle_ttl, incremental, names};

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Create(create) => create_barrier(txn, &create),
        Operation::Enter(enter) => enter_barrier(txn, enter),
        Operation::Leave(claim) => leave(txn, &claim),
        Operation::Withdraw(claim) => {
            let handle = BarrierHandle::new(&claim.barrier);
            if let Some(config) = handle.config(txn.view())
                && let Some((stage, party, session)) = handle.find(txn.view(), &claim.id)
                && stage == PartyStage::Waiting
                && (claim.session.is_none() || claim.session == session)
            {
                handle.withdraw(txn, config, &claim.id, &party);
            }
            Ok(Outcome::Withdrawn)
        }
        Operation::SetGate { name, is_open } => set_gate(txn, &name, is_open),
        Operation::Delete(name) => {
            let handle = BarrierHandle::new(&name);
            handle.config(txn.view()).ok_or(Rejection::NotFound)?;
            handle.clear(txn);
            Ok(Outcome::Deleted)
        }
        Operation::DeleteByPrefix(named) => {
            let delete = |txn: &mut Txn<'_>, name: &str| {
                let handle = BarrierHandle::new(name);
                handle.config(txn.view())?;
                let keys =
                    txn.view().with_prefix(handle.object_prefix()).take(incremental::batch_size(txn)).count();
                handle.clear(txn);
                Some(keys)
            };
            incremental::delete_by_prefix(txn, RESOURCE_TYPE, &named, delete).map(Outcome::DeletedByPrefix)
        }
    }
}

fn create_barrier(txn: &mut Txn<'_>, create: &Create) -> Result<Outcome, StoreRejection> {
    let Create { barrier: name, config, members, ttl } = create;
    check_bounds("barrier", name.len(), 1, NAME_BYTES)?;
    let least = u64::from(config.kind != Kind::Gate);
    let most = if config.kind == Kind::Gate { 0 } else { MAX_PARTIES };
    if !(least..=most).contains(&config.parties) {
        return Err(StoreRejection::OutOfBounds {
            what: "parties".into(),
            limit: most,
            actual: config.parties,
        });
    }

    let timeout_fits = config.timeout.is_none_or(|timeout| (1..=MAX_TIMEOUT_MS).contains(&timeout.0));
    if !timeout_fits || (config.timeout.is_some() && config.kind != Kind::Cyclic) {
        return Err(StoreRejection::OutOfBounds {
            what: "timeout".into(),
            limit: MAX_TIMEOUT_MS,
            actual: config.timeout.map_or(0, |it| it.0),
        });
    }

    if config.exact && config.kind != Kind::Double {
        return Err(StoreRejection::Malformed);
    }
    if !members.is_empty() && members.len() as u64 != config.parties {
        return Err(StoreRejection::OutOfBounds {
            what: "members".into(),
            limit: config.parties,
            actual: members.len() as u64,
        });
    }

    let handle = BarrierHandle::new(name);
    if let Some(current) = handle.config(txn.view()) {
        if current == *config
            && declared_members::equals(txn.view(), RESOURCE_TYPE, &names::encode(name), members)
        {
            idle_ttl::set(txn, &handle.object_prefix(), *ttl)?;
            return Ok(Outcome::Barrier { is_changed: false });
        }
        let state = handle.state(txn.view());
        if state.waiting + state.inside + state.leaving > 0 || state.open {
            return Err(Rejection::InUse(current).into());
        }
    }

    handle.configure(txn, *config, members, *ttl)?;
    Ok(Outcome::Barrier { is_changed: true })
}

fn enter_barrier(txn: &mut Txn<'_>, enter: Enter) -> Result<Outcome, StoreRejection> {
    let Enter { barrier: name, id, attach, wait, generation } = enter;
    check_bounds("id", id.len(), 1, NAME_BYTES)?;
    let handle = BarrierHandle::new(&name);
    let view = txn.view();
    let config = handle.config(view).ok_or(Rejection::NotFound)?;
    if config.kind == Kind::Gate {
        return Err(Rejection::OtherKind(config.kind).into());
    }
    if !declared_members::admits(view, RESOURCE_TYPE, &names::encode(&name), &id) {
        return Err(Rejection::NotMember(id).into());
    }

    let state = handle.state(view);
    if let Some(requested) = generation.filter(|requested| *requested != state.generation) {
        return enter_other_generation(txn, &state, requested, id);
    }

    if matches!(attach, Attach::Keep) {
        return Err(StoreRejection::Malformed);
    }

    let here = handle.find(view, &id);
    if let Attach::Session(session) = attach
        && view.session(session).is_none()
    {
        return Err(StoreRejection::SessionExpired(session));
    }
    check_admission(&state, config, here.as_ref().map(|(stage, ..)| *stage), wait)?;

    let current = here.as_ref().and_then(|(.., session)| *session);
    let session = txn.attach(&attach, current)?;
    match here {
        Some((PartyStage::Waiting | PartyStage::Inside, party, current)) => {
            if session != current {
                handle.write_party(txn, &id, session, &party);
            }
            Ok(handle.outcome(txn.view(), config, &id, session, &party))
        }
        Some((PartyStage::Out, ..)) | None => {
            handle.check_quota(txn, &id)?;
            Ok(handle.arrive(txn, config, &id, session))
        }
    }
}

/// Handles an arrival for a generation that is not the current one, by reporting how it has ended.
fn enter_other_generation(
    txn: &Txn<'_>,
    state: &State,
    requested: u64,
    id: Box<str>,
) -> Result<Outcome, StoreRejection> {
    match state.outcome_of(requested) {
        None => Err(Rejection::NoSuchGeneration(state.generation).into()),
        // Feature level 1 reported a forgotten generation as `Lost`.
        Some(Err(BreakReason::Forgotten)) if !txn.level().reports_forgotten_generations() => {
            Err(Rejection::Broken(requested, BreakReason::Lost).into())
        }
        Some(Err(reason)) => Err(Rejection::Broken(requested, reason).into()),
        Some(Ok(())) => {
            Ok(Outcome::Passed(BarrierPassage { id, session: None, generation: requested, index: None }))
        }
    }
}

/// Rejects a party that has to wait, unless it wants to and the wait queue has space for it.
fn check_admission(
    state: &State,
    config: Config,
    current_stage: Option<PartyStage>,
    wait: bool,
) -> Result<(), Rejection> {
    let is_waiting = current_stage == Some(PartyStage::Waiting);
    let is_admitted = match current_stage {
        Some(PartyStage::Inside) => true,
        Some(PartyStage::Waiting) => false,
        Some(PartyStage::Out) | None => state.admits_immediately(config),
    };

    if !wait && !is_admitted {
        return Err(Rejection::Waiting { waiting: state.waiting, parties: config.parties });
    }
    if !is_admitted && !is_waiting && state.waiting >= MAX_WAITERS {
        return Err(Rejection::TooManyWaiters(MAX_WAITERS));
    }
    Ok(())
}

fn leave(txn: &mut Txn<'_>, claim: &PartyRef) -> Result<Outcome, StoreRejection> {
    let handle = BarrierHandle::new(&claim.barrier);
    let view = txn.view();
    let config = handle.config(view).ok_or(Rejection::NotFound)?;
    if config.kind == Kind::Gate {
        return Err(Rejection::OtherKind(config.kind).into());
    }

    let state = handle.state(view);
    if let Some(requested) = claim.generation.filter(|requested| *requested != state.generation) {
        return match state.outcome_of(requested) {
            None => Err(Rejection::NoSuchGeneration(state.generation).into()),
            Some(_) => Ok(Outcome::Left { generation: requested, inside: 0 }),
        };
    }

    let found = handle.find(view, &claim.id);
    let found = found.filter(|(.., session)| claim.session.is_none() || claim.session == *session);
    match found.ok_or(Rejection::NotInside)? {
        (PartyStage::Waiting, party, _) => {
            handle.withdraw(txn, config, &claim.id, &party);
            Ok(Outcome::Withdrawn)
        }
        (PartyStage::Inside, party, session) => Ok(handle.leave(txn, config, claim, session, &party)),
        (PartyStage::Out, ..) => Ok(Outcome::Left { generation: state.generation, inside: state.inside }),
    }
}

fn set_gate(txn: &mut Txn<'_>, name: &str, open: bool) -> Result<Outcome, StoreRejection> {
    check_bounds("barrier", name.len(), 1, NAME_BYTES)?;
    let handle = BarrierHandle::new(name);
    match handle.config(txn.view()) {
        Some(config) if config.kind != Kind::Gate => return Err(Rejection::OtherKind(config.kind).into()),
        Some(_) => {}
        None => {
            let config = Config { kind: Kind::Gate, parties: 0, exact: false, timeout: None };
            handle.configure(txn, config, &[], None)?;
        }
    }
    Ok(Outcome::GateSet { open, changed: handle.set_open(txn, open) })
}
