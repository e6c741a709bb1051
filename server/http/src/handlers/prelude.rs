//! What nearly every module of handlers uses.

pub use axum::response::Response;
pub use coracle_api::{self as api, ErrorCode, Problem, Span};
pub use coracle_app::auth::audit::Audit;
pub use coracle_app::request::read::Freshness;
pub use coracle_app::{ApiError, AppReply, Caller};
pub use coracle_store::auth::Verb;
pub use coracle_store::{FeatureLevel, Millis, Revision, Selection, SessionId, limits};
pub use http::{StatusCode, header};

pub use crate::endpoint::operation::Content;
pub use crate::endpoint::permission::Permission::{self, Admin, Authenticated, Object, Public};
pub use crate::endpoint::{Endpoint, RouteGroup, Routes, Urgency};
pub use crate::handlers::shared::objects::{DeletePrefix, ListParams, ResourceReader};
pub use crate::handlers::shared::watch::{self, ReadOrWatch, UNLESS_WATCH};
pub use crate::request::body::RawValue;
pub use crate::request::call::{Call, Context};
pub use crate::request::extract::{FromPath, PathParams, QueryParams, Write};
pub use crate::request::field::{FromParams, Input, Parsed, QueryField};
pub(crate) use crate::request::field::{params, words};
pub use crate::request::json::{JsonPayload, OptionalJson};
pub use crate::request::lifetime::Lifetime;
pub use crate::request::names::check_name;
pub use crate::request::param::{
    Kind, Param, duration, name, number, one_of, param, pattern, positive, text,
};
pub use crate::request::read::{Format, JSON, JSON_OR_RAW, ReadOptions, WAIT};
pub use crate::request::write::{ClaimName, Comment};
pub use crate::response::problem::{HandlerResult, HttpError, bad_body, bad_query};
pub use crate::response::reply::{ApiResult, Reply, UntypedReply};
pub use crate::response::respond;
