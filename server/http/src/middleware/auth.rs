//! Authenticates and authorizes a request before its handler runs. [`super::response_guard`] makes the later checks.

use coracle_app::Caller;
use coracle_app::auth::{AuthContext, AuthRequirement, RequestCredentials};
use coracle_recipes::{auth, topic};
use coracle_store::auth::{NameSet, RequiredPermission, SessionAccess, Verb};
use coracle_store::{ResourceType, SessionId};
use futures::FutureExt;
use http::header;

use crate::handlers::topics;
use crate::middleware::response_guard::{AuthorizedRequest, HttpResponseGuard};
use crate::request::call::{HandlerFuture, HttpCall};
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, HttpError};
use crate::response::respond::{self, REVISION};
use crate::routes::permissions::RoutePermission;
use crate::routes::router::MethodRoute;

/// Starts the handler of an authorized request.
///
/// Most requests are authorized from cached state. For those, the result includes an [`AuthorizedRequest`], with which
/// the caller must check the response. Otherwise the returned future does that itself.
pub fn start(mut call: HttpCall, route: &'static MethodRoute) -> (HandlerFuture, Option<AuthorizedRequest>) {
    if route.permission == RoutePermission::Public {
        let (is_closed, handled) = (call.state.is_auth_enabled(), call.dispatch(&route.handler));
        if !is_closed {
            return (handled, None);
        }
        let untold = |answer: HandlerResult| {
            let mut response = answer.map_err(|error| HttpError::from(error.0.at_revision(0)))?;
            response.headers_mut().insert(REVISION, respond::number(0));
            Ok(response)
        };
        return (Box::pin(handled.map(untold)), None);
    }
    let credentials =
        RequestCredentials::parse(call.headers.get(header::AUTHORIZATION).map(http::HeaderValue::as_bytes));
    let auth = match route.permission {
        RoutePermission::Password => Some(call.auth.clone()),
        _ => call.state.authenticate_cached(&call.client.visitor, &credentials),
    };
    if let Some(auth) = &auth {
        start_dry_run(&call, route, auth);
    }
    match auth {
        Some(auth) if !route.is_audited(&call.state) && is_authorized_by_cache(&call, route, &auth) => {
            // The target is needed only to audit rejections of authenticated clients.
            let target = call.uri.path_and_query().filter(|_| !auth.is_anonymous()).cloned();
            call.auth = auth.clone();
            (call.dispatch(&route.handler), Some(AuthorizedRequest { route, auth, target }))
        }
        auth => (Box::pin(run_guarded(call, route, auth.ok_or(credentials))), None),
    }
}

/// Starts the authentication dry run for this request. The operator's own requests, which set up access control and
/// find the members to query, are not worth reporting.
fn start_dry_run(call: &HttpCall, route: &MethodRoute, auth: &AuthContext) {
    let is_setup =
        || route.path.starts_with("/v1/auth/") || (route.path == "/v1/members" && route.method.is_safe());
    auth.start_dry_run(&call.state, route.path, is_setup);
}

/// Whether [`authorize`] would succeed from cached state alone. Routes that need its other steps are all audited, so
/// they never take this path.
fn is_authorized_by_cache(call: &HttpCall, route: &MethodRoute, auth: &AuthContext) -> bool {
    let is_granted = |want| auth.authorize_cached(&call.state, want).is_none();
    auth.is_anonymous()
        || (required_permissions(call, route).is_ok_and(|wants| wants.into_iter().flatten().all(is_granted))
            && auth.count_request(&call.state, || route.is_limit_exempt()).is_ok())
}

async fn run_guarded(
    mut call: HttpCall,
    route: &'static MethodRoute,
    auth: Result<AuthContext, RequestCredentials>,
) -> HandlerResult {
    let authorized =
        AuthorizedRequest { route, auth: call.auth.clone(), target: call.uri.path_and_query().cloned() };
    let mut exit = HttpResponseGuard::new(&call.state, &call.client, authorized);
    let admitted = authorize(&mut call, route, auth).await;
    exit.auth = call.auth.clone();
    if let Err(error) = admitted {
        Box::pin(call.discard_body()).await;
        return Ok(exit.finish(error.into_response()));
    }
    let answer = call.dispatch(&route.handler).await;
    Ok(exit.finish(answer.unwrap_or_else(HttpError::into_response)))
}

async fn authorize(
    call: &mut HttpCall,
    route: &MethodRoute,
    auth: Result<AuthContext, RequestCredentials>,
) -> HandlerResult<()> {
    call.auth = match auth {
        Ok(auth) => auth,
        Err(credentials) => match Box::pin(call.state.authenticate(&call.client.visitor, &credentials)).await
        {
            Ok(auth) => {
                start_dry_run(call, route, &auth);
                auth
            }
            Err(error) => {
                call.auth =
                    AuthContext::anonymous(call.state.claimed_principal(&call.client.visitor, &credentials));
                return Err(error.into());
            }
        },
    };
    if route.permission == RoutePermission::Password {
        // A client that sends a head but no body must not hold a slot that authenticated clients need. Password checks
        // have their own queue.
        call.admitted = None;
    }
    call.auth.count_request(&call.state, || route.is_limit_exempt())?;
    if !call.auth.is_anonymous() {
        for want in required_permissions(call, route)?.into_iter().flatten() {
            call.auth.authorize(&call.state, want).await?;
        }
    }
    // Membership changes bypass the state machine's permission check, so confirm the permissions here.
    if matches!(route.permission, RoutePermission::Admin | RoutePermission::Privilege(_))
        && !route.method.is_safe()
    {
        Box::pin(call.auth.recheck_linearizable(&call.state)).await?;
    }
    Ok(())
}

fn required_permissions(call: &HttpCall, route: &MethodRoute) -> HandlerResult<[Option<AuthRequirement>; 2]> {
    let (first, second) = match route.permission {
        RoutePermission::Public | RoutePermission::Password | RoutePermission::Authenticated => (None, None),
        RoutePermission::Object(verb, family) => {
            let names = names(call, route, family)?;
            (Some(verb.on(names.clone())), (verb != Verb::Read).then(|| Verb::Read.on(names)))
        }
        RoutePermission::Send(family) => (Some(Verb::Write.on(names(call, route, family)?)), None),
        RoutePermission::Subscription(verb) => {
            let it = topics::subscriptions::name(call)?;
            let read = Verb::Read.on(auth::object(topic::RESOURCE_TYPE, &it.subject));
            (Some(read), verb.map(|verb| verb.on(auth::subscription(&it.subject, &it.name))))
        }
        RoutePermission::Session(how) => {
            return Ok([
                call.name(NAME_SEGMENT)?.parse().ok().map(|id| AuthRequirement::Session(id, how)),
                None,
            ]);
        }
        RoutePermission::Cluster(verb) => (Some(verb.on(NameSet::all(ResourceType::CLUSTER))), None),
        RoutePermission::Privilege(it) => (Some(it.permission()), None),
        RoutePermission::Admin => (Some(RequiredPermission::admin()), None),
    };
    Ok([first.map(AuthRequirement::Right), second.map(AuthRequirement::Right)])
}

/// Returns the names to authorize: the object in the path, or the prefix of a list request.
fn names(call: &HttpCall, route: &MethodRoute, family: ResourceType) -> HandlerResult<NameSet> {
    if route.path.contains('{') {
        return Ok(auth::object(family, &call.name(NAME_SEGMENT)?));
    }
    let prefix = call.query.peek("prefix").unwrap_or_default();
    Ok(auth::with_prefix(
        family,
        &call.state.name_prefix(coracle_recipes::resource_type_name(family), &prefix),
    ))
}

impl HttpCall {
    /// Requires a permission that only the handler can determine. On failure, the request body is discarded.
    pub async fn require(&mut self, need: impl FnOnce() -> RequiredPermission) -> HandlerResult<()> {
        if self.auth.is_anonymous() {
            return Ok(());
        }
        match self.auth.authorize_cached(&self.state, need().into()) {
            None => Ok(()),
            Some(want) => Box::pin(self.require_uncached(want)).await,
        }
    }

    async fn require_uncached(&mut self, want: AuthRequirement) -> HandlerResult<()> {
        let demanded = self.auth.authorize(&self.state, want).await;
        if demanded.is_err() {
            self.discard_body().await;
        }
        Ok(demanded?)
    }

    /// Builds the caller of a claim renewal and checks that it may renew `session`. Renewals bypass the log, where the
    /// session of every other request is checked.
    pub async fn renewal_caller(&mut self, session: SessionId) -> HandlerResult<Caller> {
        self.claim_name(true)?;
        let caller = self.read_caller().await?;
        self.auth.authorize(&self.state, AuthRequirement::Session(session, SessionAccess::Renew)).await?;
        Ok(caller)
    }
}
