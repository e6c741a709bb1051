//! Maps a [`ApiError`] to etcd's errors.
//!
//! The texts must match etcd's byte for byte: clients compare them, and decide from them whether to retry a write.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use coracle_api::{Effect, ErrorCode};
use coracle_app::etcd::lease;
use coracle_app::{ApiError, ErrorField};
use http::StatusCode;
use tonic::Code as Grpc;
use tonic::Status;

pub const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
pub const NO_LEASE: &str = "etcdserver: requested lease not found";
const NO_SPACE: &str = "mvcc: database space exceeded";

/// An error with etcd's `etcdserver:` prefix.
pub fn etcd(code: Grpc, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

pub fn invalid(text: &str) -> Status {
    etcd(Grpc::InvalidArgument, text)
}

pub fn no_leader() -> Status {
    etcd(Grpc::Unavailable, "no leader")
}

/// `user name is empty`, which etcd also returns to a client that sends no token.
pub fn user_name_empty() -> Status {
    invalid("user name is empty")
}

/// The error for a message of `bytes` that exceeds `limit`.
pub fn message_too_large(bytes: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({bytes} vs. {limit})"))
}

/// The error for an unsupported feature. `instead` names the alternative.
pub fn unsupported(instead: &str) -> Status {
    Status::unimplemented(format!("coracle: {instead}"))
}

/// The error that caused a status. It is kept for the audit log and is not sent to the client.
#[derive(Debug)]
struct StatusCause(ApiError);

impl fmt::Display for StatusCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.detail)
    }
}

impl Error for StatusCause {}

pub fn with_cause(mut status: Status, error: &ApiError) -> Status {
    status.set_source(Arc::new(StatusCause(error.clone())));
    status
}

pub fn cause(status: &Status) -> Option<&ApiError> {
    status.source()?.downcast_ref().map(|StatusCause(error)| error)
}

/// The error code that the audit log records for a status.
pub fn code(status: &Status) -> ErrorCode {
    match (cause(status), status.code()) {
        (Some(error), _) => error.code,
        (None, Grpc::Unimplemented) => ErrorCode::NotImplemented,
        (None, _) => ErrorCode::InvalidArgument,
    }
}

pub fn status(error: &ApiError) -> Status {
    with_cause(to_etcd_status(error), error)
}

/// Rewords an error of a call that changes nothing, so that clients retry it if the node is overloaded.
///
/// etcd returns `too many requests` only for writes. Its Go client treats that text as final whatever the code is.
pub fn retry_overload(status: Status) -> Status {
    match cause(&status) {
        Some(error)
            if matches!(
                error.code,
                ErrorCode::Overloaded | ErrorCode::TooManyStreams | ErrorCode::TooManyWaiters
            ) =>
        {
            with_cause(
                Status::unavailable(format!("coracle: the node is overloaded: {}", error.detail)),
                error,
            )
        }
        _ => status,
    }
}

/// Rewords `no leader`, after which etcd's Go client gives up a watch, so that the client resumes it.
pub fn retry_no_leader(status: Status) -> Status {
    match cause(&status) {
        Some(error) if error.code == ErrorCode::NoLeader => {
            with_cause(Status::unavailable(format!("coracle: waiting for a leader: {}", error.detail)), error)
        }
        _ => status,
    }
}

fn to_etcd_status(error: &ApiError) -> Status {
    let has = |name, value: &str| error.fields.contains(&(name, ErrorField::Text(value.to_owned())));
    match error.code {
        _ if lease::is_gone(error) => Status::not_found(NO_LEASE),
        ErrorCode::Compacted => Status::out_of_range(COMPACTED),
        ErrorCode::InvalidArgument if error.argument == Some("revision") => {
            etcd(Grpc::OutOfRange, "mvcc: required revision is a future revision")
        }
        ErrorCode::Unauthenticated => etcd(Grpc::Unauthenticated, "invalid auth token"),
        ErrorCode::PermissionDenied => etcd(Grpc::PermissionDenied, "permission denied"),
        ErrorCode::UserNotFound => etcd(Grpc::FailedPrecondition, "user name not found"),
        ErrorCode::RoleNotFound => etcd(Grpc::FailedPrecondition, "role name not found"),
        ErrorCode::LastAdmin => invalid("invalid auth management"),
        ErrorCode::KeyNotFound => invalid("key not found"),
        // A duplicate session id. Only etcd's `LeaseGrant` lets a client choose the id.
        ErrorCode::Internal if error.fields.iter().any(|(name, _)| *name == "session") => {
            etcd(Grpc::FailedPrecondition, "lease already exists")
        }
        ErrorCode::AlreadyExists => etcd(Grpc::FailedPrecondition, "Peer URLs already exists"),
        ErrorCode::MemberNotFound => etcd(Grpc::NotFound, "member not found"),
        ErrorCode::WouldLoseQuorum => etcd(Grpc::Unavailable, "unhealthy cluster"),
        ErrorCode::QuotaExceeded | ErrorCode::DiskFull => etcd(Grpc::ResourceExhausted, NO_SPACE),
        ErrorCode::LimitReached if has("limit", "bytes") => etcd(Grpc::ResourceExhausted, NO_SPACE),
        ErrorCode::Overloaded
        | ErrorCode::TooManyWaiters
        | ErrorCode::TooManyStreams
        | ErrorCode::RateLimited
        | ErrorCode::LimitReached => etcd(Grpc::ResourceExhausted, "too many requests"),
        ErrorCode::TooLarge if has("limit", "body_bytes") => invalid("request is too large"),
        ErrorCode::NotImplemented => etcd(Grpc::FailedPrecondition, "not capable"),
        // Clients take `no leader` to mean that nothing was applied, so an unknown outcome is reported as a timeout.
        ErrorCode::CommitTimeout => etcd(Grpc::Unavailable, "request timed out"),
        ErrorCode::NoLeader if error.effect == Effect::Unknown => {
            etcd(Grpc::Unavailable, "request timed out")
        }
        ErrorCode::NoLeader => no_leader(),
        ErrorCode::NotReady if has("reason", "history_unavailable") => {
            Status::unavailable(format!("coracle: {}", error.detail))
        }
        ErrorCode::NotReady => {
            etcd(Grpc::Unavailable, "request timed out, waiting for the applied index took too long")
        }
        ErrorCode::ShuttingDown => etcd(Grpc::Unavailable, "server stopped"),
        ErrorCode::TooLarge => Status::resource_exhausted(format!("coracle: {}", error.detail)),
        ErrorCode::InvalidArgument => Status::invalid_argument(format!("coracle: {}", error.detail)),
        _ => Status::internal(format!("coracle: {}", error.detail)),
    }
}

/// The HTTP status that the JSON gateway returns for a gRPC code.
pub fn http_status(code: Grpc) -> StatusCode {
    match code {
        Grpc::Ok => StatusCode::OK,
        Grpc::InvalidArgument | Grpc::FailedPrecondition | Grpc::OutOfRange => StatusCode::BAD_REQUEST,
        Grpc::Unauthenticated => StatusCode::UNAUTHORIZED,
        Grpc::PermissionDenied => StatusCode::FORBIDDEN,
        Grpc::NotFound => StatusCode::NOT_FOUND,
        Grpc::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Grpc::AlreadyExists | Grpc::Aborted => StatusCode::CONFLICT,
        Grpc::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Grpc::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Grpc::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Grpc::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Grpc::Unknown | Grpc::Internal | Grpc::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
