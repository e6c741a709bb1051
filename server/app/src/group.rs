//! Groups: their live members, and the assignment of work slots to those members.

mod divisions;

use coracle_api::{Code, Span};
use coracle_recipes::group::{self, Join, Leave, Operation, Outcome, Seen};
use coracle_store::{Attach, Revision, Selection, SessionId, View};

use crate::claim::NO_SESSION;
use crate::look::{self, Family, One};
use crate::soon::Soon;
use crate::write::Done;
use crate::{App, Caller, Fault, Withdrawal};

pub use divisions::Divisions;

/// Lists groups without their members.
pub static GROUPS: Family<Seen> = Family {
    recipe: group::NAME,
    names: group::names,
    read: |view, name, _| Some(group::read(view, name)),
    is_whole: false,
};

/// Reads groups with their members. A group without members reads as empty.
pub static WHOLE: Family<Group> = Family {
    recipe: group::NAME,
    names: group::names,
    read: |view, name, _| Some(Group::read(view, name)),
    is_whole: true,
};

/// A group with its members.
pub struct Group {
    pub seen: Seen,
    pub members: Vec<Member>,
}

/// A member of a group.
pub struct Member {
    pub id: String,
    pub session: SessionId,
    pub said: group::Member,
    /// The slots assigned to the member, if the request asked for them.
    pub slots: Option<Vec<u64>>,
}

/// The result of [`join`].
#[derive(Debug, Clone, Copy)]
pub struct Joined {
    pub group: Seen,
    pub session: SessionId,
    /// The member was not in the group before.
    pub is_new: bool,
}

/// The result of [`leave`].
#[derive(Debug, Clone, Copy)]
pub struct Left {
    pub group: Seen,
    pub was_there: bool,
}

impl Group {
    fn read(view: View<'_>, name: &str) -> Self {
        let member = |(id, session, said)| Member { id, session, said, slots: None };
        Self { seen: group::read(view, name), members: group::members(view, name).map(member).collect() }
    }

    /// Assigns `slots` slots to the members.
    async fn divide(&mut self, app: &App, slots: u64) -> Result<(), Fault> {
        let ids = self.members.iter().map(|member| member.id.clone()).collect();
        let owners = app.divisions.of(ids, slots).await?;
        self.members.iter_mut().for_each(|member| member.slots = Some(Vec::new()));
        for (slot, at) in (0..).zip(owners.iter()) {
            self.members[*at].slots.get_or_insert_default().push(slot);
        }
        Ok(())
    }
}

/// Reads a group with its members. With `slots`, it also divides that many slots among them.
///
/// # Errors
/// The revision was compacted before the read finished.
pub async fn read(app: &App, name: &str, slots: Option<u64>) -> Result<One<Group>, Fault> {
    let mut group = look::one(&app.node, group::NAME, name, Group::read).await?;
    if let Some(slots) = slots {
        group.shown.divide(app, slots).await?;
    }
    Ok(group)
}

/// Like [`read`], but first waits until the group has at least `min` members. `None` on timeout.
///
/// # Errors
/// Those of [`read`], or this node has too many waiters.
pub async fn wait(
    app: &App,
    caller: &Caller,
    name: &str,
    min: u64,
    wait: Span,
    slots: Option<u64>,
) -> Result<Soon<(Option<One<Group>>, Revision)>, Fault> {
    app.barrier(caller.deadline).await?;
    let (selection, end) = (group::turning_points(name), caller.received + wait.as_duration());
    let (app, name) = (app.clone(), name.to_owned());
    let look = {
        let app = app.clone();
        move || {
            let (app, name) = (app.clone(), name.clone());
            async move { at_least(&app, &name, min, slots).await }
        }
    };
    let found = app.find_with(selection, end, look).await;
    found.and_then(|(group, revision)| Ok((group.transpose()?, revision)))
}

async fn at_least(
    app: &App,
    name: &str,
    min: u64,
    slots: Option<u64>,
) -> (Option<Result<One<Group>, Fault>>, Revision) {
    let (seen, revision) = app.node.read(|store| (group::read(store.view(), name), store.revision()));
    if seen.size < min {
        return (None, revision);
    }
    match read(app, name, slots).await {
        // A member has left in the meantime. That change triggers another check.
        Ok(group) if group.shown.seen.size < min => (None, group.revision),
        group => (Some(group), revision),
    }
}

/// What to watch for one member. With `share`, this covers every join and leave, because those change its slots.
#[must_use]
pub fn changes_of(name: &str, id: &str, share: bool) -> Selection {
    if share { group::turning_points(name) } else { group::selection_of(name, id) }
}

/// Reads one member and, with `slots`, its share of that many slots.
///
/// # Errors
/// There is no such member.
pub async fn member(
    app: &App,
    name: &str,
    id: &str,
    slots: Option<u64>,
) -> Result<(Member, Revision), Fault> {
    let wanted = id.to_owned();
    let read = move |view: View<'_>, name: &str| {
        let ids = slots.map(|_| group::members(view, name).map(|(id, ..)| id).collect::<Vec<_>>());
        (group::member(view, name, &wanted), ids)
    };
    let One { shown: (member, ids), revision, .. } = look::one(&app.node, group::NAME, name, read).await?;
    let Some((session, said)) = member else {
        let fault = Fault::new(Code::MemberNotFound, format!("no such member group={name} id={id}"));
        return Err(fault.with("group", name).with("id", id).at_revision(revision));
    };
    let mut member = Member { id: id.to_owned(), session, said, slots: None };
    if let (Some(slots), Some(ids)) = (slots, ids) {
        let position = ids.iter().position(|other| other == id);
        let owners = app.divisions.of(ids, slots).await?;
        let own = (0..).zip(owners.iter()).filter(|(_, at)| Some(**at) == position);
        member.slots = Some(own.map(|(slot, _)| slot).collect());
    }
    Ok((member, revision))
}

/// Joins a group, or updates a member's data, which needs no session. The code that responds to the client must disarm
/// the returned guard.
///
/// # Errors
/// The group is full, or there is no session and the member does not exist.
pub async fn join(app: &App, caller: Caller, join: Join) -> Result<(Done<Joined>, Withdrawal), Fault> {
    let (name, id) = (join.group.clone(), join.id.clone());
    let stake = if let Attach::Session(session) = join.attach {
        let leave = Leave { group: name.clone(), id: id.clone(), session: Some(session) };
        Some((group::stake(&name, &id, session), Operation::Leave(leave)))
    } else {
        None
    };
    let (done, untold) = app.take(caller, stake, Operation::Join(join)).await?;
    let Outcome::Joined(group, session, is_new) = done.outcome else { return Err(Fault::odd(&done.outcome)) };
    if done.replayed {
        app.still_has(session, &group::stake(&name, &id, session)).await?;
    }
    Ok((done.map(|_| Joined { group, session, is_new }), untold))
}

/// Leaves a group. Leaving as a non-member succeeds.
///
/// # Errors
/// The member belongs to another session.
pub async fn leave(app: &App, caller: Caller, leave: Leave) -> Result<Done<Left>, Fault> {
    let name = leave.group.clone();
    let stake = group::stake(&name, &leave.id, leave.session.unwrap_or(NO_SESSION));
    app.release(caller, stake, Operation::Leave(leave)).await?.and_then(|outcome| match outcome {
        Some(Outcome::Left(group, was_there)) => Ok(Left { group, was_there }),
        Some(Outcome::Joined(..)) => Err(Fault::odd(&outcome)),
        None => Ok(Left { group: app.node.read(|store| group::read(store.view(), &name)), was_there: true }),
    })
}

/// Converts a group rejection into an API error.
#[must_use]
pub fn fault(refusal: &group::Refusal) -> Fault {
    match refusal {
        group::Refusal::NotMember => Fault::new(
            Code::MemberNotFound,
            "no such member, or it belongs to another session; to join, give session, ttl or hold=true",
        ),
        group::Refusal::Full(limit) => {
            let detail = format!("the group is full limit=members_per_group max={limit}");
            Fault::new(Code::TooLarge, detail).with("limit", "members_per_group").with("max", limit)
        }
    }
}
