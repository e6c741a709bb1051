//! Token details, rotation, and the tokens that a user creates for itself.

use serde::{Deserialize, Serialize};

use super::Secret;
use crate::{Instant, Span};

/// The response header that gives the expiry time of the request's token, once that is near or the token was rotated.
pub const TOKEN_EXPIRES: &str = "coracle-token-expires";

/// An access token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Token"))]
#[non_exhaustive]
pub struct TokenInfo {
    /// The token's name.
    pub name: String,
    /// The secret. Only the response that creates or rotates the token has it: the cluster stores a hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// The names of the token's own roles.
    pub roles: Vec<String>,
    /// The user that the token acts as. Absent if the token has its own roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// When the token's lifetime started.
    #[doc(alias = "created")]
    pub made: Instant,
    /// When the token expires. Absent for a permanent token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Instant>,
    /// The revision at which the token was last changed.
    pub revision: u64,
    /// Whether its user created it for itself. Changing the user's password revokes such a token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub self_issued: bool,
    /// During the overlap after a rotation: when the previous secret stops being accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_expires: Option<Instant>,
    /// The time of the last request with this token that the responding node has seen since it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<Instant>,
}

impl TokenInfo {
    #[must_use]
    pub fn new(name: String, made: Instant) -> Self {
        Self {
            name,
            token: None,
            roles: Vec::new(),
            user: None,
            made,
            expires: None,
            revision: 0,
            self_issued: false,
            previous_expires: None,
            last_used: None,
        }
    }
}

/// Body of `POST /v1/auth/rotate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TokenRotation"))]
#[non_exhaustive]
#[serde(deny_unknown_fields, default)]
pub struct Rotation {
    /// How long the current secret stays valid; 1 hour by default. It never outlasts the token's current expiry time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Span>,
    /// The new secret: `cor_` and 32 random bytes, in hex or base64url. Generate and store it first, so that a lost
    /// response does not lose the token. By default the server generates it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
}

/// Body of `PUT /v1/auth/own-tokens/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
#[serde(deny_unknown_fields, default)]
pub struct OwnTokenConfig {
    /// Its lifetime. The default and the maximum are 90 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
    /// The secret: `cor_` and 32 random bytes, in hex or base64url. If it is given, the request is safe to retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
}

/// A login that has not expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LoginInfo {
    /// When the user logged in.
    #[doc(alias = "created")]
    pub made: Instant,
    /// When the login expires.
    pub expires: Instant,
    /// The time of the last request with this login that the responding node has seen since it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<Instant>,
}

impl LoginInfo {
    #[must_use]
    pub fn new(made: Instant, expires: Instant) -> Self {
        Self { made, expires, last_used: None }
    }
}
