//! The user methods of etcd's Auth service, which manage users, their passwords and their roles.

use coracle_api::ErrorCode;
use coracle_api::auth::Secret;
use coracle_app::auth::admin::{self, AuthRecord};
use coracle_app::{ApiError, etcd};
use coracle_store::Selection;
use coracle_store::auth::{AuthKeyKind, PasswordHash, Privilege, User};
use coracle_store::command::Precondition;
use tonic::Status;

use super::{
    ROOT, edit, header_response, invalid_auth_management, lookup_name, names, remove, roles, with_etcd_error,
};
use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::wire::auth::{
    ChangePasswordRequest, GrantRoleRequest, NameRequest, RevokeRoleRequest, Roles, UserAddRequest, Users,
};
use crate::wire::{EmptyMessage, HeaderResponse};

/// Hashes a password for storage. An empty password means that the user has none.
async fn hash_password(
    call: &EtcdCall,
    user: &str,
    password: String,
    hashed: &str,
) -> GrpcResult<Option<PasswordHash>> {
    if !hashed.is_empty() {
        return Err(Status::invalid_argument(
            "coracle: hashedPassword is not supported, because passwords are hashed with argon2id instead of bcrypt; send password instead",
        ));
    }
    if password.is_empty() {
        return Ok(None);
    }
    call.app.password_for(user, &Secret(password)).await.or_status().map(Some)
}

pub async fn add(call: EtcdCall, request: UserAddRequest) -> GrpcResult<HeaderResponse> {
    let UserAddRequest { name, password, options, hashed_password } = request;
    call.audit_detail(|| format!("name={name:?}"));
    if name.is_empty() {
        return Err(errors::user_name_empty());
    }
    let name = admin::validate_name(&name).or_status()?;
    let has_none = options.is_some_and(|options| options.no_password);
    let password =
        if has_none { None } else { hash_password(&call, &name, password, &hashed_password).await? };
    let change = User { roles: Vec::new(), password }.change(name, Precondition::Absent).or_status()?;
    let added = admin::change(&call.app, call.caller(), vec![change]).await;
    with_etcd_error(added, ErrorCode::AlreadyExists, "user name already exists")
        .map(|_| header_response(&call))
}

/// `Auth.UserGet`. A user needs no permission to read its own list of roles.
pub async fn get(call: EtcdCall, request: NameRequest) -> GrpcResult<Roles> {
    if call.auth.principal.user_name() != Some(&request.name) {
        call.require(|| Privilege::ReadAccess.permission()).await.or_status()?;
    }
    etcd::prepare_read(&call.app, &call.caller(), &Selection::All, false).await.or_status()?;
    let (user, _) =
        admin::find::<User>(&call.app, &lookup_name(AuthKeyKind::User, &request.name).or_status()?)
            .or_status()?;
    Ok(Roles { header: call.header_now(), roles: user.roles.into_iter().map(Into::into).collect() })
}

pub async fn list(call: EtcdCall, _: EmptyMessage) -> GrpcResult<Users> {
    Ok(Users { header: call.header_now(), users: names(&call, AuthKeyKind::User) })
}

pub async fn delete(call: EtcdCall, request: NameRequest) -> GrpcResult<HeaderResponse> {
    remove(&call, AuthKeyKind::User, &request.name).await
}

pub async fn change_password(call: EtcdCall, request: ChangePasswordRequest) -> GrpcResult<HeaderResponse> {
    let ChangePasswordRequest { name, password, hashed_password } = request;
    call.audit_detail(|| format!("name={name:?}"));
    let password = hash_password(&call, &name, password, &hashed_password).await?;
    edit(&call, &name, |user| Ok(User { password, ..user })).await.or_status()
}

pub async fn grant(
    call: EtcdCall,
    GrantRoleRequest { user, role }: GrantRoleRequest,
) -> GrpcResult<HeaderResponse> {
    call.audit_detail(|| format!("name={user:?} role={role:?}"));
    admin::find::<User>(&call.app, &lookup_name(AuthKeyKind::User, &user).or_status()?).or_status()?;
    let role = lookup_name(AuthKeyKind::Role, &role).or_status()?;

    // etcd allows granting `root` without adding the role first.
    if &*role == ROOT {
        match roles::create(&call, role.clone()).await {
            Err(error) if error.code != ErrorCode::AlreadyExists => return Err(errors::status(&error)),
            _ => {}
        }
    }

    let grant = |mut user: User| {
        user.roles.push(role.clone());
        Ok(user)
    };
    edit(&call, &user, grant).await.or_status()
}

pub async fn revoke(
    call: EtcdCall,
    RevokeRoleRequest { name, role }: RevokeRoleRequest,
) -> GrpcResult<HeaderResponse> {
    const NOT_GRANTED: &str = "role is not granted to the user";
    call.audit_detail(|| format!("name={name:?} role={role:?}"));
    let role = admin::validate_name(&role).unwrap_or_default();

    if &*role == ROOT
        && admin::validate_name(&name).is_ok_and(|name| &*name == ROOT)
        && call.app.is_auth_enabled()
    {
        return Err(invalid_auth_management());
    }

    let revoke = |mut user: User| {
        let index = user.roles.iter().position(|it| *it == role);
        user.roles.remove(index.ok_or_else(|| ApiError::new(ErrorCode::RoleNotFound, NOT_GRANTED))?);
        Ok(user)
    };
    with_etcd_error(edit(&call, &name, revoke).await, ErrorCode::RoleNotFound, NOT_GRANTED)
}
