//! The etcd API workload: leases with keys, a lock, ranges, compaction, and watches that share a stream.

mod watching;

use std::time::Duration;

use coracle_app::App;
use coracle_app::Caller;
use coracle_app::auth::AuthContext;
use coracle_app::error::rejection::session_expired;
use coracle_app::etcd::{concurrency, kv, lease};
use coracle_store::etcd::{EtcdCommand, EtcdKeyRange, EtcdOp, EtcdPut, EtcdTxn, RangeQuery};
use coracle_store::{Action, Key, Millis, Record, ResourceType, Revision, Selection, SessionId};
use futures::future::try_join4;
use tokio::time::sleep;

use super::keys::Folder;
use super::requests::{random_timeout, rest_or_rush};
use super::sessions::{ExpiryRules, Lease};
use crate::client::{CallResult, Client};
use crate::load_context::LoadContext;
use crate::validity;
use crate::verdict::{Verdict, Violation, ensure};

const SUBJECT: &str = "etcd/";
const FOLDER: Folder = Folder("etcd/keys/");
const LOCK: &str = "etcd/lock";
const RULES: ExpiryRules = ExpiryRules { early: "S1", late: "S2", over: "S4" };
/// In a healthy cluster, a waiter is notified within this time of reaching the front of the queue.
const PROMPT: Duration = Duration::from_secs(1);

/// Whether the key belongs to this workload, whose leases do not appear in changes.
pub fn is_leased(key: &Key) -> bool {
    key.resource_type() == ResourceType::KV && key.name().starts_with(SUBJECT.as_bytes())
}

fn all() -> EtcdKeyRange {
    EtcdKeyRange::Range(Key::new(ResourceType::KV, b"etcd/"), Some(Key::new(ResourceType::KV, b"etcd0")))
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let owners =
        load_context.checking_callers("tenant", 2..=4, async |client| own(&load_context, &client).await);
    let readers =
        load_context.checking_callers("ranger", 1..=2, async |client| read(&load_context, &client).await);
    let watchers = load_context
        .checking_callers("informer", 1..=2, async |client| watching::watch(&load_context, &client).await);
    let (owned, ..) = try_join4(owners, readers, watchers, compact(&load_context)).await?;
    for lease in owned.iter().flatten() {
        lease.ends_in_time().await?;
    }
    leases_have_their_keys(&load_context)
}

/// Checks that granting a lease creates no revision (C4), and that no key outlives its lease (S3).
fn leases_have_their_keys(load_context: &LoadContext) -> Verdict {
    let ledger = load_context.ledger();
    for pair in ledger.entries.windows(2).filter(|pair| pair[0].leases != pair[1].leases) {
        let before = &pair[0];
        let entry = &pair[1];
        if matches!(entry.command.as_ref().map(|it| &it.action), Some(Action::Etcd(EtcdCommand::Grant(..)))) {
            ensure!(
                entry.revision == before.revision,
                "C4",
                SUBJECT,
                "a lease grant created a revision: {entry:?}"
            );
            continue;
        }
        for (key, record) in ledger.records(&all().selection(), entry.revision) {
            let lives = record.session().is_none_or(|id| entry.leases.contains(&id));
            ensure!(lives, "S3", SUBJECT, "{key:?} outlives its lease: {entry:?}");
        }
        load_context.count("etcd: a lease ended");
    }
    Ok(())
}

/// Creates and uses one lease after another.
async fn own<'a>(load_context: &'a LoadContext, client: &Client) -> Result<Vec<Lease<'a>>, Violation> {
    let rng = &client.rng;
    let mut leases = Vec::new();
    while load_context.is_running() {
        rng.sleep_millis(0..=300).await;
        let id = SessionId(rng.any().max(1));
        let ttl = Millis(rng.pick(&[2000, 3000]));
        let grant = async move |app, caller: Caller| {
            let received = caller.received;
            let granted = lease::grant(&app, caller, Some(id), ttl).await?;
            validity::record("LeaseGrant", id, received, Duration::from_millis(ttl.0));
            Ok(granted)
        };
        let call = client.call(SUBJECT, format!("grant {id}"), random_timeout(rng), grant).await;
        if call.success().is_none() {
            continue;
        }

        let mut lease =
            Lease::new(load_context, RULES, SUBJECT, id, ttl, call.sent_at + Duration::from_millis(ttl.0));
        while load_context.is_running() && !lease.is_over && rng.chance(0.92) {
            rng.sleep_millis(0..=200).await;
            match rng.draw(0..18) {
                0 => {
                    lease.may_be_ended = true;
                    let revoke = async move |app, caller| lease::revoke(&app, caller, id).await;
                    lease.answered(
                        &client.call(SUBJECT, format!("revoke {id}"), random_timeout(rng), revoke).await,
                    )?;
                }
                1..=5 => put(client, &mut lease).await?,
                6..=9 => lock(client, &mut lease).await?,
                16 | 17 => time_to_live(client, &mut lease).await?,
                turn => {
                    if turn == 10 {
                        sleep(lease.last_moment(rng)).await;
                    }
                    let renew = async move |app, caller: Caller| {
                        let ttl =
                            lease::renew(&app, &caller, id).await?.ok_or_else(|| session_expired(id))?;
                        validity::record("LeaseKeepAlive", id, caller.received, ttl);
                        Ok(ttl)
                    };
                    lease.renewed(
                        &client.call(SUBJECT, format!("renew {id}"), random_timeout(rng), renew).await,
                    )?;
                }
            }
        }
        leases.push(lease);
    }
    Ok(leases)
}

async fn time_to_live(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let id = lease.session;
    let read = async move |app, caller: Caller| {
        let live =
            lease::read(&app, &caller, &AuthContext::anonymous(caller.principal.clone()), id, false).await?;
        let left = live.ok_or_else(|| session_expired(id))?.left;
        validity::record("LeaseTimeToLive", id, caller.received, left);
        Ok(left)
    };
    lease.answered(&client.call(SUBJECT, format!("read {id}"), random_timeout(&client.rng), read).await)
}

/// Checks that the node that acknowledged a write returns it immediately, even without a read barrier.
async fn put(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let key = FOLDER.any_key(&client.rng);
    let value = Some(client.key().key.as_bytes().into());
    let what = format!("put {key:?}");
    let put = EtcdPut { key, value, lease: Some(lease.session), keeps_lease: false, return_previous: false };
    let request = async move |app: App, caller: coracle_app::Caller| {
        let (_, written) =
            kv::transact(&app, caller.clone(), EtcdTxn::single(EtcdOp::Put(put)), false).await?;
        Ok((
            written,
            kv::range(&app, &caller, &RangeQuery::all(all()), true).await.ok().map(|(_, observed)| observed),
        ))
    };
    let call = client.call(SUBJECT, what, random_timeout(&client.rng), request).await;
    if let Some((written, Some(observed))) = call.success() {
        ensure!(
            observed >= written,
            "C11",
            SUBJECT,
            "a node wrote revision {written}, then read revision {observed}"
        );
    }
    lease.answered(&call)
}

/// Checks that the lock is granted only to the oldest waiter (L1), and that this waiter is notified (L8).
async fn lock(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let load_context = lease.scene;
    let id = lease.session;
    let rng = &client.rng;
    let oldest = |at| {
        let line = load_context.ledger().records(&Selection::Prefix(format!("k{LOCK}/").into()), at);
        line.into_iter().min_by_key(|(_, record)| record.create_revision)
    };

    let wait =
        async move |app, caller| concurrency::wait(&app, caller, LOCK.as_bytes(), Some(id), None).await;
    let call = client.call(SUBJECT, format!("lock as {id}"), rng.millis(1..=3000), wait).await;
    let Some(concurrency::EtcdGrant { key: place, granted_at: at, .. }) = call.success().cloned() else {
        let since = call.answered_at.saturating_sub(PROMPT);
        let had_turn = |time| {
            let at = load_context.ledger().revision_before(time);
            oldest(at).is_some_and(|(_, record)| record.session() == Some(id))
        };
        let is_late = matches!(call.result, CallResult::Unknown)
            && since > call.sent_at
            && load_context.was_quiet(call.sent_at, call.answered_at);
        ensure!(
            !(is_late && had_turn(since) && had_turn(call.answered_at)),
            "L8",
            SUBJECT,
            "{id} was first in the wait queue but was not notified"
        );
        return Ok(());
    };

    let first = oldest(at).map(|(key, record)| (key, record.create_revision));
    ensure!(
        first == Some((place.key.clone(), place.created)),
        "L1",
        SUBJECT,
        "{place:?} was granted the lock at revision {at}, but the oldest waiter was {first:?}"
    );
    load_context.count(if at > place.created { "etcd: locked after a wait" } else { "etcd: locked" });

    rng.sleep_millis(0..=300).await;
    let unlock = async move |app, caller| concurrency::change(&app, caller, &place, None).await;
    client.call(SUBJECT, format!("unlock as {id}"), random_timeout(rng), unlock).await;
    Ok(())
}

/// Checks that a range reflects all earlier writes (C3) and matches the keys at its revision (C4).
async fn read(load_context: &LoadContext, client: &Client) -> Verdict {
    while load_context.is_running() {
        rest_or_rush(&client.rng, 500).await;
        let newest = load_context.ledger().revision_before(crate::trace::now());
        let at = match client.rng.draw(0..10) {
            0 | 1 => Some(Revision(newest.0.saturating_sub(client.rng.draw(0..20)))),
            2 | 3 => Some(load_context.ledger().any_revision(&client.rng)),
            _ => None,
        };
        let at = at.map(|at| at.max(Revision(1)));

        let query = RangeQuery { at, ..RangeQuery::all(all()) };
        let range = async move |app, caller| kv::range(&app, &caller, &query, false).await;
        let call = client.call(SUBJECT, format!("range at {at:?}"), random_timeout(&client.rng), range).await;
        let Some((found, revision)) = call.success() else { continue };

        ensure!(
            *revision >= newest,
            "C3",
            SUBJECT,
            "a range returned revision {revision}, expected at least {newest}"
        );

        let real = load_context.ledger().records(&all().selection(), at.unwrap_or(*revision));
        let real: Vec<_> = real.into_iter().map(|(key, record)| (key, Record::clone(&record))).collect();
        ensure!(found.items == real, "C4", SUBJECT, "a range returned {found:?}, expected {real:?}");
        load_context.count("etcd: ranges");
    }
    Ok(())
}

async fn compact(load_context: &LoadContext) -> Verdict {
    let client = load_context.client("kube");
    while load_context.is_running() {
        client.rng.sleep_millis(500..=5000).await;
        let floor = Revision(load_context.ledger().revision().0.saturating_sub(client.rng.pick(&[0, 3, 30])));
        let compact = async move |app, caller| kv::compact(&app, caller, floor).await;
        if client
            .call(SUBJECT, format!("compact {floor}"), random_timeout(&client.rng), compact)
            .await
            .success()
            .is_some()
        {
            load_context.count("etcd: compacted");
        }
    }
    Ok(())
}
