//! Manages roles, users and access tokens, and enables or disables authentication.

use std::time::Duration;

use coracle_api::auth::{
    AuthTxn, AuthTxnResult, CallerInfo, Check, DryRun, Init, LoggedIn, Login, LoginInfo, OwnTokenConfig,
    PasswordChange, RoleDeleted, RoleInfo, RoleSpec, Rotation, Secret, Status, TokenConfig, TokenInfo, User,
    UserConfig,
};
use coracle_api::{Deleted, ErrorCode};
use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::session::all_pages;
use crate::{Coracle, Error};

/// The time that a busy server may need to check and hash one password.
const PASSWORD_TIME: Duration = Duration::from_millis(500);

/// The authentication and authorization API. All methods can fail with an [`Error`].
///
/// Reading other principals requires the permission `read access`, and changing them requires `admin *`.
#[derive(Debug, Clone)]
pub struct Auth {
    pub(crate) client: Coracle,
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
    #[doc(alias = "whoami")]
    #[doc(alias = "me")]
    pub async fn caller_info(&self) -> Result<CallerInfo, Error> {
        self.client.request_json(ApiCall::get("/v1/auth/me")).await
    }

    /// Replace the secret of this client's token. The token keeps its name, roles and sessions. This client keeps
    /// sending the old secret, so store the new one in its token file or use [`Coracle::with_token`].
    pub async fn rotate_token(&self, rotation: &Rotation) -> Result<TokenInfo, Error> {
        let mut rotation = rotation.clone();
        rotation.token = self.given_or_generated(rotation.token.as_ref());
        let call = ApiCall::new(Method::POST, "/v1/auth/rotate").json(&rotation)?.repeatable();
        match (self.request_secret(call.clone()).await, &rotation.token) {
            // An earlier attempt whose response was lost may already have invalidated the old secret.
            (Err(error), Some(new)) if error.error_code() == Some(ErrorCode::Unauthenticated) => {
                Self::new(self.client.with_token(new)?).request_secret(call).await.map_err(|_| error)
            }
            (result, _) => result,
        }
    }

    /// Create the token `USER.NAME` for the calling user. The client must use that user's password or a login.
    pub async fn create_own_token(&self, name: &str, config: &OwnTokenConfig) -> Result<TokenInfo, Error> {
        let mut config = config.clone();
        config.token = self.given_or_generated(config.token.as_ref());
        self.request_secret(ApiCall::new(Method::PUT, path("own-tokens", name)).json(&config)?.repeatable())
            .await
    }

    /// The tokens that the calling user created for itself.
    pub async fn own_tokens(&self) -> Result<Vec<TokenInfo>, Error> {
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
        let password = self.secret_or_placeholder(old, "PASSWORD");
        let new_password = self.secret_or_placeholder(new, "NEW_PASSWORD");
        let change = PasswordChange { user: user.to_owned(), password, new_password };
        self.client.request_json(ApiCall::new(Method::PUT, "/v1/auth/password").json(&change)?).await
    }

    /// Enables authentication, with `token` as the first admin token. [Generate](draw_token) and store the token first.
    /// A client that has the token can safely repeat the call.
    pub async fn initialize(&self, token: &Secret) -> Result<TokenInfo, Error> {
        self.request_init(token).await
    }

    pub(crate) async fn request_init<T: DeserializeOwned>(&self, token: &Secret) -> Result<T, Error> {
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

    /// Lists all roles.
    pub async fn list_roles(&self) -> Result<Vec<RoleInfo>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/roles")).await
    }

    /// Returns a role, with warnings about rules that are probably mistyped.
    pub async fn role_info(&self, name: &str) -> Result<RoleInfo, Error> {
        self.client.request_json(ApiCall::get(path("roles", name))).await
    }

    /// Deletes a role and removes it from all principals.
    #[doc(alias = "delete_role")]
    pub async fn remove_role(&self, name: &str) -> Result<RoleDeleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("roles", name))).await
    }

    /// Creates a role, or replaces its rules and limits.
    #[doc(alias = "configure_role")]
    pub async fn set_role_config(
        &self,
        name: &str,
        role: &RoleSpec,
        expect: Expect,
    ) -> Result<RoleInfo, Error> {
        self.client.request_json(put("roles", name, expect).json(role)?).await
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

    /// Lists all tokens, without their secrets.
    pub async fn list_tokens(&self) -> Result<Vec<TokenInfo>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/auth/tokens")).await
    }

    /// Returns a token's details, without its secret.
    pub async fn token_info(&self, name: &str) -> Result<TokenInfo, Error> {
        self.client.request_json(ApiCall::get(path("tokens", name))).await
    }

    /// Creates a token. Only this response contains the secret. If `token` has no secret, the client generates one, so
    /// that a retry cannot create a second token.
    #[doc(alias = "new_token")]
    pub async fn create_token(&self, name: &str, token: &TokenConfig) -> Result<TokenInfo, Error> {
        self.put_token(name, token, false).await
    }

    /// Like [`Self::create_token`], but revokes an existing token of the same name.
    #[doc(alias = "replace_token")]
    pub async fn recreate_token(&self, name: &str, token: &TokenConfig) -> Result<TokenInfo, Error> {
        self.put_token(name, token, true).await
    }

    pub async fn revoke_token(&self, name: &str) -> Result<Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, path("tokens", name))).await
    }

    /// Creates or updates roles, users and tokens atomically.
    pub async fn txn(&self, txn: &AuthTxn) -> Result<AuthTxnResult, Error> {
        let mut txn = txn.clone();
        let mut time = Duration::ZERO;
        for password in txn.users.values_mut().filter_map(|user| user.password.as_mut()) {
            *password = self.secret_or_placeholder(password, "NEW_PASSWORD");
            time += PASSWORD_TIME;
        }
        for secret in txn.tokens.values_mut().filter_map(|token| token.token.as_mut()) {
            *secret = self.secret_or_placeholder(secret, "TOKEN");
        }
        let call = ApiCall::new(Method::POST, "/v1/auth/txn").json(&txn)?;
        self.client.request_json(call.repeatable().taking(time)).await
    }

    pub(crate) async fn put_token<T: DeserializeOwned>(
        &self,
        name: &str,
        config: &TokenConfig,
        replaces: bool,
    ) -> Result<T, Error> {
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
        Ok(self.client.request_json::<coracle_api::ResultPage<T>>(ApiCall::get(path)).await?.items)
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

pub(crate) fn path(kind: &str, name: &str) -> String {
    format!("/v1/auth/{kind}/{}", escape(name.as_bytes()))
}

pub(crate) fn put(kind: &str, name: &str, expect: Expect) -> ApiCall {
    let call = ApiCall::write(Method::PUT, path(kind, name));
    match expect {
        Expect::Anything => call,
        Expect::Absent => call.header("if-none-match", "*"),
        Expect::Present => call.header("if-match", "*"),
        Expect::Revision(revision) => call.header("if-match", format!("\"{revision}\"")),
    }
}
