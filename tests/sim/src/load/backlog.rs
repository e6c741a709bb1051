//! Keeps a small quota full of messages, beside the run's other workloads. Only sends may be rejected for it (C16).
//! Workers commit a result with each acknowledgement, and in the end every message has exactly one (C15).

use coracle_api::ErrorCode;
use coracle_app::App;
use coracle_app::resources::{queue as app, txn};
use coracle_recipes as recipes;
use coracle_recipes::queue::{Nack, Operation, Send};
use coracle_store::command::{Precondition, Put, Transaction};
use coracle_store::{self as store, Attach, ContentType, Key, Rejection, ResourceType};

use super::messaging::{message, on_queue};
use super::unattended::{call, receive, repeat, take_lock};
use crate::client::Client;
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, Violation, ensure};

const NAME: &str = "backlog";
const RESULTS: &str = "backlog/result/";
const MESSAGE_BYTES: usize = 8 << 10;

pub async fn run(load_context: LoadContext) -> Verdict {
    let [producer, locker, worker] = ["flooder", "bystander", "drainer"].map(|it| load_context.client(it));
    while !load_context.ledger().entries.last().is_some_and(|it| it.level.quota_by_net_growth()) {
        if !load_context.is_running() {
            return Ok(());
        }
        write(&producer, 1).await?;
        producer.rng.sleep_millis(100..=300).await;
    }

    let produce = async {
        while load_context.is_running() {
            let send = async |app, caller| {
                let messages = vec![message(vec![b'x'; MESSAGE_BYTES].into())];
                app::send(
                    &app,
                    caller,
                    Send {
                        queue: NAME.into(),
                        messages,
                        attach: Attach::None,
                        generation: None,
                        replaces: None,
                    },
                )
                .await
                .map(drop)
            };
            if call(&producer, (NAME, "send"), &[ErrorCode::QuotaExceeded], send).await?.is_none() {
                write(&producer, producer.rng.draw(1..=3 * MESSAGE_BYTES)).await?;
                producer.rng.sleep_millis(500..=1_500).await;
            }
        }
        Ok(())
    };

    let work_slowly = async |client: &Client| {
        client.rng.sleep_millis(200..=1_000).await;
        work(client).await.map(|_| Some(()))
    };

    futures::try_join!(
        produce,
        repeat(&load_context, &locker, take_lock),
        repeat(&load_context, &worker, work_slowly)
    )?;

    while work(&worker).await? {}
    check(&load_context)
}

/// Processes or dead-letters one message. Returns false if none is left.
async fn work(client: &Client) -> Result<bool, Violation> {
    let redrive = async |app: App, caller| {
        let redrive = Operation::Redrive { queue: NAME.into(), to: None, limit: 100, after: None };
        app.run_recipe(caller, redrive).await.map(drop)
    };
    call(client, (NAME, "redrive"), &[], redrive).await?;
    let Some(receipts) = receive(client, NAME).await? else { return Ok(false) };
    let then = if client.rng.chance(0.2) {
        vec![
            recipes::Operation::from(Operation::Nack(receipts, Nack { fatal: true, ..Nack::default() }))
                .encode(),
        ]
    } else {
        let result = put(&format!("{RESULTS}{}", client.rng.any()), 3);
        vec![result, recipes::Operation::from(Operation::Ack(receipts)).encode()]
    };
    let transaction = Transaction { conditions: Vec::new(), then, otherwise: Vec::new() };
    let commit = async move |app, caller| txn::run(&app, caller, transaction.clone()).await.map(drop);
    call(client, (NAME, "commit"), &[ErrorCode::ReceiptStale], commit).await.map(|_| true)
}

async fn write(client: &Client, bytes: usize) -> Verdict {
    let request = async move |app: App, caller| app.write(caller, put(NAME, bytes)).await.map(drop);
    call(client, (NAME, "write a key"), &[], request).await.map(drop)
}

fn put(key: &str, bytes: usize) -> store::Operation {
    store::Operation::Put(Put {
        key: Key::new(ResourceType::KV, key.as_bytes()),
        value: vec![b'x'; bytes].into(),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    })
}

fn check(load_context: &LoadContext) -> Verdict {
    use recipes::Operation::{Queue, Schedule, Topic};
    let ledger = load_context.ledger();
    for entry in
        ledger.entries.iter().filter(|it| matches!(it.reply.result, Err(Rejection::QuotaExceeded { .. })))
    {
        load_context.count("backlog: rejected by the quota");
        let is_send = matches!(
            entry.operation(),
            Some(Queue(Operation::Send(_)) | Topic(recipes::topic::Operation::Publish(_)) | Schedule(_))
        );
        ensure!(
            is_send || !entry.level.quota_by_net_growth(),
            "C16",
            "",
            "the quota rejects {:?}",
            entry.command
        );
    }

    let sent = ledger
        .entries
        .iter()
        .filter(|it| matches!(on_queue(it, NAME), Some((Operation::Send(_), Some(_)))))
        .count();
    let events = ledger.changes().flat_map(|(_, change)| &change.events);
    let results = events.filter(|it| it.key.name().starts_with(RESULTS.as_bytes())).count();
    ensure!(results == sent, "C15", NAME, "{sent} messages have {results} results");
    Ok(())
}
