//! The v2 responses for members and statistics.

use std::time::Duration;

use coracle_api::Instant;
use coracle_app::cluster::{health, member};
use coracle_app::{App, etcd_v2};
use coracle_raft::node::{MemberStatus, NodeMetrics};
use coracle_raft::transport::{ConnectionClass, PeerTraffic};
use coracle_recipes::etcd_v2::Action;
use serde_json::{Map, Value, json};

use crate::auth::EtcdCaller;

/// Formats a member or cluster ID in hexadecimal.
pub fn id(id: u64) -> String {
    format!("{id:x}")
}

pub fn machines(to: &EtcdCaller) -> String {
    let urls = member::all(&to.app)
        .into_iter()
        .flat_map(|it| crate::services::cluster::to_etcd_member(to, it).client_urls);
    let mut urls: Vec<String> = urls.collect();
    urls.sort();
    urls.join(", ")
}

pub fn members(to: &EtcdCaller) -> Value {
    json!({"members": member::all(&to.app).into_iter().map(|it| member_json(to, it)).collect::<Value>()})
}

pub fn leader(to: &EtcdCaller) -> Option<Value> {
    member::all(&to.app).into_iter().find(|it| it.leader).map(|it| member_json(to, it))
}

fn member_json(to: &EtcdCaller, member: MemberStatus) -> Value {
    let it = crate::services::cluster::to_etcd_member(to, member);
    json!({"id": id(it.id), "name": it.name, "peerURLs": it.peer_urls, "clientURLs": it.client_urls})
}

pub fn self_stats(app: &App, with_counts: bool) -> Value {
    let figures = health::figures(app);
    let leader = app.leader();
    let began = |ago: Duration| {
        Instant::from_unix_ms(
            coracle_app::calendar::instant(figures.now)
                .unix_ms()
                .saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)),
        )
    };
    let sum = |count: fn(&PeerTraffic) -> u64| {
        replication_traffic(&figures).filter(|_| with_counts).map(|(_, it)| count(it)).sum::<u64>()
    };

    json!({
        "name": member::read(app, app.id()).map_or_default(|it| it.member.name),
        "id": id(app.id()),
        "state": if leader == Some(app.id()) { "StateLeader" } else { "StateFollower" },
        "startTime": began(figures.uptime),
        "leaderInfo": {
            "leader": leader.map_or_default(id),
            "uptime": format!("{:.3}s", figures.leader_age.as_secs_f64()),
            "startTime": began(figures.leader_age),
        },
        "recvAppendRequestCnt": sum(|it| it.frames_in),
        "sendAppendRequestCnt": sum(|it| it.frames_out),
    })
}

/// The body of `/v2/stats/leader`. Returns `None` unless this node is the leader.
pub fn leader_stats(app: &App) -> Option<Value> {
    app.leader().filter(|leader| *leader == app.id())?;
    let figures = health::figures(app);
    let follower = |(peer, traffic): (u64, &PeerTraffic)| {
        let millis = traffic.round_trip.as_secs_f64() * 1_000.0;
        let latency = json!({"current": millis, "average": millis});
        let counts = json!({"fail": traffic.timeouts, "success": traffic.frames_in});
        (id(peer), json!({"latency": latency, "counts": counts}))
    };
    Some(
        json!({"leader": id(app.id()), "followers": replication_traffic(&figures).map(follower).collect::<Map<_, _>>()}),
    )
}

/// The traffic on the log replication connection to each member.
fn replication_traffic(figures: &NodeMetrics) -> impl Iterator<Item = (u64, &PeerTraffic)> {
    let is_member = |peer: u64| figures.members.iter().any(|member| member.id == peer);
    let all = figures
        .traffic
        .iter()
        .filter(move |(peer, class, _)| *class == ConnectionClass::Append && is_member(*peer));
    all.map(|(peer, _, traffic)| (*peer, traffic))
}

pub fn store_stats(app: &App) -> Value {
    let etcd_v2::V2Statistics { applied: done, rejected: refused, found, not_found, waiters } =
        etcd_v2::statistics(app);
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
