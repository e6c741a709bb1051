//! ② Roles, users and tokens: read, made, changed, removed; closing a cluster; logging in and out.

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
/// Rules of a role, and roles of a user or token.
pub const RULES: usize = 1_000;
pub const ROLES: usize = 100;
/// The default lifetime of a token.
pub const TOKEN_TTL: Span = Span::from_millis_saturating(90 * 86_400_000);
/// The name of the first administrator's role and token.
pub const ADMIN: &str = "admin";

/// What is kept under a name.
pub trait Kept: Clone + Send + Sync + 'static {
    const KIND: Kind;

    fn decode(value: &[u8]) -> Self;

    /// The change that keeps it.
    ///
    /// # Errors
    /// It is over a limit.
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

    /// One that is not yet made says as `expires` for how long it is good.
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

/// The name of a role, user or token, as it is kept.
///
/// # Errors
/// It is none.
pub fn name(given: &str) -> Result<Box<str>, Fault> {
    if is_misplaced(given) {
        return Err(Fault::new(
            Code::InvalidArgument,
            "a token stands where a name should: GET /v1/auth/me with it tells its name",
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
        format!("a role, user or token has a name of 1 to {NAME_BYTES} bytes without control characters"),
    ))
}

/// One of them, and the revision of its last change.
#[must_use]
pub fn read<T: Kept>(view: View<'_>, name: &str) -> Option<(T, Revision)> {
    view.get(&T::KIND.key(name)).map(|record| (T::decode(&record.value), record.mod_revision))
}

/// Names behind a name, at most so many.
#[must_use]
pub fn names(view: View<'_>, kind: Kind, after: Option<&str>, limit: usize) -> Vec<String> {
    let start = after.map_or_else(|| kind.key(""), |after| kind.key(after).within(&[&[0]]));
    let all = view.seek(&start).map_while(|(key, _)| Kind::of(key).filter(|(of, _)| *of == kind));
    all.take(limit).map(|(_, name)| name.to_owned()).collect()
}

/// All records of a kind whose names have this prefix. The name of a login is its user's name, a zero byte and a number.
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

/// Look at the state of this node, with the index of who is known.
pub fn look<T>(app: &App, look: impl FnOnce(View<'_>, &Policy) -> T) -> T {
    app.node.read(|store| look(store.view(), store.policy()))
}

/// One of them as this node has it.
///
/// # Errors
/// There is none.
pub fn find<T: Kept>(app: &App, name: &str) -> Result<(T, Revision), Fault> {
    look(app, |view, _| read(view, name)).ok_or_else(|| denied(&Denial::Missing(T::KIND, name.into())))
}

/// Make changes, all or none. This node has them when they are answered.
///
/// # Errors
/// One of them is denied; and what can go wrong with any change.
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

/// Make one of what it is now, whoever else changes it meanwhile. Answers whether it is new.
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

/// A new token.
#[must_use]
pub fn draw() -> Secret {
    Secret::token(world::random())
}

/// What is kept of a token.
#[must_use]
pub fn digest(token: &Secret) -> Digest {
    identify::digest(token.0.as_bytes())
}

/// A token that is not yet made.
#[must_use]
pub fn token(digest: Digest, user: Option<Box<str>>, roles: Vec<Box<str>>, ttl: Option<Span>) -> Token {
    Token { expires: ttl.map(|ttl| Timestamp(ttl.as_millis())), ..Token::new(digest, user, roles) }
}

/// The changes that close a cluster with this permanent token of an administrator, whatever it had by that name.
#[must_use]
pub fn closing(digest: Digest) -> Vec<Change> {
    let role = Role { rules: vec![Rule::everything()], ..Role::default() };
    vec![
        Change::Role(ADMIN.into(), role, Precondition::None),
        Change::Token(ADMIN.into(), token(digest, None, vec![ADMIN.into()], None), None, Precondition::None),
        Change::Close(true),
    ]
}

/// The same by the node itself, for whoever can write to its disk. With `is_first` only where nobody has a name yet.
///
/// # Errors
/// `already_exists` if somebody has; and what can go wrong with any change.
pub async fn install(app: &App, digest: Digest, is_first: bool) -> Result<Done<()>, Fault> {
    let changes = is_first.then_some(Change::First).into_iter().chain(closing(digest)).collect();
    change(app, Caller::new(Principal::cluster(), Instant::now(), app.deadline()), changes).await
}

/// A token for a password, valid for `--login-ttl`.
///
/// # Errors
/// It is not the user's, too many were tried, or the log cannot be reached.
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
            // It was set anew a moment ago, perhaps to the same words.
            Err(Denial::Stranger) if std::mem::take(&mut may_be_behind) => {
                app.barrier(app.deadline()).await?;
            }
            done => return Ok(done.map_err(|denial| denied(&denial))?.map(|()| token)),
        }
    }
}

/// Give a user another password, for the one that it has. That ends its logins.
///
/// # Errors
/// As [`login`]; or the new one is none.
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

/// End the login that a pass has come by. A stranger has none.
///
/// # Errors
/// It has come by something else.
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
            "only the token of a login is logged out; one with a name is revoked by an administrator",
        )),
    }
}
