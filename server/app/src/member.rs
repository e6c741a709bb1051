//! ② Members of the cluster: admitted as learners, given a vote, made the leader, removed. And where this one is found.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use coracle_api::Code;
use coracle_host::addresses::{self, Told};
use coracle_raft::node::{MemberError, MemberStatus};
use coracle_raft::types::Member;
use coracle_store::Action;
use tokio::time::Instant;

use crate::write::Done;
use crate::{App, Caller, Fault};

/// Changes of members wait for logs to be copied, not only for one entry.
const CHANGE: Duration = Duration::from_secs(30);
/// What one member has decided another one learns a moment later: look so often.
const AGAIN: Duration = Duration::from_millis(10);
/// A member that has just come may count as unreachable for less than this.
const REDIAL: Duration = Duration::from_secs(1);

/// All members as this node sees them.
#[must_use]
pub fn all(app: &App) -> Vec<MemberStatus> {
    let (own, leader) = (app.node.id(), app.node.leader());
    let mut members = app.node.members();
    for known in &mut members {
        // Not who calls itself so without a majority.
        known.leader = leader == Some(known.id);
        // Founders know the client URLs of others only if those have told; each knows its own.
        if known.id == own
            && let Some(client) = Told::new(&app.config, None).client
        {
            known.member.client = client;
        }
    }
    members
}

/// A founder serves up to a second or two before its client URL is part of the membership. Wait for that, unless the founder
/// has not come, is gone again, or there is no leader to write it.
pub async fn await_urls(app: &App) {
    let began = Instant::now();
    let redial = app.node.timing().with_round_trips(REDIAL, 3);
    let is_awaited = |known: &MemberStatus| {
        let is_gone = known.reachable == Some(false) && began.elapsed() > redial;
        known.member.client.is_empty() && known.member.key.is_none() && app.node.has_met(known.id) && !is_gone
    };
    until(app.deadline(), || app.leader().is_none() || !all(app).iter().any(is_awaited)).await;
}

/// One of them.
///
/// # Errors
/// It is none.
pub fn read(app: &App, id: u64) -> Result<MemberStatus, Fault> {
    let member = all(app).into_iter().find(|member| member.id == id);
    member.ok_or_else(|| not_found(&id.to_string()))
}

/// There is no such member.
#[must_use]
pub fn not_found(id: &str) -> Fault {
    Fault::new(Code::MemberNotFound, format!("no such member id={id}")).with("id", id)
}

/// Admit a member as a learner. Answers its id. `reached` is the address of this machine by which the caller has come.
///
/// # Errors
/// Another member has its name or address, or nobody could decide.
pub async fn admit(
    app: &App,
    caller: Caller,
    mut member: Member,
    reached: Option<IpAddr>,
) -> Result<Done<u64>, Fault> {
    let deadline = caller.deadline;
    // Clients send their credentials to the listed URLs, so `write join` must not be enough to list one. The node announces
    // its URL itself, after it has passed peer authentication.
    let is_admin = app
        .node
        .read(|store| store.policy().rights(&caller.principal, store.now()).is_some_and(|it| it.is_admin()));
    if !is_admin {
        member.client.clear();
    }
    let again = noted(app, caller).await?;
    find_place(app, reached, deadline).await;
    let is_it = |known: &MemberStatus, id| {
        known.id == id && known.member.name == member.name && known.member.peer == member.peer
    };
    let id = match app.node.admit(member.clone(), Instant::now() + CHANGE).await {
        // What the first answer has told came to life since.
        Err(MemberError::Exists(id) | MemberError::Replaced(id))
            if again && app.node.members().iter().any(|known| is_it(known, id)) =>
        {
            id
        }
        admitted => decided(app, "a new member", admitted)?,
    };
    until(deadline, || app.node.members().iter().any(|known| known.id == id)).await;
    Ok(done(app, again, id))
}

/// Make a learner a voter.
///
/// # Errors
/// It is no member, or has not caught up.
pub async fn promote(app: &App, caller: Caller, id: u64) -> Result<Done<MemberStatus>, Fault> {
    let again = noted(app, caller).await?;
    decided(app, "a vote", app.node.promote(id, Instant::now() + CHANGE).await)?;
    Ok(done(app, again, read(app, id)?))
}

/// Make a voter the leader.
///
/// # Errors
/// It is no voter, or has not caught up.
pub async fn transfer(app: &App, caller: Caller, id: u64) -> Result<Done<MemberStatus>, Fault> {
    let deadline = caller.deadline;
    let again = noted(app, caller).await?;
    decided(app, "another leader", app.node.transfer(id, Instant::now() + CHANGE).await)?;
    until(deadline, || app.node.leader() == Some(id)).await;
    Ok(done(app, again, read(app, id)?))
}

/// Remove a member for good.
///
/// # Errors
/// It is none, or the others would be no majority.
pub async fn remove(app: &App, caller: Caller, id: u64) -> Result<Done<()>, Fault> {
    let again = noted(app, caller).await?;
    match app.node.remove(id, Instant::now() + CHANGE).await {
        Err(MemberError::Unknown(_)) if again => {}
        removed => decided(app, "a removal", removed)?,
    }
    Ok(done(app, again, ()))
}

/// Members are not part of the state: their changes have no revision of their own.
fn done<T>(app: &App, replayed: bool, outcome: T) -> Done<T> {
    Done { revision: app.node.status().revision, replayed, outcome }
}

/// The caller and its guards are judged, and the client's key is kept, by an entry of its own before the change: members are not part of the
/// state. True: the key was there before. Then the change is made again, which is safe, for it may have been cut short.
async fn noted(app: &App, caller: Caller) -> Result<bool, Fault> {
    if caller.guards.is_empty() && caller.idempotency.is_none() && !app.is_closed() {
        return Ok(false);
    }
    Ok(Done::of(app.propose(caller, Action::Noop).await?)?.replayed)
}

/// Operators also look into the log for why something was not done.
fn decided<T>(app: &App, what: &str, done: Result<T, MemberError>) -> Result<T, Fault> {
    done.map_err(|error| {
        let fault = Fault::from(error);
        let line = format!("{what} was refused: {}: {}", fault.code, fault.detail);
        // What fails for other reasons is told anyway.
        if fault.code.status() < 500 && app.refusals.is_due(&line) {
            tracing::warn!("{line}");
        }
        fault
    })
}

async fn until(deadline: Instant, is_so: impl Fn() -> bool) {
    while !is_so() && Instant::now() < deadline {
        tokio::time::sleep(AGAIN).await;
    }
}

/// A cluster of one has to know where it is found before others come. A node that listens on all addresses learns that from
/// the first who reaches it; one that was started with another address has said so a moment ago.
async fn find_place(app: &App, reached: Option<IpAddr>, deadline: Instant) {
    let Some(own) = reached.filter(|_| app.node.members().len() == 1) else { return };
    app.found_at(own);
    let Some(told) = Told::new(&app.config, Some(own)).peer else { return };
    // From one machine it is found anywhere.
    let is_near = told.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    if is_near {
        return;
    }
    // A name goes with its machine, and stays.
    let is_named = |peer: &str| peer.parse::<SocketAddr>().is_err();
    let is_it = |known: &MemberStatus| known.member.peer == told || is_named(&known.member.peer);
    until(deadline, || app.node.members().iter().any(is_it)).await;
}

impl App {
    /// A node that listens on all addresses, and is told none to tell, may have moved since it last spoke to the others.
    pub async fn find_itself(self) {
        if !Told::new(&self.config, None).is_open() {
            return;
        }
        let others = self.node.members().into_iter().filter(|known| known.id != self.node.id());
        let others: Vec<String> = others.map(|known| known.member.peer).collect();
        if let Ok(own) = addresses::towards(&others).await {
            self.found_at(own);
        }
    }

    /// Others reach this node here.
    fn found_at(&self, own: IpAddr) {
        if !own.is_loopback() && Told::new(&self.config, None).is_open() {
            let told = Told::new(&self.config, Some(own));
            self.node.here(told.peer, told.client);
        }
    }
}
