//! An election with candidates of two priorities (E1, E3), and observers (E2).

use std::collections::BTreeSet;

use coracle_app::request::read::Freshness;
use coracle_app::resources::election::ELECTIONS;
use coracle_app::stream::watch::{SnapshotItems, WatchFrame, WatchScope, WatchSnapshotKind, WatchStart};
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::{describe, election};
use coracle_store::{Cause, Event, Revision};
use tokio::time::{Instant, timeout_at};

use super::claims::{ClaimRules, PROMPT, logged_claims};
use super::wait_queues;
use super::wait_queues::Terms::Priority;
use crate::client::{Client, ResponseSender};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};

const NAME: &str = "election";

#[derive(Debug)]
struct LeaderUpdate {
    revision: Revision,
    /// The leader's fencing token.
    leader: Option<Revision>,
    /// True at the start and after a gap.
    is_snapshot: bool,
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let rules = ClaimRules { subject: NAME, lasts: true, told: "E1", sure: "E1", prompt: "E3" };
    let (elected, observed) = futures::join!(
        wait_queues::run(&load_context, rules, &[&[NAME]], &[Priority(0), Priority(0), Priority(1)]),
        load_context.callers("observer", 1..=2, async |client| observe(&load_context, &client).await),
    );
    elected.and(observed.into_iter().collect())
}

/// Watches on one node after another, and checks that every leader and every vacancy is reported in order.
async fn observe(load_context: &LoadContext, client: &Client) -> Verdict {
    let mut updates: Vec<LeaderUpdate> = Vec::new();
    while load_context.is_running() {
        let after = updates.last().map(|news| news.revision);
        let request = async move |app, caller, out| follow(&app, &caller, after, &out).await;
        let mut stream = client.stream(NAME, format_args!("watch after {after:?}"), request);
        let end = Instant::now() + client.rng.millis(100..=4000);
        while let Ok(Some(Ok(news))) = timeout_at(end, stream.next()).await {
            updates.push(news);
        }
        drop(stream);
        client.rng.sleep_millis(10..=500).await;
    }

    let ledger = load_context.ledger();
    let who = &client.name;
    let terms: Vec<_> = logged_claims(&ledger, NAME)
        .into_iter()
        .filter(|logged_claim| logged_claim.granted.is_some())
        .collect();
    let changes: BTreeSet<_> = terms.iter().flat_map(|term| term.turns().skip(1)).collect();
    let mut after = Revision(0);
    for news @ LeaderUpdate { revision, leader, is_snapshot } in &updates {
        let real = terms.iter().find(|term| term.holds(*revision)).map(|term| term.token);
        ensure!(*leader == real, "E2", NAME, "{who} received {news:?}, but the leader's token was {real:?}");
        let next = changes.range(after.next()..).next();
        let is_next = if *is_snapshot { after <= *revision } else { next == Some(revision) };
        ensure!(
            is_next,
            "E2",
            NAME,
            "{who} received {news:?} after revision {after}, but the next change was {next:?}"
        );
        after = *revision;
        load_context.count("elections: leaders and vacancies observed");
    }
    Ok(())
}

async fn follow(
    app: &App,
    caller: &Caller,
    after: Option<Revision>,
    out: &ResponseSender<LeaderUpdate>,
) -> Result<(), ApiError> {
    let scope = WatchScope { selection: ELECTIONS.selection(NAME)?, snapshot: WatchSnapshotKind::Records };
    let begin = WatchStart { after, snapshot: true, ..WatchStart::default() };
    let (_, mut stream) = app.watch_keys(caller, scope, begin, Freshness::default()).await?;

    while let Some(frame) = stream.next(Instant::now() + PROMPT).await {
        match frame {
            WatchFrame::Snapshot { revision, items: SnapshotItems::Records(records), .. } => {
                let event =
                    |(key, it)| Event { key, record: Some(it), previous: None, cause: Cause::Command };
                let leader = records.into_iter().find_map(|record| election::leader_after(&event(record))?);
                out.respond(LeaderUpdate { revision, leader: leader.map(|it| it.token), is_snapshot: true });
            }
            WatchFrame::Changes(changes) => {
                for change in changes {
                    let mut described = change.events.iter().filter_map(describe);
                    if let Some(it) =
                        described.find(|it| it.name == NAME && matches!(it.op, "elected" | "vacant"))
                    {
                        out.respond(LeaderUpdate {
                            revision: change.revision,
                            leader: it.token,
                            is_snapshot: false,
                        });
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}
