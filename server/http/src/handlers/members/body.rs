//! Serializes cluster members.

use coracle_api::{self as api, MemberChange, MemberState, Role};
use coracle_raft::node::{MemberStatus, PendingMemberChange};

pub fn member(it: &MemberStatus) -> api::Member {
    api::Member {
        id: it.id.to_string(),
        name: it.member.name.clone(),
        peer: it.member.peer.clone(),
        client_url: it.member.client.clone(),
        role: role(it),
        leader: it.leader,
        state: match it.reachable {
            Some(true) => MemberState::Up,
            Some(false) => MemberState::Down,
            None => MemberState::Unknown,
        },
        matched_index: it.matched,
        change: it.change.map(|change| match change {
            PendingMemberChange::Promotion => MemberChange::Promotion,
            PendingMemberChange::Removal => MemberChange::Removal,
        }),
    }
}

pub fn role(it: &MemberStatus) -> Role {
    if it.voter { Role::Voter } else { Role::Learner }
}
