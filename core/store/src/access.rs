//! Who may do what: roles, users and tokens, as keys of a family of their own. From level 6 on.
//!
//! A cluster is open until it is closed. From then on each entry is judged before anything of it is done or answered
//! ([`Judge`]), and readers ask the same [`Rights`] where they look. No secret is here: only hashes enter the log.

mod change;
mod evict;
mod judge;
mod policy;
mod rights;
mod rule;
mod self_service;
mod tally;
mod waits;

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

use crate::command::Principal;
use crate::ids::{Family, Key, Millis, Timestamp};
use crate::record::{Cause, Event};

pub use change::{Change, LOGINS};
pub use judge::{Judge, Use};
pub use policy::{Bearer, Edition, NEVER, Policy};
pub use rights::Rights;
pub use rule::{Names, Need, Privilege, Rule, Verb, Verbs};
pub use self_service::{OWN_TOKENS, own_token_name};
pub(crate) use waits::Waits;

/// What is kept of a token: its SHA-256.
pub type Digest = ByteArray<32>;

/// Rules, and how much each of those who have them may take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Role {
    #[n(0)]
    pub rules: Vec<Rule>,
    #[n(1)]
    pub limits: Limits,
}

/// `None` is no limit. The first three are counted by each node for itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Limits {
    /// Requests a second.
    #[n(0)]
    pub rate: Option<u64>,
    #[n(1)]
    pub streams: Option<u64>,
    #[n(2)]
    pub waits: Option<u64>,
    #[n(3)]
    pub sessions: Option<u64>,
    /// Of all that lies under the names which the role may write, whoever wrote it.
    #[n(4)]
    pub bytes: Option<u64>,
}

/// A person or a program, known by a password, by a certificate with its name, or by a token that speaks for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct User {
    #[n(0)]
    pub roles: Vec<Box<str>>,
    #[n(1)]
    pub password: Option<Password>,
}

/// What argon2id has made of a password.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Password {
    #[n(0)]
    pub kibibytes: u32,
    #[n(1)]
    pub passes: u32,
    #[n(2)]
    pub salt: ByteArray<16>,
    #[n(3)]
    pub hash: Digest,
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Token {
    #[n(0)]
    pub digest: Digest,
    /// Whom it speaks for. Without a user it has roles of its own.
    #[n(1)]
    pub user: Option<Box<str>>,
    #[n(2)]
    pub roles: Vec<Box<str>>,
    #[n(3)]
    pub made: Timestamp,
    #[n(4)]
    pub expires: Option<Timestamp>,
    /// The secret that the last rotation replaced, and when it stops being accepted. From level 7 on.
    #[n(5)]
    pub previous: Option<(Digest, Timestamp)>,
    /// The user that created the token for itself; `None` if an administrator did. From level 7 on.
    #[n(6)]
    pub issuer: Option<Box<str>>,
}

impl Token {
    /// A token that an administrator created at time zero, and that never expires.
    #[must_use]
    pub fn new(digest: Digest, user: Option<Box<str>>, roles: Vec<Box<str>>) -> Self {
        Self { digest, user, roles, made: Timestamp(0), expires: None, previous: None, issuer: None }
    }

    /// When warnings about its expiry start: a week before, but only in the last third of its lifetime.
    #[must_use]
    pub fn warn_from(&self) -> Option<Timestamp> {
        self.expires.map(|end| Timestamp(end.0 - (end.since(self.made).0 / 3).min(WEEK.0)))
    }
}

pub const WEEK: Millis = Millis(7 * 86_400_000);

/// What has proven a principal, other than a certificate. What is asked by it is refused once it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Basis {
    #[n(0)]
    Token(#[n(0)] Digest),
    /// The password with this salt.
    #[n(1)]
    Password(#[n(0)] ByteArray<16>),
}

/// What lies in the family: the first byte of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[repr(u8)]
pub enum Kind {
    /// One key, while the cluster is closed.
    #[n(0)]
    Closed = b'c',
    #[n(1)]
    Role = b'r',
    #[n(2)]
    User = b'u',
    #[n(3)]
    Token = b'v',
    /// The token that a password has got: under its user, a zero, its revision.
    #[n(4)]
    Login = b'w',
}

impl Kind {
    #[must_use]
    pub fn key(self, name: &str) -> Key {
        Key::new(Family::ACCESS, &[self as u8]).within(&[name.as_bytes()])
    }

    /// The kind of a key of the family, and its name.
    #[must_use]
    pub fn of(key: &Key) -> Option<(Self, &str)> {
        let (kind, name) = key.name().split_first()?;
        let all = [Self::Closed, Self::Role, Self::User, Self::Token, Self::Login];
        Some((all.into_iter().find(|it| *it as u8 == *kind)?, str::from_utf8(name).ok()?))
    }
}

/// Why an entry is not its principal's to make, or a change of access cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Denial {
    /// Nobody has this name, or has it any more.
    #[n(0)]
    Stranger,
    #[n(1)]
    Lacks(#[n(0)] Need),
    /// Which limit of its roles, and that limit.
    #[n(2)]
    Limit(#[n(0)] Box<str>, #[n(1)] u64),
    #[n(3)]
    Missing(#[n(0)] Kind, #[n(1)] Box<str>),
    /// It is there, or not as the change has found it.
    #[n(4)]
    Other(#[n(0)] Kind, #[n(1)] Box<str>),
    /// The cluster would be closed to everybody who can change that.
    #[n(5)]
    LastAdmin,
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

    /// The nodes themselves, who may do everything.
    #[must_use]
    pub fn cluster() -> Self {
        Self(CLUSTER.into())
    }

    /// Somebody who has proven nothing that counts here. What it is called only keeps its idempotency keys apart.
    #[must_use]
    pub fn stranger(called: Option<&str>) -> Self {
        let called = called.map(|name| Self(name.into()));
        let called = called.filter(|it| !it.is_known() && !matches!(&*it.0, "" | CLUSTER));
        called.unwrap_or_else(|| Self("anonymous".into()))
    }

    #[must_use]
    pub fn user_name(&self) -> Option<&str> {
        self.0.strip_prefix(USER)
    }

    /// Whether it is a user or a token.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.0.starts_with(USER) || self.0.starts_with(TOKEN)
    }
}

/// Whether somebody may do less after it. Logins come and expire all the time, and wake nobody.
#[must_use]
pub fn may_take_away(event: &Event) -> bool {
    let is_routine = || {
        matches!(Kind::of(&event.key), Some((Kind::Login, _)))
            && (event.previous.is_none() || event.cause == Cause::SessionExpired)
    };
    event.key.family() == Family::ACCESS && !is_routine()
}

/// What a key of the family holds.
///
/// # Panics
/// If it is of another kind.
#[must_use]
pub fn decoded<T: for<'b> Decode<'b, ()>>(value: &[u8]) -> T {
    minicbor::decode(value).expect("only the store writes them")
}
