//! Handlers that let an operator take an instance out of rotation, and override its weight.

use coracle_api::ErrorCode::InstanceNotFound;
use coracle_app::resources::service as app;
use coracle_recipes::service::{Maintenance, OverrideChange, SCALE};

use super::{InstancePath, body, parse};
use crate::handlers::prelude::*;

const MAINTENANCE: &str = "/v1/services/{name}/instances/{id}/maintenance";
const WEIGHT: &str = "/v1/services/{name}/instances/{id}/weight";
const LASTS: &str = "This survives the instance's renewals, registrations and expiry, and ends when it is deregistered or drained.";

pub fn routes() -> Routes {
    let endpoints = [
        Endpoint::put(MAINTENANCE, disable, Object(Verb::Write))
            .summary("Take an instance out of rotation.")
            .description(LASTS)
            .operation_id("services.instances.disable"),
        Endpoint::delete(MAINTENANCE, enable, Object(Verb::Write))
            .summary("Put an instance back into rotation.")
            .operation_id("services.instances.enable"),
        Endpoint::put(WEIGHT, set_weight, Object(Verb::Write))
            .summary("Override the weight that an instance reports.")
            .description(LASTS)
            .operation_id("services.instances.set_weight")
            .example_query("weight=10"),
        Endpoint::delete(WEIGHT, reset_weight, Object(Verb::Write))
            .summary("Restore the weight that an instance reports.")
            .operation_id("services.instances.reset_weight"),
    ];
    let complete = |endpoint: Box<Endpoint>| endpoint.audited(Audit::InFile).problems(&[InstanceNotFound]);
    endpoints.into_iter().map(complete).collect()
}

params! {
    struct DisableParams {
        /// The reason: at most 256 bytes, without control characters.
        note: Option<String>,
    }

    struct WeightParams {
        /// The instance's relative share of the traffic.
        weight: u16 = number(0, SCALE as u64),
    }
}

async fn disable(
    PathParams(instance): PathParams<InstancePath>,
    QueryParams(params): QueryParams<DisableParams>,
    write: Write,
) -> ApiResult<api::InstanceInfo> {
    let note = parse::note(params.note.as_deref(), |detail| bad_query("note", detail))?;
    change(instance, OverrideChange::Maintenance(Some(Maintenance { note })), write).await
}

async fn enable(
    PathParams(instance): PathParams<InstancePath>,
    write: Write,
) -> ApiResult<api::InstanceInfo> {
    change(instance, OverrideChange::Maintenance(None), write).await
}

async fn set_weight(
    PathParams(instance): PathParams<InstancePath>,
    QueryParams(params): QueryParams<WeightParams>,
    write: Write,
) -> ApiResult<api::InstanceInfo> {
    change(instance, OverrideChange::Weight(Some(params.weight)), write).await
}

async fn reset_weight(
    PathParams(instance): PathParams<InstancePath>,
    write: Write,
) -> ApiResult<api::InstanceInfo> {
    change(instance, OverrideChange::Weight(None), write).await
}

async fn change(
    instance: InstancePath,
    change: OverrideChange,
    Write(call, caller, ()): Write,
) -> ApiResult<api::InstanceInfo> {
    let named = instance.at(None);
    let id = named.id.clone();
    let done = app::change_override(&call.state, caller, named, change).await?;
    Ok(Reply::written(&done, &body::instance(&id, &done.outcome)))
}
