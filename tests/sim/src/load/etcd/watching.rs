//! Checks etcd watches that share a stream and resume on other nodes. Each event arrives once and in order, and a
//! progress notification follows the events that it covers.

use std::time::Duration;

use coracle_app::etcd::watch::{EtcdWatchUpdate, WatchSet, WatcherOptions};
use coracle_app::{App, Caller};
use coracle_store::etcd::{EtcdCommand, EtcdKeyRange};
use coracle_store::{Action, Cause, Event, Revision};
use tokio::time::{interval, timeout};

use super::{FOLDER, SUBJECT, all};
use crate::client::{Client, ResponseSender};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};

/// A watch as its client knows it.
struct WatchProgress {
    keys: EtcdKeyRange,
    /// The client has received everything up to this revision.
    after: Revision,
}

pub async fn watch(load_context: &LoadContext, client: &Client) -> Verdict {
    let rng = &client.rng;
    let mut known = [all(), EtcdKeyRange::One(FOLDER.any_key(rng))]
        .map(|keys| WatchProgress { keys, after: Revision(0) });
    while load_context.is_running() {
        rng.sleep_millis(0..=1500).await;
        if rng.chance(0.2) {
            known[rng.draw(0..known.len())].after = load_context.ledger().any_revision(rng);
        }

        let progress_interval = rng.millis(20..=500);
        let together = rng.pick(&[0, 1 << 20]);
        let pause = rng.millis(0..=30);
        let wanted = known.each_ref().map(|WatchProgress { keys, after }| WatcherOptions {
            from: Some(after.next()),
            progress: true,
            max_batch_bytes: together,
            ..WatcherOptions::all_of(keys)
        });

        let request = async move |app: App, caller: Caller, out: ResponseSender<EtcdWatchUpdate>| {
            let mut watches = WatchSet::open(&app, Some(Duration::from_millis(700)))?;
            for (id, wanted) in (0..).zip(wanted) {
                watches.add(&caller, id, wanted).await?;
            }

            let mut progress_interval = interval(progress_interval);
            progress_interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    biased;
                    _ = progress_interval.tick() => watches.request_progress(),
                    told = watches.next() => out.respond(told?),
                }
                tokio::time::sleep(pause).await;
            }
        };

        let mut stream = client.stream(SUBJECT, "watch", request);
        let mut ended = [false; 2];
        let follow = async {
            while let Some(Ok(told)) = stream.next().await {
                check_response(load_context, &mut known, &mut ended, &told)?;
            }
            Ok(())
        };
        timeout(rng.millis(100..=4000), follow).await.unwrap_or(Ok(()))?;
    }
    Ok(())
}

fn check_response(
    load_context: &LoadContext,
    known: &mut [WatchProgress; 2],
    ended: &mut [bool; 2],
    told: &EtcdWatchUpdate,
) -> Verdict {
    let place = |id: i64| usize::try_from(id).expect("0 or 1");
    match told {
        EtcdWatchUpdate::Events { id, events, revision } => {
            load_context.count("etcd: events");
            known[place(*id)].is_told(load_context, "W1", events, *revision)
        }
        EtcdWatchUpdate::Progress { id, revision } => {
            load_context.count("etcd: progress");
            let mut meant = (0..2).filter(|at| !ended[*at] && id.is_none_or(|id| place(id) == *at));
            meant.try_for_each(|at| known[at].is_told(load_context, "W6", &[], *revision))
        }
        EtcdWatchUpdate::Compacted { id, oldest } => {
            let ledger = load_context.ledger();
            let watch = &mut known[place(*id)];
            let floors = ledger.entries.iter().filter_map(|entry| match entry.command.as_ref()?.action {
                Action::Etcd(EtcdCommand::Compact(floor)) if entry.reply.result.is_ok() => Some(floor),
                _ => None,
            });
            let real = floors.fold(ledger.compacted().next(), Revision::max);

            let after = watch.after;
            ensure!(
                after.next() < *oldest && *oldest <= real,
                "W4",
                SUBJECT,
                "a watch at revision {after} received {told:?}, but history starts at {real}"
            );

            watch.after = Revision(oldest.0 - 1);
            ended[place(*id)] = true;
            load_context.count("etcd: watches canceled by compaction");
            Ok(())
        }
    }
}

impl WatchProgress {
    fn is_told(
        &mut self,
        load_context: &LoadContext,
        rule: &'static str,
        events: &[(Revision, Event)],
        upto: Revision,
    ) -> Verdict {
        let ledger = load_context.ledger();
        let selection = self.keys.selection();
        let after = self.after;
        let changes = ledger.touching(&selection, after).map(|(_, change)| change);
        let real: Vec<_> = (changes.take_while(|change| change.revision <= upto))
            .flat_map(|change| change.events.iter().map(|event| (change.revision, event.clone())))
            .filter(|(_, event)| selection.contains(&event.key))
            .collect();

        // A compacted revision is rebuilt from the keys, in key order and without previous values. It must be the
        // watch's next one, apart from revisions without events, which a watch passes silently.
        let is_rebuilt = || {
            let rebuilt = |(at, event): &(Revision, Event)| {
                (*at, Event { previous: None, cause: Cause::Command, ..event.clone() })
            };
            let mut rebuilt: Vec<_> = real.iter().map(rebuilt).collect();
            rebuilt.sort_by(|a, b| a.1.key.cmp(&b.1.key));
            real.iter().all(|(at, _)| *at == upto) && upto <= ledger.compacted() && events == rebuilt
        };

        ensure!(
            upto >= after && (events == real || is_rebuilt()),
            rule,
            SUBJECT,
            "from revision {after} to {upto} a watch received {events:?}, expected {real:?}"
        );
        self.after = upto;
        Ok(())
    }
}
