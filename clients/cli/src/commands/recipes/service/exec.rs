//! Runs the child commands of `service register`, where the command is the instance, and of `service watch`, where it
//! runs on each change.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use coracle_client::api::{InstanceInfo, InstanceList};
use coracle_client::{
    Error, Health, InstanceCache, InstanceFilter, LossReason, Registration, RegistrationEnd,
    RegistrationState, Service, WatchUpdate,
};
use futures::StreamExt;

use super::ServiceWatchArgs;
use super::filter::report_no_match;
use crate::supervisor::signals::TERMINATING;
use crate::supervisor::{RunningCommand, Signal, Signals, SupervisedCommand};
use crate::support::connection::retry_while_unavailable;
use crate::support::exit::{CLAIM_LOST, Failure, NOT_ALLOWED};
use crate::support::reload::Reloads;
use crate::support::settle::{MinimumItems, next_settled};

/// Keeps an instance registered while the command runs, or until interrupted. On a stop signal, the instance is
/// deregistered first, and the command gets the signal `linger` later.
pub async fn register(
    service: &Service,
    name: &str,
    id: &str,
    instance: coracle_client::Instance,
    argv: &[OsString],
    linger: Duration,
) -> Result<(), Failure> {
    let signals = Signals::listen();
    let command =
        SupervisedCommand::new(argv).env("CORACLE_SERVICE_NAME", name).env("CORACLE_SERVICE_ID", id);
    let (registration, mut running) = if argv.is_empty() {
        (signals.unless_stopped(service.register(instance)).await?, None)
    } else {
        let (registration, running) = register_and_start(
            retry_while_unavailable(|| service.register(instance.clone())),
            command,
            &signals,
        )
        .await?;
        (registration, Some(running))
    };
    report!("coracle: registered service={name} id={id}");

    let mut states = Box::pin(registration.states().skip(1).fuse());
    let mut health_changes = Box::pin(registration.health_changes().fuse());
    let mut is_registered = true;
    let stop = loop {
        tokio::select! {
            code = exited(&mut running) => break RegisterStopReason::Exit(code),
            signal = signals.next() => match &mut running {
                _ if TERMINATING.contains(&signal) => break RegisterStopReason::Signal(signal, Instant::now()),
                Some(running) => running.forward(signal),
                None => {}
            },
            Some(health) = health_changes.next() => report_health(&health),
            Some(state) = states.next() => {
                report_state(state, registration.refusal());
                if let RegistrationState::Ended(end) = state {
                    is_registered = false;
                    if running.is_none() {
                        break RegisterStopReason::Exit(if matches!(end, RegistrationEnd::Replaced | RegistrationEnd::Refused(_)) { CLAIM_LOST } else { 0 });
                    }
                    if matches!(end, RegistrationEnd::Refused(_)) {
                        break RegisterStopReason::Rejected;
                    }
                }
            }
        }
    };
    drop(states);

    if is_registered {
        let has_failed = matches!(stop, RegisterStopReason::Exit(code) if is_failure(code));
        deregister(registration, has_failed.then_some((service, id))).await;
    }

    let code = end_command(stop, running, linger, &signals).await;
    if code == 0 { Ok(()) } else { Err(Failure::Exit(code)) }
}

/// A process manager can send its stop signal to the command too, which may then exit before this process gets the signal.
fn is_failure(code: u8) -> bool {
    code != 0 && !TERMINATING.iter().any(|signal| code == 128 + *signal as u8)
}

/// `failed` names the instance if its command has failed.
async fn deregister(registration: Registration, failed: Option<(&Service, &str)>) {
    let deregistering = async {
        if let Some((service, id)) = failed {
            // If this fails, the ordinary call removes the instance, and reports any error.
            let _ = service.deregister_failed(id, registration.generation()).await;
        }
        registration.deregister().await
    };

    match tokio::time::timeout(DEREGISTER_TIMEOUT, deregistering).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => report!("coracle: {error}"),
        Err(_) => report!("coracle: timed out deregistering the instance; it will expire with its TTL"),
    }
}

/// Ends the command, if it is still running, and returns the exit code.
async fn end_command(
    stop: RegisterStopReason,
    running: Option<RunningCommand<'_>>,
    linger: Duration,
    signals: &Signals,
) -> u8 {
    match (stop, running) {
        (RegisterStopReason::Exit(code), _) => code,
        (RegisterStopReason::Rejected, running) => {
            if let Some(mut running) = running {
                running.stop();
                report!(
                    "coracle: stopping the command, because these credentials cannot be reloaded. With --token-file or --password-file it would keep running"
                );
                running.wait_forwarding(signals).await;
            }
            NOT_ALLOWED
        }
        (RegisterStopReason::Signal(..), None) => 0,
        (RegisterStopReason::Signal(signal, received), Some(mut running)) => {
            tokio::select! {
                _ = running.wait() => {}
                _ = signals.next() => {}
                () = tokio::time::sleep(linger) => {}
            }
            running.forward_received_at(received, signal);
            running.wait_forwarding(signals).await.code()
        }
    }
}

/// Registers the instance and starts the command. The command starts after [`REGISTRATION_WAIT`] even if the cluster
/// is unreachable. If it exits before a node responds, its exit code is returned as a failure.
async fn register_and_start<'a>(
    registering: impl Future<Output = Result<Registration, Error>>,
    command: SupervisedCommand<'a>,
    signals: &Signals,
) -> Result<(Registration, RunningCommand<'a>), Failure> {
    let mut registering = Box::pin(registering);
    if let Ok(registered) =
        tokio::time::timeout(REGISTRATION_WAIT, signals.unless_stopped(&mut registering)).await
    {
        return Ok((registered?, command.start().await?));
    }

    report!("coracle: no node has responded; starting the command, and registering it as soon as one does");
    let mut running = command.start().await?;
    let mut is_stopping = false;

    loop {
        tokio::select! {
            registered = &mut registering, if !is_stopping => match registered {
                Ok(registration) => return Ok((registration, running)),
                Err(rejection) => {
                    running.stop();
                    running.wait().await;
                    return Err(rejection.into());
                }
            },
            end = running.wait() => return Err(Failure::Exit(end.code())),
            signal = signals.next() => {
                is_stopping |= TERMINATING.contains(&signal);
                running.forward(signal);
            }
        }
    }
}

/// How long to wait for the registration before starting the command anyway.
const REGISTRATION_WAIT: Duration = Duration::from_secs(3);
/// The timeout for deregistering. If no node responds, the instance expires with its TTL.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(3);

enum RegisterStopReason {
    Exit(u8),
    /// The credentials were permanently rejected, so the command would keep running without being registered again.
    Rejected,
    /// A stop signal, and the time at which it was received.
    Signal(Signal, Instant),
}

async fn exited(running: &mut Option<RunningCommand<'_>>) -> u8 {
    match running {
        Some(running) => running.wait().await.code(),
        None => std::future::pending().await,
    }
}

fn report_health(health: &Health) {
    let reason = health.note().map_or_default(|note| format!(": {note}"));
    report!("coracle: the health check reports {}{reason}", health.status().as_str());
}

fn report_state(state: RegistrationState, rejection: Option<LossReason>) {
    let text = match state {
        RegistrationState::Suspended if let Some(why) = rejection => {
            &format!("cannot renew the registration; retrying: {why}")
        }
        RegistrationState::Registered => "registered",
        RegistrationState::Draining => "this instance is being drained, and is no longer picked",
        RegistrationState::Suspended => {
            "cannot renew the registration; retrying: the cluster is unavailable, or another client has this ID"
        }
        RegistrationState::Ended(RegistrationEnd::Drained) => "drained",
        RegistrationState::Ended(RegistrationEnd::Deregistered) => "deregistered by another client",
        RegistrationState::Ended(RegistrationEnd::Replaced) => {
            "another client has registered an instance with this ID"
        }
        RegistrationState::Ended(RegistrationEnd::Refused(why)) => {
            &format!("the registration will expire with its TTL: {why}")
        }
    };
    report!("coracle: {text}");
}

/// Prints the instances, or runs a command with them, at startup and on each change.
pub async fn watch(service: Service, args: &ServiceWatchArgs) -> Result<(), Failure> {
    let mut filter = args.filter.to_filter();
    let is_healthy_only = filter.healthy || (!args.all && filter.status.is_none());
    // Unhealthy instances are watched too, because they count towards the protection threshold.
    filter.healthy = false;
    let mut watch = service.watch_matching(&filter).start_with_snapshot();
    filter.healthy = is_healthy_only;

    let mut was_empty = false;
    let mut seen = InstanceCache::default();
    let mut minimum = MinimumItems::new("instances", args.min);
    let mut reloads = Reloads::new(!args.no_retry);

    while next_settled(&mut watch, args.settle, reloads.retry_at(), |update| apply(&mut seen, &update?))
        .await?
    {
        let items = if is_healthy_only {
            let listed = fetch(&service, &filter).await?.items;
            listed.into_iter().filter(|it| it.weight > 0).collect::<Vec<_>>()
        } else {
            seen.instances().cloned().collect()
        };
        if items.is_empty() && !was_empty && args.filter.is_set() {
            let list = fetch(&service, &filter).await?;
            report_no_match(list.warning.as_deref().filter(|_| list.items.is_empty()));
        }
        was_empty = items.is_empty();

        let comparable: Vec<InstanceInfo> = items.iter().map(without_volatile_fields).collect();

        let is_due = reloads.is_due(&comparable);
        if minimum.admits(items.len()) && is_due {
            let code = if args.command.is_empty() {
                crate::support::output::line(&mut std::io::stdout().lock(), &items)?;
                0
            } else {
                execute(&args.name, &items, &args.command).await?
            };
            reloads.record(comparable, code);
        }
    }
    Ok(())
}

/// Applies an update of the watch. Returns whether it can affect the instances to pass on.
fn apply(seen: &mut InstanceCache, update: &WatchUpdate<InstanceInfo>) -> Result<bool, Failure> {
    match update {
        WatchUpdate::Reconnecting { detail, .. } => report!("coracle: reconnecting: {detail}"),
        WatchUpdate::Gap { from, to, .. } => {
            report!("coracle: changes {from}..={to} were compacted; reloading the current state");
        }
        _ => {}
    }
    // A change of settings can affect which instances are returned, even if no instance changed.
    Ok(seen.apply(update)? || matches!(update, WatchUpdate::Change { .. } | WatchUpdate::Synced { .. }))
}

/// Clears the fields that change constantly and do not matter to callers, so that instances can be compared.
fn without_volatile_fields(instance: &InstanceInfo) -> InstanceInfo {
    let mut stable = instance.clone();
    stable.generation = 0;
    stable.load = None;
    stable.up_since = None;
    stable.session = None;
    stable.ttl = None;
    stable.valid_for = None;
    stable
}

/// Fetches the matching instances; empty if the service does not exist. This is a request because the
/// server decides whether unhealthy ones are in rotation.
async fn fetch(service: &Service, filter: &InstanceFilter) -> Result<InstanceList, Failure> {
    match retry_while_unavailable(|| service.instances_matching(filter)).await {
        Ok(list) => Ok(list),
        Err(error) if error.error_code() == Some(coracle_client::api::ErrorCode::ServiceNotFound) => {
            Ok(InstanceList::default())
        }
        Err(error) => Err(error.into()),
    }
}

/// Runs the command, and returns its exit code.
async fn execute(name: &str, items: &[InstanceInfo], argv: &[OsString]) -> Result<u8, Failure> {
    let addresses: Vec<String> = items.iter().map(InstanceInfo::authority).collect();
    let mut json = serde_json::to_vec(items)?;
    json.push(b'\n');
    let end = SupervisedCommand::new(argv)
        .env("CORACLE_SERVICE_NAME", name)
        .env("CORACLE_SERVICE_ADDRESSES", addresses.join(" "))
        .input(json)
        .run()
        .await?;
    Ok(end.code())
}
