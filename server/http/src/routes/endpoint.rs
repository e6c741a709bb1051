//! Defines [`Endpoint`], one row of a route table, which describes both a route and its documentation.
//!
//! The router and the OpenAPI document are built from the same rows, so nothing is served without being documented, or
//! the reverse. Builder methods such as `with_consistency`, `with_watch`, `paginated` and `mutating` add groups of
//! related parameters.

use coracle_api::{CodeV2 as Code, Frame};
use coracle_app::auth::audit::Audit;
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::request::call::{Handler, HttpCall};
use crate::response::problem::HandlerResult;
use crate::routes::params::{self, ParamSpec};
use crate::routes::permissions::RoutePermission;

/// Returns the schema of one type from a generator.
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The kind of body that a request has.
#[derive(Clone, Copy)]
pub enum RequestBodyKind {
    None,
    /// A raw value, which is stored with its content type.
    Value,
    /// A JSON object, and whether it is optional.
    Json(SchemaOf, bool),
}

/// The kind of body that a successful response has.
#[derive(Clone, Copy)]
pub enum ResponseContent {
    None,
    /// A stored value with its stored content type.
    Value,
    Text(&'static str),
    /// The bytes of a file.
    File,
    Json(SchemaOf),
}

/// One row of a route table.
pub struct Endpoint {
    pub method: Method,
    /// The path in the router's syntax, such as `/v1/kv/{*key}`.
    pub path: &'static str,
    pub handler: Handler,
    /// The `operationId`, or empty if it is derived from the path.
    pub name: &'static str,
    pub summary: &'static str,
    pub description: &'static str,
    pub params: Vec<ParamSpec>,
    /// An example `name=value`, if the request needs one of several parameters that are each optional.
    pub example_query: &'static str,
    /// The accepted values of `format`.
    pub formats: Vec<&'static str>,
    pub body: RequestBodyKind,
    /// The schema of the body with `batch=true`, if the endpoint sends messages.
    pub batch_body: Option<SchemaOf>,
    /// The headers of a response whose body is a raw value.
    pub raw_headers: &'static [&'static str],
    /// An example of a valid body.
    pub example_body: &'static str,
    pub responses: Vec<(u16, ResponseContent)>,
    /// The schema of the frames, if the endpoint can stream, and the parameter that requests the stream.
    pub stream: Option<(SchemaOf, &'static str)>,
    pub problems: Vec<Code>,
    /// Whether the endpoint writes to the log, and therefore accepts guards and an idempotency key.
    pub mutating: bool,
    /// See [`Self::acquiring`].
    pub acquires: bool,
    pub audit: Audit,
}

/// The endpoints that share one OpenAPI tag.
pub struct RouteGroup {
    pub name: &'static str,
    pub description: &'static str,
    pub rows: Vec<Endpoint>,
}

fn row<H, F>(method: Method, path: &'static str, handler: H) -> Endpoint
where
    H: Fn(HttpCall) -> F + Send + Sync + 'static,
    F: Future<Output = HandlerResult> + Send + 'static,
{
    Endpoint {
        method,
        path,
        handler: Box::new(move |call| Box::pin(handler(call))),
        name: "",
        summary: "",
        description: "",
        params: Vec::new(),
        example_query: "",
        formats: Vec::new(),
        body: RequestBodyKind::None,
        batch_body: None,
        raw_headers: &["ETag", "Coracle-Create-Revision", "Coracle-Version", "Coracle-Session"],
        example_body: "",
        responses: Vec::new(),
        stream: None,
        problems: Vec::new(),
        mutating: false,
        acquires: false,
        audit: Audit::Never,
    }
}

macro_rules! methods {
    ($($name:ident $method:ident;)*) => {
        $(pub fn $name<H, F>(path: &'static str, handler: H) -> Endpoint
        where
            H: Fn(HttpCall) -> F + Send + Sync + 'static,
            F: Future<Output = HandlerResult> + Send + 'static,
        {
            row(Method::$method, path, handler)
        })*
    };
}

methods! { get GET; head HEAD; put PUT; post POST; delete DELETE; }

impl Endpoint {
    /// Sets the one-sentence summary, which must end with a period.
    pub fn summary(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    /// Sets the `operationId`, which generated clients use as a method name.
    pub fn operation_id(mut self, name: &'static str) -> Self {
        self.name = name;
        self
    }

    /// Sets the details that the summary leaves out.
    pub fn description(mut self, more: &'static str) -> Self {
        self.description = more;
        self
    }

    /// Adds query parameters, and path parameters that are not plain names.
    pub fn params(mut self, params: &[ParamSpec]) -> Self {
        for param in params {
            let same = |known: &&mut ParamSpec| known.name == param.name && known.location == param.location;
            match self.params.iter_mut().find(same) {
                // `limit` and `after` have two meanings if a list or long poll can also be a watch.
                Some(known) if param.name == params::LIMIT.name => {
                    *known = params::PAGE_OR_WATCH_LIMIT.requires(known.requires);
                }
                Some(known) if param.name == params::WATCH_AFTER.name => *known = params::POLL_OR_WATCH_AFTER,
                Some(_) => {
                    panic!("{} {}: the parameter {} is declared twice", self.method, self.path, param.name)
                }
                None => self.params.push(*param),
            }
        }
        self
    }

    /// Sets an example `name=value` for an endpoint that requires one of several parameters.
    pub fn example_query(mut self, pair: &'static str) -> Self {
        self.example_query = pair;
        self
    }

    /// Adds `consistency`, `max_stale` and `min_revision`.
    pub fn with_consistency(self) -> Self {
        self.params(params::READ)
    }

    /// Adds the parameters of a JSON read with long polling: those for consistency, `wait` and `after`.
    pub fn with_long_poll(self) -> Self {
        let mut this = self
            .with_consistency()
            .params(params::LONG_POLL)
            .formats(&["json"])
            .problems(&[Code::TooManyWaiters]);
        this.responses.push((304, ResponseContent::None));
        this
    }

    /// Adds `watch=true` and its parameters. The stream's snapshots contain items of type `I`.
    pub fn with_watch<I: JsonSchema>(self) -> Self {
        self.params(&[params::WATCH])
            .params(params::WATCH_PARAMS)
            .streams::<Frame<I>>("watch=true")
            .problems(&[Code::Compacted])
    }

    /// Like [`Self::with_watch`], for an endpoint that streams even without `watch=true`.
    pub fn always_watches<I: JsonSchema>(self) -> Self {
        let alone: Vec<_> = params::WATCH_PARAMS.iter().map(|param| param.requires("")).collect();
        self.with_consistency()
            .params(&[params::WATCH])
            .params(&alone)
            .streams::<Frame<I>>("")
            .problems(&[Code::Compacted])
    }

    /// Adds `values`, for an endpoint whose responses contain stored values.
    pub fn with_values(self) -> Self {
        self.params(&[params::VALUES])
    }

    /// Adds accepted values of `format`.
    pub fn formats(mut self, words: &[&'static str]) -> Self {
        self.formats
            .extend(words.iter().filter(|word| !self.formats.contains(word)).copied().collect::<Vec<_>>());
        self
    }

    /// Adds `limit`, `cursor` and `revision`.
    pub fn paginated(self) -> Self {
        self.params(&[params::LIMIT, params::CURSOR, params::REVISION])
            .problems(&[Code::Compacted, Code::CursorExpired])
    }

    /// Adds the parameters that select or count the objects of a recipe: `prefix`, `contains` and `count_only`.
    pub fn filtered(self) -> Self {
        self.params(&[params::PREFIX, params::CONTAINS, params::COUNT_ONLY])
    }

    /// Adds `attention`, with a description of the objects that it selects.
    pub fn with_attention(self, description: &'static str) -> Self {
        self.params(&[ParamSpec::flag("attention").description(description)])
    }

    /// Adds the lifetime parameters: `session`, `ttl`, `hold` and `on_disconnect`.
    pub fn with_lifetime(self) -> Self {
        self.params(params::LIFETIME).problems(&[Code::SessionExpired, Code::TooLarge])
    }

    /// Adds `claim`, which selects one of a session's claims.
    pub fn with_claim_name(self) -> Self {
        self.params(&[params::CLAIM_NAME]).problems(&[Code::ClaimEnded])
    }

    /// Marks the endpoint as a write, and adds `if_held`, `idempotency_key` and the errors of writes.
    pub fn mutating(mut self) -> Self {
        self.mutating = true;
        self.params(params::WRITE).problems(WRITE_ERRORS)
    }

    /// Marks a POST endpoint that acquires something that would block other clients. Such a request is skipped if its
    /// client has already disconnected. Other writes are applied, because some clients send them and close without
    /// waiting.
    pub fn acquiring(mut self) -> Self {
        self.acquires = true;
        self
    }

    /// Marks a destructive or administrative endpoint. If only some of its requests are, the handler calls
    /// [`HttpCall::start_audit`] instead.
    pub fn audited(mut self, audit: Audit) -> Self {
        self.audit = audit;
        self
    }

    /// Declares that the body is a raw value.
    pub fn value_body(mut self) -> Self {
        self.body = RequestBodyKind::Value;
        self.problems(&[Code::TooLarge, Code::UnsupportedMediaType])
    }

    /// Declares that the body is one message, with `Coracle-Meta-*` headers, or a batch `B` with `batch=true`.
    pub fn message_body<B: JsonSchema>(mut self) -> Self {
        self.batch_body = Some(SchemaGenerator::subschema_for::<B>);
        self.value_body()
    }

    /// Sets the headers of a raw response, instead of those of a key.
    pub fn raw_headers(mut self, names: &'static [&'static str]) -> Self {
        self.raw_headers = names;
        self
    }

    /// Declares an optional JSON body.
    pub fn json<T: JsonSchema>(mut self) -> Self {
        self.body = RequestBodyKind::Json(SchemaGenerator::subschema_for::<T>, true);
        self.problems(&[Code::TooLarge, Code::UnsupportedMediaType])
    }

    /// Declares a required JSON body.
    pub fn json_required<T: JsonSchema>(mut self) -> Self {
        self = self.json::<T>();
        self.body = RequestBodyKind::Json(SchemaGenerator::subschema_for::<T>, false);
        self
    }

    /// Sets an example body, for endpoints that do not accept arbitrary ones.
    pub fn example_body(mut self, sample: &'static str) -> Self {
        self.example_body = sample;
        self
    }

    /// Adds a successful JSON response.
    pub fn responses<T: JsonSchema>(mut self, status: u16) -> Self {
        self.responses.push((status, ResponseContent::Json(SchemaGenerator::subschema_for::<T>)));
        self
    }

    /// Adds a successful response that is not JSON.
    pub fn response_with(mut self, status: u16, content: ResponseContent) -> Self {
        self.responses.push((status, content));
        self
    }

    /// Declares that the response is a stream of frames `F` if the request has the parameter `when`.
    pub fn streams<F: JsonSchema>(mut self, when: &'static str) -> Self {
        self.stream = Some((SchemaGenerator::subschema_for::<F>, when));
        self.formats(&["ndjson", "sse"]).problems(&[Code::TooManyStreams])
    }

    /// Adds error codes beyond those in [`COMMON_ERRORS`].
    pub fn problems(mut self, codes: &[Code]) -> Self {
        // A restore can also invalidate a session, a revision or a fencing token.
        let may_be_over = codes
            .iter()
            .any(|code| matches!(code, Code::SessionExpired | Code::Compacted | Code::FenceStale));
        for code in codes.iter().chain(may_be_over.then_some(&Code::EpochChanged)) {
            if !self.problems.contains(code) {
                self.problems.push(*code);
            }
        }
        self
    }

    /// Returns the path in OpenAPI syntax.
    pub fn documented_path(&self) -> String {
        self.path.replace("{*", "{")
    }

    /// Returns every error code that the endpoint can return.
    pub fn all_problems(&self) -> Vec<Code> {
        let foreign: &[Code] = if self.method == Method::GET || self.method == Method::HEAD {
            &[]
        } else {
            &[Code::CrossOriginDenied]
        };
        let of_access: &[Code] = match RoutePermission::of(&self.method, self.path) {
            RoutePermission::Public => &[],
            _ => &[Code::Unauthenticated, Code::PermissionDenied, Code::RateLimited, Code::LimitReached],
        };
        let mut all: Vec<Code> =
            COMMON_ERRORS.iter().chain(foreign).chain(of_access).chain(&self.problems).copied().collect();
        // Sort in the order of `Code::ALL`, and remove duplicates.
        all.sort_by_key(|code| Code::ALL.iter().position(|known| known == code));
        all.dedup();
        all
    }
}

/// The error codes that any request can return.
pub const COMMON_ERRORS: &[Code] = &[
    Code::InvalidArgument,
    Code::UnknownParameter,
    Code::HostNotAllowed,
    Code::Internal,
    Code::NoLeader,
    Code::NotReady,
    Code::Overloaded,
    Code::ShuttingDown,
    Code::CommitTimeout,
];

/// The error codes that any write can return.
const WRITE_ERRORS: &[Code] = &[
    Code::FenceStale,
    Code::IdempotencyKeyExpired,
    Code::IdempotencyKeyReused,
    Code::QuotaExceeded,
    Code::ReplyForgotten,
    Code::DiskFull,
    Code::TooManyOps,
    Code::TooLarge,
];

/// The error codes for a path or method that has no endpoint.
pub const ROUTING_ERRORS: &[Code] = &[Code::RouteNotFound, Code::MethodNotAllowed];
