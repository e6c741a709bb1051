//! The user methods of etcd's Auth service, which manage users, their passwords and their roles.

use coracle_api::Code;
use coracle_api::auth::Secret;
use coracle_app::access::admin::{self, Kept};
use coracle_app::{Fault, etcd};
use coracle_store::Selection;
use coracle_store::access::{Kind, Password, Privilege, User};
use coracle_store::command::Precondition;
use tonic::Status;

use super::{ROOT, bare, edit, mismanaged, names, remove, roles, said_as, sought};
use crate::call::{Answer, Call, Said};
use crate::errors;
use crate::wire::auth::{
    ChangePasswordRequest, GrantRoleRequest, NameRequest, RevokeRoleRequest, Roles, UserAddRequest, Users,
};
use crate::wire::{Bare, Nothing};

/// Hashes a password for storage. An empty password means that the user has none.
async fn hashed(call: &Call, user: &str, password: String, hashed: &str) -> Answer<Option<Password>> {
    if !hashed.is_empty() {
        return Err(Status::invalid_argument(
            "coracle: hashedPassword is not supported, because passwords are hashed with argon2id instead of bcrypt; send password instead",
        ));
    }
    if password.is_empty() {
        return Ok(None);
    }
    call.app.password_for(user, &Secret(password)).await.said().map(Some)
}

pub async fn add(call: Call, request: UserAddRequest) -> Answer<Bare> {
    let UserAddRequest { name, password, options, hashed_password } = request;
    call.note(|| format!("name={name:?}"));
    if name.is_empty() {
        return Err(errors::nameless());
    }
    let name = admin::name(&name).said()?;
    let has_none = options.is_some_and(|options| options.no_password);
    let password = if has_none { None } else { hashed(&call, &name, password, &hashed_password).await? };
    let change = User { roles: Vec::new(), password }.change(name, Precondition::Absent).said()?;
    let added = admin::change(&call.app, call.caller(), vec![change]).await;
    said_as(added, Code::AlreadyExists, "user name already exists").map(|_| bare(&call))
}

/// `Auth.UserGet`. A user needs no permission to read its own list of roles.
pub async fn get(call: Call, request: NameRequest) -> Answer<Roles> {
    if call.pass.principal.user_name() != Some(&request.name) {
        call.demand(|| Privilege::ReadAccess.need()).await.said()?;
    }
    etcd::settle(&call.app, &call.caller(), &Selection::All, false).await.said()?;
    let (user, _) = admin::find::<User>(&call.app, &sought(Kind::User, &request.name).said()?).said()?;
    Ok(Roles { header: call.header_now(), roles: user.roles.into_iter().map(Into::into).collect() })
}

pub async fn list(call: Call, _: Nothing) -> Answer<Users> {
    Ok(Users { header: call.header_now(), users: names(&call, Kind::User) })
}

pub async fn delete(call: Call, request: NameRequest) -> Answer<Bare> {
    remove(&call, Kind::User, &request.name).await
}

pub async fn change_password(call: Call, request: ChangePasswordRequest) -> Answer<Bare> {
    let ChangePasswordRequest { name, password, hashed_password } = request;
    call.note(|| format!("name={name:?}"));
    let password = hashed(&call, &name, password, &hashed_password).await?;
    edit(&call, &name, |user| Ok(User { password, ..user })).await.said()
}

pub async fn grant(call: Call, GrantRoleRequest { user, role }: GrantRoleRequest) -> Answer<Bare> {
    call.note(|| format!("name={user:?} role={role:?}"));
    admin::find::<User>(&call.app, &sought(Kind::User, &user).said()?).said()?;
    let role = sought(Kind::Role, &role).said()?;
    // etcd allows granting `root` without adding the role first.
    if &*role == ROOT {
        match roles::make(&call, role.clone()).await {
            Err(fault) if fault.code != Code::AlreadyExists => return Err(errors::status(&fault)),
            _ => {}
        }
    }
    let grant = |mut user: User| {
        user.roles.push(role.clone());
        Ok(user)
    };
    edit(&call, &user, grant).await.said()
}

pub async fn revoke(call: Call, RevokeRoleRequest { name, role }: RevokeRoleRequest) -> Answer<Bare> {
    const NOT_GRANTED: &str = "role is not granted to the user";
    call.note(|| format!("name={name:?} role={role:?}"));
    let role = admin::name(&role).unwrap_or_default();
    if &*role == ROOT && admin::name(&name).is_ok_and(|name| &*name == ROOT) && call.app.is_closed() {
        return Err(mismanaged());
    }
    let revoke = |mut user: User| {
        let place = user.roles.iter().position(|it| *it == role);
        user.roles.remove(place.ok_or_else(|| Fault::new(Code::RoleNotFound, NOT_GRANTED))?);
        Ok(user)
    };
    said_as(edit(&call, &name, revoke).await, Code::RoleNotFound, NOT_GRANTED)
}
