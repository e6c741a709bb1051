//! Administrative operations on queues: configure, pause, control, delete, purge, redrive and transfer.

use std::time::Duration;

use coracle_api::Span;
use coracle_recipes::queue::barrier::Control;
use coracle_recipes::queue::{self, Config, Operation, Outcome, Refusal, SLICE, Statistics};
use coracle_store::{Level, Revision, SessionId, Store};
use tokio::time::Instant;

use super::{QUEUES, Shown, fault, moved};
use crate::write::Done;
use crate::{App, Caller, Fault};

/// The result of [`configure`].
pub struct Configured {
    /// The queue had no configuration before.
    pub is_new: bool,
    pub queue: Shown,
}

/// The result of [`control`]: the generation that was signaled, opened or broken.
pub struct Controlled {
    pub generation: u64,
    /// This request released the generation.
    pub is_released: bool,
    /// The number of items in the generation.
    pub count: u64,
    /// The queue is paused, so nothing is delivered even if the generation is released.
    pub is_paused: bool,
}

/// Which dead letters to requeue, and how fast.
pub struct Redrive {
    pub queue: Box<str>,
    /// Send them to this queue instead of the queues that they came from.
    pub to: Option<Box<str>>,
    /// Messages per second.
    pub rate: Option<u64>,
    pub most: u64,
}

/// Configures a queue.
///
/// # Errors
/// The change is not possible while the queue has messages.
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
        // The queue may have been deleted since. The response still describes what this request did.
        let fresh = || Shown { statistics: Statistics::fresh(name, config), progress: None, consumers: None };
        let queue = app.node.read(|store| QUEUES.in_list(store.view(), name));
        Ok(Configured { is_new, queue: queue.unwrap_or_else(fresh) })
    })
}

/// Pauses or resumes a queue. A paused queue accepts messages but delivers none.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn pause(app: &App, caller: Caller, name: &str, paused: bool) -> Result<Done<()>, Fault> {
    app.run(caller, Operation::Pause(name.into(), paused)).await?.and_then(nothing)
}

fn nothing(outcome: Outcome) -> Result<(), Fault> {
    match outcome {
        Outcome::Done => Ok(()),
        other => Err(Fault::odd(&other)),
    }
}

/// Signals, opens or breaks the current generation of a barrier queue.
///
/// # Errors
/// The queue is not a barrier queue, or the caller does not hold the claim that controls it.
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

/// Makes another session the active consumer. Returns that session's remaining TTL.
///
/// # Errors
/// The session `from` is not the active consumer.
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

/// Deletes a queue with its configuration and all messages, including those in flight. Returns the number of messages.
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

/// Deletes a queue at feature level 1, which has no single operation for it. The configuration is deleted first, so
/// that a rejection leaves everything in place.
async fn delete_in_parts(app: &App, caller: Caller, name: &str) -> Result<Done<u64>, Fault> {
    app.barrier(caller.deadline).await?;
    let known = app.node.read(|store| queue::read(store.view(), name));
    let Some(known) = known else { return Err(fault(&Refusal::NotFound)) };
    if known.configured {
        app.run(caller.clone(), Operation::Configure(name.into(), None)).await?;
    }
    purge_in_slices(app, &caller, 1, name, true).await
}

/// Removes all messages sent before now. Messages in flight are included only with `in_flight`. Returns their number.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn purge(app: &App, caller: Caller, name: &str, in_flight: bool) -> Result<Done<u64>, Fault> {
    app.barrier(caller.deadline).await?;
    purge_in_slices(app, &caller, 0, name, in_flight).await
}

/// Purges one batch per log entry. The first entry uses part number `first` of the client's idempotency key.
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

/// Requeues dead letters. Returns their number.
///
/// # Errors
/// There is no such queue.
pub async fn redrive(app: &App, caller: Caller, wanted: Redrive) -> Result<Done<u64>, Fault> {
    let Redrive { queue, to, rate, most } = wanted;
    let mut all = Done { revision: Revision(0), replayed: false, outcome: 0 };
    let (begun, mut after) = (Instant::now(), None);
    for part in 0.. {
        // With a rate, use ten batches per second. Otherwise use the largest batches.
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
            // The outcome at feature level 1.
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
