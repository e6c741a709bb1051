//! Long-running programs that name no session and that nothing restarts. They retry as a client library does, so any
//! other error would end them (S5). Each must complete a round of its work after the last fault (C15).

use std::fmt::Debug;
use std::time::Duration;

use coracle_api::{ErrorCode, Span};
use coracle_app::claim::WaitOptions;
use coracle_app::resources::queue::{self, ReceiveRequest};
use coracle_app::resources::{lock, schedule, session};
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::lock::{Acquire, Config, Mode};
use coracle_recipes::queue::{QueueReceiveOptions, Receipt, Receipts};
use coracle_recipes::schedule::{CatchUp, Definition, Overlap, Target, Timing};
use coracle_store::{Attach, ContentType, Millis};

use super::messaging::{CALL_TIMEOUT, body, call_once_supported, call_until_success};
use crate::client::{CallResult, Client, awaited};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, Violation};

const NAME: &str = "unattended";
const WAIT: Duration = Duration::from_secs(5);

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let owner = load_context.client("owner");
    let definition = Definition {
        timing: Timing::Every(Millis(1_000)),
        target: Target::Queue(NAME.into()),
        value: body(&owner, 0),
        content_type: ContentType::Text,
        overlap: Overlap::Skip,
        catch_up: CatchUp::Last,
        grace: Millis(2_000),
        jitter: Millis(0),
        starting_deadline: None,
        max_attempts: None,
        priority: None,
    };
    let put = async move |app, caller| schedule::put(&app, caller, NAME, definition.clone()).await.map(drop);
    if !call_once_supported(&load_context, NAME, "schedule", put).await {
        return Ok(());
    }

    let span = |millis| Millis(rng.pick(&[0, millis]));
    let config = Config { lock_delay: span(500), min_hold: span(1_200), ..Config::default() };
    let configure = async move |app, caller| lock::configure(&app, caller, NAME, config).await.map(drop);
    call_until_success(&owner, NAME, "configure", configure).await;

    futures::try_join!(
        load_context
            .checking_callers("locker", 2..=3, async |it| repeat(&load_context, &it, take_lock).await),
        load_context.checking_callers("worker", 1..=2, async |it| repeat(&load_context, &it, run_job).await),
        repeat(&load_context, &owner, pause_briefly),
    )?;

    let delete = async |app, caller| schedule::delete_prefix(&app, &caller, NAME).await.map(drop);
    call_until_success(&owner, NAME, "delete", delete).await;
    Ok(())
}

/// Repeats a round of work until one that began after the faults has succeeded.
pub async fn repeat(
    load_context: &LoadContext,
    client: &Client,
    round: impl AsyncFn(&Client) -> Result<Option<()>, Violation>,
) -> Verdict {
    loop {
        let is_last = !load_context.is_running();
        if round(client).await?.is_some() && is_last {
            return Ok(());
        }
        client.rng.sleep_millis(10..=300).await;
    }
}

/// Makes a call that a full disk or one of the `expected` errors may reject, but nothing else.
pub async fn call<T: Debug + 'static>(
    client: &Client,
    (subject, what): (&str, &str),
    expected: &[ErrorCode],
    request: impl AsyncFn(App, Caller) -> Result<T, ApiError> + 'static,
) -> Result<Option<T>, Violation> {
    // A permanent error ends a program even if its effect is unknown.
    let request = async move |app, caller| {
        request(app, caller).await.map_err(|error: ApiError| ApiError::new(error.code, &error.detail))
    };
    match client.call_until_decided(subject, what, WAIT + CALL_TIMEOUT, request).await.result {
        CallResult::Success(answer) => Ok(Some(answer)),
        CallResult::Failure(error)
            if error.code != ErrorCode::DiskFull && !expected.contains(&error.code) =>
        {
            let rule = if error.code == ErrorCode::QuotaExceeded { "C16" } else { "S5" };
            Err(Violation::new(rule, subject, format!("{} cannot {what}: {}", client.name, error.detail)))
        }
        _ => Ok(None),
    }
}

/// Takes a lock with a TTL, and lets it expire.
pub async fn take_lock(client: &Client) -> Result<Option<()>, Violation> {
    let acquire = async |app: App, caller| {
        let (attach, private) = session::private(app.epoch(), Span::from_millis_saturating(1_000));
        let claim = lock::LockClaim(Acquire {
            lock: NAME.into(),
            mode: Mode::Exclusive,
            attach: attach.clone(),
            owner: "".into(),
            meta: "".into(),
            wait: true,
            reentrant: false,
            convert: false,
            within: None,
        });
        let options = WaitOptions { attach, private: Some(private), wait: Some(WAIT.into()), keep: false };
        awaited(app.claim(caller, options, claim).await?).await.map(drop)
    };
    call(client, (NAME, "lock"), &[ErrorCode::LockHeld], acquire).await
}

/// Waits for one message.
pub async fn receive(client: &Client, name: &'static str) -> Result<Option<Receipts>, Violation> {
    let request = async move |app, caller| {
        let visibility = Some(Millis(2_000));
        let terms = QueueReceiveOptions { max: 1, visibility, bound: false, at_most_once: false, node: None };
        let options =
            WaitOptions { attach: Attach::None, private: None, wait: Some(WAIT.into()), keep: false };
        let request = ReceiveRequest { queue: name.into(), terms, acks: Vec::new(), owner: None };
        let received = awaited(queue::receive(&app, caller, options, request).await?).await?.outcome;
        Ok(received.delivered.messages.first().map(|it| Receipt { id: it.id, delivery: it.delivery }))
    };
    let receipt = call(client, (name, "receive"), &[], request).await?.flatten();
    Ok(receipt.map(|receipt| Receipts { queue: name.into(), receipts: vec![receipt], all: true }))
}

async fn run_job(client: &Client) -> Result<Option<()>, Violation> {
    let Some(receipts) = receive(client, NAME).await? else { return Ok(None) };
    client.rng.sleep_millis(10..=1_500).await;
    let ack = async move |app, caller| queue::ack(&app, caller, receipts.clone()).await.map(drop);
    call(client, (NAME, "acknowledge"), &[ErrorCode::ReceiptStale], ack).await
}

async fn pause_briefly(client: &Client) -> Result<Option<()>, Violation> {
    client.rng.sleep_millis(500..=4_000).await;
    let pause = async |app, caller| schedule::pause(&app, caller, NAME).await.map(drop);
    call(client, (NAME, "pause"), &[], pause).await?;
    let resume = async |app, caller| schedule::resume(&app, caller, NAME).await.map(drop);
    call(client, (NAME, "resume"), &[], resume).await
}
