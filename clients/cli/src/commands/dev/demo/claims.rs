//! Simulates the processes that hold and wait for locks, semaphore permits and leadership.
//!
//! The demo starts with a chain of waiters: release-bot waits for ci-9, which waits for ci-7, which waits for
//! migrate-42, which waits for nightly-backup. All processes take locks in the same order, so they cannot deadlock.

use std::time::Duration;

use coracle_client::{Acquire, ClaimGuard, Coracle, Error, Session};
use futures::future::select_all;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::sleep;

use self::Claim::{Leadership, Lock, Permit};
use super::{open_session, repeat, run_all};

const PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
enum Claim {
    Lock { name: &'static str, note: &'static str },
    Permit { name: &'static str, limit: u64 },
    Leadership { name: &'static str, address: &'static str },
}

struct Claimant {
    name: &'static str,
    /// How long the process works once it holds all its claims.
    work: Duration,
    claims: &'static [Claim],
}

const fn claimant(name: &'static str, seconds: u64, claims: &'static [Claim]) -> Claimant {
    Claimant { name, work: Duration::from_secs(seconds), claims }
}

const GPU: Claim = Permit { name: "gpu-pool", limit: 3 };

/// The processes in their order of arrival.
const CLAIMANTS: &[Claimant] = &[
    claimant("nightly-backup", 1800, &[Lock { name: "db/primary", note: "full backup to object storage" }]),
    claimant(
        "migrate-42",
        60,
        &[
            Lock { name: "db/schema", note: "0042_add_order_index" },
            Lock { name: "db/primary", note: "build the index on orders" },
        ],
    ),
    claimant(
        "ci-7",
        300,
        &[
            Lock { name: "deploy", note: "checkout 2.14.0 to production" },
            Lock { name: "db/schema", note: "verify the schema version" },
        ],
    ),
    claimant(
        "ci-9",
        180,
        &[
            Lock { name: "artifacts/search", note: "build 5121" },
            Lock { name: "deploy", note: "search 1.8.2 to production" },
        ],
    ),
    claimant("ci-12", 120, &[Lock { name: "deploy", note: "payments 4.0.1 to production" }]),
    claimant("ci-15", 120, &[Lock { name: "deploy", note: "storefront 9.3.0 to production" }]),
    claimant("release-bot", 30, &[Lock { name: "artifacts/search", note: "sign and tag 1.8.2" }]),
    claimant("scheduler-a", 900, &[Leadership { name: "scheduler", address: "10.0.1.11:8400" }]),
    claimant("scheduler-b", 900, &[Leadership { name: "scheduler", address: "10.0.2.11:8400" }]),
    claimant("scheduler-c", 900, &[Leadership { name: "scheduler", address: "10.0.3.11:8400" }]),
    claimant("train-ranking", 240, &[GPU]),
    claimant("train-fraud", 150, &[GPU]),
    claimant("embed-catalog", 90, &[GPU]),
    claimant("train-forecast", 200, &[GPU]),
    claimant("cron-1", 20, &[Lock { name: "cron/expire-carts", note: "carts older than 30 days" }]),
    claimant("cron-2", 45, &[Lock { name: "cron/sync-inventory", note: "warehouse feed" }]),
    claimant("terraform", 600, &[Lock { name: "infra/network", note: "apply by dana" }]),
];

pub async fn run(client: &Coracle) {
    // This mutex is fair, so the processes reach the wait queues in the order of the list.
    let arrivals = Mutex::new(());
    let processes = CLAIMANTS.iter().map(|claimant| {
        repeat(claimant.name, PAUSE, async || claimant.run(client, arrivals.lock().await).await)
    });
    run_all(processes).await;
}

impl Claimant {
    /// Runs one job. The next process arrives once this one holds all its claims or is waiting for one.
    async fn run(&self, client: &Coracle, turn: MutexGuard<'_, ()>) -> Result<(), Error> {
        let session = open_session(client, self.name).await?;
        let end_turn = async {
            while self.is_arriving(client, &session).await {
                sleep(Duration::from_millis(20)).await;
            }
            drop(turn);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            result = self.acquire_and_work(client, &session) => result?,
            () = end_turn => {}
        }
        session.close().await
    }

    async fn is_arriving(&self, client: &Coracle, session: &Session) -> bool {
        let view = client.sessions().show(session.id()).await;
        view.is_ok_and(|view| view.waits.is_empty() && view.holds.len() < self.claims.len())
    }

    /// Abandons the job as soon as a claim is lost, for example because a user broke the lock.
    async fn acquire_and_work(&self, client: &Coracle, session: &Session) -> Result<(), Error> {
        let mut held = Vec::new();
        for claim in self.claims {
            let request = claim.request(client).session(session).owner(self.name).wait(Duration::MAX);
            let guard = tokio::select! {
                guard = request.acquire() => guard?,
                () = any_lost(&held) => return Ok(()),
            };
            held.push(guard);
        }
        for percent in (0..100).step_by(10) {
            session.report(percent, None);
            tokio::select! {
                () = sleep(self.work / 10) => {}
                () = any_lost(&held) => break,
            }
        }
        Ok(())
    }
}

impl Claim {
    fn request(self, client: &Coracle) -> Acquire {
        match self {
            Lock { name, note } => client.lock(name).note(note),
            Permit { name, limit } => client.semaphore(name).limit(limit),
            Leadership { name, address } => client.election(name).campaign(address),
        }
    }
}

async fn any_lost(held: &[ClaimGuard]) {
    if held.is_empty() {
        return std::future::pending().await;
    }
    select_all(held.iter().map(|guard| Box::pin(guard.lost()))).await;
}
