//! Handler for `/v1/events`, which streams the changes of all resource types, for example to a dashboard or an audit
//! tail.

use coracle_app::stream::watch::{ResourceFilter, resource_types};
use coracle_store::auth::Verb;

use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::response::frame;
use crate::response::problem::{HandlerResult, bad_query};

/// `GET /v1/events`
pub async fn stream(mut call: HttpCall) -> HandlerResult {
    let family = call.query.text("family")?.map(|requested| {
        let known = resource_types().find(|family| *family == requested);
        known.ok_or_else(|| bad_query("family", "unknown resource type"))
    });
    let family = family.transpose()?;
    let prefix = call.query.text("prefix")?.unwrap_or_default();
    let followed =
        ResourceFilter { family, prefix: call.state.name_prefix(family.unwrap_or_default(), &prefix) };
    // The response is always a stream, so `watch` is accepted and ignored.
    call.query.flag("watch")?;
    let watch_params = watch::parse(&mut call)?;
    if let Some(names) = followed.names() {
        call.require(|| Verb::Read.on(names)).await?;
    }
    let (selection, auth) = (followed.selection(), call.auth.clone());
    let write_event: watch::EventWriter = Box::new(move |out, event| {
        followed.matches(event) && auth.read_filter().allows_event(event) && frame::any_event(out, event)
    });
    watch::open(call, watch_params, watch::HttpWatchScope::events(selection, write_event)).await
}
