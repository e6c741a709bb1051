//! Admits the requests that are meant for this node, within the limits of connections and of requests in progress.

use axum::extract::Request;

use crate::endpoint::Urgency;
use crate::middleware::{InnerService, LayerResult, Refusal, origin, pass_if};
use crate::request::call::Context;

/// Rejects before any parsing, because under overload that is the most common path.
pub fn admit(mut request: Request, next: impl InnerService) -> impl Future<Output = LayerResult> {
    let admitted = take_slot(Context::of(request.extensions_mut())).and_then(|()| {
        origin::check_destination(Context::of_request(&request), &request).map_err(Refusal::Misdirected)
    });
    pass_if(admitted, request, next)
}

fn take_slot(call: &mut Context) -> Result<(), Refusal> {
    if call.endpoint.acquires && call.client.socket.upgrade().is_none_or(|socket| socket.was_closed()) {
        return Err(Refusal::ClientGone);
    }

    let urgency = call.endpoint.urgency;
    if call.client.reserved.as_ref().is_some_and(|slot| !slot.try_admit(urgency)) {
        return Err(call.state.too_many_connections().into());
    }

    let may_exceed = || match urgency {
        Urgency::Ordinary => false,
        Urgency::Claim => call.state.has_room_for_claim(),
        Urgency::Exempt | Urgency::Vital => true,
    };
    call.admitted = Some(call.state.admit(may_exceed).ok_or(Refusal::Overloaded)?);
    Ok(())
}
