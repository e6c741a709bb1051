//! For operators: configure, pause, control, delete, purge, redrive, transfer.

use std::time::Duration;

use coracle_api::Span;
use coracle_recipes::queue::barrier::Control;
use coracle_recipes::queue::{self, Config, Operation, Outcome, Refusal, SLICE, Statistics};
use coracle_store::{Level, Revision, SessionId, Store};
use tokio::time::Instant;

use super::{QUEUES, Shown, fault, moved};
use crate::write::Done;
use crate::{App, Caller, Fault};

/// What became of a configuration.
pub struct Configured {
    /// There was none before.
    pub is_new: bool,
    pub queue: Shown,
}

/// What became of the generation that was signalled, opened or broken.
pub struct Controlled {
    pub generation: u64,
    /// It is released by that.
    pub is_released: bool,
    /// Its items.
    pub count: u64,
    /// Nothing is delivered, released or not.
    pub is_paused: bool,
}

/// Which dead letters to bring back, and how fast.
pub struct Redrive {
    pub queue: Box<str>,
    /// Not to the queues they died in, but to this one.
    pub to: Option<Box<str>>,
    /// So many a second.
    pub rate: Option<u64>,
    pub most: u64,
}

/// Configure a queue.
///
/// # Errors
/// It cannot be so as long as there is something in it.
pub async fn configure(
    app: &App,
    caller: Caller,
    name: &str,
    config: Config,
) -> Result<Done<Configured>, Fault> {
    let done = app.run(caller, Operation::Configure(name.into(), Some(config.clone()))).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured(is_new) = outcome else { return Err(Fault::odd(&outcome)) };
        // It may have been deleted since: what was done is what is answered.
        let fresh = || Shown { statistics: Statistics::fresh(name, config), progress: None, consumers: None };
        let queue = app.node.read(|store| QUEUES.in_list(store.view(), name));
        Ok(Configured { is_new, queue: queue.unwrap_or_else(fresh) })
    })
}

/// Take messages and deliver none, or go on.
///
/// # Errors
/// What can go wrong with any change.
pub async fn pause(app: &App, caller: Caller, name: &str, paused: bool) -> Result<Done<()>, Fault> {
    app.run(caller, Operation::Pause(name.into(), paused)).await?.and_then(nothing)
}

fn nothing(outcome: Outcome) -> Result<(), Fault> {
    match outcome {
        Outcome::Done => Ok(()),
        other => Err(Fault::odd(&other)),
    }
}

/// Signal, open or break the generation that fills.
///
/// # Errors
/// It is no barrier queue, or somebody else's to control.
pub async fn control(app: &App, caller: Caller, control: Control) -> Result<Done<Controlled>, Fault> {
    let name = control.queue.clone();
    let done = app.run(caller, Operation::Control(control)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Controlled(generation, is_released, count) = outcome else {
            return Err(Fault::odd(&outcome));
        };
        Ok(Controlled { generation, is_released, count, is_paused: super::config(app, &name).paused })
    })
}

/// Make another session the one consumer: how long that is good for.
///
/// # Errors
/// The session is not the one consumer.
pub async fn transfer(
    app: &App,
    caller: Caller,
    name: &str,
    (from, to): (SessionId, SessionId),
) -> Result<Done<Span>, Fault> {
    let done = app.run(caller, Operation::Transfer(name.into(), from, to)).await?.and_then(nothing)?;
    let valid_for = app.valid_for(to).await;
    Ok(done.map(|()| valid_for))
}

/// Delete a queue with its messages, those in flight too, and its configuration: how many messages.
///
/// # Errors
/// There is no such queue.
pub async fn delete(app: &App, caller: Caller, name: &str) -> Result<Done<u64>, Fault> {
    if app.node.read(Store::level) < Level::TWO {
        return delete_in_parts(app, caller, name).await;
    }
    let done = app.run(caller, Operation::Delete(name.into())).await?;
    Ok(moved(done)?.map(|(deleted, _)| deleted))
}

/// In a log of level 1, which knows no other way: first the configuration, so that a refusal finds everything there.
async fn delete_in_parts(app: &App, caller: Caller, name: &str) -> Result<Done<u64>, Fault> {
    app.barrier(caller.deadline).await?;
    let known = app.node.read(|store| queue::read(store.view(), name));
    let Some(known) = known else { return Err(fault(&Refusal::NotFound)) };
    if known.configured {
        app.run(caller.clone(), Operation::Configure(name.into(), None)).await?;
    }
    purge_in_slices(app, &caller, 1, name, true).await
}

/// Remove what was sent before now, with `in_flight` also what is in flight: how many messages.
///
/// # Errors
/// What can go wrong with any change.
pub async fn purge(app: &App, caller: Caller, name: &str, in_flight: bool) -> Result<Done<u64>, Fault> {
    app.barrier(caller.deadline).await?;
    purge_in_slices(app, &caller, 0, name, in_flight).await
}

/// A slice an entry, the first of them with this part of the client's key.
async fn purge_in_slices(
    app: &App,
    caller: &Caller,
    first: u64,
    name: &str,
    in_flight: bool,
) -> Result<Done<u64>, Fault> {
    let until = app.revision();
    let mut all = Done { revision: until, replayed: false, outcome: 0 };
    for part in first.. {
        let purge = Operation::Purge(name.into(), until, in_flight);
        let done = moved(app.run(caller.part(part).until(app.deadline()), purge).await?)?;
        let (count, more) = done.outcome;
        all.outcome += count;
        (all.revision, all.replayed) = (done.revision, all.replayed || done.replayed);
        if !more {
            break;
        }
    }
    Ok(all)
}

/// Bring dead letters back: how many.
///
/// # Errors
/// There is no such queue.
pub async fn redrive(app: &App, caller: Caller, wanted: Redrive) -> Result<Done<u64>, Fault> {
    let Redrive { queue, to, rate, most } = wanted;
    let mut all = Done { revision: Revision(0), replayed: false, outcome: 0 };
    let (begun, mut after) = (Instant::now(), None);
    for part in 0.. {
        // Ten slices a second, or as large ones as there are.
        let slice = rate.map_or(SLICE as u64, |rate| rate.div_ceil(10));
        let slice = slice.min(SLICE as u64).min(most - all.outcome);
        let slice = u32::try_from(slice).unwrap_or(1);
        let redrive = Operation::Redrive(queue.clone(), to.clone(), slice, after);
        let done = app.run(caller.part(part).until(app.deadline()), redrive).await?;
        let (count, more) = match done.outcome {
            Outcome::Redriven(count, next) => {
                after = next;
                (count, next.is_some())
            }
            // Of a log of level 1.
            Outcome::Moved(count, more) => (count, more),
            other => return Err(Fault::odd(&other)),
        };
        all.outcome += count;
        (all.revision, all.replayed) = (done.revision, all.replayed || done.replayed);
        if !more || all.outcome >= most {
            break;
        }
        if let Some(rate) = rate {
            let due = begun + Duration::from_millis(all.outcome.saturating_mul(1_000) / rate);
            tokio::time::sleep_until(due).await;
        }
    }
    Ok(all)
}
