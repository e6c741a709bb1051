//! Administration of roles, users and tokens, enabling authentication, and logging in and out.

use coracle_api::auth::{Secret, is_misplaced};
use coracle_api::name::fold;
use coracle_api::{Code, Span};
use coracle_raft::world;
use coracle_store::access::{
    Basis, Change, Denial, Digest, Kind, Need, Password, Policy, Rights, Role, Rule, Token, User, decoded,
};
use coracle_store::command::Precondition;
use coracle_store::{Action, Level, Millis, Principal, Refusal, Revision, Timestamp, View};
use tokio::time::Instant;

use super::{Pass, Visitor, denied, identify};
use crate::refusal::too_large;
use crate::{App, Caller, Done, Fault};

pub const NAME_BYTES: usize = 255;
/// The maximum number of rules per role and, below, of roles per user or token.
pub const RULES: usize = 1_000;
pub const ROLES: usize = 100;
/// The default lifetime of a token.
pub const TOKEN_TTL: Span = Span::from_millis_saturating(90 * 86_400_000);
/// The name of the first administrator's role and token.
pub const ADMIN: &str = "admin";

/// A role, user or token: an access-control record that is stored under a name.
pub trait Kept: Clone + Send + Sync + 'static {
    const KIND: Kind;

    fn decode(value: &[u8]) -> Self;

    /// Builds the change that stores this record.
    ///
    /// # Errors
    /// The record has too many rules or roles.
    fn change(self, name: Box<str>, precondition: Precondition) -> Result<Change, Fault>;
}

impl Kept for Role {
    const KIND: Kind = Kind::Role;

    fn decode(value: &[u8]) -> Self {
        decoded(value)
    }

    fn change(self, name: Box<str>, precondition: Precondition) -> Result<Change, Fault> {
        at_most("rules_per_role", self.rules.len(), RULES)?;
        Ok(Change::Role(name, self, precondition))
    }
}

impl Kept for User {
    const KIND: Kind = Kind::User;

    fn decode(value: &[u8]) -> Self {
        decoded(value)
    }

    fn change(self, name: Box<str>, precondition: Precondition) -> Result<Change, Fault> {
        Ok(Change::User(name, Self { roles: role_set(self.roles)?, ..self }, precondition))
    }
}

impl Kept for Token {
    const KIND: Kind = Kind::Token;

    fn decode(value: &[u8]) -> Self {
        decoded(value)
    }

    /// In a token that is not stored yet, `expires` holds the lifetime instead of a point in time.
    fn change(self, name: Box<str>, precondition: Precondition) -> Result<Change, Fault> {
        let ttl = self.expires.map(|end| end.since(self.made));
        Ok(Change::Token(name, Self { roles: role_set(self.roles)?, ..self }, ttl, precondition))
    }
}

fn role_set(mut roles: Vec<Box<str>>) -> Result<Vec<Box<str>>, Fault> {
    roles.sort_unstable();
    roles.dedup();
    at_most("roles_per_principal", roles.len(), ROLES).map(|()| roles)
}

fn at_most(limit: &str, actual: usize, max: usize) -> Result<(), Fault> {
    if actual > max { Err(too_large(limit, max as u64, Some(actual as u64))) } else { Ok(()) }
}

/// Validates the name of a role, user or token, and returns its normalized form.
///
/// # Errors
/// The name is empty, too long, `.` or `..`, contains control characters, or looks like a token.
pub fn name(given: &str) -> Result<Box<str>, Fault> {
    if is_misplaced(given) {
        return Err(Fault::new(
            Code::InvalidArgument,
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
    Err(Fault::new(
        Code::InvalidArgument,
        format!(
            "the name of a role, user or token must be 1 to {NAME_BYTES} bytes long, without control characters, and not `.` or `..`"
        ),
    ))
}

/// Reads a record and the revision of its last change.
#[must_use]
pub fn read<T: Kept>(view: View<'_>, name: &str) -> Option<(T, Revision)> {
    view.get(&T::KIND.key(name)).map(|record| (T::decode(&record.value), record.mod_revision))
}

/// Lists up to `limit` names of a kind that sort after `after`.
#[must_use]
pub fn names(view: View<'_>, kind: Kind, after: Option<&str>, limit: usize) -> Vec<String> {
    let start = after.map_or_else(|| kind.key(""), |after| kind.key(after).within(&[&[0]]));
    let all = view.seek(&start).map_while(|(key, _)| Kind::of(key).filter(|(of, _)| *of == kind));
    all.take(limit).map(|(_, name)| name.to_owned()).collect()
}

/// All records of a kind whose names have this prefix. The name of a login is its user's name, a zero byte and a
/// number.
#[must_use]
pub fn all<T: Kept>(view: View<'_>, kind: Kind, prefix: &str) -> Vec<(String, T)> {
    let records = view.front(kind.key(prefix));
    records
        .filter_map(|(key, record)| Some((Kind::of(key)?.1.to_owned(), T::decode(&record.value))))
        .collect()
}

/// A user's logins that have not expired, the oldest first.
#[must_use]
pub fn logins(app: &App, user: &str) -> Vec<Token> {
    let all = look(app, |view, _| all::<Token>(view, Kind::Login, &format!("{user}\0")));
    all.into_iter().map(|(_, login)| login).filter(|it| it.expires > Some(world::wall())).collect()
}

/// The principals that have a role.
#[must_use]
pub fn holders_of(app: &App, role: &str) -> Vec<Principal> {
    look(app, |view, policy| {
        let users = names(view, Kind::User, None, usize::MAX).into_iter().map(|it| Principal::user(&it));
        let tokens = names(view, Kind::Token, None, usize::MAX).into_iter().map(|it| Principal::token(&it));
        users.chain(tokens).filter(|who| policy.roles_of(who).any(|(name, _)| name == role)).collect()
    })
}

/// The parts of a rule that a role, user or token lacks when authentication is enabled. `None` for an expired token.
///
/// # Errors
/// There is no such role, user or token.
pub fn missing(app: &App, kind: Kind, name: &str, rule: &Rule) -> Result<Option<Vec<Need>>, Fault> {
    let who = match kind {
        Kind::Role => return Ok(Some(Rights::of(&[&find::<Role>(app, name)?.0]).missing(rule))),
        Kind::User => find::<User>(app, name).map(|_| Principal::user(name))?,
        _ => match find::<Token>(app, name)?.0 {
            Token { expires: Some(end), .. } if end <= world::wall() => return Ok(None),
            token => token.user.as_deref().map_or_else(|| Principal::token(name), Principal::user),
        },
    };
    Ok(look(app, |_, policy| policy.configured_rights(&who, world::wall()).map(|it| it.missing(rule))))
}

/// Reads this node's state together with its access policy.
pub fn look<T>(app: &App, look: impl FnOnce(View<'_>, &Policy) -> T) -> T {
    app.node.read(|store| look(store.view(), store.policy()))
}

/// Reads a record from this node's state.
///
/// # Errors
/// There is no record with that name.
pub fn find<T: Kept>(app: &App, name: &str) -> Result<(T, Revision), Fault> {
    look(app, |view, _| read(view, name)).ok_or_else(|| denied(&Denial::Missing(T::KIND, name.into())))
}

/// Applies changes atomically. This node has applied them when the call returns.
///
/// # Errors
/// A change is denied, or the write fails.
pub async fn change(app: &App, caller: Caller, changes: Vec<Change>) -> Result<Done<()>, Fault> {
    propose(app, caller, changes).await?.map_err(|denial| denied(&denial))
}

pub(super) async fn propose(
    app: &App,
    caller: Caller,
    changes: Vec<Change>,
) -> Result<Result<Done<()>, Denial>, Fault> {
    app.needs(changes.iter().map(Change::level).max().unwrap_or(Level::SIX), caller.deadline).await?;
    let reply = app.propose(caller, Action::Access(changes)).await?;
    if let Err(Refusal::Denied(denial)) = reply.result {
        return Ok(Err(*denial));
    }
    let done = Done::of(reply)?.map(drop);
    app.catch_up(done.revision).await.map_err(Fault::after_entry)?;
    Ok(Ok(done))
}

/// Creates or updates a record by read-modify-write, retrying on concurrent changes. Returns whether it was created.
///
/// # Errors
/// Those of `edit`, and of [`change`].
pub async fn edit<T: Kept>(
    app: &App,
    caller: Caller,
    name: &str,
    edit: impl Fn(Option<(T, Revision)>) -> Result<T, Fault>,
) -> Result<Done<bool>, Fault> {
    loop {
        app.barrier(caller.deadline).await?;
        if app.remembers(&caller) {
            return Ok(change(app, caller, Vec::new()).await?.map(|()| false));
        }
        let before = look(app, |view, _| read::<T>(view, name));
        let precondition = before.as_ref().map_or(Precondition::Absent, |(_, at)| Precondition::Matches(*at));
        match propose(app, caller.clone(), vec![edit(before)?.change(name.into(), precondition)?]).await? {
            Err(Denial::Other(kind, _)) if kind == T::KIND => {}
            done => {
                return Ok(done
                    .map_err(|denial| denied(&denial))?
                    .map(|()| precondition == Precondition::Absent));
            }
        }
    }
}

/// Generates a random access token.
#[must_use]
pub fn draw() -> Secret {
    Secret::token(world::random())
}

/// The hash under which a token is stored.
#[must_use]
pub fn digest(token: &Secret) -> Digest {
    identify::digest(token.0.as_bytes())
}

/// Builds a token record that is not stored yet.
#[must_use]
pub fn token(digest: Digest, user: Option<Box<str>>, roles: Vec<Box<str>>, ttl: Option<Span>) -> Token {
    Token { expires: ttl.map(|ttl| Timestamp(ttl.as_millis())), ..Token::new(digest, user, roles) }
}

/// The changes that enable authentication with a permanent admin token. They replace any role or token named [`ADMIN`].
#[must_use]
pub fn closing(digest: Digest) -> Vec<Change> {
    let role = Role { rules: vec![Rule::everything()], ..Role::default() };
    vec![
        Change::Role(ADMIN.into(), role, Precondition::None),
        Change::Token(ADMIN.into(), token(digest, None, vec![ADMIN.into()], None), None, Precondition::None),
        Change::Close(true),
    ]
}

/// Enables authentication on the node's own authority, for an operator who can write to its disk. With `is_first`, it
/// does so only if the cluster has no users or tokens yet.
///
/// # Errors
/// `already_exists` if `is_first` is set and there are users or tokens, or the write fails.
pub async fn install(app: &App, digest: Digest, is_first: bool) -> Result<Done<()>, Fault> {
    let changes = is_first.then_some(Change::First).into_iter().chain(closing(digest)).collect();
    change(app, Caller::new(Principal::cluster(), Instant::now(), app.deadline()), changes).await
}

/// Exchanges a password for a token that is valid for `--login-ttl`.
///
/// # Errors
/// The password is wrong, there were too many attempts, or the write fails.
pub async fn login(
    app: &App,
    visitor: &Visitor,
    user: &str,
    password: &Secret,
) -> Result<Done<Secret>, Fault> {
    let (token, mut may_be_behind) = (draw(), true);
    loop {
        let (caller, stored) = proven(app, visitor, user, password).await?;
        let login = Change::Login(stored, digest(&token), Millis(app.config.login_ttl.as_millis()));
        match propose(app, caller, vec![login]).await? {
            // The password was just set again, possibly to the same value.
            Err(Denial::Stranger) if std::mem::take(&mut may_be_behind) => {
                app.barrier(app.deadline()).await?;
            }
            done => return Ok(done.map_err(|denial| denied(&denial))?.map(|()| token)),
        }
    }
}

/// Changes a user's password, given the current one. This ends the user's logins.
///
/// # Errors
/// Those of [`login`], or the new password is too short or too long.
pub async fn change_password(
    app: &App,
    visitor: &Visitor,
    user: &str,
    [before, new]: [&Secret; 2],
) -> Result<Done<()>, Fault> {
    let (caller, before) = proven(app, visitor, user, before).await?;
    let password = Change::Password(before, app.password_for(&fold(user), new).await?);
    change(app, caller.until(app.deadline()), vec![password]).await
}

async fn proven(
    app: &App,
    visitor: &Visitor,
    user: &str,
    password: &Secret,
) -> Result<(Caller, Password), Fault> {
    let user = fold(user);
    let password = app.verify_newest(visitor, &user, password).await?;
    let who = Principal::user(&user);
    if let Some(pass) =
        app.node.read(|store| Pass::known(store, who.clone(), Some(Basis::Password(password.salt))))
    {
        pass.count_request(app, || false)?;
    }
    Ok((Caller::new(who, Instant::now(), app.deadline()), password))
}

/// Ends the login with which the request authenticated. Returns false for an anonymous client, which has none.
///
/// # Errors
/// The request authenticated with something other than a login token.
pub async fn logout(app: &App, pass: &Pass, caller: Caller) -> Result<Done<bool>, Fault> {
    let is_login = |digest: &Digest| {
        look(app, |_, policy| {
            policy.bearer(digest).is_some_and(|it| matches!(Kind::of(&it.key), Some((Kind::Login, _))))
        })
    };
    match pass.known.as_ref().map(|known| known.basis) {
        Some(Some(Basis::Token(digest))) if is_login(&digest) => {
            Ok(change(app, caller, vec![Change::Logout(digest)]).await?.map(|()| true))
        }
        None => Ok(Done { revision: app.revision(), replayed: false, outcome: false }),
        _ => Err(Fault::new(
            Code::InvalidArgument,
            "only a login token can be logged out; ask an administrator to revoke a named token",
        )),
    }
}
