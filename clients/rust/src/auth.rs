//! Manages roles, users and access tokens, and enables or disables authentication.

use coracle_api::auth::{
    Check, DryRun, Init, LoggedIn, Login, LoginInfo, Me, MeV2, OwnTokenConfig, PasswordChange, Role,
    RoleConfig, RoleConfigV2, RoleDeleted, RoleV2, Rotation, Secret, Status, Token, TokenConfig, TokenV2,
    User, UserConfig,
};
use coracle_api::{Code, Deleted};
use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::session::all_pages;
use crate::{Coracle, Error};

/// The authentication and authorization API. All methods can fail with an [`Error`].
///
/// Reading other principals requires the permission `read access`, and changing them requires `admin *`.
#[derive(Debug, Clone)]
pub struct Auth {
    client: Coracle,
}

/// A precondition on the existing role or user that a write would replace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(alias = "precondition")]
pub enum Expect {
    /// No precondition.
    #[default]
    Anything,
    /// It must not exist.
    Absent,
    /// It must exist.
    Present,
    /// It must have been last changed at this revision.
    Revision(u64),
}

/// Generates a random access token. It is not valid until it is registered with a cluster.
#[must_use]
#[doc(alias = "generate_token")]
pub fn draw_token() -> Secret {
    Secret::token(rand::random())
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Auth {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Returns the caller's identity and permissions.
    ///
    /// Superseded by [`Self::me_v2`].
    #[doc(alias = "whoami")]
    pub async fn me(&self) -> Result<Me, Error> {
        self.client.request_json(ApiCall::get("/v1/auth/me")).await
    }

    /// Like [`Self::me`], with the name and expiry time of the token.
    pub async fn me_v2(&self) -> Result<MeV2, Error> {
        self.client.request_json(ApiCall::get("/v1/auth/me")).await
    }

    /// Replace the secret of this client's token. The token keeps its name, roles and sessions. This client keeps
    /// sending the old secret, so store the new one in its token file or use [`Coracle::with_token`].
    pub async fn rotate_token(&self, rotation: &Rotation) -> Result<TokenV2, Error> {
        let mut rotation = rotation.clone();
        rotation.token = self.given_or_generated(rotation.token.as_ref());
        let call = ApiCall::new(Method::POST, "/v1/auth/rotate").json(&rotation)?.repeatable();
        match (self.request_secret(call.clone()).await, &rotation.token) {
            // An earlier attempt whose response was lost may already have invalidated the old secret.
            (Err(error), Some(new)) if error.code() == Some(Code::Unauthenticated) => {
                Self::new(self.client.with_token(new)?).request_secret(call).await.map_err(|_| error)
            }
            (result, _) => result,
        }
    }

    /// Create the token `USER.NAME` for the calling user. The client must use that user's password or a login.
    pub async fn new_own_token(&self, name: &str, config: &OwnTokenConfig) -> Result<TokenV2, Error> {
        let mut config = config.clone();
        config.token = self.given_or_generated(config.token.as_ref());
        self.request_secret(ApiCall::new(Method::PUT, path("own-tokens", name)).json(&config)?.repeatable())
            .await
    }

    /// The tokens that the calling user created for itself.
    pub async fn own_tokens(&self) -> Result<Vec<TokenV2>, Error> {
        self.unpaged_list("/v1/auth/own-tokens".to_owned()).await
    }

    /// Revoke a token that the calling user created for itself.
    pub async fn revoke_own_token(&self, name: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("own-tokens", name))).await
    }

    /// Whether `role:NAME`, `user:NAME` or `token:NAME` has the permissions of a rule, such as `write locks/deploy`.
    pub async fn check(&self, subject: &str, rule: &str) -> Result<Check, Error> {
        self.client
            .request_json(ApiCall::get("/v1/auth/check").query("subject", subject).query("rule", rule))
            .await
    }

    /// The clients that the responding node would have rejected with authentication enabled. Each member has its own
    /// list.
    pub async fn dry_run(&self) -> Result<DryRun, Error> {
        self.client.request_json(ApiCall::get("/v1/auth/dry-run")).await
    }

    /// A user's logins that have not expired.
    pub async fn logins(&self, user: &str) -> Result<Vec<LoginInfo>, Error> {
        self.unpaged_list(path("users", user) + "/logins").await
    }

    /// Returns whether authentication is enabled.
    pub async fn status(&self) -> Result<Status, Error> {
        self.request_status(ApiCall::get("/v1/auth/status")).await
    }

    async fn request_status(&self, call: ApiCall) -> Result<Status, Error> {
        /// [`Status`] is also a request, so it rejects the fields of a newer server.
        #[derive(serde::Deserialize)]
        struct Response {
            closed: bool,
        }
        self.client.request_json(call).await.map(|Response { closed }| Status { closed })
    }

    /// Exchanges a password for a token, for example to pass to another program. A client configured with
    /// [`crate::Builder::password`] logs in automatically.
    pub async fn login(&self, user: &str, password: &Secret) -> Result<LoggedIn, Error> {
        let login =
            Login { user: user.to_owned(), password: self.secret_or_placeholder(password, "PASSWORD") };
        self.request_secret(ApiCall::new(Method::POST, "/v1/auth/login").json(&login)?.repeatable()).await
    }

    /// Ends the login whose token this client uses.
    pub async fn logout(&self) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::POST, "/v1/auth/logout")).await
    }

    /// Changes a user's password, given the current one. This ends all of that user's logins.
    pub async fn change_password(&self, user: &str, old: &Secret, new: &Secret) -> Result<User, Error> {
        let (password, new_password) =
            (self.secret_or_placeholder(old, "PASSWORD"), self.secret_or_placeholder(new, "NEW_PASSWORD"));
        let change = PasswordChange { user: user.to_owned(), password, new_password };
        self.client.request_json(ApiCall::new(Method::PUT, "/v1/auth/password").json(&change)?).await
    }

    /// Enables authentication, with `token` as the first admin token. [Generate](draw_token) and store the token first.
    /// A client that has the token can safely repeat the call.
    pub async fn init(&self, token: &Secret) -> Result<Token, Error> {
        let init = Init { token: self.secret_or_placeholder(token, "TOKEN") };
        // Authenticate with the new token: if a response is lost, the retry finds authentication already enabled.
        let administrator = Self::new(self.client.with_token(token)?);
        administrator
            .request_secret(ApiCall::new(Method::POST, "/v1/auth/init").json(&init)?.repeatable())
            .await
    }

    /// Enables (`true`) or disables (`false`) authentication. Enabling it requires an existing administrator.
    #[doc(alias("enable authentication", "disable authentication"))]
    pub async fn set_closed(&self, closed: bool) -> Result<Status, Error> {
        self.request_status(ApiCall::write(Method::PUT, "/v1/auth/status").json(&Status { closed })?).await
    }

    /// Superseded by [`Self::roles_v2`].
    pub async fn roles(&self) -> Result<Vec<Role>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/roles")).await
    }

    /// Superseded by [`Self::role_v2`].
    pub async fn role(&self, name: &str) -> Result<Role, Error> {
        self.client.request_json(ApiCall::get(path("roles", name))).await
    }

    /// Creates a role, or replaces its rules and limits. It keeps the write rate, which [`Self::configure_role`] sets.
    ///
    /// Superseded by [`Self::set_role_v2`].
    pub async fn set_role(&self, name: &str, role: &RoleConfig, expect: Expect) -> Result<Role, Error> {
        self.client.request_json(put("roles", name, expect).json(role)?).await
    }

    /// Deletes a role and removes it from all principals.
    ///
    /// Superseded by [`Self::delete_role_v2`].
    pub async fn delete_role(&self, name: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("roles", name))).await
    }

    /// Like [`Self::role`], with the write rate, and warnings about rules that are probably mistyped.
    pub async fn role_v2(&self, name: &str) -> Result<RoleV2, Error> {
        self.client.request_json(ApiCall::get(path("roles", name))).await
    }

    /// Like [`Self::roles`], with the write rate, and warnings about rules that are probably mistyped.
    pub async fn roles_v2(&self) -> Result<Vec<RoleV2>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/roles")).await
    }

    /// Like [`Self::set_role`], with warnings about rules that are probably mistyped.
    pub async fn set_role_v2(&self, name: &str, role: &RoleConfig, expect: Expect) -> Result<RoleV2, Error> {
        self.client.request_json(put("roles", name, expect).json(role)?).await
    }

    /// Like [`Self::set_role_v2`], and can also set the write rate, which requires feature level 8.
    pub async fn configure_role(
        &self,
        name: &str,
        role: &RoleConfigV2,
        expect: Expect,
    ) -> Result<RoleV2, Error> {
        self.client.request_json(put("roles", name, expect).json(role)?).await
    }

    /// Like [`Self::delete_role`], with the principals that had the role.
    pub async fn delete_role_v2(&self, name: &str) -> Result<RoleDeleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("roles", name))).await
    }

    pub async fn users(&self) -> Result<Vec<User>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/users")).await
    }

    pub async fn user(&self, name: &str) -> Result<User, Error> {
        self.client.request_json(ApiCall::get(path("users", name))).await
    }

    /// Creates a user, or updates the fields that are set in `user`.
    pub async fn set_user(&self, name: &str, user: &UserConfig, expect: Expect) -> Result<User, Error> {
        let password =
            user.password.as_ref().map(|password| self.secret_or_placeholder(password, "NEW_PASSWORD"));
        self.client
            .request_json(put("users", name, expect).json(&UserConfig { password, ..user.clone() })?)
            .await
    }

    /// Deletes a user and its tokens.
    pub async fn delete_user(&self, name: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("users", name))).await
    }

    /// Superseded by [`Self::tokens_v2`].
    pub async fn tokens(&self) -> Result<Vec<Token>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/tokens")).await
    }

    /// Returns a token's details, without its secret.
    ///
    /// Superseded by [`Self::token_v2`].
    pub async fn token(&self, name: &str) -> Result<Token, Error> {
        self.client.request_json(ApiCall::get(path("tokens", name))).await
    }

    /// Like [`Self::tokens`], with their last use on the responding node and the state of a rotation.
    pub async fn tokens_v2(&self) -> Result<Vec<TokenV2>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/tokens")).await
    }

    /// Like [`Self::token`], with its last use on the responding node and the state of a rotation.
    pub async fn token_v2(&self, name: &str) -> Result<TokenV2, Error> {
        self.client.request_json(ApiCall::get(path("tokens", name))).await
    }

    /// Creates a token. Only this response contains the secret. If `token` has no secret, the client generates one, so
    /// that a retry cannot create a second token.
    pub async fn new_token(&self, name: &str, token: &TokenConfig) -> Result<Token, Error> {
        self.put_token(name, token, false).await
    }

    /// Like [`Self::new_token`], but revokes an existing token of the same name.
    pub async fn replace_token(&self, name: &str, token: &TokenConfig) -> Result<Token, Error> {
        self.put_token(name, token, true).await
    }

    pub async fn revoke_token(&self, name: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("tokens", name))).await
    }

    async fn put_token(&self, name: &str, config: &TokenConfig, replaces: bool) -> Result<Token, Error> {
        let token = self.given_or_generated(config.token.as_ref());
        let call = ApiCall::new(Method::PUT, path("tokens", name)).flag("replace", replaces).repeatable();
        self.request_secret(call.json(&TokenConfig { token, ..config.clone() })?).await
    }

    /// The secret of a new token. Generating it here makes the request safe to retry.
    fn given_or_generated(&self, given: Option<&Secret>) -> Option<Secret> {
        let given = given.map(|token| self.secret_or_placeholder(token, "TOKEN"));
        given.or_else(|| (!self.client.transport.show_only).then(draw_token))
    }

    /// Fetches a list that the server never paginates.
    async fn unpaged_list<T: DeserializeOwned>(&self, path: String) -> Result<Vec<T>, Error> {
        Ok(self.client.request_json::<coracle_api::Page<T>>(ApiCall::get(path)).await?.items)
    }

    /// Returns the secret to put in a request body. In `show_only` mode, this is a placeholder for the shell
    /// `variable`.
    fn secret_or_placeholder(&self, secret: &Secret, variable: &str) -> Secret {
        let is_hidden = self.client.transport.show_only && !secret.0.is_empty();
        if is_hidden { Secret(crate::curl::variable(variable)) } else { secret.clone() }
    }

    /// Sends a call whose response contains a secret. A parse error does not quote the response body.
    async fn request_secret<T: DeserializeOwned>(&self, call: ApiCall) -> Result<T, Error> {
        let response = self.client.send(call).await?;
        let no_token = |_| Error::Protocol(format!("the body contains no token status={}", response.status));
        serde_json::from_slice(&response.body).map_err(no_token)
    }
}

fn path(kind: &str, name: &str) -> String {
    format!("/v1/auth/{kind}/{}", escape(name.as_bytes()))
}

fn put(kind: &str, name: &str, expect: Expect) -> ApiCall {
    let call = ApiCall::write(Method::PUT, path(kind, name));
    match expect {
        Expect::Anything => call,
        Expect::Absent => call.header("if-none-match", "*"),
        Expect::Present => call.header("if-match", "*"),
        Expect::Revision(revision) => call.header("if-match", format!("\"{revision}\"")),
    }
}
