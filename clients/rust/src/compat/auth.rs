//! Keeps the superseded methods for roles and tokens.

use coracle_api::Deleted;
use coracle_api::auth::{
    CallerInfo, Me, OwnTokenConfig, Role, RoleConfig, RoleDeleted, RoleInfo, RoleSpec, Secret, Token,
    TokenConfig, TokenInfo,
};
use reqwest::Method;

use crate::auth::{path, put};
use crate::call::ApiCall;
use crate::session::all_pages;
use crate::{Auth, Error, Expect};

#[doc(hidden)]
impl Auth {
    /// Superseded by [`Self::caller_info`].
    pub async fn me(&self) -> Result<Me, Error> {
        self.client.request_json(ApiCall::get("/v1/auth/me")).await
    }

    /// Renamed to [`Self::caller_info`].
    pub async fn me_v2(&self) -> Result<CallerInfo, Error> {
        self.caller_info().await
    }

    /// Superseded by [`Self::list_roles`].
    pub async fn roles(&self) -> Result<Vec<Role>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/roles")).await
    }

    /// Renamed to [`Self::list_roles`].
    pub async fn roles_v2(&self) -> Result<Vec<RoleInfo>, Error> {
        self.list_roles().await
    }

    /// Superseded by [`Self::role_info`].
    pub async fn role(&self, name: &str) -> Result<Role, Error> {
        self.client.request_json(ApiCall::get(path("roles", name))).await
    }

    /// Renamed to [`Self::role_info`].
    pub async fn role_v2(&self, name: &str) -> Result<RoleInfo, Error> {
        self.role_info(name).await
    }

    /// Superseded by [`Self::remove_role`].
    pub async fn delete_role(&self, name: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("roles", name))).await
    }

    /// Renamed to [`Self::remove_role`].
    pub async fn delete_role_v2(&self, name: &str) -> Result<RoleDeleted, Error> {
        self.remove_role(name).await
    }

    /// Superseded by [`Self::list_tokens`].
    pub async fn tokens(&self) -> Result<Vec<Token>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/tokens")).await
    }

    /// Renamed to [`Self::list_tokens`].
    pub async fn tokens_v2(&self) -> Result<Vec<TokenInfo>, Error> {
        self.list_tokens().await
    }

    /// Superseded by [`Self::token_info`].
    pub async fn token(&self, name: &str) -> Result<Token, Error> {
        self.client.request_json(ApiCall::get(path("tokens", name))).await
    }

    /// Renamed to [`Self::token_info`].
    pub async fn token_v2(&self, name: &str) -> Result<TokenInfo, Error> {
        self.token_info(name).await
    }

    /// Superseded by [`Self::set_role_config`].
    pub async fn set_role(&self, name: &str, role: &RoleConfig, expect: Expect) -> Result<Role, Error> {
        self.client.request_json(put("roles", name, expect).json(role)?).await
    }

    /// Superseded by [`Self::set_role_config`].
    pub async fn set_role_v2(
        &self,
        name: &str,
        role: &RoleConfig,
        expect: Expect,
    ) -> Result<RoleInfo, Error> {
        self.client.request_json(put("roles", name, expect).json(role)?).await
    }

    /// Renamed to [`Self::set_role_config`].
    pub async fn configure_role(
        &self,
        name: &str,
        role: &RoleSpec,
        expect: Expect,
    ) -> Result<RoleInfo, Error> {
        self.set_role_config(name, role, expect).await
    }

    /// Renamed to [`Self::create_own_token`].
    pub async fn new_own_token(&self, name: &str, config: &OwnTokenConfig) -> Result<TokenInfo, Error> {
        self.create_own_token(name, config).await
    }

    /// Superseded by [`Self::initialize`].
    pub async fn init(&self, token: &Secret) -> Result<Token, Error> {
        self.request_init(token).await
    }

    /// Superseded by [`Self::create_token`].
    pub async fn new_token(&self, name: &str, token: &TokenConfig) -> Result<Token, Error> {
        self.put_token(name, token, false).await
    }

    /// Superseded by [`Self::recreate_token`].
    pub async fn replace_token(&self, name: &str, token: &TokenConfig) -> Result<Token, Error> {
        self.put_token(name, token, true).await
    }
}
