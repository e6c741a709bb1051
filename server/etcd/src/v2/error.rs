//! The errors of the v2 API, with etcd's error codes, messages and HTTP statuses.

use coracle_api::ErrorCode::{
    InvalidArgument, LimitReached, PermissionDenied, RateLimited, TooLarge, Unauthenticated,
};
use coracle_app::ApiError;
use coracle_app::etcd_v2::V2RequestError;
use coracle_recipes::etcd_v2::{Reason, Rejection};
use http::StatusCode;
use serde::Serialize;

use super::response::{self, text};
use crate::http_message::{Response, with_retry_after};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum V2ErrorCode {
    NotFound = 100,
    CompareFailed = 101,
    IsDirectory = 102,
    NotDirectory = 104,
    Exists = 105,
    RootReadOnly = 107,
    NotEmpty = 108,
    Unauthorized = 110,
    NoPreviousValue = 201,
    InvalidTtl = 202,
    InvalidIndex = 203,
    InvalidField = 209,
    InvalidForm = 210,
    RefreshWithValue = 211,
    RefreshWithoutTtl = 212,
    RaftInternal = 300,
    IndexCleared = 401,
}

#[derive(Debug)]
pub struct Error {
    code: V2ErrorCode,
    cause: String,
    /// The v2 index, or 0 if the request failed before it read the tree.
    index: u64,
    /// The underlying error, if the cause is not one of etcd's own.
    pub source: Option<ApiError>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct V2ErrorBody<'a> {
    error_code: u16,
    message: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cause: &'a str,
    index: u64,
}

impl Error {
    pub fn new(code: V2ErrorCode, cause: impl Into<String>) -> Self {
        Self { code, cause: cause.into(), index: 0, source: None }
    }

    pub fn response(&self) -> Response {
        let Self { code, cause, index, source } = self;
        let is_limited = source.as_ref().is_some_and(|it| matches!(it.code, RateLimited | LimitReached));
        let (status, message) = match code {
            V2ErrorCode::NotFound => (StatusCode::NOT_FOUND, "Key not found"),
            V2ErrorCode::CompareFailed => (StatusCode::PRECONDITION_FAILED, "Compare failed"),
            V2ErrorCode::IsDirectory => (StatusCode::FORBIDDEN, "Not a file"),
            V2ErrorCode::NotDirectory => (StatusCode::BAD_REQUEST, "Not a directory"),
            V2ErrorCode::Exists => (StatusCode::PRECONDITION_FAILED, "Key already exists"),
            V2ErrorCode::RootReadOnly => (StatusCode::BAD_REQUEST, "Root is read only"),
            V2ErrorCode::NotEmpty => (StatusCode::FORBIDDEN, "Directory not empty"),
            V2ErrorCode::Unauthorized => {
                (StatusCode::UNAUTHORIZED, "The request requires user authentication")
            }
            V2ErrorCode::NoPreviousValue => (StatusCode::BAD_REQUEST, "PrevValue is Required in POST form"),
            V2ErrorCode::InvalidTtl => {
                (StatusCode::BAD_REQUEST, "The given TTL in POST form is not a number")
            }
            V2ErrorCode::InvalidIndex => {
                (StatusCode::BAD_REQUEST, "The given index in POST form is not a number")
            }
            V2ErrorCode::InvalidField => (StatusCode::BAD_REQUEST, "Invalid field"),
            V2ErrorCode::InvalidForm => (StatusCode::BAD_REQUEST, "Invalid POST form"),
            V2ErrorCode::RefreshWithValue => (StatusCode::BAD_REQUEST, "Value provided on refresh"),
            V2ErrorCode::RefreshWithoutTtl => (StatusCode::BAD_REQUEST, "A TTL must be provided on refresh"),
            V2ErrorCode::RaftInternal if is_limited => (StatusCode::TOO_MANY_REQUESTS, "Raft Internal Error"),
            V2ErrorCode::RaftInternal => (StatusCode::INTERNAL_SERVER_ERROR, "Raft Internal Error"),
            V2ErrorCode::IndexCleared => {
                (StatusCode::BAD_REQUEST, "The event in requested index is outdated and cleared")
            }
        };

        let mut response =
            response::json(status, &V2ErrorBody { error_code: *code as u16, message, cause, index: *index });
        response.headers_mut().insert(response::INDEX_HEADER, (*index).into());
        with_retry_after(response, source.as_ref())
    }
}

impl From<Rejection> for Error {
    fn from(Rejection { reason, index }: Rejection) -> Self {
        let (code, cause) = match reason {
            Reason::NotFound(path) => (V2ErrorCode::NotFound, path.as_str().to_owned()),
            Reason::IsDirectory(path) => (V2ErrorCode::IsDirectory, path.as_str().to_owned()),
            Reason::NoDirectory(path) => (V2ErrorCode::NotDirectory, path.as_str().to_owned()),
            Reason::Exists(path) => (V2ErrorCode::Exists, path.as_str().to_owned()),
            Reason::NotEmpty(path) => (V2ErrorCode::NotEmpty, path.as_str().to_owned()),
            Reason::Root => (V2ErrorCode::RootReadOnly, "/".to_owned()),
            Reason::Differs(values, indexes) => {
                let values = values.map(|(expected, is)| format!("[{} != {}]", text(&expected), text(&is)));
                let indexes = indexes.map(|(expected, is)| format!("[{expected} != {is}]"));
                (V2ErrorCode::CompareFailed, values.into_iter().chain(indexes).collect::<Vec<_>>().join(" "))
            }
            Reason::Cleared { oldest, requested } => (
                V2ErrorCode::IndexCleared,
                format!("the requested history has been cleared [{oldest}/{requested}]"),
            ),
        };
        Self { code, cause, index, source: None }
    }
}

/// Errors of the node become status 500, the only status after which clients try another member.
impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        let (code, cause) = match error.code {
            Unauthenticated | PermissionDenied => (V2ErrorCode::Unauthorized, "Insufficient credentials"),
            TooLarge | InvalidArgument => (V2ErrorCode::InvalidField, &*error.detail),
            _ => (V2ErrorCode::RaftInternal, &*error.detail),
        };
        Self { code, cause: cause.to_owned(), index: 0, source: Some(error) }
    }
}

impl From<V2RequestError> for Error {
    fn from(no: V2RequestError) -> Self {
        match no {
            V2RequestError::Rejected(rejection) => rejection.into(),
            V2RequestError::Api(error) => error.into(),
        }
    }
}
