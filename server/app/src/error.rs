//! Defines [`ApiError`], the error type of every operation in this crate. Each protocol maps it to its own format.
//!
//! [`rejection`] converts what the state machine rejects, with one module for each resource type.

pub(crate) mod barrier;
pub mod claim;
mod counter;
pub(crate) mod election;
mod fence;
mod group;
mod latch;
pub(crate) mod lock;
pub(crate) mod queue;
mod rate;
pub mod rejection;
pub(crate) mod schedule;
pub(crate) mod semaphore;
pub(crate) mod service;
pub(crate) mod topic;
mod versions;

use std::ops::Deref;

use coracle_api::{Effect, ErrorCode, Instant, Retry};
use coracle_store::{Revision, SessionId};

use claim::Blocker;

/// The error of an API operation. It is boxed to keep results small, because most requests succeed.
#[derive(Debug, Clone)]
pub struct ApiError(Box<ErrorDetails>);

/// The contents of an [`ApiError`].
#[derive(Debug, Clone)]
pub struct ErrorDetails {
    pub code: ErrorCode,
    pub effect: Effect,
    /// A message for people, ending with its values as `name=value`.
    pub detail: String,
    /// The revision at which the request was rejected.
    pub revision: Option<Revision>,
    /// The name of the invalid argument, if any.
    pub argument: Option<&'static str>,
    /// Named values for programs to read.
    pub fields: Vec<(&'static str, ErrorField)>,
}

/// The value of an error's machine-readable field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ErrorField {
    Nothing,
    Number(u64),
    Signed(i64),
    Text(String),
    Texts(Vec<String>),
    /// The holders and waiters that block a claim.
    Blockers(Vec<Blocker>),
    /// The cycle of waiters in a deadlock.
    Cycle(Vec<DeadlockEdge>),
}

/// One edge of a deadlock cycle: a session and the lock that it waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadlockEdge {
    pub session: SessionId,
    pub owner: String,
    pub lock: String,
}

impl ApiError {
    #[must_use]
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        let effect = code.effect();
        let detail = detail.into();
        Self(Box::new(ErrorDetails {
            code,
            effect,
            detail,
            revision: None,
            argument: None,
            fields: Vec::new(),
        }))
    }

    /// An `invalid_argument` error for the argument `name`.
    #[must_use]
    pub fn invalid_argument(name: &'static str, detail: impl Into<String>) -> Self {
        let mut error = Self::new(ErrorCode::InvalidArgument, detail);
        error.0.argument = Some(name);
        error
    }

    /// Logs and returns an internal error, for an outcome that the proposed operation cannot have.
    #[must_use]
    pub fn unexpected_outcome(answer: &dyn std::fmt::Debug) -> Self {
        tracing::error!(?answer, "the state machine returned an unexpected outcome");
        Self::new(ErrorCode::Internal, "the state machine returned an unexpected outcome; see the node's log")
    }

    /// Adds a machine-readable field.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<ErrorField>) -> Self {
        self.0.fields.push((name, value.into()));
        self
    }

    #[must_use]
    pub fn at_revision(mut self, revision: Revision) -> Self {
        self.0.revision = Some(revision);
        self
    }

    /// Names a queue or topic with the size of its backlog.
    #[must_use]
    pub(crate) fn with_backlog(mut self, kind: &str, name: &str, bytes: u64) -> Self {
        self.0.detail = format!("{} {kind}={name} {kind}_bytes={bytes}", self.detail);
        self
    }

    /// Names the subscription that a topic's backlog is waiting for.
    pub(crate) fn with_subscription(mut self, subject: &str, name: &str) -> Self {
        self.0.detail = format!("{} subscription={subject}/{name}", self.detail);
        self
    }

    /// Marks an error that occurred after an entry was proposed: the request may have been applied, or may still be.
    #[must_use]
    pub fn with_unknown_effect(mut self) -> Self {
        self.0.effect = Effect::Unknown;
        self
    }

    #[must_use]
    pub fn retry(&self) -> Retry {
        self.code.retry()
    }

    #[must_use]
    pub fn into_details(self) -> ErrorDetails {
        *self.0
    }
}

impl Deref for ApiError {
    type Target = ErrorDetails;
    fn deref(&self) -> &ErrorDetails {
        &self.0
    }
}

macro_rules! error_fields {
    ($($type:ty, $name:ident => $value:expr;)*) => {
        $(impl From<$type> for ErrorField {
            fn from($name: $type) -> Self {
                $value
            }
        })*
    };
}

error_fields! {
    u64, it => Self::Number(it);
    usize, it => Self::Number(it as u64);
    u32, it => Self::Number(it.into());
    u8, it => Self::Number(it.into());
    i64, it => Self::Signed(it);
    Revision, it => Self::Number(it.0);
    &str, it => Self::Text(it.to_owned());
    String, it => Self::Text(it);
    Box<str>, it => Self::Text(it.into());
    Instant, it => Self::Text(it.to_string());
    SessionId, it => Self::Text(it.to_string());
    Vec<String>, it => Self::Texts(it);
    Vec<Blocker>, it => Self::Blockers(it);
    Vec<DeadlockEdge>, it => Self::Cycle(it);
}

impl<T: Clone + Into<ErrorField>> From<&T> for ErrorField {
    fn from(value: &T) -> Self {
        value.clone().into()
    }
}

impl<T: Into<ErrorField>> From<Option<T>> for ErrorField {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nothing, Into::into)
    }
}
