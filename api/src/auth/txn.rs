//! Changes of several roles, users and tokens that take effect together.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{RoleInfo, RoleSpec, TokenConfig, TokenInfo, User, UserConfig};

/// Body of `POST /v1/auth/txn`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
#[serde(deny_unknown_fields, default)]
pub struct AuthTxn {
    /// The roles to create or replace, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: BTreeMap<String, RoleSpec>,
    /// The users to create or update, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, UserConfig>,
    /// The tokens to create or replace, by name. Each needs its secret in `token`. An identical token that has not
    /// expired keeps its expiry.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tokens: BTreeMap<String, TokenConfig>,
}

/// Response of `POST /v1/auth/txn`: the objects that were created or changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AuthTxnResult {
    /// The roles that were created or changed.
    pub roles: Vec<RoleInfo>,
    /// The users that were created or changed.
    pub users: Vec<User>,
    /// The tokens that were created or replaced, without their secrets.
    pub tokens: Vec<TokenInfo>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
