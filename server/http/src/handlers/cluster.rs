//! Handlers for the cluster's status, settings, state hash and history compaction.

use coracle_api::{self as api, Role, Span};
use coracle_app::cluster::member;
use coracle_app::cluster::{self as app, CompactionTarget};
use coracle_raft::node::PartialSettings;
use coracle_store::{FeatureLevel, Millis, Revision, Settings};
use http::StatusCode;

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
    let body = api::Cluster {
        cluster_id: cluster_id(status.cluster),
        member_id: status.id.to_string(),
        name: call.state.config.name.clone(),
        role: member::read(&call.state, status.id).map_or(Role::Unknown, |own| members::role(&own)),
        leader: status.leader.map(|id| id.to_string()),
        term: status.term,
        revision: status.revision.0,
        compact_revision: status.compact_revision.0,
        committed_index: status.committed,
        applied_index: status.applied,
        epoch: status.epoch,
        feature_level: app::level(&call.state).0.into(),
        newest_level: Some(FeatureLevel::NEWEST.0.into()),
        hold_level: Some(call.state.config.hold_level),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        state_hash: Some(format!("{:032x}", status.hash)),
        settings: Some(settings(&status.settings)),
    };
    Ok(respond::json(StatusCode::OK, status.revision, &body))
}

fn settings(settings: &Settings) -> api::ClusterSettings {
    api::ClusterSettings {
        quota_bytes: settings.quota_bytes,
        history_age: Span::from_millis_saturating(settings.history_age.0),
        history_count: settings.history_count,
        history_bytes: settings.history_bytes,
    }
}

/// `POST /v1/settings`
pub async fn configure(mut call: HttpCall) -> HandlerResult {
    let (body, bytes) = call.json::<api::SettingsChange>().await?;
    if body == api::SettingsChange::default() {
        return Err(bad_body(
            "at least one of quota_bytes, history_age, history_count and history_bytes is required",
        ));
    }
    let caller = call.write_caller(&bytes)?;
    let requested = PartialSettings {
        quota_bytes: body.quota_bytes,
        history_age: body.history_age.map(|age| Millis(age.as_millis())),
        history_count: body.history_count,
        history_bytes: body.history_bytes,
    };
    let done = app::configure(&call.state, caller, requested).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &settings(&done.outcome)))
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
