//! Handler for `/v1/events`, which streams the changes of all resource types, for example to a dashboard or an audit
//! tail.

use coracle_app::follow::{Families, families};
use coracle_store::access::Verb;

use crate::ask::call::Call;
use crate::forms::watch;
use crate::say::frame;
use crate::say::problem::{Answer, bad_query};

/// `GET /v1/events`
pub async fn stream(mut call: Call) -> Answer {
    let family = call.query.text("family")?.map(|asked| {
        let known = families().find(|family| *family == asked);
        known.ok_or_else(|| bad_query("family", "unknown resource type"))
    });
    let family = family.transpose()?;
    let prefix = call.query.text("prefix")?.unwrap_or_default();
    let followed = Families { family, prefix: call.edge.name_prefix(family.unwrap_or_default(), &prefix) };
    // The response is always a stream, so `watch` is accepted and ignored.
    call.query.flag("watch")?;
    let watching = watch::parameters(&mut call)?;
    if let Some(names) = followed.names() {
        call.demand(|| Verb::Read.on(names)).await?;
    }
    let (selection, pass) = (followed.selection(), call.pass.clone());
    let told: watch::Told = Box::new(move |out, event| {
        followed.concern(event) && pass.sight().event(event) && frame::any_event(out, event)
    });
    watch::open(call, watching, watch::Scope::events(selection, told)).await
}
