//! The role methods of etcd's Auth service. They change only a role's rules for keys, and preserve everything else.

use coracle_api::ErrorCode;
use coracle_app::auth::admin::{self, AuthRecord};
use coracle_app::auth::rules;
use coracle_app::{ApiError, etcd};
use coracle_store::auth::{AuthKeyKind, Privilege, Role, Rule, Verb, Verbs};
use coracle_store::command::Precondition;
use coracle_store::{ResourceType, Selection};

use super::{
    ROOT, edit, header_response, invalid_auth_management, lookup_name, names, permission, remove,
    with_etcd_error,
};
use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::wire::auth::{
    GrantPermissionRequest, NameRequest, Permission, Permissions, RevokePermissionRequest, RoleRequest, Roles,
};
use crate::wire::{EmptyMessage, HeaderResponse};

/// Creates a role. `root` allows everything, and creating it again succeeds: unlike in etcd, granting `root` to a user
/// already creates it.
pub(super) async fn create(call: &EtcdCall, name: Box<str>) -> Result<(), ApiError> {
    let is_root = &*name == ROOT;
    if is_root && admin::find::<Role>(&call.app, ROOT).is_ok_and(|(role, _)| role.is_admin()) {
        return Ok(());
    }
    let role = Role { rules: is_root.then(Rule::admin).into_iter().collect(), ..Role::default() };
    admin::change(&call.app, call.caller(), vec![role.change(name, Precondition::Absent)?]).await.map(drop)
}

pub async fn add(call: EtcdCall, NameRequest { name }: NameRequest) -> GrpcResult<HeaderResponse> {
    call.audit_detail(|| format!("name={name:?}"));
    if name.is_empty() {
        return Err(errors::invalid("role name is empty"));
    }
    let made = create(&call, admin::validate_name(&name).or_status()?).await;
    with_etcd_error(made, ErrorCode::AlreadyExists, "role name already exists")
        .map(|()| header_response(&call))
}

/// `Auth.RoleGet`. A caller needs no permission to read its own roles.
pub async fn get(call: EtcdCall, request: RoleRequest) -> GrpcResult<Permissions> {
    etcd::prepare_read(&call.app, &call.caller(), &Selection::All, false).await.or_status()?;
    let own = admin::read_policy(&call.app, |_, policy| {
        policy.roles_of(&call.auth.principal).find(|(name, _)| *name == request.role).map(|it| it.1.clone())
    });
    let role = if let Some(role) = own {
        role
    } else {
        call.require(|| Privilege::ReadAccess.permission()).await.or_status()?;
        admin::find::<Role>(&call.app, &lookup_name(AuthKeyKind::Role, &request.role).or_status()?)
            .or_status()?
            .0
    };

    let mut perm: Vec<_> = if role.is_admin() {
        vec![permission::root_permission()]
    } else {
        role.rules.iter().filter_map(permission::from_rule).collect()
    };
    perm.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(Permissions { header: call.header_now(), perm })
}

pub async fn list(call: EtcdCall, _: EmptyMessage) -> GrpcResult<Roles> {
    Ok(Roles { header: call.header_now(), roles: names(&call, AuthKeyKind::Role) })
}

pub async fn delete(call: EtcdCall, request: RoleRequest) -> GrpcResult<HeaderResponse> {
    remove(&call, AuthKeyKind::Role, &request.role).await
}

fn has_range(rule: &Rule, key: &[u8], end: &[u8]) -> bool {
    permission::from_rule(rule).is_some_and(|it| it.key == key && it.range_end == end)
}

fn is_key_rule(rule: &Rule) -> bool {
    rule.names.first().resource_type() == ResourceType::KV
}

/// Fails if a rule for all resource types covers the same range and would still allow more than the verbs in `left`.
fn check_wildcard_rules(role: &Role, key: &[u8], end: &[u8], left: Verbs) -> Result<(), ApiError> {
    let allows_more = |it: &Rule| {
        [Verb::Read, Verb::Write]
            .into_iter()
            .any(|verb| (it.verbs.has(verb) || it.verbs.has(Verb::Admin)) && !left.has(verb))
    };
    let wider = role
        .rules
        .iter()
        .find(|it| !role.is_admin() && !is_key_rule(it) && has_range(it, key, end) && allows_more(it));
    wider.map_or(Ok(()), |wider| {
        let detail =
            format!("the role has this permission through a rule that covers more than keys; change it with `coracle role set` rule={:?}", rules::text(wider));
        Err(ApiError::new(ErrorCode::InvalidArgument, detail))
    })
}

/// `Auth.RoleGrantPermission`. The permission replaces an existing one for the same key range.
pub async fn grant(call: EtcdCall, request: GrantPermissionRequest) -> GrpcResult<HeaderResponse> {
    let GrantPermissionRequest { name, perm } = request;
    let perm = perm.ok_or_else(|| errors::invalid("permission not given"))?;
    let rule = permission::to_rule(&perm).ok_or_else(invalid_auth_management)?;
    let Permission { key, range_end, .. } = &perm;

    let text = rules::text(&rule);
    if text.len() > rules::RULE_BYTES {
        return Err(coracle_app::error::rejection::too_large("rule_bytes", rules::RULE_BYTES as u64, None))
            .or_status();
    }

    call.audit_detail(|| format!("name={name:?} rule={text:?}"));
    let grant = |mut role: Role| {
        check_wildcard_rules(&role, key, range_end, rule.verbs)?;
        let is_same = |it: &Rule| is_key_rule(it) && has_range(it, key, range_end);
        let index = role.rules.iter().position(is_same).unwrap_or(role.rules.len());
        role.rules.retain(|it| !is_same(it));
        role.rules.insert(index, rule.clone());
        Ok(role)
    };
    edit(&call, &name, grant).await.or_status()
}

pub async fn revoke(call: EtcdCall, request: RevokePermissionRequest) -> GrpcResult<HeaderResponse> {
    const NOT_GRANTED: &str = "permission is not granted to the role";
    let RevokePermissionRequest { role, key, range_end } = request;
    call.audit_detail(|| format!("name={role:?} key={key:?} range_end={range_end:?}"));
    let revoke = |mut role: Role| {
        check_wildcard_rules(&role, &key, &range_end, Verbs::default())?;
        let before = role.rules.len();
        role.rules.retain(|it| !(is_key_rule(it) && has_range(it, &key, &range_end)));
        if role.rules.len() < before {
            Ok(role)
        } else {
            Err(ApiError::new(ErrorCode::KeyNotFound, NOT_GRANTED))
        }
    };
    with_etcd_error(edit(&call, &role, revoke).await, ErrorCode::KeyNotFound, NOT_GRANTED)
}
