//! Checks shared by reads and writes of every resource type: freshness, response time, and at-most-once effect.

use std::cell::Cell;
use std::fmt::{Debug, Display};
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::error::rejection::rejection_to_error;
use coracle_app::request::read::Freshness;
use coracle_app::{ApiError, App, AppReply, Caller};
use coracle_store::{Principal, Revision, Selection};
use tokio::time::{sleep, sleep_until};

use crate::client::{Call, CallResult, Client};
use crate::ledger::{Entry, Ledger};
use crate::load_context::LoadContext;
use crate::rng::SeededRng;
use crate::trace;
use crate::verdict::{Violation, ensure};

/// A request timeout that faults outlast.
const TIMEOUT: Duration = Duration::from_secs(1);
const RUSH: Duration = Duration::from_millis(150);
const RUSH_EVERY: Duration = Duration::from_secs(3);

/// Generates a client timeout. Some interrupt even the fastest call, and others outlast an election.
pub fn random_timeout(rng: &SeededRng) -> Duration {
    rng.millis(1..=rng.pick(&[10, 300, 1000, 2500, 2500]))
}

/// Sleeps for at most `most` milliseconds. Every few seconds all clients send a burst, so that their calls share a
/// round.
pub async fn rest_or_rush(rng: &SeededRng, most: u64) {
    let since_rush = Duration::from_nanos_u128(trace::now().as_nanos() % RUSH_EVERY.as_nanos());
    let most = if since_rush < RUSH { 10 } else { most };
    sleep(rng.millis(0..=most).min(RUSH_EVERY.saturating_sub(since_rush))).await;
}

/// C12: a running node responds by the deadline, whatever the state of its cluster.
pub async fn in_time<T>(subject: &str, caller: Caller, request: impl AsyncFnOnce(Caller) -> T) -> T {
    let deadline = caller.received + TIMEOUT;
    let alarm = async {
        sleep_until(deadline).await;
        // In steps, so that a pause of the process uses up only one of them.
        for _ in 0..10 {
            sleep(Duration::from_millis(10)).await;
        }
        trace::report_violation(Violation::new(
            "C12",
            subject,
            format!("a node did not respond within {TIMEOUT:?}"),
        ));
        std::future::pending().await
    };
    tokio::select! {
        biased;
        answer = request(caller.with_deadline(deadline)) => answer,
        never = alarm => never,
    }
}

/// A client that reads one subject at any consistency level.
pub struct Reader<'a> {
    pub scene: &'a LoadContext,
    pub client: Client,
    subject: &'static str,
    /// The latest revision that the client has observed.
    pub seen: Cell<Revision>,
}

impl<'a> Reader<'a> {
    pub fn new(scene: &'a LoadContext, client: Client, subject: &'static str) -> Self {
        Self { scene, client, subject, seen: Cell::default() }
    }

    /// Runs `look` on some node and returns the result and its revision, which must be as fresh as requested (C3, C7,
    /// C11).
    pub async fn read<T: Debug + 'static>(
        &self,
        what: impl Display,
        read_fn: impl AsyncFnOnce(App) -> (T, Revision) + 'static,
    ) -> Result<Option<(T, Revision)>, Violation> {
        let Self { scene, client, subject, seen } = self;
        let subject = *subject;
        let age = client.rng.millis(0..=1000);
        let newest_before = |age| scene.ledger().revision_before(trace::now().saturating_sub(age));
        let stale = Freshness { stale: true, ..Freshness::default() };
        let (rule, how, least, freshness) = match client.rng.draw(0..7) {
            0 => ("C7", "reads: stale", Revision(0), stale),
            1 => (
                "C7",
                "reads: max_stale",
                newest_before(age),
                Freshness { max_stale: Some(age.into()), ..stale },
            ),
            2 => (
                "C11",
                "reads: min_revision",
                seen.get(),
                Freshness { min_revision: Some(seen.get()), ..stale },
            ),
            _ => ("C3", "reads: linearizable", newest_before(Duration::ZERO), Freshness::default()),
        };

        let request = async move |app: App, caller| {
            in_time(subject, caller, async |caller| {
                app.prepare_read(&caller, &Selection::All, freshness).await
            })
            .await?;
            Ok(read_fn(app).await)
        };
        let call =
            client.call(subject, format!("{what} ({how})"), random_timeout(&client.rng), request).await;
        let CallResult::Success((found, revision)) = call.result else { return Ok(None) };

        let name = &client.name;
        ensure!(
            revision >= least,
            rule,
            subject,
            "{name} read revision {revision}, expected at least {least}"
        );
        seen.set(revision.max(seen.get()));
        scene.count(how);
        Ok(Some((found, revision)))
    }
}

/// A call that proposes one log entry.
pub struct Write<T> {
    subject: &'static str,
    /// A principal unique to this call, used to find its entries. It starts with the subject.
    author: Principal,
    is_repeated: bool,
    /// A retry found that the write was applied, but a compaction had removed its response.
    is_forgotten: bool,
    pub call: Call<AppReply<T>>,
}

impl<T: Debug + 'static> Write<T> {
    /// Sends the write once without an idempotency key, or retries it with one until the outcome is known.
    pub async fn submit(
        client: &Client,
        subject: &'static str,
        what: impl Display,
        request: impl AsyncFn(App, Caller) -> Result<AppReply<T>, ApiError> + 'static,
    ) -> Self {
        let author = Principal(format!("{subject}{}", client.key().key).into());
        let principal = author.clone();
        let is_repeated = client.rng.chance(0.4);

        let signed = async move |app, caller| {
            let caller = Caller { principal: principal.clone(), ..caller };
            match in_time(subject, caller, async |caller| request(app, caller).await).await {
                // This error is final, but the client would retry it because its effect is unknown.
                Err(error) if error.code == ErrorCode::ReplyForgotten => Ok(None),
                result => result.map(Some),
            }
        };

        let Call { sent_at, answered_at, result } = if is_repeated {
            client.call_until_decided(subject, what, random_timeout(&client.rng), signed).await
        } else {
            client.call(subject, what, random_timeout(&client.rng), signed).await
        };

        let is_forgotten = matches!(result, CallResult::Success(None));
        let result = match result {
            CallResult::Success(Some(reply)) => CallResult::Success(reply),
            CallResult::Failure(error) => CallResult::Failure(error),
            CallResult::Success(None) | CallResult::Unknown => CallResult::Unknown,
        };
        let call = Call { sent_at, answered_at, result };
        Self { subject, author, is_repeated, is_forgotten, call }
    }

    /// Finds the entry that applied the write. There is one after a success (C1), none after a failure (C5), and never
    /// two (C10).
    pub fn effect<'a>(&self, ledger: &'a Ledger) -> Result<Option<&'a Entry>, Violation> {
        let Self { subject, author, is_repeated, is_forgotten, call } = self;
        let since = &ledger.entries[ledger.entries.partition_point(|entry| entry.at < call.sent_at)..];
        let is_own = |entry: &&Entry| entry.command.as_ref().is_some_and(|it| it.principal == *author);
        let own = || since.iter().filter(is_own);

        let mut effects = own().filter(|entry| entry.reply.result.is_ok() && !entry.reply.replayed);
        let effect = effects.next();
        let made = effect.map(|entry| entry.revision);
        ensure!(
            effects.next().is_none(),
            "C10",
            subject,
            "a write was applied at {made:?} and then again: {call:?}"
        );
        ensure!(
            !is_forgotten || made.is_some(),
            "C1",
            subject,
            "a write with a forgotten reply is not in the log: {call:?}"
        );

        if let Some(done) = call.success() {
            ensure!(
                made == Some(done.revision),
                "C1",
                subject,
                "an acknowledged write is in the log at {made:?}: {call:?}"
            );
        }

        if let Some(fault) = call.failure() {
            // A failure applies to one attempt only. An earlier attempt of the same call may still arrive.
            ensure!(
                *is_repeated || made.is_none(),
                "C5",
                subject,
                "a rejected write was applied at {made:?}: {call:?}"
            );
            let mut rejections =
                own().filter_map(|it| Some(rejection_to_error(it.reply.result.as_ref().err()?, it.revision)));
            let is_true = fault.revision.is_none()
                || rejections.any(|it| (it.revision, &it.fields) == (fault.revision, &fault.fields));
            ensure!(is_true, "C5", subject, "the log has no such rejection: {call:?}");
        }
        Ok(effect)
    }
}
