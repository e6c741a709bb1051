//! Defines [`Endpoint`]: an axum handler with its path, its permission and what else the layers must know about it.
//!
//! The router and the OpenAPI document are built from the same endpoints. Parameters, the body and the response are
//! not stated here, because they are the types of the handler.

mod builder;
pub mod operation;
pub mod permission;

use std::future::pending;
use std::sync::LazyLock;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use coracle_app::auth::audit::Audit;
use futures::future::BoxFuture;
use http::Method;

use self::operation::{DescribedHandler, Operation};
use self::permission::Permission;

/// A handler without its type, so that the layers are compiled once and not for each handler.
type ErasedHandler = Box<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// One method of one path. The methods in `builder` explain the fields that they set.
#[expect(clippy::struct_excessive_bools, reason = "they are independent properties")]
pub struct Endpoint {
    pub method: Method,
    /// The path in axum's syntax, such as `/v1/kv/{*key}`.
    pub path: &'static str,
    pub path_segments: usize,
    /// The indexes of the path's segments that are parameters.
    pub path_params: Vec<usize>,
    /// The route in metrics, traces and the audit log.
    pub label: &'static str,
    /// The name of the recipe whose objects the path names. It is empty for other endpoints.
    pub recipe: &'static str,
    pub handler: ErasedHandler,
    pub permission: Permission,
    pub audit: Audit,
    pub acquires: bool,
    pub urgency: Urgency,
    pub exposes_state: bool,
    pub is_auth_setup: bool,
    pub has_values: bool,
    pub operation: Operation,
}

/// How long an overloaded node keeps serving an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    Ordinary,
    /// It acquires something, or opens the session for that. It may exceed the limit of requests a little.
    Claim,
    /// It releases or renews something, or operators monitor with it. No limit of requests or rates applies.
    Exempt,
    /// Clients lose their locks without it, and it neither stays open nor waits for a disk: the renewal of a session, or
    /// the health check of a load balancer. It is exempt, and can use every reserved connection.
    Vital,
}

/// The endpoints that share one OpenAPI tag.
pub struct RouteGroup {
    pub name: &'static str,
    pub description: &'static str,
    pub endpoints: Routes,
}

/// A list of endpoints. They are boxed, because builder methods that move a large value take long to compile.
pub type Routes = Vec<Box<Endpoint>>;

impl RouteGroup {
    pub fn new(name: &'static str, description: &'static str, parts: &[fn() -> Routes]) -> Self {
        Self { name, description, endpoints: parts.iter().flat_map(|routes| routes()).collect() }
    }

    /// States that the paths name the objects of this recipe.
    pub fn of_recipe(mut self, recipe: &'static str) -> Self {
        self.endpoints.iter_mut().for_each(|endpoint| endpoint.recipe = recipe);
        self
    }
}

macro_rules! constructors {
    ($($name:ident $method:ident,)+) => {$(
        pub fn $name<H, T>(path: &'static str, handler: H, permission: Permission) -> Box<Self>
        where
            H: Handler<T, (), Future = BoxFuture<'static, Response>> + DescribedHandler<T>,
        {
            let handler = Box::new(move |request| handler.clone().call(request, ()));
            Self::new(Method::$method, path, handler, permission, H::PARTS)
        }
    )+};
}

impl Endpoint {
    constructors! { get GET, head HEAD, put PUT, post POST, delete DELETE, }

    pub fn is_limit_exempt(&self) -> bool {
        self.urgency >= Urgency::Exempt
    }

    /// The endpoint of a request that is not routed. Its handler never runs.
    pub fn none() -> &'static Self {
        static NONE: LazyLock<Box<Endpoint>> = LazyLock::new(|| {
            Endpoint::new(Method::GET, "", Box::new(|_| Box::pin(pending())), Permission::Admin, &[])
        });
        &NONE
    }

    #[inline(never)]
    fn new(
        method: Method,
        path: &'static str,
        handler: ErasedHandler,
        permission: Permission,
        parts: &[fn(&mut Operation)],
    ) -> Box<Self> {
        let mut operation = Operation::default();
        for describe in parts {
            describe(&mut operation);
        }

        let params = path.split('/').enumerate().filter(|(_, segment)| segment.starts_with('{'));
        Box::new(Self {
            path,
            path_params: params.map(|(index, _)| index).collect(),
            path_segments: path.split('/').count(),
            label: path,
            recipe: "",
            handler,
            permission,
            audit: Audit::Never,
            acquires: false,
            urgency: if method == Method::DELETE { Urgency::Exempt } else { Urgency::Ordinary },
            exposes_state: method.is_safe(),
            is_auth_setup: false,
            has_values: false,
            operation,
            method,
        })
    }
}
