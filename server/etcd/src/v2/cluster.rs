//! The v2 responses for members and statistics.

use std::time::Duration;

use coracle_api::Instant;
use coracle_app::{App, health, member, v2};
use coracle_raft::network::{Class, Traffic};
use coracle_raft::node::{Figures, MemberStatus};
use coracle_recipes::v2::Action;
use serde_json::{Map, Value, json};

use crate::gate::Guest;

/// Formats a member or cluster ID in hexadecimal.
pub fn id(id: u64) -> String {
    format!("{id:x}")
}

pub fn machines(to: &Guest) -> String {
    let urls = member::all(&to.app).into_iter().flat_map(|it| crate::cluster::shown(to, it).client_urls);
    let mut urls: Vec<String> = urls.collect();
    urls.sort();
    urls.join(", ")
}

pub fn members(to: &Guest) -> Value {
    json!({"members": member::all(&to.app).into_iter().map(|it| shown(to, it)).collect::<Value>()})
}

pub fn leader(to: &Guest) -> Option<Value> {
    member::all(&to.app).into_iter().find(|it| it.leader).map(|it| shown(to, it))
}

fn shown(to: &Guest, member: MemberStatus) -> Value {
    let it = crate::cluster::shown(to, member);
    json!({"id": id(it.id), "name": it.name, "peerURLs": it.peer_urls, "clientURLs": it.client_urls})
}

pub fn own(app: &App, with_counts: bool) -> Value {
    let (figures, leader) = (health::figures(app), app.leader());
    let began = |ago: Duration| {
        Instant::from_unix_ms(figures.now.0.saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)))
    };
    let sum = |count: fn(&Traffic) -> u64| {
        appends(&figures).filter(|_| with_counts).map(|(_, it)| count(it)).sum::<u64>()
    };
    json!({
        "name": member::read(app, app.id()).map(|it| it.member.name).unwrap_or_default(),
        "id": id(app.id()),
        "state": if leader == Some(app.id()) { "StateLeader" } else { "StateFollower" },
        "startTime": began(figures.uptime),
        "leaderInfo": {
            "leader": leader.map(id).unwrap_or_default(),
            "uptime": format!("{:.3}s", figures.leader_age.as_secs_f64()),
            "startTime": began(figures.leader_age),
        },
        "recvAppendRequestCnt": sum(|it| it.frames_in),
        "sendAppendRequestCnt": sum(|it| it.frames_out),
    })
}

/// The body of `/v2/stats/leader`. Returns `None` unless this node is the leader.
pub fn followers(app: &App) -> Option<Value> {
    app.leader().filter(|leader| *leader == app.id())?;
    let figures = health::figures(app);
    let follower = |(peer, traffic): (u64, &Traffic)| {
        let millis = traffic.round_trip.as_secs_f64() * 1_000.0;
        let latency = json!({"current": millis, "average": millis});
        let counts = json!({"fail": traffic.timeouts, "success": traffic.frames_in});
        (id(peer), json!({"latency": latency, "counts": counts}))
    };
    Some(json!({"leader": id(app.id()), "followers": appends(&figures).map(follower).collect::<Map<_, _>>()}))
}

/// The traffic on the log replication connection to each member.
fn appends(figures: &Figures) -> impl Iterator<Item = (u64, &Traffic)> {
    let is_member = |peer: u64| figures.members.iter().any(|member| member.id == peer);
    let all =
        figures.traffic.iter().filter(move |(peer, class, _)| *class == Class::Append && is_member(*peer));
    all.map(|(peer, _, traffic)| (*peer, traffic))
}

pub fn store(app: &App) -> Value {
    let v2::Statistics { done, refused, found, not_found, waiters } = v2::statistics(app);
    let mut counts = json!({
        "getsSuccess": found,
        "getsFail": not_found,
        "expireCount": done.of(Action::Expire),
        "watchers": waiters,
    });
    for (name, action) in [
        ("sets", Action::Set),
        ("delete", Action::Delete),
        ("update", Action::Update),
        ("create", Action::Create),
        ("compareAndSwap", Action::CompareAndSwap),
        ("compareAndDelete", Action::CompareAndDelete),
    ] {
        counts[format!("{name}Success")] = done.of(action).into();
        counts[format!("{name}Fail")] = refused.of(action).into();
    }
    counts
}
