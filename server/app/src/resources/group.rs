//! Groups: their live members, and the assignment of work slots to those members.

use coracle_api::{ErrorCode, Span};
use coracle_recipes::group::{self, GroupSummary, Join, Leave, Operation, Outcome};
use coracle_store::{Attach, Revision, Selection, SessionId, View};

use crate::claim::NO_SESSION;
use crate::request::objects::{self, ObjectAtRevision, ObjectReader};
use crate::request::write::AppReply;
use crate::wait::deferred::Deferred;
use crate::{ApiError, App, Caller, UndoGuard};

/// Lists groups without their members.
pub static GROUPS: ObjectReader<GroupSummary> = ObjectReader {
    recipe: group::NAME,
    names: group::names,
    read: |view, name, _| Some(group::read(view, name)),
    scans_all_keys: false,
};

/// Reads groups with their members. A group without members reads as empty.
pub static GROUPS_WITH_MEMBERS: ObjectReader<GroupSnapshot> = ObjectReader {
    recipe: group::NAME,
    names: group::names,
    read: |view, name, _| Some(GroupSnapshot::read(view, name)),
    scans_all_keys: true,
};

/// A group with its members.
pub struct GroupSnapshot {
    pub summary: GroupSummary,
    pub members: Vec<GroupMemberInfo>,
}

/// A member of a group.
pub struct GroupMemberInfo {
    pub id: String,
    pub session: SessionId,
    pub data: group::Member,
    /// The slots assigned to the member, if the request asked for them.
    pub slots: Option<Vec<u64>>,
}

/// The result of [`join`].
#[derive(Debug, Clone, Copy)]
pub struct GroupJoined {
    pub group: GroupSummary,
    pub session: SessionId,
    /// The member was not in the group before.
    pub is_new: bool,
}

/// The result of [`leave`].
#[derive(Debug, Clone, Copy)]
pub struct GroupLeft {
    pub group: GroupSummary,
    pub was_member: bool,
}

impl GroupSnapshot {
    fn read(view: View<'_>, name: &str) -> Self {
        let member = |(id, session, payload)| GroupMemberInfo { id, session, data: payload, slots: None };
        Self { summary: group::read(view, name), members: group::members(view, name).map(member).collect() }
    }

    /// Assigns `slots` slots to the members.
    async fn assign_slots(&mut self, app: &App, slots: u64) -> Result<(), ApiError> {
        let ids = self.members.iter().map(|member| member.id.clone()).collect();
        let owners = app.assignments.slot_owners(ids, slots).await?;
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
pub async fn read(
    app: &App,
    name: &str,
    slots: Option<u64>,
) -> Result<ObjectAtRevision<GroupSnapshot>, ApiError> {
    let mut group = objects::read_one(&app.node, Some(group::NAME), name, GroupSnapshot::read).await?;
    if let Some(slots) = slots {
        group.value.assign_slots(app, slots).await?;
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
) -> Result<Deferred<(Option<ObjectAtRevision<GroupSnapshot>>, Revision)>, ApiError> {
    app.read_barrier(caller.deadline).await?;

    let selection = group::membership_selection(name);
    let end = caller.received + wait.as_duration();
    let app = app.clone();
    let name = name.to_owned();
    let read_fn = {
        let app = app.clone();
        move || {
            let app = app.clone();
            let name = name.clone();
            async move { read_if_at_least(&app, &name, min, slots).await }
        }
    };

    let found = app.wait_until_async(selection, end, read_fn).await;
    found.and_then(|(group, revision)| Ok((group.transpose()?, revision)))
}

async fn read_if_at_least(
    app: &App,
    name: &str,
    min: u64,
    slots: Option<u64>,
) -> (Option<Result<ObjectAtRevision<GroupSnapshot>, ApiError>>, Revision) {
    let (seen, revision) = app.node.read(|store| (group::read(store.view(), name), store.revision()));
    if seen.size < min {
        return (None, revision);
    }
    match read(app, name, slots).await {
        // A member has left in the meantime. That change triggers another check.
        Ok(group) if group.value.summary.size < min => (None, group.revision),
        group => (Some(group), revision),
    }
}

/// What to watch for one member. With `share`, this covers every join and leave, because those change its slots.
#[must_use]
pub fn member_selection(name: &str, id: &str, share: bool) -> Selection {
    if share { group::membership_selection(name) } else { group::member_selection(name, id) }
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
) -> Result<(GroupMemberInfo, Revision), ApiError> {
    let request = id.to_owned();
    let read = move |view: View<'_>, name: &str| {
        let ids = slots.map(|_| group::members(view, name).map(|(id, ..)| id).collect::<Vec<_>>());
        (group::member(view, name, &request), ids)
    };
    let ObjectAtRevision { value: (member, ids), revision, .. } =
        objects::read_one(&app.node, slots.map(|_| group::NAME), name, read).await?;

    let Some((session, payload)) = member else {
        let error = ApiError::new(ErrorCode::MemberNotFound, format!("no such member group={name} id={id}"));
        return Err(error.with("group", name).with("id", id).at_revision(revision));
    };

    let mut member = GroupMemberInfo { id: id.to_owned(), session, data: payload, slots: None };
    if let Some(slots) = slots
        && let Some(ids) = ids
    {
        let position = ids.iter().position(|other| other == id);
        let owners = app.assignments.slot_owners(ids, slots).await?;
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
pub async fn join(
    app: &App,
    caller: Caller,
    join: Join,
) -> Result<(AppReply<GroupJoined>, UndoGuard), ApiError> {
    let name = join.group.clone();
    let id = join.id.clone();
    let resource = if let Attach::Session(session) = join.attach {
        let leave = Leave { group: name.clone(), id: id.clone(), session: Some(session) };
        Some((group::claimed_resource(&name, &id, session), Operation::Leave(leave)))
    } else {
        None
    };

    let (done, undo_guard) =
        app.claim_immediately(caller.clone(), resource, Operation::Join(join.clone())).await?;
    let Outcome::Joined { group, session, is_new } = done.outcome else {
        return Err(ApiError::unexpected_outcome(&done.outcome));
    };

    if done.replayed {
        let resource = group::claimed_resource(&name, &id, session);
        if app.must_start_over(session, &resource, matches!(join.attach, Attach::Private(_))).await? {
            return Box::pin(self::join(app, caller.part(1), join)).await;
        }
    }
    Ok((done.map(|_| GroupJoined { group, session, is_new }), undo_guard))
}

/// Leaves a group. Leaving as a non-member succeeds.
///
/// # Errors
/// The member belongs to another session.
pub async fn leave(app: &App, caller: Caller, leave: Leave) -> Result<AppReply<GroupLeft>, ApiError> {
    let name = leave.group.clone();
    let resource = group::claimed_resource(&name, &leave.id, leave.session.unwrap_or(NO_SESSION));
    app.release_claim(caller, resource, Operation::Leave(leave)).await?.and_then(|outcome| match outcome {
        Some(Outcome::Left { summary: group, existed }) => Ok(GroupLeft { group, was_member: existed }),
        Some(Outcome::Joined { .. }) => Err(ApiError::unexpected_outcome(&outcome)),
        None => {
            Ok(GroupLeft { group: app.node.read(|store| group::read(store.view(), &name)), was_member: true })
        }
    })
}
