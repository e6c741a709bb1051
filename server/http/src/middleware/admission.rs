//! Admits the requests that are meant for this node, within the limits of connections and of requests in progress.

use axum::extract::Request;

use crate::connection_limit::ReservedSlot;
use crate::endpoint::Endpoint;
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
    if call.client.reserved.as_ref().is_some_and(|slot| !admit_reserved(slot, call.endpoint)) {
        return Err(call.state.too_many_connections().into());
    }

    let may_exceed =
        || call.endpoint.is_limit_exempt || (is_claim(call.endpoint) && call.state.has_room_for_claim());
    call.admitted = Some(call.state.admit(may_exceed).ok_or(Refusal::Overloaded)?);
    Ok(())
}

/// Decides whether a connection beyond the limit is served.
fn admit_reserved(slot: &ReservedSlot, endpoint: &Endpoint) -> bool {
    if renews_session(endpoint) {
        slot.admit_renewal();
        return true;
    }

    let releases = endpoint.is_limit_exempt && !endpoint.method.is_safe();
    (releases || is_claim(endpoint)) && slot.try_admit()
}

/// The renewal of a delivery is a write instead, which a disk can hold up.
fn renews_session(endpoint: &Endpoint) -> bool {
    let is_delivery = ["/v1/queues/", "/v1/topics/"].iter().any(|prefix| endpoint.path.starts_with(prefix));
    endpoint.path.ends_with("/renew") && !is_delivery
}

/// Whether a request acquires something, or opens the session for that.
fn is_claim(endpoint: &Endpoint) -> bool {
    endpoint.acquires || (endpoint.path == "/v1/sessions" && !endpoint.method.is_safe())
}
