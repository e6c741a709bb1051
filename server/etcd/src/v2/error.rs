//! The errors of the v2 API, with etcd's error codes, messages and HTTP statuses.

use coracle_api::Code::{
    InvalidArgument, LimitReached, PermissionDenied, RateLimited, TooLarge, Unauthenticated,
};
use coracle_app::Fault;
use coracle_app::v2::No;
use coracle_recipes::v2::{Reason, Refusal};
use http::StatusCode;
use serde::Serialize;

use super::say::{self, text};
use crate::message::{Response, with_retry};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    NotFound = 100,
    Differs = 101,
    IsDirectory = 102,
    NoDirectory = 104,
    Exists = 105,
    Root = 107,
    NotEmpty = 108,
    Unauthorized = 110,
    NoPreviousValue = 201,
    NoTtl = 202,
    NoIndex = 203,
    InvalidField = 209,
    InvalidForm = 210,
    RefreshWithValue = 211,
    RefreshWithoutTtl = 212,
    Circumstance = 300,
    Cleared = 401,
}

#[derive(Debug)]
pub struct Error {
    code: Code,
    cause: String,
    /// The v2 index, or 0 if the request failed before it read the tree.
    index: u64,
    /// The underlying error, if the cause is not one of etcd's own.
    pub fault: Option<Fault>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    error_code: u16,
    message: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cause: &'a str,
    index: u64,
}

impl Error {
    pub fn new(code: Code, cause: impl Into<String>) -> Self {
        Self { code, cause: cause.into(), index: 0, fault: None }
    }

    pub fn response(&self) -> Response {
        let Self { code, cause, index, fault } = self;
        let is_limited = fault.as_ref().is_some_and(|it| matches!(it.code, RateLimited | LimitReached));
        let (status, message) = match code {
            Code::NotFound => (StatusCode::NOT_FOUND, "Key not found"),
            Code::Differs => (StatusCode::PRECONDITION_FAILED, "Compare failed"),
            Code::IsDirectory => (StatusCode::FORBIDDEN, "Not a file"),
            Code::NoDirectory => (StatusCode::BAD_REQUEST, "Not a directory"),
            Code::Exists => (StatusCode::PRECONDITION_FAILED, "Key already exists"),
            Code::Root => (StatusCode::BAD_REQUEST, "Root is read only"),
            Code::NotEmpty => (StatusCode::FORBIDDEN, "Directory not empty"),
            Code::Unauthorized => (StatusCode::UNAUTHORIZED, "The request requires user authentication"),
            Code::NoPreviousValue => (StatusCode::BAD_REQUEST, "PrevValue is Required in POST form"),
            Code::NoTtl => (StatusCode::BAD_REQUEST, "The given TTL in POST form is not a number"),
            Code::NoIndex => (StatusCode::BAD_REQUEST, "The given index in POST form is not a number"),
            Code::InvalidField => (StatusCode::BAD_REQUEST, "Invalid field"),
            Code::InvalidForm => (StatusCode::BAD_REQUEST, "Invalid POST form"),
            Code::RefreshWithValue => (StatusCode::BAD_REQUEST, "Value provided on refresh"),
            Code::RefreshWithoutTtl => (StatusCode::BAD_REQUEST, "A TTL must be provided on refresh"),
            Code::Circumstance if is_limited => (StatusCode::TOO_MANY_REQUESTS, "Raft Internal Error"),
            Code::Circumstance => (StatusCode::INTERNAL_SERVER_ERROR, "Raft Internal Error"),
            Code::Cleared => {
                (StatusCode::BAD_REQUEST, "The event in requested index is outdated and cleared")
            }
        };
        let mut response =
            say::json(status, &Body { error_code: *code as u16, message, cause, index: *index });
        response.headers_mut().insert(say::INDEX, (*index).into());
        with_retry(response, fault.as_ref())
    }
}

impl From<Refusal> for Error {
    fn from(Refusal { reason, index }: Refusal) -> Self {
        let (code, cause) = match reason {
            Reason::NotFound(path) => (Code::NotFound, path.as_str().to_owned()),
            Reason::IsDirectory(path) => (Code::IsDirectory, path.as_str().to_owned()),
            Reason::NoDirectory(path) => (Code::NoDirectory, path.as_str().to_owned()),
            Reason::Exists(path) => (Code::Exists, path.as_str().to_owned()),
            Reason::NotEmpty(path) => (Code::NotEmpty, path.as_str().to_owned()),
            Reason::Root => (Code::Root, "/".to_owned()),
            Reason::Differs(values, indexes) => {
                let values = values.map(|(expected, is)| format!("[{} != {}]", text(&expected), text(&is)));
                let indexes = indexes.map(|(expected, is)| format!("[{expected} != {is}]"));
                (Code::Differs, values.into_iter().chain(indexes).collect::<Vec<_>>().join(" "))
            }
            Reason::Cleared(oldest, asked) => {
                (Code::Cleared, format!("the requested history has been cleared [{oldest}/{asked}]"))
            }
        };
        Self { code, cause, index, fault: None }
    }
}

/// Errors of the node become status 500, the only status after which clients try another member.
impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        let (code, cause) = match fault.code {
            Unauthenticated | PermissionDenied => (Code::Unauthorized, "Insufficient credentials"),
            TooLarge | InvalidArgument => (Code::InvalidField, &*fault.detail),
            _ => (Code::Circumstance, &*fault.detail),
        };
        Self { code, cause: cause.to_owned(), index: 0, fault: Some(fault) }
    }
}

impl From<No> for Error {
    fn from(no: No) -> Self {
        match no {
            No::Refused(refusal) => refusal.into(),
            No::Fault(fault) => fault.into(),
        }
    }
}
