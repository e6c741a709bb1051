//! Passes a request through the access-control [`pipeline`] before its handler runs. [`response_guard`] does so for
//! the response.

use coracle_app::Caller;
use coracle_app::auth::audit::{Audit, PendingAudit};
use coracle_app::auth::pipeline::{
    self, AuditDetail, GuardedRequest, Permissions, PolicyRead, ResponseGuard,
};
use coracle_app::auth::{AuthContext, AuthRequirement, RequestCredentials};
use coracle_recipes::{auth, topic};
use coracle_store::auth::{NameSet, RequiredPermission, SessionAccess, Verb};
use coracle_store::{ResourceType, Selection, SessionId};
use futures::FutureExt;
use http::header;

use crate::handlers::topics;
use crate::middleware::endpoint::HttpEndpoint;
use crate::middleware::response_guard::{self, AuthorizedRequest};
use crate::request::call::{HandlerFuture, HttpCall};
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, HttpError};
use crate::response::respond::{self, REVISION};
use crate::routes::permissions::RoutePermission;
use crate::routes::router::{self, MethodRoute};

/// Starts the handler of an authorized request.
///
/// Most requests are authorized from cached state. For those, the result includes an [`AuthorizedRequest`], with which
/// the caller must check the response. Otherwise the returned future does that itself.
pub fn start(mut call: HttpCall, route: &'static MethodRoute) -> (HandlerFuture, Option<AuthorizedRequest>) {
    let is_public_scrape = call.state.config.public_metrics
        && route.path == "/metrics"
        && !call.headers.contains_key(header::AUTHORIZATION);
    if route.permission == RoutePermission::Public || is_public_scrape {
        let (is_auth_enabled, handled) = (call.state.is_auth_enabled(), call.dispatch(&route.handler));
        if !is_auth_enabled {
            return (handled, None);
        }
        let hide_revision = |result: HandlerResult| {
            let mut response = result.map_err(|error| HttpError::from(error.0.at_revision(0)))?;
            response.headers_mut().insert(REVISION, respond::number(0));
            Ok(response)
        };
        return (Box::pin(handled.map(hide_revision)), None);
    }
    let credentials =
        RequestCredentials::parse(call.headers.get(header::AUTHORIZATION).map(http::HeaderValue::as_bytes));
    let mut endpoint = HttpEndpoint { route, target: None };
    let is_authorized = |auth: &AuthContext| {
        let permissions = || required_permissions(&call, route).ok();
        pipeline::is_authorized_by_cache(&call.state, auth, permissions, || route.is_limit_exempt())
    };
    match pipeline::authenticate_cached(&call.state, &call.client.identity, &endpoint, &credentials) {
        // Routes that need a linearizable policy read or give up their slot are all audited.
        Some(auth) if !route.audit.applies(&call.state) && is_authorized(&auth) => {
            // The target is needed only to audit rejections of authenticated clients.
            endpoint.target = call.uri.path_and_query().filter(|_| !auth.is_anonymous()).cloned();
            call.auth = auth.clone();
            (call.dispatch(&route.handler), Some(AuthorizedRequest { endpoint, auth }))
        }
        auth => (Box::pin(run_guarded(call, route, auth.ok_or(credentials))), None),
    }
}

async fn run_guarded(
    mut call: HttpCall,
    route: &'static MethodRoute,
    auth: Result<AuthContext, RequestCredentials>,
) -> HandlerResult {
    let endpoint = HttpEndpoint { route, target: call.uri.path_and_query().cloned() };
    let mut request = GuardedRequest::new(call.state.app.clone(), call.client.identity.clone(), endpoint);
    let audit_detail = route.audit.applies(&call.state).then(AuditDetail::default);
    let mut guard = ResponseGuard { request: request.clone(), audit_detail };
    let authorized = authorize(&mut call, &mut request, auth).await;
    call.auth = request.auth.clone();
    guard.request = request;
    if let Err(error) = authorized {
        // A recheck of a client that is still anonymous would replace a retryable error such as `no_leader` with 401.
        let response = error.into_response();
        return Ok(if call.auth.is_anonymous() {
            response_guard::audited(&mut guard, response)
        } else {
            response_guard::finish(guard, response)
        });
    }
    let result = call.dispatch(&route.handler).await;
    Ok(response_guard::finish(guard, result.unwrap_or_else(HttpError::into_response)))
}

async fn authorize(
    call: &mut HttpCall,
    request: &mut GuardedRequest<HttpEndpoint>,
    auth: Result<AuthContext, RequestCredentials>,
) -> HandlerResult<()> {
    let route = request.endpoint.route;
    let credentials = auth.map(|auth| request.auth = auth).err();
    request.admit(credentials.as_ref(), || route.is_limit_exempt()).await?;
    if !request.needs_slot() {
        call.admitted = None;
    }
    let permissions =
        if request.auth.is_anonymous() { [None, None] } else { required_permissions(call, route)? };
    // Membership changes bypass the state machine's permission check, so confirm the permissions here.
    let is_admin = matches!(route.permission, RoutePermission::Admin | RoutePermission::Privilege(_));
    let read = if is_admin && !route.method.is_safe() { PolicyRead::Linearizable } else { PolicyRead::Local };
    Ok(request.authorize(permissions, read).await?)
}

fn required_permissions(call: &HttpCall, route: &MethodRoute) -> HandlerResult<Permissions> {
    let (first, second) = match route.permission {
        RoutePermission::Public | RoutePermission::Password | RoutePermission::Authenticated => (None, None),
        RoutePermission::Object(verb, resource_type) => {
            let names = names(call, route, resource_type)?;
            (Some(verb.on(names.clone())), (verb != Verb::Read).then(|| Verb::Read.on(names)))
        }
        RoutePermission::Send(resource_type) => {
            (Some(Verb::Write.on(names(call, route, resource_type)?)), None)
        }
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
fn names(call: &HttpCall, route: &MethodRoute, resource_type: ResourceType) -> HandlerResult<NameSet> {
    if route.path.contains('{') {
        return Ok(auth::object(resource_type, &call.name(NAME_SEGMENT)?));
    }
    let prefix = call.query.peek("prefix").unwrap_or_default();
    Ok(auth::with_prefix(
        resource_type,
        &call.state.name_prefix(coracle_recipes::resource_type_name(resource_type), &prefix),
    ))
}

impl HttpCall {
    /// Starts an audit entry on a route that is not audited as a whole, unless `detail` is empty.
    pub fn start_audit(&self, audit: Audit, detail: impl FnOnce() -> String) -> Option<Box<PendingAudit>> {
        let detail = audit.applies(&self.state).then(detail).filter(|it| !it.is_empty())?;
        let route = router::resolve(&self.method, self.uri.path()).1.ok()?;
        let endpoint = HttpEndpoint { route, target: self.uri.path_and_query().cloned() };
        let request = GuardedRequest::new(self.state.app.clone(), self.client.identity.clone(), endpoint);
        Some(PendingAudit::start(&GuardedRequest { auth: self.auth.clone(), ..request }, detail))
    }

    /// Requires a permission that only the handler can determine.
    pub async fn require(&mut self, need: impl FnOnce() -> RequiredPermission) -> HandlerResult<()> {
        if self.auth.is_anonymous() {
            return Ok(());
        }
        match self.auth.authorize_cached(&self.state, need().into()) {
            None => Ok(()),
            Some(permission) => Ok(Box::pin(self.auth.authorize(&self.state, permission)).await?),
        }
    }

    /// Parses a read of a session's receipts, checks that the caller may use the session, and waits until this node can
    /// read `what`.
    pub async fn receipts_session(&mut self, what: &Selection) -> HandlerResult<SessionId> {
        let (session, freshness) = (self.session("session")?, self.freshness()?);
        self.query.finish()?;
        self.await_freshness(what, freshness).await?;
        self.auth.authorize(&self.state, AuthRequirement::Session(session, SessionAccess::Claim)).await?;
        Ok(session)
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
