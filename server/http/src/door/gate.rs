//! Authenticates and authorizes a request before its handler runs. [`super::response_guard`] makes the later checks.

use coracle_app::Caller;
use coracle_app::access::{Pass, Proof, Want};
use coracle_recipes::{rights, topic};
use coracle_store::access::{Names, Need, Use, Verb};
use coracle_store::{Family, SessionId};
use futures::FutureExt;
use http::header;

use crate::ask::call::Call;
use crate::door::exit::{Entered, Exit};
use crate::forms::objects::NAME;
use crate::routes::access::Access;
use crate::routes::router::{Handled, Way};
use crate::say::problem::{Answer, Refused};
use crate::say::respond::{self, REVISION};
use crate::topics;

/// Starts the handler of an authorized request.
///
/// Most requests are authorized from cached state. For those, the result includes an [`AuthorizedRequest`], with which
/// the caller must check the response. Otherwise the returned future does that itself.
pub fn enter(mut call: Call, way: &'static Way) -> (Handled, Option<Entered>) {
    if way.access == Access::Public {
        let (is_closed, handled) = (call.edge.is_closed(), call.hand_to(&way.handler));
        if !is_closed {
            return (handled, None);
        }
        let untold = |answer: Answer| {
            let mut response = answer.map_err(|refused| Refused::from(refused.0.at_revision(0)))?;
            response.headers_mut().insert(REVISION, respond::number(0));
            Ok(response)
        };
        return (Box::pin(handled.map(untold)), None);
    }
    let proof = Proof::of(call.headers.get(header::AUTHORIZATION).map(http::HeaderValue::as_bytes));
    let pass = match way.access {
        Access::Password => Some(call.pass.clone()),
        _ => call.edge.recognise(&call.peer.visitor, &proof),
    };
    if let Some(pass) = &pass {
        start_trial(&call, way, pass);
    }
    match pass {
        Some(pass) if !way.is_audited(&call.edge) && is_let_in(&call, way, &pass) => {
            // The target is needed only to audit rejections of authenticated clients.
            let target = call.uri.path_and_query().filter(|_| !pass.is_stranger()).cloned();
            call.pass = pass.clone();
            (call.hand_to(&way.handler), Some(Entered { way, pass, target }))
        }
        pass => (Box::pin(guarded(call, way, pass.ok_or(proof))), None),
    }
}

/// Starts the authentication dry run for this request. The operator's own requests, which set up access control and
/// find the members to query, are not worth reporting.
fn start_trial(call: &Call, way: &Way, pass: &Pass) {
    let is_setup =
        || way.route.starts_with("/v1/auth/") || (way.route == "/v1/members" && way.method.is_safe());
    pass.start_trial(&call.edge, way.route, is_setup);
}

/// Whether [`authorize`] would succeed from cached state alone. Routes that need its other steps are all audited, so
/// they never take this path.
fn is_let_in(call: &Call, way: &Way, pass: &Pass) -> bool {
    let is_granted = |want| pass.grant(&call.edge, want).is_none();
    pass.is_stranger()
        || (wants(call, way).is_ok_and(|wants| wants.into_iter().flatten().all(is_granted))
            && pass.count_request(&call.edge, || way.frees()).is_ok())
}

async fn guarded(mut call: Call, way: &'static Way, pass: Result<Pass, Proof>) -> Answer {
    let entered = Entered { way, pass: call.pass.clone(), target: call.uri.path_and_query().cloned() };
    let mut exit = Exit::new(&call.edge, &call.peer, entered);
    let admitted = admit(&mut call, way, pass).await;
    exit.pass = call.pass.clone();
    if let Err(refused) = admitted {
        Box::pin(call.forget_body()).await;
        return Ok(exit.leave(refused.into_response()));
    }
    let answer = call.hand_to(&way.handler).await;
    Ok(exit.leave(answer.unwrap_or_else(Refused::into_response)))
}

async fn admit(call: &mut Call, way: &Way, pass: Result<Pass, Proof>) -> Answer<()> {
    call.pass = match pass {
        Ok(pass) => pass,
        Err(proof) => match Box::pin(call.edge.identify(&call.peer.visitor, &proof)).await {
            Ok(pass) => {
                start_trial(call, way, &pass);
                pass
            }
            Err(fault) => {
                call.pass = Pass::stranger(call.edge.claimant(&call.peer.visitor, &proof));
                return Err(fault.into());
            }
        },
    };
    if way.access == Access::Password {
        // A client that sends a head but no body must not hold a slot that authenticated clients need. Password checks
        // have their own queue.
        call.admitted = None;
    }
    call.pass.count_request(&call.edge, || way.frees())?;
    if !call.pass.is_stranger() {
        for want in wants(call, way)?.into_iter().flatten() {
            call.pass.demand(&call.edge, want).await?;
        }
    }
    // Membership changes bypass the state machine's permission check, so confirm the permissions here.
    if matches!(way.access, Access::Admin | Access::Privilege(_)) && !way.method.is_safe() {
        Box::pin(call.pass.confirm(&call.edge)).await?;
    }
    Ok(())
}

fn wants(call: &Call, way: &Way) -> Answer<[Option<Want>; 2]> {
    let (first, second) = match way.access {
        Access::Public | Access::Password | Access::Known => (None, None),
        Access::Object(verb, family) => {
            let names = names(call, way, family)?;
            (Some(verb.on(names.clone())), (verb != Verb::Read).then(|| Verb::Read.on(names)))
        }
        Access::Send(family) => (Some(Verb::Write.on(names(call, way, family)?)), None),
        Access::Subscription(verb) => {
            let it = topics::subscriptions::name(call)?;
            let read = Verb::Read.on(rights::object(topic::FAMILY, &it.subject));
            (Some(read), verb.map(|verb| verb.on(rights::subscription(&it.subject, &it.name))))
        }
        Access::Session(how) => {
            return Ok([call.name(NAME)?.parse().ok().map(|id| Want::Session(id, how)), None]);
        }
        Access::Cluster(verb) => (Some(verb.on(Names::all(Family::CLUSTER))), None),
        Access::Privilege(it) => (Some(it.need()), None),
        Access::Admin => (Some(Need::everything()), None),
    };
    Ok([first.map(Want::Right), second.map(Want::Right)])
}

/// Returns the names to authorize: the object in the path, or the prefix of a list request.
fn names(call: &Call, way: &Way, family: Family) -> Answer<Names> {
    if way.route.contains('{') {
        return Ok(rights::object(family, &call.name(NAME)?));
    }
    let prefix = call.query.peek("prefix").unwrap_or_default();
    Ok(rights::prefixed(family, &call.edge.name_prefix(coracle_recipes::word(family), &prefix)))
}

impl Call {
    /// Requires a permission that only the handler can determine. On failure, the request body is discarded.
    pub async fn demand(&mut self, need: impl FnOnce() -> Need) -> Answer<()> {
        if self.pass.is_stranger() {
            return Ok(());
        }
        match self.pass.grant(&self.edge, need().into()) {
            None => Ok(()),
            Some(want) => Box::pin(self.insist(want)).await,
        }
    }

    async fn insist(&mut self, want: Want) -> Answer<()> {
        let demanded = self.pass.demand(&self.edge, want).await;
        if demanded.is_err() {
            self.forget_body().await;
        }
        Ok(demanded?)
    }

    /// Builds the caller of a claim renewal and checks that it may renew `session`. Renewals bypass the log, where the
    /// session of every other request is checked.
    pub async fn renews(&mut self, session: SessionId) -> Answer<Caller> {
        self.claim(true)?;
        let caller = self.asks().await?;
        self.pass.demand(&self.edge, Want::Session(session, Use::Renew)).await?;
        Ok(caller)
    }
}
