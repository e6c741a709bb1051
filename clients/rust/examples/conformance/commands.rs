//! Executes the driver's commands.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use coracle_client::api::queue::Send as Outgoing;
use coracle_client::api::{self, Value};
use coracle_client::{
    Builder, ClaimGuard, Coracle, Error, Fence, Health, HealthCheck, Instance, MessageUpdate, Registration,
    Resolver, Session, SessionState, WatchUpdate,
};
use futures::TryStreamExt as _;
use serde_json::{Value as Json, json};
use tokio::sync::{Notify, oneshot};

use crate::protocol::{Command, entry_json, key_json, with_value};

#[derive(Default)]
pub struct Driver {
    client: Mutex<Option<Coracle>>,
    targets: Mutex<HashMap<u64, Arc<Target>>>,
    resolvers: Mutex<HashMap<String, Resolver>>,
}

/// What later commands can refer to by a command's ID.
#[derive(Default)]
struct Target {
    cancel: Notify,
    finish: Notify,
    /// Finishes each handler of a worker, in the order of their calls. A message makes the handler fail.
    jobs: Mutex<Vec<Option<oneshot::Sender<Option<String>>>>>,
    session: OnceLock<Session>,
    fence: OnceLock<Fence>,
    claim: Mutex<Option<Arc<ClaimGuard>>>,
    registration: Mutex<Option<Registration>>,
    /// The `result` and `note` of the latest `health` command.
    health: Arc<Mutex<(String, String)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn probe(health: Arc<Mutex<(String, String)>>) -> Health {
    let (result, note) = lock(&health).clone();
    match result.as_str() {
        "passing" => Health::Passing,
        "warning" => Health::Warning(note),
        "hang" => std::future::pending().await,
        _ => Health::Critical(note),
    }
}

impl Driver {
    fn client(&self) -> Result<Coracle> {
        lock(&self.client).clone().context("connect must be the first command")
    }

    fn target(&self, id: u64) -> Arc<Target> {
        Arc::clone(lock(&self.targets).entry(id).or_default())
    }

    fn session(&self, id: u64) -> Result<Session> {
        self.target(id).session.get().cloned().context("the target is not a session")
    }

    pub async fn execute(&self, command: &Command) -> Result<Json> {
        Ok(match command.op.as_str() {
            "describe" => json!({ "text": format!("{:?}", self.client()?) }),
            "put" => json!({ "revision": self.put(command).await? }),
            "get" => {
                match tokio::time::timeout(limit(command.deadline_ms), self.client()?.kv().get(&command.key))
                    .await??
                {
                    Some(entry) => with_value(
                        json!({ "found": true, "revision": entry.mod_revision }),
                        entry.value.as_ref(),
                    ),
                    None => json!({ "found": false }),
                }
            }
            "list" => {
                let (entries, _) = self.client()?.kv().list(&command.prefix).entries().await?;
                json!({ "items": entries.iter().map(entry_json).collect::<Vec<_>>() })
            }
            "broadcast" => {
                let queue = self.client()?.queue(command.queue.as_deref().context("queue is missing")?);
                let received = queue.receive_broadcast(0, Duration::ZERO).await?.context("no broadcast")?;
                let values = received.items.iter().map(|item| &item.message.value);
                with_items(json!({ "generation": received.generation }), values)
            }
            "add" => json!({ "value": self.client()?.counter(&command.name).add(1).await?.value }),
            "session" => {
                let session = self.client()?.session().ttl(ttl(command)?).open().await?;
                json!({ "session": self.target(command.id).session.get_or_init(|| session).id() })
            }
            "state" => json!({ "state": match self.session(command.target)?.state() {
                SessionState::Active => "active",
                SessionState::Suspended => "suspended",
                SessionState::Lost(_) => "lost",
            } }),
            "pick" => json!({ "instance": self.resolver(&command.service).await?.pick().map(|it| it.id) }),
            "picks" => {
                let resolver = self.resolver(&command.service).await?;
                let mut counts = BTreeMap::new();
                for instance in (0..command.count).filter_map(|_| resolver.pick()) {
                    *counts.entry(instance.id).or_insert(0) += 1;
                }
                json!({ "counts": counts })
            }
            "first_picks" => {
                let mut counts = BTreeMap::new();
                for _ in 0..command.count {
                    let resolver = self.client()?.service(&command.service).resolver().await?;
                    *counts.entry(resolver.pick().unwrap_or_default().id).or_insert(0) += 1;
                }
                json!({ "counts": counts })
            }
            _ => self.execute_without_result(command).await.map(|()| json!({}))?,
        })
    }

    async fn execute_without_result(&self, command: &Command) -> Result<()> {
        let own = self.target(command.id);
        let target = self.target(command.target);
        match command.op.as_str() {
            "connect" => {
                let builder = Builder::from_env()?.combine_sends(command.combine_sends.unwrap_or(true));
                *lock(&self.client) = Some(builder.build()?.with_warnings(|text| eprintln!("{text}")));
            }
            "close" => self.client()?.close().await?,
            "cancel" => target.cancel.notify_one(),
            "hold" => own.until_cancelled(self.hold(command, &own)).await?,
            "watch" => own.until_cancelled(watch(&self.client()?, command)).await?,
            "subscribe" => own.until_cancelled(subscribe(&self.client()?, command)).await?,
            "work" => own.work(&self.client()?, command).await?,
            "check" => lock(&target.claim).as_ref().context("the target has no claim")?.check()?,
            "finish" => target.finish(command)?,
            "send" => self.send(command).await?,
            "register" => {
                let mut instance =
                    Instance::new("127.0.0.1", command.port).id(&command.instance).ttl(ttl(command)?);
                if command.stand_by {
                    instance = instance.stand_by();
                }
                if let Some(interval) = command.check_ms.map(Duration::from_millis) {
                    let health = Arc::clone(&own.health);
                    let check = HealthCheck::new(move || probe(Arc::clone(&health)));
                    instance = instance.check(check.interval(interval).timeout(interval * 10));
                }
                let registration = self.client()?.service(&command.service).register(instance).await?;
                *lock(&own.registration) = Some(registration);
            }
            "update" => {
                let registration = lock(&target.registration);
                let registration = registration.as_ref().context("the target is not registered")?;
                registration.set_status_with_note(command.status, &command.note);
                registration.set_weight(command.weight);
            }
            "health" => *lock(&target.health) = (command.result.clone(), command.note.clone()),
            "deregister" => {
                let registration =
                    lock(&target.registration).take().context("the target is not registered")?;
                registration.deregister().await?;
            }
            op => bail!("unknown command: op={op}"),
        }
        Ok(())
    }

    fn traced_client(&self, command: &Command) -> Result<Coracle> {
        let client = self.client()?;
        let Some(trace) = &command.traceparent else { return Ok(client) };
        Ok(client.with_traceparent(trace.parse()?))
    }

    async fn send(&self, command: &Command) -> Result<()> {
        let queue = self.traced_client(command)?.queue(command.queue.clone().context("queue is missing")?);

        // Only a batch keeps any header exactly.
        let is_plain = |text: &String| text.bytes().all(|byte| byte.is_ascii_lowercase());
        if !command.headers.iter().all(|(name, value)| is_plain(name) && is_plain(value)) {
            let message = Outgoing { headers: command.headers.clone(), ..command.value()?.into() };
            queue.send_all(vec![message]).await?;
            return Ok(());
        }

        let mut send = queue.send(command.value()?);
        for (name, value) in &command.headers {
            send = send.header(name, value);
        }
        if let Some(priority) = command.priority {
            send = send.priority(priority);
        }
        if let Some(key) = &command.idempotency_key {
            send = send.idempotency_key(key);
        }
        send.await?;
        Ok(())
    }

    async fn put(&self, command: &Command) -> Result<u64> {
        let mut put = self.traced_client(command)?.kv().put(&command.key, command.value()?);
        if let Some(revision) = command.if_match {
            put = put.if_match(revision);
        }
        if let Some(hold) = command.fence {
            put = put.fence(self.target(hold).fence.get().context("the target has no fence")?.clone());
        }
        Ok(put.await?.revision)
    }

    async fn hold(&self, command: &Command, own: &Target) -> Result<()> {
        let mut acquire = match command.kind.as_str() {
            "lock" => self.client()?.lock(&command.name),
            "semaphore" => self.client()?.semaphore(&command.name).limit(1),
            "election" => self.client()?.election(&command.name).campaign("candidate"),
            kind => bail!("unknown claim: kind={kind}"),
        };
        if let Some(ttl) = command.ttl_ms {
            acquire = acquire.ttl(Duration::from_millis(ttl));
        }
        if let Some(session) = command.session {
            acquire = acquire.session(&self.session(session)?);
        }
        if let Some(outer) = command.within {
            acquire =
                acquire.within(lock(&self.target(outer).claim).as_ref().context("the target has no claim")?);
        }
        let claim = Arc::new(acquire.wait(Duration::from_millis(command.wait_ms)).acquire().await?);
        *lock(&own.claim) = Some(Arc::clone(&claim));
        let acquired = json!({ "token": claim.token(), "session": claim.session_id() });
        let block = |fence| async move {
            own.fence.get_or_init(|| fence);
            command.emit("acquired", acquired);
            own.finish.notified().await;
            Ok::<_, Error>(())
        };
        // A lost claim stays in the target, so that `check` can be called on it.
        claim.run(block).await?;
        *lock(&own.claim) = None;
        Ok(Arc::into_inner(claim).context("the claim is still in use")?.release().await?)
    }

    async fn resolver(&self, service: &str) -> Result<Resolver> {
        if let Some(resolver) = lock(&self.resolvers).get(service) {
            return Ok(resolver.clone());
        }
        let resolver = self.client()?.service(service).resolver().await?;
        lock(&self.resolvers).insert(service.to_owned(), resolver.clone());
        Ok(resolver)
    }
}

impl Target {
    /// Drops the command's future and its claim when the command is cancelled.
    async fn until_cancelled(&self, command: impl Future<Output = Result<()>>) -> Result<()> {
        tokio::select! {
            result = command => return result,
            () = self.cancel.notified() => {}
        }
        *lock(&self.claim) = None;
        Ok(())
    }

    fn finish(&self, command: &Command) -> Result<()> {
        let Some(job) = command.job else {
            self.finish.notify_one();
            return Ok(());
        };
        let finish = lock(&self.jobs).get_mut(usize::try_from(job)? - 1).context("no such job")?.take();
        // The handler may already have been cancelled.
        let _ = finish.map(|finish| finish.send(command.error.clone()));
        Ok(())
    }

    async fn work(&self, client: &Coracle, command: &Command) -> Result<(), Error> {
        let visibility = command.visibility_ms.map(Duration::from_millis);
        let stop = self.cancel.notified();
        if let Some(queue) = &command.queue {
            let mut worker = client
                .queue(queue)
                .worker()
                .concurrency(command.concurrency)
                .time_limit(limit(command.time_limit_ms));
            if let Some(visibility) = visibility {
                worker = worker.visibility(visibility);
            }
            let handle = |message: api::queue::Message| {
                let mut event = job_event(&message.value, &message.headers);
                if let Some(items) = &message.items {
                    event = with_items(event, items.iter().map(|item| &item.value));
                }
                self.handle(client, command, event)
            };
            return worker.run_until(stop, handle).await;
        }
        let subscription = client.topic(&command.topic).subscription(&command.subscription);
        let mut worker =
            subscription.worker().concurrency(command.concurrency).time_limit(limit(command.time_limit_ms));
        if let Some(visibility) = visibility {
            worker = worker.visibility(visibility);
        }
        worker
            .run_until(stop, |it| {
                self.handle(client, command, job_event(&it.message.value, &it.message.headers))
            })
            .await
    }

    async fn handle(&self, client: &Coracle, command: &Command, mut event: Json) -> Result<()> {
        if !command.key.is_empty() {
            client.kv().put(&command.key, command.value()?).await.context("no result")?;
        }
        let (finish, finished) = oneshot::channel();
        let job = {
            let mut jobs = lock(&self.jobs);
            jobs.push(Some(finish));
            jobs.len()
        };
        event["job"] = job.into();
        command.emit("job", event);
        let mut notice = CancellationNotice { command, job: Some(job) };
        let failure = finished.await?;
        notice.job.take();
        failure.map_or(Ok(()), |message| Err(anyhow::Error::msg(message)))
    }
}

fn job_event(value: &Value, headers: &BTreeMap<String, String>) -> Json {
    with_value(json!({ "headers": headers }), Some(value))
}

/// Adds the number and the total size of the items of a batch or broadcast.
fn with_items<'v>(mut object: Json, values: impl ExactSizeIterator<Item = &'v Value>) -> Json {
    object["items"] = values.len().into();
    object["item_bytes"] = values.map(|value| value.bytes.len()).sum::<usize>().into();
    object
}

/// Reports that a handler's future was dropped before it finished.
struct CancellationNotice<'a> {
    command: &'a Command,
    job: Option<usize>,
}

impl Drop for CancellationNotice<'_> {
    fn drop(&mut self) {
        if let Some(job) = self.job {
            self.command.emit("job_cancelled", json!({ "job": job }));
        }
    }
}

fn limit(milliseconds: Option<u64>) -> Duration {
    milliseconds.map_or(Duration::MAX, Duration::from_millis)
}

fn ttl(command: &Command) -> Result<Duration> {
    command.ttl_ms.map(Duration::from_millis).context("ttl_ms is missing")
}

async fn watch(client: &Coracle, command: &Command) -> Result<()> {
    let mut watch = client.kv().watch_prefix(&command.prefix);
    if let Some(heartbeat) = command.heartbeat_ms {
        watch = watch.heartbeat(Duration::from_millis(heartbeat));
    }
    let mut updates = match command.after {
        Some(revision) => watch.start_after(revision),
        None => watch.start_with_snapshot(),
    };
    let mut snapshot = Vec::new();
    while let Some(update) = updates.try_next().await? {
        match update {
            WatchUpdate::Snapshot { items, first, more, .. } => {
                if first {
                    snapshot.clear();
                }
                snapshot.extend(items.iter().map(entry_json));
                if !more {
                    command.emit("snapshot", json!({ "items": snapshot }));
                }
            }
            WatchUpdate::Change { revision, events, .. } => {
                let event = |it: &api::EventInfo| {
                    with_value(
                        json!({ "op": it.op, "key": it.key.as_ref().map(key_json) }),
                        it.value.as_ref(),
                    )
                };
                let events: Vec<_> = events.iter().map(event).collect();
                command.emit("change", json!({ "revision": revision, "events": events }));
            }
            WatchUpdate::Gap { .. } => command.emit("gap", json!({})),
            _ => {}
        }
    }
    Ok(())
}

async fn subscribe(client: &Coracle, command: &Command) -> Result<()> {
    let mut subscribe = client.topic(&command.topic).subscribe();
    if let Some(heartbeat) = command.heartbeat_ms {
        subscribe = subscribe.heartbeat(Duration::from_millis(heartbeat));
    }
    let mut updates = subscribe.from_first();
    while let Some(update) = updates.try_next().await? {
        match update {
            MessageUpdate::Messages { messages, .. } => {
                for message in messages {
                    let fields =
                        json!({ "topic": message.topic, "seq": message.seq, "headers": message.headers });
                    command.emit("message", with_value(fields, Some(&message.value)));
                }
            }
            MessageUpdate::Gap { .. } => command.emit("gap", json!({})),
            _ => {}
        }
    }
    Ok(())
}
