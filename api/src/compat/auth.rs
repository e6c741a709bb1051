//! Keeps the superseded types of `coracle_api::auth`.

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::Instant;
use crate::auth::inspect::{caller_info_fields, role_info_fields};
use crate::auth::roles::role_spec_fields;
use crate::auth::tokens::token_info_fields;
#[doc(hidden)]
pub use crate::auth::{
    CallerInfo as MeV2, RoleInfo as RoleV2, RoleSpec as RoleConfigV2, TokenInfo as TokenV2,
};
use crate::auth::{Limits, RoleSpec, Secret, TokenInfo};

caller_info_fields!({
    /// Superseded by `CallerInfo`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Me
});
same_schema!(Me, crate::auth::CallerInfo);

role_info_fields!({
    /// Superseded by `RoleInfo`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Role
});
same_schema!(Role, crate::auth::RoleInfo);

role_spec_fields!({
    /// Superseded by `RoleSpec`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct RoleConfig
});
same_schema!(RoleConfig, crate::auth::RoleSpec);

token_info_fields!({
    /// Superseded by `TokenInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Token
});
same_schema!(Token, crate::auth::TokenInfo);

role_spec_fields!(widen RoleConfig => RoleSpec);

impl From<Token> for TokenInfo {
    fn from(Token { name, token, roles, user, made, expires, revision }: Token) -> Self {
        Self { token, roles, user, expires, revision, ..Self::new(name, made) }
    }
}
