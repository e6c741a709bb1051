//! Defines [`Endpoint`]: an axum handler with its path, its permission and what else the layers must know about it.
//!
//! The router and the OpenAPI document are built from the same endpoints. Parameters, the body and the response are
//! not stated here, because they are the types of the handler.

pub mod operation;
pub mod permission;

use std::future::pending;
use std::sync::LazyLock;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use coracle_api::{ErrorCode, Frame};
use coracle_app::auth::audit::Audit;
use coracle_store::FeatureRule;
use futures::future::BoxFuture;
use http::Method;
use schemars::JsonSchema;

use self::operation::{Content, DescribedHandler, Operation, schema_of};
use self::permission::Permission;
use crate::request::param::Param;
use crate::response::values;

/// A handler without its type, so that the layers are compiled once and not for each handler.
type ErasedHandler = Box<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// One method of one path. The builder methods explain the fields that they set.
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
    pub rule: Option<FeatureRule>,
    pub audit: Audit,
    pub acquires: bool,
    pub is_limit_exempt: bool,
    pub exposes_state: bool,
    pub is_auth_setup: bool,
    pub has_values: bool,
    pub operation: Operation,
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

/// Defines builder methods, each of which runs one statement on the endpoint.
macro_rules! builders {
    ($it:ident; $($(#[$doc:meta])+ $name:ident $(<$type:ident>)? ($($argument:tt)*) => $set:expr;)+) => {$(
        $(#[$doc])+
        #[inline(never)]
        pub fn $name $(<$type: JsonSchema>)? (self: Box<Self>, $($argument)*) -> Box<Self> {
            let mut $it = self;
            $set;
            $it
        }
    )+};
}

impl Endpoint {
    constructors! { get GET, head HEAD, put PUT, post POST, delete DELETE, }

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
            rule: None,
            audit: Audit::Never,
            acquires: false,
            is_limit_exempt: method == Method::DELETE,
            exposes_state: method.is_safe(),
            is_auth_setup: false,
            has_values: false,
            operation,
            method,
        })
    }

    builders! { it;
        /// Rejects requests until the cluster's feature level has this rule.
        needs(rule: FeatureRule) => it.rule = Some(rule);
        /// Marks a destructive or administrative endpoint. If only some of its requests are, the handler calls
        /// `start_audit` instead.
        audited(audit: Audit) => it.audit = audit;
        /// Marks a POST that acquires something that would block other clients. It is skipped if its client has already
        /// disconnected. Other writes are applied, because some clients send them and close without waiting.
        acquiring() => it.acquires = true;
        /// Exempts the endpoint from load limits, because it releases or renews something, or operators monitor with
        /// it. Every DELETE is exempt.
        limit_exempt() => it.is_limit_exempt = true;
        /// Marks a POST whose response shows state directly, and not the result of a write that the state machine has
        /// authorized.
        exposing_state() => it.exposes_state = true;
        /// Marks an endpoint that an operator uses while enabling authentication.
        auth_setup() => it.is_auth_setup = true;
        /// Marks an endpoint whose responses contain stored values.
        with_values() => { it.has_values = true; it.operation.query.insert(0, values::PARAM) };

        /// Sets the one-sentence summary, which must end with a period.
        summary(text: &'static str) => it.operation.summary = text;
        /// Sets the details that the summary leaves out.
        description(text: &'static str) => it.operation.description = text;
        /// Sets the `operationId`, which generated clients use as a method name. The default follows the path.
        operation_id(id: &'static str) => it.operation.id = id;
        /// Documents a parameter of the path differently than its type does.
        path_param(param: &Param) => it.operation.path.insert(0, *param);
        /// Documents a query parameter that an extractor reads on this route only.
        query_param(param: &Param) => it.operation.query.insert(it.has_values.into(), *param);
        /// Sets an example `name=value` for an endpoint that requires one of several parameters.
        example_query(pair: &'static str) => it.operation.example_query = pair;
        /// Sets an example of an optional body.
        example_body(body: &'static str) => it.operation.example_body = body;
        /// Documents the body as required, with an example unless that is empty.
        required_body(body: &'static str) => (it.operation.requires_body, it.operation.example_body) = (true, body);
        /// Sets the statuses of the handler's `Reply`, instead of 200.
        statuses(statuses: &'static [u16]) => it.operation.statuses = Some(statuses);
        /// Adds a successful response besides the handler's `Reply`.
        responds(status: u16, content: Content) => it.operation.other_responses.push((status, content));
        /// Adds a successful JSON response besides the handler's `Reply`.
        responds_with<T>(status: u16) => it = it.responds(status, Content::Json(schema_of::<T>()));
        /// Sets the headers of a raw response, instead of those of a key.
        raw_headers(names: &'static [&'static str]) => it.operation.raw_headers = Some(names);
        /// Documents the header `Coracle-Warning`.
        warning() => it.operation.warns = true;
        /// Documents a stream of frames `F`, which the parameter `when` requests.
        streams<F>(when: &'static str) => it.operation.stream = Some((schema_of::<F>(), when));
        /// Documents a watch whose snapshots have items of type `I`.
        watches<I>() => it = it.streams::<Frame<I>>("watch=true").problems(&[ErrorCode::Compacted]);
        /// Adds the error codes that do not follow from the parameters and the body.
        problems(codes: &[ErrorCode]) => it.operation.problems.extend(codes);
    }

    /// Describes what a shared query parameter means for this endpoint.
    pub fn param_description(mut self: Box<Self>, name: &str, text: &'static str) -> Box<Self> {
        let param = self.operation.query.iter_mut().find(|param| param.name == name);
        param.expect("the handler has this parameter").description = text;
        self
    }
}
