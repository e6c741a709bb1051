//! The history workload. Clients read any retained revision through any node, including the keys of the other workloads
//! (C9). Watches resume from far back (W1 to W11). Only the retention limits compact the history.

use coracle_store::HistoryError;
use futures::future::try_join3;
use tokio::time::timeout;

use super::keys::{self, Folder};
use super::requests::random_timeout;
use super::watches::{self, Position};
use crate::client::Client;
use crate::history_query::HistoryQuery;
use crate::load_context::LoadContext;
use crate::verdict::Verdict;

const FOLDER: Folder = Folder("history/");

pub async fn run(load_context: LoadContext) -> Verdict {
    let readers =
        load_context.checking_callers("reader", 1..=3, async |client| read(&load_context, &client).await);
    let watchers = load_context.checking_callers("watcher", 1..=2, async |client| {
        let keys = FOLDER.some_keys(&client.rng).selection();
        watches::watch(&client, Position::new(&load_context, &client, FOLDER.0, keys)).await
    });
    try_join3(keys::write(&load_context, FOLDER), readers, watchers).await?;
    Ok(())
}

async fn read(load_context: &LoadContext, client: &Client) -> Verdict {
    while load_context.is_running() {
        client.rng.sleep_millis(1..=500).await;
        let Some(query) = HistoryQuery::generate(&load_context.ledger(), &client.rng) else { continue };
        let sent = query.clone();
        let machine = load_context.any_machine(&client.rng);
        client.trace(FOLDER.0, format_args!("sends to {}: {query:?}", machine.host.name));
        let response = machine.operate(async move |node, _| sent.run(&node).await);
        let Ok(Ok(result)) = timeout(random_timeout(&client.rng), response).await else { continue };
        query.check(&load_context.ledger(), FOLDER.0, &result)?;
        load_context.count(match result {
            Ok(_) => "history: read",
            Err(HistoryError::Missing) => "history: missing on the node",
            Err(_) => "history: compacted or not yet reached",
        });
    }
    Ok(())
}
