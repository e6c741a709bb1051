//! Defines [`Endpoint`], one row of a route table, which describes both a route and its documentation.
//!
//! The router and the OpenAPI document are built from the same rows, so nothing is served without being documented, or
//! the reverse. Builder methods such as `with_consistency`, `with_watch`, `paginated` and `mutating` add groups of
//! related parameters.

use coracle_api::{Code, Frame};
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::ask::call::Call;
use crate::routes::access::Access;
use crate::routes::params::{self, Param};
use crate::routes::router::Handler;
use crate::say::problem::Answer;

/// Returns the schema of one type from a generator.
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The kind of body that a request has.
#[derive(Clone, Copy)]
pub enum Body {
    None,
    /// A raw value, which is stored with its content type.
    Value,
    /// A JSON object, and whether it is optional.
    Json(SchemaOf, bool),
}

/// The kind of body that a successful response has.
#[derive(Clone, Copy)]
pub enum Content {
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
    pub more: &'static str,
    pub params: Vec<Param>,
    /// An example `name=value`, if the request needs one of several parameters that are each optional.
    pub needs: &'static str,
    /// The accepted values of `format`.
    pub formats: Vec<&'static str>,
    pub body: Body,
    /// An example of a valid body.
    pub sample: &'static str,
    pub answers: Vec<(u16, Content)>,
    /// The schema of the frames, if the endpoint can stream, and the parameter that requests the stream.
    pub stream: Option<(SchemaOf, &'static str)>,
    pub problems: Vec<Code>,
    /// Whether the endpoint writes to the log, and therefore accepts guards and an idempotency key.
    pub changes: bool,
}

/// The endpoints that share one OpenAPI tag.
pub struct Family {
    pub name: &'static str,
    pub says: &'static str,
    pub rows: Vec<Endpoint>,
}

fn row<H, F>(method: Method, path: &'static str, handler: H) -> Endpoint
where
    H: Fn(Call) -> F + Send + Sync + 'static,
    F: Future<Output = Answer> + Send + 'static,
{
    Endpoint {
        method,
        path,
        handler: Box::new(move |call| Box::pin(handler(call))),
        name: "",
        summary: "",
        more: "",
        params: Vec::new(),
        needs: "",
        formats: Vec::new(),
        body: Body::None,
        sample: "",
        answers: Vec::new(),
        stream: None,
        problems: Vec::new(),
        changes: false,
    }
}

macro_rules! methods {
    ($($name:ident $method:ident;)*) => {
        $(pub fn $name<H, F>(path: &'static str, handler: H) -> Endpoint
        where
            H: Fn(Call) -> F + Send + Sync + 'static,
            F: Future<Output = Answer> + Send + 'static,
        {
            row(Method::$method, path, handler)
        })*
    };
}

methods! { get GET; head HEAD; put PUT; post POST; delete DELETE; }

impl Endpoint {
    /// Sets the one-sentence summary, which must end with a period.
    pub fn says(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    /// Sets the `operationId`, which generated clients use as a method name.
    pub fn named(mut self, name: &'static str) -> Self {
        self.name = name;
        self
    }

    /// Sets the details that the summary leaves out.
    pub fn more(mut self, more: &'static str) -> Self {
        self.more = more;
        self
    }

    /// Adds query parameters, and path parameters that are not plain names.
    pub fn takes(mut self, params: &[Param]) -> Self {
        for param in params {
            let same = |known: &&mut Param| known.name == param.name && known.place == param.place;
            match self.params.iter_mut().find(same) {
                // `limit` and `after` have two meanings if a list or long poll can also be a watch.
                Some(known) if param.name == params::LIMIT.name => {
                    *known = params::LIMIT_OF_BOTH.with(known.with);
                }
                Some(known) if param.name == params::AFTER_FRAMES.name => *known = params::AFTER_OF_BOTH,
                Some(_) => {
                    panic!("{} {}: the parameter {} is declared twice", self.method, self.path, param.name)
                }
                None => self.params.push(*param),
            }
        }
        self
    }

    /// Sets an example `name=value` for an endpoint that requires one of several parameters.
    pub fn needs(mut self, pair: &'static str) -> Self {
        self.needs = pair;
        self
    }

    /// Adds `consistency`, `max_stale` and `min_revision`.
    pub fn reads(self) -> Self {
        self.takes(params::READ)
    }

    /// Adds the parameters of a JSON read with long polling: those for consistency, `wait` and `after`.
    pub fn waits(self) -> Self {
        let mut this =
            self.reads().takes(params::LONG_POLL).formats(&["json"]).problems(&[Code::TooManyWaiters]);
        this.answers.push((304, Content::None));
        this
    }

    /// Adds `watch=true` and its parameters. The stream's snapshots contain items of type `I`.
    pub fn watches<I: JsonSchema>(self) -> Self {
        self.takes(&[params::WATCH])
            .takes(params::WATCHING)
            .streams::<Frame<I>>("watch=true")
            .problems(&[Code::Compacted])
    }

    /// Like [`Self::with_watch`], for an endpoint that streams even without `watch=true`.
    pub fn always_watches<I: JsonSchema>(self) -> Self {
        let alone: Vec<_> = params::WATCHING.iter().map(|param| param.with("")).collect();
        self.reads()
            .takes(&[params::WATCH])
            .takes(&alone)
            .streams::<Frame<I>>("")
            .problems(&[Code::Compacted])
    }

    /// Adds accepted values of `format`.
    pub fn formats(mut self, words: &[&'static str]) -> Self {
        self.formats
            .extend(words.iter().filter(|word| !self.formats.contains(word)).copied().collect::<Vec<_>>());
        self
    }

    /// Adds `limit`, `cursor` and `revision`.
    pub fn pages(self) -> Self {
        self.takes(&[params::LIMIT, params::CURSOR, params::REVISION])
            .problems(&[Code::Compacted, Code::CursorExpired])
    }

    /// Adds the lifetime parameters: `session`, `ttl`, `hold` and `on_disconnect`.
    pub fn trio(self) -> Self {
        self.takes(params::TRIO).problems(&[Code::SessionExpired, Code::TooLarge])
    }

    /// Adds `claim`, which selects one of a session's claims.
    pub fn claims(self) -> Self {
        self.takes(&[params::CLAIM_NAME]).problems(&[Code::ClaimEnded])
    }

    /// Marks the endpoint as a write, and adds `if_held`, `idempotency_key` and the errors of writes.
    pub fn changes(mut self) -> Self {
        self.changes = true;
        self.takes(params::CHANGE).problems(CHANGE_PROBLEMS)
    }

    /// Declares that the body is a raw value.
    pub fn value(mut self) -> Self {
        self.body = Body::Value;
        self.problems(&[Code::TooLarge, Code::UnsupportedMediaType])
    }

    /// Declares an optional JSON body.
    pub fn json<T: JsonSchema>(mut self) -> Self {
        self.body = Body::Json(SchemaGenerator::subschema_for::<T>, true);
        self.problems(&[Code::TooLarge, Code::UnsupportedMediaType])
    }

    /// Declares a required JSON body.
    pub fn json_required<T: JsonSchema>(mut self) -> Self {
        self = self.json::<T>();
        self.body = Body::Json(SchemaGenerator::subschema_for::<T>, false);
        self
    }

    /// Sets an example body, for endpoints that do not accept arbitrary ones.
    pub fn sample(mut self, sample: &'static str) -> Self {
        self.sample = sample;
        self
    }

    /// Adds a successful JSON response.
    pub fn answers<T: JsonSchema>(mut self, status: u16) -> Self {
        self.answers.push((status, Content::Json(SchemaGenerator::subschema_for::<T>)));
        self
    }

    /// Adds a successful response that is not JSON.
    pub fn answers_with(mut self, status: u16, content: Content) -> Self {
        self.answers.push((status, content));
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
        let of_access: &[Code] = match Access::of(&self.method, self.path) {
            Access::Public => &[],
            _ => &[Code::Unauthenticated, Code::PermissionDenied, Code::RateLimited, Code::LimitReached],
        };
        let mut all: Vec<Code> =
            COMMON.iter().chain(foreign).chain(of_access).chain(&self.problems).copied().collect();
        // Sort in the order of `Code::ALL`, and remove duplicates.
        all.sort_by_key(|code| Code::ALL.iter().position(|known| known == code));
        all.dedup();
        all
    }
}

/// The error codes that any request can return.
pub const COMMON: &[Code] = &[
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
const CHANGE_PROBLEMS: &[Code] = &[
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
pub const OUTSIDE: &[Code] = &[Code::RouteNotFound, Code::MethodNotAllowed];
