//! Passes a request through the access-control [`pipeline`] before its handler runs. [`response_guard`] does so for
//! the response.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use coracle_app::auth::audit::{Audit, PendingAudit};
use coracle_app::auth::pipeline::{
    self, AuditDetail, GuardedRequest, Permissions, PolicyRead, ResponseGuard,
};
use coracle_app::auth::{AuthContext, AuthRequirement, RequestCredentials};
use coracle_recipes::{auth, resource_type_by_name, topic};
use coracle_store::ResourceType;
use coracle_store::auth::{NameSet, RequiredPermission, Verb};
use futures::future::Either;
use futures::{FutureExt, TryFutureExt};
use http::{HeaderValue, header};

use crate::endpoint::permission::Permission;
use crate::message::is_stream;
use crate::middleware::endpoint::HttpEndpoint;
use crate::middleware::{InnerService, LayerResult, response_guard};
use crate::request::call::Context;
use crate::request::extract::FromPath;
use crate::response::problem::{HandlerResult, PendingProblem};
use crate::response::respond::{self, REVISION};

/// Authenticates and authorizes a request, and checks and audits its response. Most are authorized from cached state.
pub fn authorize(mut request: Request, mut next: impl InnerService) -> impl Future<Output = LayerResult> {
    let header = request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    let has_credentials = header.is_some();
    let credentials = RequestCredentials::parse(header);
    let call = Context::of(request.extensions_mut());
    let route = call.endpoint;

    let is_public_scrape =
        route.permission == Permission::Metrics && call.state.config.public_metrics && !has_credentials;
    if route.permission == Permission::Public || is_public_scrape {
        let respond = if call.state.is_auth_enabled() { hide_revision } else { std::convert::identity };
        return Either::Right(next.call(request).map_ok(respond).boxed());
    }

    let mut endpoint = HttpEndpoint { route, target: None };
    let is_authorized = |auth: &AuthContext| {
        let permissions = || required_permissions(call).ok();
        pipeline::is_authorized_by_cache(&call.state, auth, permissions, || route.is_limit_exempt())
    };
    match pipeline::authenticate_cached(&call.state, &call.client.identity, &endpoint, &credentials) {
        // Routes that need a linearizable policy read or give up their slot are all audited.
        Some(auth) if !route.audit.applies(&call.state) && is_authorized(&auth) => {
            // The target is needed only to audit rejections of authenticated clients.
            endpoint.target = call.uri.path_and_query().filter(|_| !auth.is_anonymous()).cloned();
            call.auth = auth.clone();
            let state = call.state.clone();
            let client = call.client.clone();
            Either::Left(next.call(request).map_ok(move |response| {
                // Most responses need no guard.
                let is_plain = !is_stream(response.body())
                    && response.extensions().is_empty()
                    && auth.expires_soon().is_none()
                    && (!endpoint.route.exposes_state || auth.recheck(&state).is_ok());
                if is_plain {
                    return response;
                }

                let app = state.app.clone();
                let identity = client.identity.clone();
                let request = GuardedRequest { app, identity, auth, endpoint, is_unauthenticated: false };
                response_guard::finish(ResponseGuard { request, audit_detail: None }, response)
            }))
        }
        auth => Either::Right(run_guarded(request, next, auth.ok_or(credentials)).boxed()),
    }
}

/// The revision reveals how busy the cluster is.
fn hide_revision(mut response: Response) -> Response {
    if let Some(PendingProblem(problem)) = response.extensions_mut().get_mut() {
        problem.revision = Some(0);
    }
    response.headers_mut().insert(REVISION, respond::number(0));
    response
}

async fn run_guarded(
    mut http: Request,
    mut next: impl InnerService,
    auth: Result<AuthContext, RequestCredentials>,
) -> LayerResult {
    let call = Context::of(http.extensions_mut());
    let route = call.endpoint;
    let endpoint = HttpEndpoint { route, target: call.uri.path_and_query().cloned() };
    let mut request = GuardedRequest::new(call.state.app.clone(), call.client.identity.clone(), endpoint);
    let audit_detail = route.audit.applies(&call.state).then(AuditDetail::default);
    let mut guard = ResponseGuard { request: request.clone(), audit_detail };

    let authorized = authorize_guarded(call, &mut request, auth).await;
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

    Ok(response_guard::finish(guard, next.call(http).await?))
}

async fn authorize_guarded(
    call: &mut Context,
    request: &mut GuardedRequest<HttpEndpoint>,
    auth: Result<AuthContext, RequestCredentials>,
) -> HandlerResult<()> {
    let route = request.endpoint.route;
    let credentials = auth.map(|auth| request.auth = auth).err();
    request.admit(credentials.as_ref(), || route.is_limit_exempt()).await?;
    if !request.needs_slot() {
        call.admitted = None;
    }
    let permissions = if request.auth.is_anonymous() { [None, None] } else { required_permissions(call)? };
    // Membership changes bypass the state machine's permission check, so confirm the permissions here.
    let is_admin = matches!(route.permission, Permission::Admin | Permission::Privilege(_));
    let read = if is_admin && !route.method.is_safe() { PolicyRead::Linearizable } else { PolicyRead::Local };
    Ok(request.authorize(permissions, read).await?)
}

fn required_permissions(call: &Context) -> HandlerResult<Permissions> {
    let (first, second) = match call.endpoint.permission {
        Permission::Public | Permission::Password | Permission::Authenticated => (None, None),
        Permission::Object(verb) => {
            let names = names(call)?;
            (Some(verb.on(names.clone())), (verb != Verb::Read).then(|| Verb::Read.on(names)))
        }
        Permission::Send => (Some(Verb::Write.on(names(call)?)), None),
        Permission::Subscription(verb) => {
            let it = topic::SubscriptionName::from_path(call)?;
            let read = Verb::Read.on(auth::object(topic::RESOURCE_TYPE, &it.subject));
            (Some(read), verb.map(|verb| verb.on(auth::subscription(&it.subject, &it.name))))
        }
        Permission::Session(how) => {
            return Ok([call.name(0)?.parse().ok().map(|id| AuthRequirement::Session(id, how)), None]);
        }
        Permission::Cluster(verb) => (Some(verb.on(NameSet::all(ResourceType::CLUSTER))), None),
        Permission::Metrics => (Some(Verb::Read.on(NameSet::all(ResourceType::CLUSTER))), None),
        Permission::Privilege(it) => (Some(it.permission()), None),
        Permission::Admin => (Some(RequiredPermission::admin()), None),
    };
    Ok([first.map(AuthRequirement::Right), second.map(AuthRequirement::Right)])
}

/// Returns the names to authorize: the object in the path, or the prefix of a list request.
fn names(call: &Context) -> HandlerResult<NameSet> {
    let resource_type = resource_type_by_name(call.endpoint.recipe).expect("objects belong to a recipe");
    if call.endpoint.path_params.is_empty() {
        let prefix = call.name_prefix(&call.query.peek("prefix").unwrap_or_default());
        return Ok(auth::with_prefix(resource_type, &prefix));
    }
    Ok(auth::object(resource_type, &call.name(0)?))
}

impl Context {
    /// Starts an audit entry on a route that is not audited as a whole, unless `detail` is empty.
    pub fn start_audit(&self, audit: Audit, detail: impl FnOnce() -> String) -> Option<Box<PendingAudit>> {
        let detail = audit.applies(&self.state).then(detail).filter(|it| !it.is_empty())?;
        Some(PendingAudit::start(&self.guarded_request(), detail))
    }

    pub(super) fn guarded_request(&self) -> GuardedRequest<HttpEndpoint> {
        let endpoint = HttpEndpoint { route: self.endpoint, target: self.uri.path_and_query().cloned() };
        let request = GuardedRequest::new(self.state.app.clone(), self.client.identity.clone(), endpoint);
        GuardedRequest { auth: self.auth.clone(), ..request }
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
}
