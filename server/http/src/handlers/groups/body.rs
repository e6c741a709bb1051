//! Serializes groups, their members, and the results of joining and leaving.

use coracle_api::{self as api, Span};
use coracle_app::AppReply;
use coracle_app::calendar::instant;
use coracle_app::resources::group::{GroupJoined, GroupLeft, GroupMemberInfo, GroupSnapshot};
use coracle_recipes::group::{self, GroupSummary};

use crate::response::{json, wire};

pub fn listed(name: &str, GroupSummary { size, view }: GroupSummary) -> api::Group {
    api::Group { name: name.to_owned(), size, view: view.0, members: None }
}

pub fn group(name: &str, group: GroupSnapshot) -> api::Group {
    let members = Some(group.members.into_iter().map(member).collect());
    api::Group { members, ..listed(name, group.summary) }
}

pub fn member(member: GroupMemberInfo) -> api::GroupMember {
    let GroupMemberInfo { id, session, data: member_data, slots } = member;
    let group::Member { payload, content_type, progress, since } = member_data;
    api::GroupMember {
        id,
        session: wire::session(session),
        since: instant(since),
        progress,
        payload: api::Value::new(payload.as_bytes().to_vec(), json::content_type(&content_type)),
        slots,
    }
}

pub fn joined(id: String, done: &AppReply<GroupJoined>, valid_for: Span) -> api::Joined {
    let GroupJoined { group: GroupSummary { size, view }, session, .. } = done.outcome;
    let (session, view, revision) = (wire::session(session), view.0, done.revision.0);
    api::Joined { id, session, valid_for, size, view, revision }
}

pub fn left(done: &AppReply<GroupLeft>) -> api::Left {
    let GroupLeft { group: GroupSummary { size, view }, was_member: was_there } = done.outcome;
    api::Left { deleted: was_there.into(), size, view: view.0, revision: done.revision.0 }
}
