//! Administration of roles, users and tokens, enabling authentication, and logging in and out.

use coracle_api::auth::{Secret, is_misplaced};
use coracle_api::name::fold;
use coracle_api::{ErrorCode, Span};
use coracle_raft::runtime;
use coracle_store::auth::{
    AccessToken, AuthChange, AuthKeyKind, CredentialId, Denial, Digest, PasswordHash, Policy,
    RequiredPermission, Rights, Role, Rule, User, decode_stored,
};
use coracle_store::command::Precondition;
use coracle_store::{Action, Millis, Principal, Rejection, Revision, Timestamp, View};
use tokio::time::Instant;

use super::{AuthContext, ClientIdentity, authenticate, denial_error};
use crate::calendar::local_log_time;
use crate::error::rejection::too_large;
use crate::{ApiError, App, AppReply, Caller};

pub const NAME_BYTES: usize = 255;
/// The maximum number of rules per role and, below, of roles per user or token.
pub const MAX_RULES: usize = 1_000;
pub const MAX_ROLES: usize = 100;
/// The default lifetime of a token.
pub const TOKEN_TTL: Span = Span::from_millis_saturating(90 * 86_400_000);
/// The name of the first administrator's role and token.
pub const ADMIN: &str = "admin";

/// A role, user or token: an access-control record that is stored under a name.
pub trait AuthRecord: Clone + Send + Sync + 'static {
    const KIND: AuthKeyKind;

    fn decode(value: &[u8]) -> Self;

    /// Builds the change that stores this record.
    ///
    /// # Errors
    /// The record has too many rules or roles.
    fn change(self, name: Box<str>, precondition: Precondition) -> Result<AuthChange, ApiError>;
}

impl AuthRecord for Role {
    const KIND: AuthKeyKind = AuthKeyKind::Role;

    fn decode(value: &[u8]) -> Self {
        decode_stored(value)
    }

    fn change(self, name: Box<str>, precondition: Precondition) -> Result<AuthChange, ApiError> {
        check_limit("rules_per_role", self.rules.len(), MAX_RULES)?;
        Ok(AuthChange::Role { name, role: self, precondition })
    }
}

impl AuthRecord for User {
    const KIND: AuthKeyKind = AuthKeyKind::User;

    fn decode(value: &[u8]) -> Self {
        decode_stored(value)
    }

    fn change(self, name: Box<str>, precondition: Precondition) -> Result<AuthChange, ApiError> {
        Ok(AuthChange::User { name, user: Self { roles: role_set(self.roles)?, ..self }, precondition })
    }
}

impl AuthRecord for AccessToken {
    const KIND: AuthKeyKind = AuthKeyKind::Token;

    fn decode(value: &[u8]) -> Self {
        decode_stored(value)
    }

    /// In a token that is not stored yet, `expires` holds the lifetime instead of a point in time.
    fn change(self, name: Box<str>, precondition: Precondition) -> Result<AuthChange, ApiError> {
        let ttl = self.expires.map(|end| end.since(self.created_at));
        Ok(AuthChange::Token {
            name,
            token: Self { roles: role_set(self.roles)?, ..self },
            ttl,
            precondition,
        })
    }
}

fn role_set(mut roles: Vec<Box<str>>) -> Result<Vec<Box<str>>, ApiError> {
    roles.sort_unstable();
    roles.dedup();
    check_limit("roles_per_principal", roles.len(), MAX_ROLES).map(|()| roles)
}

fn check_limit(limit: &str, actual: usize, max: usize) -> Result<(), ApiError> {
    if actual > max { Err(too_large(limit, max as u64, Some(actual as u64))) } else { Ok(()) }
}

/// Validates the name of a role, user or token, and returns its normalized form.
///
/// # Errors
/// The name is empty, too long, `.` or `..`, contains control characters, or looks like a token.
pub fn validate_name(given: &str) -> Result<Box<str>, ApiError> {
    if is_misplaced(given) {
        return Err(ApiError::new(
            ErrorCode::InvalidArgument,
            "expected a name but got an access token; to find the token's name, call GET /v1/auth/me with it",
        ));
    }

    let name = fold(given);
    if (1..=NAME_BYTES).contains(&name.len())
        && !name.contains(char::is_control)
        && !matches!(&*name, "." | "..")
    {
        return Ok(name.into());
    }

    Err(ApiError::new(
        ErrorCode::InvalidArgument,
        format!(
            "the name of a role, user or token must be 1 to {NAME_BYTES} bytes long, without control characters, and not `.` or `..`"
        ),
    ))
}

/// Reads a record and the revision of its last change.
#[must_use]
pub fn read<T: AuthRecord>(view: View<'_>, name: &str) -> Option<(T, Revision)> {
    view.get(&T::KIND.key(name)).map(|record| (T::decode(&record.value), record.mod_revision))
}

/// Lists up to `limit` names of a kind that sort after `after`.
#[must_use]
pub fn names(view: View<'_>, kind: AuthKeyKind, after: Option<&str>, limit: usize) -> Vec<String> {
    let start = after.map_or_else(|| kind.key(""), |after| kind.key(after).extended(&[&[0]]));
    let all =
        view.seek(&start).map_while(|(key, _)| AuthKeyKind::parse_key(key).filter(|(of, _)| *of == kind));
    all.take(limit).map(|(_, name)| name.to_owned()).collect()
}

/// All records of a kind whose names have this prefix. The name of a login is its user's name, a zero byte and a
/// number.
#[must_use]
pub fn all<T: AuthRecord>(view: View<'_>, kind: AuthKeyKind, prefix: &str) -> Vec<(String, T)> {
    let records = view.forward_from_prefix(kind.key(prefix));
    records
        .filter_map(|(key, record)| {
            Some((AuthKeyKind::parse_key(key)?.1.to_owned(), T::decode(&record.value)))
        })
        .collect()
}

/// A user's logins that have not expired, the oldest first.
#[must_use]
pub fn logins(app: &App, user: &str) -> Vec<AccessToken> {
    let all = read_policy(app, |view, _| all::<AccessToken>(view, AuthKeyKind::Login, &format!("{user}\0")));
    all.into_iter().map(|(_, login)| login).filter(|it| it.expires > Some(local_log_time())).collect()
}

/// The principals that have a role.
#[must_use]
pub fn principals_with_role(app: &App, role: &str) -> Vec<Principal> {
    read_policy(app, |view, policy| {
        let users =
            names(view, AuthKeyKind::User, None, usize::MAX).into_iter().map(|it| Principal::user(&it));
        let tokens =
            names(view, AuthKeyKind::Token, None, usize::MAX).into_iter().map(|it| Principal::token(&it));
        users.chain(tokens).filter(|who| policy.roles_of(who).any(|(name, _)| name == role)).collect()
    })
}

/// The parts of a rule that a role, user or token lacks when authentication is enabled. `None` for an expired token.
///
/// # Errors
/// There is no such role, user or token.
pub fn missing_permissions(
    app: &App,
    kind: AuthKeyKind,
    name: &str,
    rule: &Rule,
) -> Result<Option<Vec<RequiredPermission>>, ApiError> {
    let who = match kind {
        AuthKeyKind::Role => {
            return Ok(Some(Rights::from_roles(&[&find::<Role>(app, name)?.0]).missing(rule)));
        }
        AuthKeyKind::User => find::<User>(app, name).map(|_| Principal::user(name))?,
        _ => match find::<AccessToken>(app, name)?.0 {
            AccessToken { expires: Some(end), .. } if end <= local_log_time() => return Ok(None),
            token => token.user.as_deref().map_or_else(|| Principal::token(name), Principal::user),
        },
    };
    Ok(read_policy(app, |_, policy| {
        policy.configured_rights(&who, local_log_time()).map(|it| it.missing(rule))
    }))
}

/// Reads this node's state together with its access policy.
pub fn read_policy<T>(app: &App, read_fn: impl FnOnce(View<'_>, &Policy) -> T) -> T {
    app.node.read(|store| read_fn(store.view(), store.policy()))
}

/// Reads a record from this node's state.
///
/// # Errors
/// There is no record with that name.
pub fn find<T: AuthRecord>(app: &App, name: &str) -> Result<(T, Revision), ApiError> {
    read_policy(app, |view, _| read(view, name))
        .ok_or_else(|| denial_error(&Denial::NotFound(T::KIND, name.into())))
}

/// Applies changes atomically. This node has applied them when the call returns.
///
/// # Errors
/// A change is denied, or the write fails.
pub async fn change(app: &App, caller: Caller, changes: Vec<AuthChange>) -> Result<AppReply<()>, ApiError> {
    propose(app, caller, changes).await?.map_err(|denial| denial_error(&denial))
}

pub(super) async fn propose(
    app: &App,
    caller: Caller,
    changes: Vec<AuthChange>,
) -> Result<Result<AppReply<()>, Denial>, ApiError> {
    let reply = app.propose(caller, Action::Auth(changes)).await?;
    if let Err(Rejection::Denied(denial)) = reply.result {
        return Ok(Err(*denial));
    }
    let done = AppReply::of(reply)?.map(drop);
    app.catch_up(done.revision).await.map_err(ApiError::with_unknown_effect)?;
    Ok(Ok(done))
}

/// Creates or updates a record by read-modify-write, retrying on concurrent changes. Returns whether it was created.
///
/// # Errors
/// Those of `edit`, and of [`change`].
pub async fn edit<T: AuthRecord>(
    app: &App,
    caller: Caller,
    name: &str,
    edit: impl Fn(Option<(T, Revision)>) -> Result<T, ApiError>,
) -> Result<AppReply<bool>, ApiError> {
    loop {
        app.read_barrier(caller.deadline).await?;
        if app.has_idempotency_key(&caller) {
            return Ok(change(app, caller, Vec::new()).await?.map(|()| false));
        }

        let before = read_policy(app, |view, _| read::<T>(view, name));
        let precondition = before.as_ref().map_or(Precondition::Absent, |(_, at)| Precondition::Matches(*at));
        match propose(app, caller.clone(), vec![edit(before)?.change(name.into(), precondition)?]).await? {
            Err(Denial::Conflict(kind, _)) if kind == T::KIND => {}
            done => {
                return Ok(done
                    .map_err(|denial| denial_error(&denial))?
                    .map(|()| precondition == Precondition::Absent));
            }
        }
    }
}

/// Generates a random access token.
#[must_use]
pub fn generate_token() -> Secret {
    Secret::token(runtime::random())
}

/// The hash under which a token is stored.
#[must_use]
pub fn digest(token: &Secret) -> Digest {
    authenticate::digest(token.0.as_bytes())
}

/// Builds a token record that is not stored yet.
#[must_use]
pub fn new_token(
    digest: Digest,
    user: Option<Box<str>>,
    roles: Vec<Box<str>>,
    ttl: Option<Span>,
) -> AccessToken {
    AccessToken {
        expires: ttl.map(|ttl| Timestamp(ttl.as_millis())),
        ..AccessToken::new(digest, user, roles)
    }
}

/// The changes that enable authentication with a permanent admin token. They replace any role or token named [`ADMIN`].
#[must_use]
pub fn enable_auth_changes(digest: Digest) -> Vec<AuthChange> {
    let role = Role { rules: vec![Rule::admin()], ..Role::default() };
    vec![
        AuthChange::Role { name: ADMIN.into(), role, precondition: Precondition::None },
        AuthChange::Token {
            name: ADMIN.into(),
            token: new_token(digest, None, vec![ADMIN.into()], None),
            ttl: None,
            precondition: Precondition::None,
        },
        AuthChange::SetEnabled { is_enabled: true },
    ]
}

/// Enables authentication on the node's own authority, for an operator who can write to its disk. With `is_first`, it
/// does so only if the cluster has no users or tokens yet.
///
/// # Errors
/// `already_exists` if `is_first` is set and there are users or tokens, or the write fails.
pub async fn install_admin(app: &App, digest: Digest, is_first: bool) -> Result<AppReply<()>, ApiError> {
    let changes = is_first
        .then_some(AuthChange::RequireNoPrincipals)
        .into_iter()
        .chain(enable_auth_changes(digest))
        .collect();
    change(app, Caller::new(Principal::cluster(), Instant::now(), app.deadline()), changes).await
}

/// Exchanges a password for a token that is valid for `--login-ttl`.
///
/// # Errors
/// The password is wrong, there were too many attempts, or the write fails.
pub async fn login(
    app: &App,
    client: &ClientIdentity,
    user: &str,
    password: &Secret,
) -> Result<AppReply<Secret>, ApiError> {
    let token = generate_token();
    let mut may_be_behind = true;
    loop {
        let (caller, stored) = verify_login(app, client, user, password).await?;
        let login = AuthChange::Login {
            password: stored,
            digest: digest(&token),
            ttl: Millis(app.config.login_ttl.as_millis()),
        };

        match propose(app, caller, vec![login]).await? {
            // The password was just set again, possibly to the same value.
            Err(Denial::Unauthenticated) if std::mem::take(&mut may_be_behind) => {
                app.read_barrier(app.deadline()).await?;
            }
            done => return Ok(done.map_err(|denial| denial_error(&denial))?.map(|()| token)),
        }
    }
}

/// Changes a user's password, given the current one. This ends the user's logins.
///
/// # Errors
/// Those of [`login`], or the new password is too short or too long.
pub async fn change_password(
    app: &App,
    client: &ClientIdentity,
    user: &str,
    [before, new]: [&Secret; 2],
) -> Result<AppReply<()>, ApiError> {
    let (caller, before) = verify_login(app, client, user, before).await?;
    let password = AuthChange::Password { current: before, new: app.password_for(&fold(user), new).await? };
    change(app, caller.with_deadline(app.deadline()), vec![password]).await
}

async fn verify_login(
    app: &App,
    client: &ClientIdentity,
    user: &str,
    password: &Secret,
) -> Result<(Caller, PasswordHash), ApiError> {
    let user = fold(user);
    let password = app.verify_current_password(client, &user, password).await?;
    let who = Principal::user(&user);
    if let Some(auth) = app.node.read(|store| {
        AuthContext::authenticated(store, who.clone(), Some(CredentialId::Password(password.salt)))
    }) {
        auth.count_request(app, || false)?;
    }
    Ok((Caller::new(who, Instant::now(), app.deadline()), password))
}

/// Ends the login with which the request authenticated. Returns false for an anonymous client, which has none.
///
/// # Errors
/// The request authenticated with something other than a login token.
pub async fn logout(app: &App, auth: &AuthContext, caller: Caller) -> Result<AppReply<bool>, ApiError> {
    let is_login = |digest: &Digest| {
        read_policy(app, |_, policy| {
            policy
                .token(digest)
                .is_some_and(|it| matches!(AuthKeyKind::parse_key(&it.key), Some((AuthKeyKind::Login, _))))
        })
    };
    match auth.authenticated.as_ref().map(|known| known.basis) {
        Some(Some(CredentialId::Token(digest))) if is_login(&digest) => {
            Ok(change(app, caller, vec![AuthChange::Logout(digest)]).await?.map(|()| true))
        }
        None => Ok(AppReply { revision: app.revision(), replayed: false, outcome: false }),
        _ => Err(ApiError::new(
            ErrorCode::InvalidArgument,
            "only a login token can be logged out; ask an administrator to revoke a named token",
        )),
    }
}
