//! Responses that explain the access configuration: the caller, roles, permission checks and the dry run.

use serde::{Deserialize, Serialize};

use super::Limits;
use crate::Instant;

/// The caller's identity and permissions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Me"))]
#[non_exhaustive]
pub struct CallerInfo {
    /// The authenticated principal, such as `user:ann` or `token:ci`. It can be `anonymous` if authentication is
    /// disabled.
    pub principal: String,
    /// Whether authentication is enabled.
    #[doc(alias = "auth enabled")]
    pub closed: bool,
    /// The names of the principal's roles.
    pub roles: Vec<String>,
    /// The permission rules of all those roles.
    pub allow: Vec<String>,
    /// The rules of `allow` as data. A rule whose name is not valid UTF-8 appears only in `allow`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<Rule>>,
    /// Whether the principal is an administrator, which means that it has the rule `admin *`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub admin: bool,
    /// The name of the request's token. Absent for a login, a password or a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_name: Option<String>,
    /// When the request's token or login expires. Absent if the credential does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Instant>,
}

/// A permission rule. It has exactly one of `name`, `prefix` and `start`, none of which is percent-encoded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthRule"))]
#[non_exhaustive]
pub struct Rule {
    /// Every verb that the rule grants. A rule with `admin` also lists all other verbs.
    pub verbs: Vec<String>,
    /// The resource type, such as `locks` or `cluster`, or `auth` for a rule such as `read backup`. `*` stands for all
    /// types except `auth`, but includes `sessions` and `cluster` only if `prefix` is empty.
    pub family: String,
    /// The only name that the rule matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The prefix of the names that the rule matches. It is empty if the rule matches all names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The first key of the range that the rule matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The end of that range, which is not included. Absent if the range has no end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
}

/// A role: a named set of permission rules and limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthRole"))]
#[non_exhaustive]
pub struct RoleInfo {
    /// The role's name.
    pub name: String,
    /// Permission rules, such as `write locks/team-a.*`.
    pub allow: Vec<String>,
    /// Resource limits for the principals that have this role.
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub limits: Limits,
    /// Maximum bytes per second that all principals of this role together may write. Absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_rate: Option<u64>,
    /// The current usage that counts toward `limits.bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The revision at which the role was last changed.
    pub revision: u64,
    /// Explanations of rules that are valid, but probably mistyped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Response of `DELETE /v1/auth/roles/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RoleDeleted {
    /// The number of roles deleted.
    pub deleted: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// The principals that had the role, such as `token:ci`. They remain valid, without the role's rules and limits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_from: Vec<String>,
}

/// Response of `GET /v1/auth/check`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthCheck"))]
#[non_exhaustive]
pub struct Check {
    /// Whether the principal has all the permissions that were checked.
    pub allowed: bool,
    /// The rules to add.
    pub missing: Vec<String>,
    /// Whether the token has expired, so that it is allowed nothing.
    pub expired: bool,
}

/// The requests to one node that would have been rejected if authentication were enabled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthDryRun"))]
#[non_exhaustive]
pub struct DryRun {
    /// Whether requests are being checked: authentication is disabled and at least one role exists.
    pub active: bool,
    /// The most recent first. A client is left out once its roles have the permissions that it lacked.
    pub rejections: Vec<Rejection>,
    /// The number of older entries that the node dropped to limit its memory.
    pub dropped: u64,
}

/// Requests of one principal from one address that would have been rejected for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthRejection"))]
#[non_exhaustive]
pub struct Rejection {
    /// The principal that sent the requests.
    pub principal: String,
    /// The client's IP address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Why the requests would have been rejected.
    pub reason: String,
    /// Up to 8 of the rules that the principal lacks.
    pub missing: Vec<String>,
    /// The route or etcd method of the last request.
    pub request: String,
    /// The number of such requests.
    pub count: u64,
    /// The time of the last request.
    pub last_seen: Instant,
}

impl Rejection {
    #[must_use]
    pub fn new(principal: String, reason: String, last_seen: Instant) -> Self {
        Self {
            principal,
            from: None,
            reason,
            missing: Vec::new(),
            request: String::new(),
            count: 0,
            last_seen,
        }
    }
}
