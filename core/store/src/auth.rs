//! Authentication and authorization: roles, users and tokens, stored as keys of [`ResourceType::AUTH`].
//!
//! Requires feature level 6. Authentication is disabled by default. Once it is enabled, the [`Authorizer`] checks each
//! entry before any part of it is applied or replied to, and reads check the same [`Rights`] on the node that serves
//! them. The store holds no secrets: only hashes enter the log.

mod authorizer;
mod change;
mod evict;
mod policy;
mod rights;
mod rule;
mod self_service;
mod usage;
mod waiters;
mod write_rate;

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

use crate::command::Principal;
use crate::ids::{Key, Millis, ResourceType, Timestamp};
use crate::mvcc::record::{Cause, Event};

pub use authorizer::{Authorizer, SessionAccess};
pub use change::{AuthChange, MAX_LOGINS};
pub use policy::{NEVER, Policy, PolicyVersion, TokenEntry};
pub use rights::Rights;
pub use rule::{NameSet, Privilege, RequiredPermission, Rule, Verb, Verbs};
pub use self_service::{MAX_OWN_TOKENS, own_token_name};
pub(crate) use waiters::WaiterIndex;
pub(crate) use write_rate::{WriteDebts, WriteRates};

/// A 32-byte hash. A token's secret is stored only as its SHA-256.
pub type Digest = ByteArray<32>;

/// A set of rules, and the resource limits for each principal that has the role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Role {
    #[n(0)]
    pub rules: Vec<Rule>,
    #[n(1)]
    pub limits: RoleLimits,
}

/// The resource limits of a role. `None` means unlimited. Each node counts `rate`, `streams` and `waits` separately.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct RoleLimits {
    /// Requests per second.
    #[n(0)]
    pub rate: Option<u64>,
    #[n(1)]
    pub streams: Option<u64>,
    #[n(2)]
    pub waits: Option<u64>,
    #[n(3)]
    pub sessions: Option<u64>,
    /// Total size of the data under the names that the role may write, regardless of who wrote it.
    #[n(4)]
    pub bytes: Option<u64>,
    /// Bytes per second that all principals of the role together may add to the history. From level 8 on.
    #[n(5)]
    pub write_rate: Option<u64>,
}

/// A person or program that authenticates with a password, a certificate in its name, or a token issued for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct User {
    #[n(0)]
    pub roles: Vec<Box<str>>,
    #[n(1)]
    pub password: Option<PasswordHash>,
}

/// An argon2id password hash with its parameters. The `Debug` output hides all fields.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct PasswordHash {
    #[n(0)]
    pub memory_kib: u32,
    #[n(1)]
    pub iterations: u32,
    #[n(2)]
    pub salt: ByteArray<16>,
    #[n(3)]
    pub hash: Digest,
}

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password")
    }
}

/// A stored access token or login token.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AccessToken {
    #[n(0)]
    pub digest: Digest,
    /// The user that the token authenticates as. A token without a user has its own roles.
    #[n(1)]
    pub user: Option<Box<str>>,
    #[n(2)]
    pub roles: Vec<Box<str>>,
    #[n(3)]
    pub created_at: Timestamp,
    #[n(4)]
    pub expires: Option<Timestamp>,
    /// The secret that the last rotation replaced, and when it stops being accepted. From level 7 on.
    #[n(5)]
    pub previous: Option<(Digest, Timestamp)>,
    /// The user that created the token for itself; `None` if an administrator did. From level 7 on.
    #[n(6)]
    pub issuer: Option<Box<str>>,
}

impl AccessToken {
    /// A token that an administrator created at time zero, and that never expires.
    #[must_use]
    pub fn new(digest: Digest, user: Option<Box<str>>, roles: Vec<Box<str>>) -> Self {
        Self { digest, user, roles, created_at: Timestamp(0), expires: None, previous: None, issuer: None }
    }

    /// When warnings about its expiry start: a week before, but only in the last third of its lifetime.
    #[must_use]
    pub fn warn_from(&self) -> Option<Timestamp> {
        self.expires.map(|end| Timestamp(end.0 - (end.since(self.created_at).0 / 3).min(WEEK.0)))
    }
}

pub const WEEK: Millis = Millis(7 * 86_400_000);

/// Identifies the token or password that authenticated a principal. Client certificates have no such ID.
///
/// A command that carries it is rejected once the credential has expired or been revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum CredentialId {
    #[n(0)]
    Token(#[n(0)] Digest),
    /// The password with this salt.
    #[n(1)]
    Password(#[n(0)] ByteArray<16>),
}

/// The kind of a key in [`ResourceType::AUTH`]. It is stored as the first byte of the key's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[repr(u8)]
pub enum AuthKeyKind {
    /// A single key that exists while authentication is enabled.
    #[n(0)]
    Enabled = b'c',
    #[n(1)]
    Role = b'r',
    #[n(2)]
    User = b'u',
    #[n(3)]
    Token = b'v',
    /// A token issued by a password login. Its name is the user, a zero byte, and the revision of the login.
    #[n(4)]
    Login = b'w',
}

impl AuthKeyKind {
    #[must_use]
    pub fn key(self, name: &str) -> Key {
        Key::new(ResourceType::AUTH, &[self as u8]).extended(&[name.as_bytes()])
    }

    /// Splits a key of [`ResourceType::AUTH`] into its kind and name.
    #[must_use]
    pub fn parse_key(key: &Key) -> Option<(Self, &str)> {
        let (kind, name) = key.name().split_first()?;
        let all = [Self::Enabled, Self::Role, Self::User, Self::Token, Self::Login];
        Some((all.into_iter().find(|it| *it as u8 == *kind)?, str::from_utf8(name).ok()?))
    }
}

/// The reason why a principal may not run a command, or why a change to roles, users or tokens is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Denial {
    /// The principal is unknown, or its credential is no longer valid.
    #[n(0)]
    Unauthenticated,
    /// The principal lacks this permission.
    #[n(1)]
    MissingPermission(#[n(0)] RequiredPermission),
    /// A limit was reached: its name and its value.
    #[n(2)]
    LimitExceeded(#[n(0)] Box<str>, #[n(1)] u64),
    /// The role, user or token does not exist.
    #[n(3)]
    NotFound(#[n(0)] AuthKeyKind, #[n(1)] Box<str>),
    /// The role, user or token already exists, or differs from what the change expected.
    #[n(4)]
    Conflict(#[n(0)] AuthKeyKind, #[n(1)] Box<str>),
    /// The change would leave authentication enabled with no administrator who can log in.
    #[n(5)]
    LastAdmin,
    /// A role is ahead of its write rate, and may write again after `wait`.
    #[n(6)]
    WriteRateExceeded {
        #[n(0)]
        role: Box<str>,
        #[n(1)]
        rate: u64,
        #[n(2)]
        wait: Millis,
    },
}

const USER: &str = "user:";
const TOKEN: &str = "token:";
const CLUSTER: &str = "cluster";

impl Principal {
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self([USER, name].concat().into())
    }

    #[must_use]
    pub fn token(name: &str) -> Self {
        Self([TOKEN, name].concat().into())
    }

    /// The principal of the cluster's own nodes, which has every permission.
    #[must_use]
    pub fn cluster() -> Self {
        Self(CLUSTER.into())
    }

    /// An unauthenticated client. The name that it gives is used only to keep its idempotency keys separate.
    #[must_use]
    pub fn anonymous(called: Option<&str>) -> Self {
        let called = called.map(|name| Self(name.into()));
        let called = called.filter(|it| !it.is_authenticated() && !matches!(&*it.0, "" | CLUSTER));
        called.unwrap_or_else(|| Self("anonymous".into()))
    }

    #[must_use]
    pub fn user_name(&self) -> Option<&str> {
        self.0.strip_prefix(USER)
    }

    /// Returns whether this principal is a user or a token.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.0.starts_with(USER) || self.0.starts_with(TOKEN)
    }
}

/// Returns whether `event` may reduce a principal's access. The creation and expiry of logins are excluded, because
/// they are frequent and should not wake anything.
#[must_use]
pub fn may_revoke_access(event: &Event) -> bool {
    let is_routine = || {
        matches!(AuthKeyKind::parse_key(&event.key), Some((AuthKeyKind::Login, _)))
            && (event.previous.is_none() || event.cause == Cause::SessionExpired)
    };
    event.key.resource_type() == ResourceType::AUTH && !is_routine()
}

/// Decodes the value of a key that the store wrote for access control.
///
/// # Panics
/// If the value is not a `T`.
#[must_use]
pub fn decode_stored<T: for<'b> Decode<'b, ()>>(value: &[u8]) -> T {
    minicbor::decode(value).expect("only the store writes these values, so they must decode")
}
