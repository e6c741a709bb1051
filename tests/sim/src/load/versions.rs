//! The versions workload. Clients write, delete, purge and roll back versioned keys, and read their versions.
//!
//! The ledger has the value of every key at every revision. Versions must agree with it (V1), and so must the state
//! after a rollback (V2).

use std::collections::BTreeMap;

use coracle_api::ErrorCode;
use coracle_app::resources::{kv, versions};
use coracle_app::{ApiError, App};
use coracle_store::command::{Delete, Precondition, Put};
use coracle_store::versions::{KeyVersion, Scope, VersionCommand};
use coracle_store::{Action, Attach, ContentType, Key, Millis, ResourceType, Revision, Selection, Value};
use futures::future::try_join;

use super::requests::{Reader, random_timeout, rest_or_rush};
use crate::client::Client;
use crate::ledger::Ledger;
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};

const PREFIX: &str = "versioned/";
/// Short, so that the versions of deleted keys expire during a run.
const KEEP_DELETED: Millis = Millis(1_000);

fn key(name: &str) -> Key {
    Key::new(ResourceType::KV, format!("{PREFIX}{name}").as_bytes())
}

fn values(ledger: &Ledger, scope: &Scope, at: Revision) -> BTreeMap<Key, Value> {
    let records = ledger.records(&Selection::Prefix(key("").as_bytes().to_vec()), at).into_iter();
    records.filter(|(key, _)| scope.contains(key)).map(|(key, record)| (key, record.value.clone())).collect()
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let writers = load_context.checking_callers("editor", 1..=3, async |client| {
        while load_context.is_running() {
            rest_or_rush(&client.rng, 300).await;
            edit(&load_context, &client).await;
        }
        Ok(())
    });
    try_join(writers, read(&load_context)).await?;
    check_rollbacks(&load_context)
}

/// Sends one write. Its outcome is checked in the ledger, so it may remain unknown.
async fn edit(load_context: &LoadContext, client: &Client) {
    let rng = &client.rng;
    let target = key(rng.pick(&["a", "b", "c"]));
    let choice = rng.draw(0..20);
    let keep = rng.draw(2..=8);
    let scope = if rng.chance(0.5) { Scope::Key(target.clone()) } else { Scope::Prefix(key("")) };
    let value = Value::from(format!("{:x}", rng.any()).into_bytes());
    let revision =
        load_context.ledger().revision_before(crate::trace::now().saturating_sub(rng.millis(0..=1500)));

    let what = match choice {
        0..=1 => format!("keep {keep} versions"),
        2 => format!("purge {scope:?}"),
        3..=7 => format!("roll {scope:?} back to {revision}"),
        8..=10 => format!("delete {target:?}"),
        _ => format!("put {target:?} = {value:?}"),
    };

    let precondition = Precondition::None;
    let return_previous = false;
    let request = async move |app: App, caller| -> Result<Revision, ApiError> {
        Ok(match choice {
            0..=1 => versions::set_policy(&app, caller, key(""), keep, KEEP_DELETED).await?.revision,
            2 => versions::purge(&app, caller, scope).await?.revision,
            3..=7 => versions::rollback(&app, caller, scope, revision, None).await?.revision,
            8..=10 => {
                kv::delete(&app, caller, Delete { key: target, precondition, return_previous })
                    .await?
                    .revision
            }
            _ => {
                let content_type = ContentType::Text;
                let attach = Attach::None;
                let put = Put {
                    key: target,
                    value,
                    content_type,
                    attach,
                    precondition,
                    return_previous,
                    deadline: None,
                    keeps_value: None,
                };
                kv::put(&app, caller, put).await?.revision
            }
        })
    };

    let call = client.call(PREFIX, what, random_timeout(rng), request).await;
    if call.failure().is_some_and(|error| error.code == ErrorCode::Compacted) {
        load_context.count("versions: rollback to a removed version rejected");
    }
}

/// V1: the versions of a key are its latest changes, without a gap.
async fn read(load_context: &LoadContext) -> Verdict {
    let reader = Reader::new(load_context, load_context.client("historian"), PREFIX);
    while load_context.is_running() {
        rest_or_rush(&reader.client.rng, 300).await;
        let target = key(reader.client.rng.pick(&["a", "b", "c"]));
        let sent = target.clone();
        let list = async move |app: App| {
            let start = (std::cmp::Reverse(Revision(u64::MAX)), sent.clone());
            match versions::list(&app, &Scope::Key(sent), start, 100).await {
                Ok(page) => (page.versions, page.revision),
                Err(_) => (Vec::new(), app.revision()),
            }
        };
        let Some((found, at)) = reader.read(format!("versions of {target:?}"), list).await? else { continue };

        let state = |it: &KeyVersion| (it.revision, it.record.as_ref().map(|record| record.value.clone()));
        let found: Vec<_> = found.iter().map(state).collect();
        let ledger = load_context.ledger();
        let changes = ledger.changes().map(|(_, change)| change).filter(|change| change.revision <= at);
        let mut expected: Vec<_> = changes
            .filter_map(|change| {
                let event = change.events.iter().find(|event| event.key == target)?;
                Some((change.revision, event.record.as_ref().map(|record| record.value.clone())))
            })
            .collect();
        expected.reverse();

        ensure!(
            expected.starts_with(&found),
            "V1",
            PREFIX,
            "{target:?} has the versions {found:?} at revision {at}, but its changes are {expected:?}"
        );
        if found.len() > 1 {
            load_context.count("versions: listed");
        }
    }
    Ok(())
}

/// V2: a rollback that succeeds restores exactly the state at its revision.
fn check_rollbacks(load_context: &LoadContext) -> Verdict {
    let ledger = load_context.ledger();
    for entry in ledger.entries.iter().filter(|entry| entry.reply.result.is_ok()) {
        let Some(Action::Versions(command)) = entry.command.as_ref().map(|it| &it.action) else { continue };
        let VersionCommand::Rollback { scope, revision, .. } = &**command else { continue };
        let then = values(&ledger, scope, *revision);
        let now = values(&ledger, scope, entry.revision);
        ensure!(
            then == now,
            "V2",
            PREFIX,
            "{scope:?} was {then:?} at revision {revision}, but is {now:?} after the rollback at {}",
            entry.revision
        );
        load_context.count("versions: rolled back");
    }
    Ok(())
}
