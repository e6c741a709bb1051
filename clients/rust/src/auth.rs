//! Who may do what: roles, users, tokens, and whether the cluster is closed.

use coracle_api::auth::{
    Check, DryRun, Init, LoggedIn, Login, LoginInfo, Me, MeV2, OwnTokenConfig, PasswordChange, Role,
    RoleConfig, RoleDeleted, RoleV2, Rotation, Secret, Status, Token, TokenConfig, TokenV2, User, UserConfig,
};
use coracle_api::{Code, Deleted};
use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::escape::escape;
use crate::session::all_pages;
use crate::{Coracle, Error};

/// Calls about access. Those that concern other principals need `read access` to read, and `admin *` to change. See [`Error`] for what can go wrong.
#[derive(Debug, Clone)]
pub struct Auth {
    client: Coracle,
}

/// What a change expects of the role or user that has its name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Expect {
    #[default]
    Anything,
    Absent,
    Present,
    /// Its last change was this one.
    Revision(u64),
}

/// A new token. It is good for nothing until a cluster is given it.
#[must_use]
pub fn draw_token() -> Secret {
    Secret::token(rand::random())
}

#[allow(clippy::missing_errors_doc, reason = "said once, on the type")]
impl Auth {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Who we are taken for, and what we may do.
    pub async fn me(&self) -> Result<Me, Error> {
        self.client.ask(Call::get("/v1/auth/me")).await
    }

    /// Like [`Self::me`], with the name and expiry time of the token.
    pub async fn me_v2(&self) -> Result<MeV2, Error> {
        self.client.ask(Call::get("/v1/auth/me")).await
    }

    /// Replace the secret of this client's token. The token keeps its name, roles and sessions. This client keeps sending
    /// the old secret, so store the new one in its token file or use [`Coracle::with_token`].
    pub async fn rotate_token(&self, rotation: &Rotation) -> Result<TokenV2, Error> {
        let mut rotation = rotation.clone();
        rotation.token = self.given_or_generated(rotation.token.as_ref());
        let call = Call::new(Method::POST, "/v1/auth/rotate").json(&rotation)?.repeatable();
        match (self.ask_for_secret(call.clone()).await, &rotation.token) {
            // An attempt whose response was lost may have ended the old secret.
            (Err(error), Some(new)) if error.code() == Some(Code::Unauthenticated) => {
                Self::new(self.client.with_token(new)?).ask_for_secret(call).await.map_err(|_| error)
            }
            (result, _) => result,
        }
    }

    /// Create the token `USER.NAME` for the calling user. The client must use that user's password or a login.
    pub async fn new_own_token(&self, name: &str, config: &OwnTokenConfig) -> Result<TokenV2, Error> {
        let mut config = config.clone();
        config.token = self.given_or_generated(config.token.as_ref());
        self.ask_for_secret(Call::new(Method::PUT, path("own-tokens", name)).json(&config)?.repeatable())
            .await
    }

    /// The tokens that the calling user created for itself.
    pub async fn own_tokens(&self) -> Result<Vec<TokenV2>, Error> {
        self.whole_list("/v1/auth/own-tokens".to_owned()).await
    }

    /// Revoke a token that the calling user created for itself.
    pub async fn revoke_own_token(&self, name: &str) -> Result<Deleted, Error> {
        self.client.ask(Call::change(Method::DELETE, path("own-tokens", name))).await
    }

    /// Whether `role:NAME`, `user:NAME` or `token:NAME` has the permissions of a rule, such as `write locks/deploy`.
    pub async fn check(&self, subject: &str, rule: &str) -> Result<Check, Error> {
        self.client.ask(Call::get("/v1/auth/check").query("subject", subject).query("rule", rule)).await
    }

    /// The clients that the responding node would have rejected with authentication enabled. Each member has its own list.
    pub async fn dry_run(&self) -> Result<DryRun, Error> {
        self.client.ask(Call::get("/v1/auth/dry-run")).await
    }

    /// A user's logins that have not expired.
    pub async fn logins(&self, user: &str) -> Result<Vec<LoginInfo>, Error> {
        self.whole_list(path("users", user) + "/logins").await
    }

    pub async fn status(&self) -> Result<Status, Error> {
        self.client.ask(Call::get("/v1/auth/status")).await
    }

    /// A token for a password, to be handed on. A client with [`crate::Builder::password`] logs in by itself.
    pub async fn login(&self, user: &str, password: &Secret) -> Result<LoggedIn, Error> {
        let login = Login { user: user.to_owned(), password: self.sent(password, "PASSWORD") };
        self.ask_for_secret(Call::new(Method::POST, "/v1/auth/login").json(&login)?.repeatable()).await
    }

    /// End the login whose token this client has.
    pub async fn logout(&self) -> Result<Deleted, Error> {
        self.client.ask(Call::change(Method::POST, "/v1/auth/logout")).await
    }

    /// Change one's own password, which ends one's logins.
    pub async fn change_password(&self, user: &str, old: &Secret, new: &Secret) -> Result<User, Error> {
        let (password, new_password) = (self.sent(old, "PASSWORD"), self.sent(new, "NEW_PASSWORD"));
        let change = PasswordChange { user: user.to_owned(), password, new_password };
        self.client.ask(Call::new(Method::PUT, "/v1/auth/password").json(&change)?).await
    }

    /// Close an open cluster, with this as the token of its administrator: [draw](draw_token) it, and store it first. The
    /// call can be repeated by a client that has the token.
    pub async fn init(&self, token: &Secret) -> Result<Token, Error> {
        let init = Init { token: self.sent(token, "TOKEN") };
        // If the answer to one attempt is lost, the next finds the cluster closed.
        let administrator = Self::new(self.client.with_token(token)?);
        administrator.ask_for_secret(Call::new(Method::POST, "/v1/auth/init").json(&init)?.repeatable()).await
    }

    /// Close a cluster that has an administrator, or open it to everybody.
    pub async fn set_closed(&self, closed: bool) -> Result<Status, Error> {
        self.client.ask(Call::change(Method::PUT, "/v1/auth/status").json(&Status { closed })?).await
    }

    pub async fn roles(&self) -> Result<Vec<Role>, Error> {
        all_pages(&self.client, &Call::get("/v1/auth/roles")).await
    }

    pub async fn role(&self, name: &str) -> Result<Role, Error> {
        self.client.ask(Call::get(path("roles", name))).await
    }

    /// Make a role, or replace its rules and limits.
    pub async fn set_role(&self, name: &str, role: &RoleConfig, expect: Expect) -> Result<Role, Error> {
        self.client.ask(put("roles", name, expect).json(role)?).await
    }

    /// Remove a role, from all that have it.
    pub async fn delete_role(&self, name: &str) -> Result<Deleted, Error> {
        self.client.ask(Call::change(Method::DELETE, path("roles", name))).await
    }

    /// Like [`Self::role`], with warnings about rules that are probably mistyped.
    pub async fn role_v2(&self, name: &str) -> Result<RoleV2, Error> {
        self.client.ask(Call::get(path("roles", name))).await
    }

    /// Like [`Self::roles`], with warnings about rules that are probably mistyped.
    pub async fn roles_v2(&self) -> Result<Vec<RoleV2>, Error> {
        all_pages(&self.client, &Call::get("/v1/auth/roles")).await
    }

    /// Like [`Self::set_role`], with warnings about rules that are probably mistyped.
    pub async fn set_role_v2(&self, name: &str, role: &RoleConfig, expect: Expect) -> Result<RoleV2, Error> {
        self.client.ask(put("roles", name, expect).json(role)?).await
    }

    /// Like [`Self::delete_role`], with the principals that had the role.
    pub async fn delete_role_v2(&self, name: &str) -> Result<RoleDeleted, Error> {
        self.client.ask(Call::change(Method::DELETE, path("roles", name))).await
    }

    pub async fn users(&self) -> Result<Vec<User>, Error> {
        all_pages(&self.client, &Call::get("/v1/auth/users")).await
    }

    pub async fn user(&self, name: &str) -> Result<User, Error> {
        self.client.ask(Call::get(path("users", name))).await
    }

    /// Make a user, or change what is named.
    pub async fn set_user(&self, name: &str, user: &UserConfig, expect: Expect) -> Result<User, Error> {
        let password = user.password.as_ref().map(|password| self.sent(password, "NEW_PASSWORD"));
        self.client.ask(put("users", name, expect).json(&UserConfig { password, ..user.clone() })?).await
    }

    /// Remove a user, with its tokens.
    pub async fn delete_user(&self, name: &str) -> Result<Deleted, Error> {
        self.client.ask(Call::change(Method::DELETE, path("users", name))).await
    }

    pub async fn tokens(&self) -> Result<Vec<Token>, Error> {
        all_pages(&self.client, &Call::get("/v1/auth/tokens")).await
    }

    /// A token, without its secret.
    pub async fn token(&self, name: &str) -> Result<Token, Error> {
        self.client.ask(Call::get(path("tokens", name))).await
    }

    /// Like [`Self::tokens`], with their last use on the responding node and the state of a rotation.
    pub async fn tokens_v2(&self) -> Result<Vec<TokenV2>, Error> {
        all_pages(&self.client, &Call::get("/v1/auth/tokens")).await
    }

    /// Like [`Self::token`], with its last use on the responding node and the state of a rotation.
    pub async fn token_v2(&self, name: &str) -> Result<TokenV2, Error> {
        self.client.ask(Call::get(path("tokens", name))).await
    }

    /// Make a token; only this answer has its secret. Unless one is given it is drawn here, so that a retry makes no second.
    pub async fn new_token(&self, name: &str, token: &TokenConfig) -> Result<Token, Error> {
        self.put_token(name, token, false).await
    }

    /// The same, and end the one that has this name.
    pub async fn replace_token(&self, name: &str, token: &TokenConfig) -> Result<Token, Error> {
        self.put_token(name, token, true).await
    }

    pub async fn revoke_token(&self, name: &str) -> Result<Deleted, Error> {
        self.client.ask(Call::change(Method::DELETE, path("tokens", name))).await
    }

    async fn put_token(&self, name: &str, config: &TokenConfig, replaces: bool) -> Result<Token, Error> {
        let token = self.given_or_generated(config.token.as_ref());
        let call = Call::new(Method::PUT, path("tokens", name)).flag("replace", replaces).repeatable();
        self.ask_for_secret(call.json(&TokenConfig { token, ..config.clone() })?).await
    }

    /// The secret of a new token. Generating it here makes the request safe to retry.
    fn given_or_generated(&self, given: Option<&Secret>) -> Option<Secret> {
        let given = given.map(|token| self.sent(token, "TOKEN"));
        given.or_else(|| (!self.client.transport.show_only).then(draw_token))
    }

    /// A list that is never split into pages.
    async fn whole_list<T: DeserializeOwned>(&self, path: String) -> Result<Vec<T>, Error> {
        Ok(self.client.ask::<coracle_api::Page<T>>(Call::get(path)).await?.items)
    }

    /// A secret as it goes into a body. A call that is only shown has a variable of the shell in its place.
    fn sent(&self, secret: &Secret, variable: &str) -> Secret {
        let is_hidden = self.client.transport.show_only && !secret.0.is_empty();
        if is_hidden { Secret(crate::curl::variable(variable)) } else { secret.clone() }
    }

    /// What is wrong with the answer is said without quoting it.
    async fn ask_for_secret<T: DeserializeOwned>(&self, call: Call) -> Result<T, Error> {
        let answer = self.client.send(call).await?;
        let strange = |_| Error::Protocol(format!("it has no token status={}", answer.status));
        serde_json::from_slice(&answer.body).map_err(strange)
    }
}

fn path(kind: &str, name: &str) -> String {
    format!("/v1/auth/{kind}/{}", escape(name.as_bytes()))
}

fn put(kind: &str, name: &str, expect: Expect) -> Call {
    let call = Call::change(Method::PUT, path(kind, name));
    match expect {
        Expect::Anything => call,
        Expect::Absent => call.header("if-none-match", "*"),
        Expect::Present => call.header("if-match", "*"),
        Expect::Revision(revision) => call.header("if-match", format!("\"{revision}\"")),
    }
}
