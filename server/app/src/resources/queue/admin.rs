//! Administrative operations on queues: configure, pause, control, delete, purge and transfer.

use coracle_api::Span;
use coracle_recipes::queue::barrier::Control;
use coracle_recipes::queue::{self, Config, FlowChange, Operation, Outcome, Statistics};
use coracle_store::{FeatureLevel, Revision, SessionId};

use super::{QUEUES, QueueSnapshot, moved};
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// The result of [`configure`].
pub struct QueueConfigured {
    /// The queue had no configuration before.
    pub is_new: bool,
    pub queue: QueueSnapshot,
}

/// The result of [`control`]: the generation that was signaled, opened or broken.
pub struct GenerationControlled {
    pub generation: u64,
    /// This request released the generation.
    pub is_released: bool,
    /// The number of items in the generation.
    pub count: u64,
    /// The queue is paused, so nothing is delivered even if the generation is released.
    pub is_paused: bool,
}

/// Replaces a queue's configuration, and changes its flow control.
///
/// # Errors
/// The change is not possible while the queue has messages.
pub async fn configure(
    app: &App,
    caller: Caller,
    name: &str,
    config: Config,
    flow: FlowChange,
) -> Result<AppReply<QueueConfigured>, ApiError> {
    if config.max_bytes.is_some() {
        app.require_rule(FeatureLevel::limits_queue_bytes, caller.deadline).await?;
    }

    let operation = if flow == FlowChange::default() {
        Operation::Configure(name.into(), Some(config.clone()))
    } else {
        Operation::ConfigureFlow { queue: name.into(), config: config.clone().into(), flow }
    };
    configured(app, app.run_recipe(caller, operation).await?, name, config).await
}

/// Changes a queue's flow control, and keeps its other settings.
///
/// # Errors
/// The queue is a barrier queue.
pub async fn change_flow(
    app: &App,
    caller: Caller,
    name: &str,
    flow: FlowChange,
) -> Result<AppReply<QueueConfigured>, ApiError> {
    let done = app.run_recipe(caller, Operation::ChangeFlow(name.into(), flow)).await?;
    configured(app, done, name, queue::default_config(name)).await
}

/// Returns a queue's burst, unless that is the default, which follows the count of its rate.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn own_burst(app: &App, caller: &Caller, name: &str) -> Result<Option<u64>, ApiError> {
    app.read_barrier(caller.deadline).await?;
    let rate = super::config(app, name).flow().rate;
    Ok(rate.filter(|rate| rate.burst != rate.count).map(|rate| rate.burst))
}

async fn configured(
    app: &App,
    done: AppReply<Outcome>,
    name: &str,
    config: Config,
) -> Result<AppReply<QueueConfigured>, ApiError> {
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured { is_new } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        // The queue may have been deleted since. The response still describes what this request did.
        let fresh =
            || QueueSnapshot { statistics: Statistics::fresh(name, config), progress: None, consumers: None };
        let queue = app.node.read(|store| QUEUES.read_for_list(store.view(), name));
        Ok(QueueConfigured { is_new, queue: queue.unwrap_or_else(fresh) })
    })
}

/// Pauses or resumes a queue. A paused queue accepts messages but delivers none.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn pause(app: &App, caller: Caller, name: &str, is_paused: bool) -> Result<AppReply<()>, ApiError> {
    app.run_recipe(caller, Operation::Pause { queue: name.into(), is_paused }).await?.and_then(expect_done)
}

fn expect_done(outcome: Outcome) -> Result<(), ApiError> {
    match outcome {
        Outcome::Done => Ok(()),
        other => Err(ApiError::unexpected_outcome(&other)),
    }
}

/// Signals, opens or breaks the current generation of a barrier queue.
///
/// # Errors
/// The queue is not a barrier queue, or the caller does not hold the claim that controls it.
pub async fn control(
    app: &App,
    caller: Caller,
    control: Control,
) -> Result<AppReply<GenerationControlled>, ApiError> {
    let name = control.queue.clone();
    let done = app.run_recipe(caller, Operation::Control(control)).await?;
    app.catch_up(done.revision).await?;

    done.and_then(|outcome| {
        let Outcome::Controlled { generation, released: is_released, items: count } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        Ok(GenerationControlled {
            generation,
            is_released,
            count,
            is_paused: super::config(app, &name).paused,
        })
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
) -> Result<AppReply<Span>, ApiError> {
    let done = app
        .run_recipe(caller, Operation::Transfer { queue: name.into(), from, to })
        .await?
        .and_then(expect_done)?;
    let valid_for = app.validity_without_renewal(to).await;
    Ok(done.map(|()| valid_for))
}

/// Deletes a queue with its configuration and all messages, including those in flight. Returns the number of messages.
///
/// # Errors
/// There is no such queue.
pub async fn delete(app: &App, caller: Caller, name: &str) -> Result<AppReply<u64>, ApiError> {
    // A barrier queue is deleted only once the items of its ended generations are settled.
    let delete = || Operation::Delete(name.into());
    let mut done = moved(app.run_recipe(caller.clone(), delete()).await?)?;
    let mut part = 0;
    while let (_, true) = done.outcome {
        part += 1;
        done = moved(app.run_part(&caller, part, delete()).await?)?;
    }
    Ok(done.map(|(deleted, _)| deleted))
}

/// Removes all messages sent up to `until`, or else before now. Messages in flight are included only with `in_flight`. Returns their number.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn purge(
    app: &App,
    caller: Caller,
    name: &str,
    until: Option<Revision>,
    in_flight: bool,
) -> Result<AppReply<u64>, ApiError> {
    app.read_barrier(caller.deadline).await?;
    let until = until.unwrap_or(Revision(u64::MAX)).min(app.revision());
    let mut all = AppReply { revision: until, replayed: false, outcome: 0 };

    for part in 0.. {
        let purge = Operation::Purge { queue: name.into(), until, in_flight };
        let done = moved(app.run_part(&caller, part, purge).await?)?;
        let (count, more) = done.outcome;
        all.outcome += count;
        all.revision = done.revision;
        all.replayed = all.replayed || done.replayed;
        if !more {
            break;
        }
    }
    Ok(all)
}
