//! ① Who asks, and whether that one may: before a handler sees the request. What is checked later: [`super::exit`].

use coracle_app::access::{Pass, Proof, Want};
use coracle_recipes::{rights, topic};
use coracle_store::Family;
use coracle_store::access::{Names, Need, Use, Verb};
use futures::FutureExt;
use http::header;

use crate::ask::call::Call;
use crate::door::exit::Exit;
use crate::forms::objects::NAME;
use crate::routes::access::Access;
use crate::routes::router::{Handled, Way};
use crate::say::problem::{Answer, Refused};
use crate::say::respond::{self, REVISION};
use crate::topics;

/// The answer under way. A stranger in an open cluster has all its exit still before it, which costs nothing until then.
pub fn enter(call: Call, way: &'static Way) -> (Handled, Option<&'static Way>) {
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
    if pass.as_ref().is_some_and(Pass::is_stranger) && !way.is_audited(&call.edge) {
        return (call.hand_to(&way.handler), Some(way));
    }
    (Box::pin(guarded(call, way, pass.ok_or(proof))), None)
}

async fn guarded(mut call: Call, way: &'static Way, pass: Result<Pass, Proof>) -> Answer {
    let mut exit = Exit::new(&call.edge, &call.peer, way, call.uri.path_and_query().cloned());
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
            Ok(pass) => pass,
            Err(fault) => {
                call.pass = Pass::stranger(call.edge.claimant(&call.peer.visitor, &proof));
                return Err(fault.into());
            }
        },
    };
    if way.access == Access::Password {
        // Whoever sends a head and no body shall not keep those out who are known. Passwords have a line of their own.
        call.admitted = None;
    }
    call.pass.count_request(&call.edge, || way.frees())?;
    if !call.pass.is_stranger() {
        for want in wants(call, way)?.into_iter().flatten() {
            call.pass.demand(&call.edge, want).await?;
        }
    }
    // Members are changed beside the log.
    if way.access == Access::Admin && !way.method.is_safe() {
        Box::pin(call.pass.confirm(&call.edge)).await?;
    }
    Ok(())
}

fn wants(call: &Call, way: &Way) -> Answer<[Option<Want>; 3]> {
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
            return Ok([call.name(NAME)?.parse().ok().map(|id| Want::Session(id, how)), None, None]);
        }
        Access::Cluster(verb) => (Some(verb.on(Names::all(Family::CLUSTER))), None),
        Access::Admin => (Some(Need::everything()), None),
    };
    // A renewal does not pass the log, which judges the session of all else.
    let renewed = call.query.peek("session").filter(|_| way.route.ends_with("/renew"));
    let renewed = renewed.and_then(|id| id.parse().ok()).map(|id| Want::Session(id, Use::Renew));
    Ok([first.map(Want::Right), second.map(Want::Right), renewed])
}

/// The object in the path, or those that a list is asked for.
fn names(call: &Call, way: &Way, family: Family) -> Answer<Names> {
    if way.route.contains('{') {
        return Ok(rights::object(family, &call.name(NAME)?));
    }
    let prefix = call.query.peek("prefix").unwrap_or_default();
    Ok(rights::prefixed(family, &call.edge.name_prefix(coracle_recipes::word(family), &prefix)))
}

impl Call {
    /// Ask for a right that only the handler knows of.
    pub async fn demand(&mut self, need: impl FnOnce() -> Need) -> Answer<()> {
        if self.pass.is_stranger() {
            return Ok(());
        }
        let demanded = self.pass.demand(&self.edge, need()).await;
        if demanded.is_err() {
            Box::pin(self.forget_body()).await;
        }
        Ok(demanded?)
    }
}
