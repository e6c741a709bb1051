//! An election with candidates of two priorities (E1, E3), and observers (E2).

use std::collections::BTreeSet;

use coracle_app::election::ELECTIONS;
use coracle_app::follow::{Begin, Frame, Items, Scope, Snapshot};
use coracle_app::read::Freshness;
use coracle_app::{App, Caller, Fault};
use coracle_recipes::{describe, election};
use coracle_store::{Cause, Event, Revision};
use tokio::time::{Instant, timeout_at};

use super::claims::{PROMPT, Rules, stays};
use super::lines::{self, Terms::Priority};
use crate::client::{Client, Out};
use crate::scene::Scene;
use crate::verdict::{Verdict, ensure};

const NAME: &str = "election";

#[derive(Debug)]
struct News {
    revision: Revision,
    /// The leader's fencing token.
    leader: Option<Revision>,
    /// True at the start and after a gap.
    is_snapshot: bool,
}

pub async fn run(scene: Scene) -> Verdict {
    let rules = Rules { subject: NAME, lasts: true, told: "E1", sure: "E1", prompt: "E3" };
    let (elected, observed) = futures::join!(
        lines::run(&scene, rules, &[&[NAME]], &[Priority(0), Priority(0), Priority(1)]),
        scene.callers("observer", 1..=2, async |client| observe(&scene, &client).await),
    );
    elected.and(observed.into_iter().collect())
}

/// Watches on one node after another, and checks that every leader and every vacancy is reported in order.
async fn observe(scene: &Scene, client: &Client) -> Verdict {
    let mut heard: Vec<News> = Vec::new();
    while scene.goes_on() {
        let after = heard.last().map(|news| news.revision);
        let request = async move |app, caller, out| follow(&app, &caller, after, &out).await;
        let mut stream = client.stream(NAME, format_args!("watch after {after:?}"), request);
        let end = Instant::now() + client.dice.millis(100..=4000);
        while let Ok(Some(Ok(news))) = timeout_at(end, stream.next()).await {
            heard.push(news);
        }
        drop(stream);
        client.dice.rest(10..=500).await;
    }

    let (ledger, who) = (scene.ledger(), &client.name);
    let terms: Vec<_> = stays(&ledger, NAME).into_iter().filter(|stay| stay.granted.is_some()).collect();
    let changes: BTreeSet<_> = terms.iter().flat_map(|term| term.turns().skip(1)).collect();
    let mut after = Revision(0);
    for news @ News { revision, leader, is_snapshot } in &heard {
        let real = terms.iter().find(|term| term.holds(*revision)).map(|term| term.token);
        ensure!(*leader == real, "E2", NAME, "{who} is told {news:?}, and it was {real:?}");
        let next = changes.range(after.next()..).next();
        let is_next = if *is_snapshot { after <= *revision } else { next == Some(revision) };
        ensure!(is_next, "E2", NAME, "{who} is told {news:?} after revision {after}, and next was {next:?}");
        after = *revision;
        scene.count("elections: leaders and vacancies observed");
    }
    Ok(())
}

async fn follow(app: &App, caller: &Caller, after: Option<Revision>, out: &Out<News>) -> Result<(), Fault> {
    let scope = Scope { selection: ELECTIONS.selection(NAME)?, snapshot: Snapshot::Records };
    let begin = Begin { after, snapshot: true, ..Begin::default() };
    let (_, mut stream) = app.follow(caller, scope, begin, Freshness::default()).await?;
    while let Some(frame) = stream.next(Instant::now() + PROMPT).await {
        match frame {
            Frame::Snapshot { revision, items: Items::Records(records), .. } => {
                let event =
                    |(key, it)| Event { key, record: Some(it), previous: None, cause: Cause::Command };
                let leader = records.into_iter().find_map(|record| election::led(&event(record))?);
                out.say(News { revision, leader: leader.map(|it| it.token), is_snapshot: true });
            }
            Frame::Changes(changes) => {
                for change in changes {
                    let mut told = change.events.iter().filter_map(describe);
                    if let Some(it) = told.find(|it| it.name == NAME && matches!(it.op, "elected" | "vacant"))
                    {
                        out.say(News { revision: change.revision, leader: it.token, is_snapshot: false });
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}
