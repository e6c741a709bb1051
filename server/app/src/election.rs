//! Elections: one leader, the value that it proclaims, and a wait queue of candidates.

use coracle_api::Code;
use coracle_recipes::election::{
    self, Candidacy, Claim as Held, Leader, NAME, Operation, Outcome, Refusal, Shown,
};
use coracle_recipes::{self as recipes, Turn};
use coracle_store::{ContentType, Key, Revision, Selection, SessionId, Store, Value};

use crate::claim::{Blocker, Claim, Missed, Renewed, Stakes, Standing, held_by, in_line, stale, too_many};
use crate::look::Family;
use crate::write::Done;
use crate::{App, Caller, Fault};

/// Reads and lists elections. An election without candidates reads as vacant.
pub static ELECTIONS: Family<Shown> = Family {
    recipe: NAME,
    names: election::names,
    read: |view, name, limit| Some(election::read(view, name, limit)),
    is_whole: true,
};

/// A candidate's claim to the leadership.
pub struct Campaign(pub election::Campaign);

/// The leader's proclaimed value, and the revision at which it was set.
///
/// # Errors
/// The election has no leader.
pub fn said(app: &App, name: &str) -> Result<Done<(Candidacy, Revision)>, Fault> {
    let (said, revision) = app.node.read(|store| (election::said(store.view(), name), store.revision()));
    let vacant = || {
        let detail = format!("the election has no leader election={name}");
        Fault::new(Code::ElectionVacant, detail).with("election", name).at_revision(revision)
    };
    Ok(Done { revision, replayed: false, outcome: said.ok_or_else(vacant)? })
}

/// Changes the leader's proclaimed value.
///
/// # Errors
/// The session is not the leader, or the fencing token does not match.
pub async fn proclaim(
    app: &App,
    caller: Caller,
    held: Held,
    value: Value,
    content_type: ContentType,
) -> Result<Done<Renewed>, Fault> {
    term(app, caller, Operation::Proclaim(held, value, content_type)).await
}

/// Makes another session the leader. Returns its fencing token and remaining TTL.
///
/// # Errors
/// The session is not the leader, the fencing token does not match, or the other session cannot lead.
pub async fn transfer(app: &App, caller: Caller, held: Held, to: SessionId) -> Result<Done<Renewed>, Fault> {
    term(app, caller, Operation::Transfer(held, to)).await
}

/// Runs an operation whose outcome is a leader, and returns that leader's fencing token and remaining TTL.
async fn term(app: &App, caller: Caller, operation: Operation) -> Result<Done<Renewed>, Fault> {
    let done = app.run(caller, operation).await?;
    let Outcome::Elected(leader) = &done.outcome else { return Err(Fault::odd(&done.outcome)) };
    let renewed = Renewed { token: leader.token, valid_for: app.valid_for(leader.session).await };
    Ok(done.map(|_| renewed))
}

/// Resigns the leadership or leaves the wait queue. With `again`, the session rejoins at the end of the queue. Returns
/// the resulting leader.
///
/// # Errors
/// The session is neither the leader nor a candidate, or the fencing token does not match.
pub async fn resign(
    app: &App,
    caller: Caller,
    held: Held,
    again: bool,
) -> Result<Done<Option<Leader>>, Fault> {
    let (stake, name) = (election::stake(&held.election, held.session), held.election.clone());
    app.release(caller, stake, Operation::Resign(held, again)).await?.and_then(|outcome| match outcome {
        None => Ok(app.node.read(|store| election::leader(store.view(), &name))),
        Some(Outcome::Resigned(leader)) => Ok(leader),
        other => Err(Fault::odd(&other)),
    })
}

/// Renews the session if it is the leader.
///
/// # Errors
/// The session is not the leader, or the fencing token does not match.
pub async fn renew(app: &App, caller: &Caller, held: &Held) -> Result<Done<Renewed>, Fault> {
    let token = |store: &Store| {
        let leader = election::leader(store.view(), &held.election);
        leader.filter(|leader| leader.session == held.session).map(|leader| leader.token)
    };
    let otherwise = (Code::NotLeader, "the session is not the leader, or the fencing token does not match");
    let stake = election::stake(&held.election, held.session);
    app.renew_hold(caller, (held.session, stake), held.token, token, otherwise).await
}

impl Claim for Campaign {
    type Grant = Leader;
    type Place = election::Place;

    fn operation(&self) -> recipes::Operation {
        Operation::Campaign(self.0.clone()).into()
    }

    fn withdrawal(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(Held { election: self.0.election.clone(), session, token: None }).into()
    }

    fn stakes(&self, session: SessionId) -> Stakes {
        let held = Held { election: self.0.election.clone(), session, token: None };
        vec![(election::stake(&held.election, session), Operation::Resign(held, false).into())]
    }

    fn still_has(&mut self, store: &Store, grant: &mut Self::Grant) -> bool {
        matches!(self.poll(store, grant.session, None), Turn::Granted(now) if now.token == grant.token)
    }

    fn answered(&mut self, outcome: recipes::Outcome) -> Option<election::Turn> {
        match outcome {
            recipes::Outcome::Election(Outcome::Elected(leader)) => Some(Turn::Granted(leader)),
            recipes::Outcome::Election(Outcome::Waiting(place)) => Some(Turn::Waiting(place)),
            _ => None,
        }
    }

    fn in_the_way(&self, refusal: recipes::Refusal) -> Option<Missed> {
        let recipes::Refusal::Election(Refusal::NotElected(leader, waiting)) = refusal else {
            return None;
        };
        Some(Missed::now(waiting, vec![blocker(&leader)]))
    }

    fn watched(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        vec![in_line(store, election::prefix(&self.0.election), session)]
    }

    fn poll(&mut self, store: &Store, session: SessionId, _: Option<&Key>) -> election::Turn {
        election::poll(store.view(), &self.0.election, session)
    }

    fn fits(&self, turn: &election::Turn) -> bool {
        match turn {
            Turn::Granted(leader) => leader.candidacy.priority == self.0.candidacy.priority,
            Turn::Waiting(place) => place.terms.priority == self.0.candidacy.priority,
            Turn::Gone => true,
        }
    }

    fn holder(&self, leader: &Leader) -> SessionId {
        leader.session
    }

    fn standing(&self, place: &election::Place) -> Standing {
        Standing::of(place, Blocker::of)
    }

    fn missed(&self, _: &App, missed: Missed) -> Fault {
        let election = &self.0.election;
        missed.fault(Code::NotElected, &format!("election={election}")).with("election", election)
    }
}

/// The `election_vacant` error. There is no "not found" for elections, because every name reads as an election.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    Fault::new(Code::ElectionVacant, format!("the election has no leader election={name}"))
        .with("election", name)
}

fn blocker(leader: &Leader) -> Blocker {
    let Leader { session, owner, token, since, .. } = leader;
    Blocker { owner: owner.clone(), ..Blocker::new(*session, *token, *since) }
}

/// Converts an election rejection into an API error.
#[must_use]
pub fn fault(refusal: &Refusal) -> Fault {
    match refusal {
        Refusal::NotElected(leader, waiting) => {
            let blockers = vec![blocker(leader)];
            let detail = format!("held by={} waiting={waiting}", held_by(&blockers));
            Fault::new(Code::NotElected, detail).with("blockers", blockers).with("waiting", waiting)
        }
        Refusal::NotLeader => {
            Fault::new(Code::NotLeader, "the session is not the leader, or the fencing token does not match")
        }
        Refusal::FenceStale(current) => stale(*current),
        Refusal::OtherClaim(priority) => {
            let detail = format!(
                "the session is already a candidate or the leader with a different priority; resign first priority={priority}"
            );
            Fault::new(Code::WouldDeadlock, detail).with("priority", priority)
        }
        Refusal::TooManyWaiters(limit) => too_many(*limit),
    }
}
