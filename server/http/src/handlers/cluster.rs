//! Handlers for the cluster's status, settings, state hash and history compaction.

use coracle_api::{Limit, Role, UNLIMITED};
use coracle_app::cluster::{self as app, CompactionTarget, member};
use coracle_raft::node::PartialSettings;
use coracle_store::Settings;

use crate::handlers::prelude::*;
use crate::handlers::{attention, members, snapshot, summary};
use crate::response::wire::cluster_id;

pub fn group() -> RouteGroup {
    let description = "Cluster status, membership, settings, maintenance and backups.";
    let parts = [routes, summary::routes, attention::routes, members::routes, snapshot::routes];
    RouteGroup::new("Cluster", description, &parts)
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/cluster", show, Permission::Cluster(Verb::Read))
            .summary("Get this node's view of the cluster, even without a leader.")
            .urgency(Urgency::Exempt),
        Endpoint::post("/v1/settings", configure, Permission::Cluster(Verb::Configure))
            .summary("Change the cluster's settings.")
            .description(
                "Give at least one setting; the others keep their values. If all voters set a value with a \
                 flag, change the flag instead.",
            )
            .audited(Audit::Always)
            .required_body(r#"{"history_count":50000}"#)
            .problems(&[ErrorCode::SetByFlags]),
        Endpoint::post("/v1/maintenance/compact", compact, Permission::Cluster(Verb::Configure))
            .summary("Compact the history.")
            .description("Exactly one of `revision` and `keep` is required.")
            .audited(Audit::Always)
            .example_query("keep=1000")
            .problems(&[ErrorCode::Compacted]),
        Endpoint::get("/v1/maintenance/hash", hash, Permission::Cluster(Verb::Read))
            .summary("Get the state hash, which is equal on all nodes at the same revision."),
    ]
}

async fn show(_: QueryParams<Freshness>, call: Call) -> ApiResult<api::ClusterInfo> {
    // Report this node's local view even without a leader, because that is when operators need it.

    let status = app::status(&call.state);
    let role = member::read(&call.state, status.id).map_or(Role::Unknown, |own| members::role(&own));
    let mut body = api::ClusterInfo::new(role);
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
    body.feature_level = app::level(&call.state).0.into();
    body.newest_level = Some(FeatureLevel::NEWEST.0.into());
    body.hold_level = Some(call.state.config.hold_level);
    env!("CARGO_PKG_VERSION").clone_into(&mut body.version);
    body.unoptimized = cfg!(debug_assertions).then_some(true);
    body.state_hash = Some(format!("{:032x}", status.hash));
    body.history = Some(app::history(&call.state));
    body.settings = Some(settings(&status.settings));
    Ok(Reply::read(status.revision, &body))
}

fn settings(settings: &Settings) -> api::SettingsInfo {
    let mut body = api::SettingsInfo::default();
    body.quota_bytes = settings.quota_bytes;
    body.history_age = Span::from_millis_saturating(settings.history_age.0);
    body.history_count = settings.history_count.min(UNLIMITED);
    body.history_bytes = settings.history_bytes.min(UNLIMITED);
    body.history_memory_bytes = Some(settings.history_memory().min(UNLIMITED));
    body
}

async fn configure(
    Write(call, caller, JsonPayload(body)): Write<JsonPayload<api::SettingsUpdate>>,
) -> ApiResult<api::SettingsInfo> {
    if body == api::SettingsUpdate::default() {
        return Err(bad_body(
            "at least one of quota_bytes, history_age, history_count, history_bytes and history_memory_bytes is required",
        ));
    }

    let stored = |limit: u64| Limit::from(limit).unwrap_or(u64::MAX);
    let requested = PartialSettings {
        quota_bytes: body.quota_bytes,
        history_age: body.history_age.map(|age| Millis(age.as_millis())),
        history_count: body.history_count.map(stored),
        history_bytes: body.history_bytes.map(stored),
        history_memory: body.history_memory_bytes,
    };

    let done = app::configure(&call.state, caller, requested).await?;
    let settings = settings(&done.outcome);
    Ok(Reply::written(&done, &settings).audit_note(&body))
}

async fn hash(call: Call) -> ApiResult<api::StateHash> {
    let status = app::status(&call.state);
    let body = api::StateHash {
        revision: status.revision.0,
        hash: format!("{:032x}", status.hash),
        member_id: status.id.to_string(),
        diverged: status.diverged,
    };
    Ok(Reply::read(status.revision, &body))
}

params! { struct CompactParams {
    /// Discard the history up to this revision.
    revision: Option<Revision>,
    /// Discard all history except this many recent revisions.
    keep: Option<u64>,
}}

async fn compact(
    QueryParams(params): QueryParams<CompactParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::HistoryCompacted> {
    let forget = match (params.revision, params.keep) {
        (Some(revision), None) => CompactionTarget::UpTo(revision),
        (None, Some(keep)) => CompactionTarget::AllBut(keep),
        _ => return Err(bad_query("revision", "exactly one of revision and keep is required")),
    };
    let done = app::compact(&call.state, caller, forget).await?;
    let body = api::HistoryCompacted { compact_revision: done.outcome.0, revision: done.revision.0 };
    Ok(Reply::read(done.revision, &body))
}
