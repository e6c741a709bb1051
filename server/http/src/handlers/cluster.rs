//! Handlers for the cluster's status, settings, state hash and history compaction.

use coracle_api::{self as api, Limit, Role, Span, UNLIMITED};
use coracle_app::cluster::member;
use coracle_app::cluster::{self as app, CompactionTarget};
use coracle_raft::node::PartialSettings;
use coracle_store::{FeatureLevel, Millis, Revision, Settings};
use http::StatusCode;

use crate::handlers::auth::with_audit_note;
use crate::handlers::members;
use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, bad_body, bad_query};
use crate::response::respond;
use crate::response::wire::cluster_id;

/// `GET /v1/cluster`
pub async fn show(mut call: HttpCall) -> HandlerResult {
    // Report this node's local view even without a leader, because that is when operators need it.
    call.freshness()?;
    call.query.finish()?;
    let status = app::status(&call.state);
    let level = app::level(&call.state);
    let role = member::read(&call.state, status.id).map_or(Role::Unknown, |own| members::role(&own));
    let mut body = api::ClusterV2::new(role);
    body.cluster_id = cluster_id(status.cluster);
    body.member_id = status.id.to_string();
    body.name.clone_from(&call.state.config.name);
    body.leader = status.leader.map(|id| id.to_string());
    body.term = status.term;
    body.revision = status.revision.0;
    body.compact_revision = status.compact_revision.0;
    body.committed_index = status.committed;
    body.applied_index = status.applied;
    body.epoch = status.epoch;
    body.feature_level = level.0.into();
    body.newest_level = Some(FeatureLevel::NEWEST.0.into());
    body.hold_level = Some(call.state.config.hold_level);
    env!("CARGO_PKG_VERSION").clone_into(&mut body.version);
    body.state_hash = Some(format!("{:032x}", status.hash));
    body.history = Some(app::history(&call.state));
    body.settings = Some(settings(&status.settings, level));
    Ok(respond::json(StatusCode::OK, status.revision, &body))
}

fn settings(settings: &Settings, level: FeatureLevel) -> api::ClusterSettingsV2 {
    let mut body = api::ClusterSettingsV2::default();
    body.quota_bytes = settings.quota_bytes;
    body.history_age = Span::from_millis_saturating(settings.history_age.0);
    body.history_count = settings.history_count.min(UNLIMITED);
    body.history_bytes = settings.history_bytes.min(UNLIMITED);
    body.history_memory_bytes = level.archives_history().then(|| settings.history_memory().min(UNLIMITED));
    body
}

/// `POST /v1/settings`
pub async fn configure(mut call: HttpCall) -> HandlerResult {
    let (body, bytes) = call.json::<api::SettingsChangeV2>().await?;
    if body == api::SettingsChangeV2::default() {
        return Err(bad_body(
            "at least one of quota_bytes, history_age, history_count, history_bytes and history_memory_bytes is required",
        ));
    }
    let caller = call.write_caller(&bytes)?;
    let stored = |limit: u64| Limit::from(limit).unwrap_or(u64::MAX);
    let requested = PartialSettings {
        quota_bytes: body.quota_bytes,
        history_age: body.history_age.map(|age| Millis(age.as_millis())),
        history_count: body.history_count.map(stored),
        history_bytes: body.history_bytes.map(stored),
        history_memory: body.history_memory_bytes,
    };
    let done = app::configure(&call.state, caller, requested).await?;
    let settings = settings(&done.outcome, app::level(&call.state));
    Ok(with_audit_note(respond::write_result(&done, StatusCode::OK, &settings), &body))
}

/// `GET /v1/maintenance/hash`: the hash is equal on all nodes at the same revision.
pub async fn hash(call: HttpCall) -> HandlerResult {
    call.query.finish()?;
    let status = app::status(&call.state);
    let body = api::StateHash {
        revision: status.revision.0,
        hash: format!("{:032x}", status.hash),
        member_id: status.id.to_string(),
        diverged: status.diverged,
    };
    Ok(respond::json(StatusCode::OK, status.revision, &body))
}

/// `POST /v1/maintenance/compact`: discards history up to `revision=`, or all but the last `keep=` revisions.
pub async fn compact(mut call: HttpCall) -> HandlerResult {
    let revision = call.query.number("revision", 0..=u64::MAX)?.map(Revision);
    let keep = call.query.number("keep", 0..=u64::MAX)?;
    let caller = call.write_caller_no_body().await?;
    let forget = match (revision, keep) {
        (Some(revision), None) => CompactionTarget::UpTo(revision),
        (None, Some(keep)) => CompactionTarget::AllBut(keep),
        _ => return Err(bad_query("revision", "exactly one of revision and keep is required")),
    };
    let done = app::compact(&call.state, caller, forget).await?;
    let body = api::HistoryCompacted { compact_revision: done.outcome.0, revision: done.revision.0 };
    Ok(respond::json(StatusCode::OK, done.revision, &body))
}
