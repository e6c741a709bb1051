//! The clients of a drill: writers, holders that renew their sessions, and holders that have died.

use std::rc::Rc;
use std::time::Duration;

use coracle_app::resources::session;
use coracle_app::{App, Caller};
use coracle_raft::{Node, RenewError, Unavailable};
use coracle_store::command::OpenSession;
use coracle_store::{Action, Command, Millis, Principal, SessionId};
use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::cluster::{Cluster, Machine};
use crate::validity;
use crate::verdict::{Verdict, Violation, ensure};

pub const TTL: Duration = Duration::from_secs(6);
/// The server's default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a holder waits for one node before it tries the next.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);
pub const PAUSE: Duration = Duration::from_millis(100);

/// Starts a write of about this many bytes. It changes nothing, so it also works at a full quota.
pub fn write(machine: &Machine, bytes: usize) -> oneshot::Receiver<Result<(), Unavailable>> {
    write_within(machine, bytes, REQUEST_TIMEOUT)
}

pub fn write_within(
    machine: &Machine,
    bytes: usize,
    time: Duration,
) -> oneshot::Receiver<Result<(), Unavailable>> {
    machine.operate(async move |node: Node, _| {
        let principal = Principal("w".repeat(bytes).into());
        let command = Command { principal, idempotency: None, guards: Vec::new(), action: Action::Noop };
        node.propose(&command, Instant::now() + time).await.map(drop)
    })
}

/// Sends one small write after another. Returns only when none has succeeded for `max_gap`.
pub async fn keep_writing(machine: &Machine, max_gap: Duration) -> Verdict {
    loop {
        let succeeds = async {
            while write(machine, 1).await != Ok(Ok(())) {
                sleep(PAUSE).await;
            }
        };
        ensure!(
            timeout(max_gap, succeeds).await.is_ok(),
            "C17",
            "",
            "{} accepted no write for {max_gap:?}",
            machine.name
        );
        sleep(PAUSE).await;
    }
}

/// A session that a drill has opened.
#[derive(Clone, Copy)]
pub struct Holder {
    id: SessionId,
    ttl: Duration,
}

impl Holder {
    pub async fn open(cluster: &Cluster) -> Result<Self, Violation> {
        Self::with_ttl(cluster, TTL).await
    }

    pub async fn with_ttl(cluster: &Cluster, ttl: Duration) -> Result<Self, Violation> {
        let open = cluster.machine_at(0).operate(async move |node: Node, app: App| {
            let id = node.read(|store| store.epoch().session_id(coracle_raft::runtime::random()));
            let caller = Caller::new(Principal("holder".into()), Instant::now(), app.deadline());
            session::open(&app, caller, OpenSession::new(id, Millis(ttl.as_secs() * 1000))).await.ok()?;
            Some(Self { id, ttl })
        });
        let holder =
            open.await.ok().flatten().ok_or_else(|| cluster.stuck("C14", "a session cannot be opened"))?;
        // All nodes apply it.
        sleep(3 * PAUSE).await;
        Ok(holder)
    }

    /// Whether the leader has applied the end of the session.
    pub fn has_expired(self, cluster: &Cluster) -> bool {
        let has_ended = |node: &Node| node.read(|store| store.session(self.id).is_none());
        cluster.leader().and_then(|leader| leader.inspect(has_ended)) == Some(true)
    }

    async fn renew(self, node: &Node, app: &App) -> Result<Duration, RenewError> {
        let sent = Instant::now();
        let valid_for = node.renew(self.id, app.deadline()).await?;
        validity::record("a renewal", self.id, sent, valid_for);
        Ok(valid_for)
    }

    /// Returns only if the session expires.
    pub async fn renew_constantly(self, machine: &Machine) -> Verdict {
        loop {
            let renew = machine.operate(async move |node: Node, app: App| self.renew(&node, &app).await);
            ensure!(renew.await != Ok(Err(RenewError::Expired)), "S6", "", "a renewed session has expired");
            sleep(PAUSE).await;
        }
    }

    /// Renews at one node, and counts the validity as a client library does. Returns only if that ends.
    pub async fn stay_valid(self, machine: &Machine) -> Verdict {
        let mut valid_until = Instant::now() + self.ttl;
        loop {
            let sent = Instant::now();
            let renew = machine.operate(async move |node: Node, app: App| {
                let valid_for = self.renew(&node, &app).await.ok()?;
                node.read_barrier(app.deadline()).await.ok()?;
                Some(valid_for)
            });
            let renewed = timeout_at(valid_until, renew).await;
            ensure!(
                Instant::now() < valid_until,
                "C18",
                "",
                "a holder at {} could not renew in time",
                machine.name
            );

            if let Ok(Ok(Some(valid_for))) = renewed {
                valid_until = sent + valid_for;
                sleep_until(sent + self.ttl / 3).await;
            } else {
                sleep(PAUSE).await;
            }
        }
    }

    /// Renews three times per TTL, and moves on from a node that fails. Returns only if the session expires or becomes suspect.
    async fn keep_alive(self, cluster: &Cluster, mut turn: usize) -> Verdict {
        loop {
            let renew = cluster.machine_at(turn).operate(async move |node: Node, app: App| {
                let is_suspect =
                    node.read(|store| store.session(self.id).is_some_and(|it| it.suspect.is_some()));
                self.renew(&node, &app).await.map(|_| is_suspect)
            });
            let renewed = timeout(RENEWAL_TIMEOUT, renew).await.ok().and_then(Result::ok);

            ensure!(
                renewed != Some(Err(RenewError::Expired)),
                "S6",
                "",
                "a session has expired although its holder kept trying"
            );
            ensure!(
                renewed != Some(Ok(true)),
                "S6",
                "",
                "a session has become suspect although its holder kept trying"
            );

            if renewed.is_some_and(|renewed| renewed.is_ok()) {
                sleep(self.ttl / 3).await;
            } else {
                turn += 1;
                sleep(PAUSE).await;
            }
        }
    }
}

/// Opens one session for each node. The returned future renews them, at that node first.
pub async fn live_holders(
    cluster: &Rc<Cluster>,
    ttl: Duration,
) -> Result<impl Future<Output = Verdict>, Violation> {
    let holders = try_join_all(cluster.machines().iter().map(|_| Holder::with_ttl(cluster, ttl))).await?;
    let renewals = holders.into_iter().enumerate().map(|(turn, holder)| holder.keep_alive(cluster, turn));
    let renewals = try_join_all(renewals);
    Ok(async { renewals.await.map(drop) })
}
