//! The role methods of etcd's Auth service. They change only a role's rules for keys, and preserve everything else.

use coracle_api::Code;
use coracle_app::access::admin::{self, Kept};
use coracle_app::access::rules;
use coracle_app::{Fault, etcd};
use coracle_store::access::{Kind, Privilege, Role, Rule, Verb, Verbs};
use coracle_store::command::Precondition;
use coracle_store::{Family, Selection};

use super::{ROOT, bare, edit, mismanaged, names, permission, remove, said_as, sought};
use crate::call::{Answer, Call, Said};
use crate::errors;
use crate::wire::auth::{
    GrantPermissionRequest, NameRequest, Permission, Permissions, RevokePermissionRequest, RoleRequest, Roles,
};
use crate::wire::{Bare, Nothing};

/// Creates a role. `root` allows everything, and creating it again succeeds: unlike in etcd, granting `root` to a user
/// already creates it.
pub(super) async fn make(call: &Call, name: Box<str>) -> Result<(), Fault> {
    let is_root = &*name == ROOT;
    if is_root && admin::find::<Role>(&call.app, ROOT).is_ok_and(|(role, _)| role.is_admin()) {
        return Ok(());
    }
    let role = Role { rules: is_root.then(Rule::everything).into_iter().collect(), ..Role::default() };
    admin::change(&call.app, call.caller(), vec![role.change(name, Precondition::Absent)?]).await.map(drop)
}

pub async fn add(call: Call, NameRequest { name }: NameRequest) -> Answer<Bare> {
    call.note(|| format!("name={name:?}"));
    if name.is_empty() {
        return Err(errors::invalid("role name is empty"));
    }
    let made = make(&call, admin::name(&name).said()?).await;
    said_as(made, Code::AlreadyExists, "role name already exists").map(|()| bare(&call))
}

/// `Auth.RoleGet`. A caller needs no permission to read its own roles.
pub async fn get(call: Call, request: RoleRequest) -> Answer<Permissions> {
    etcd::settle(&call.app, &call.caller(), &Selection::All, false).await.said()?;
    let own = admin::look(&call.app, |_, policy| {
        policy.roles_of(&call.pass.principal).find(|(name, _)| *name == request.role).map(|it| it.1.clone())
    });
    let role = if let Some(role) = own {
        role
    } else {
        call.demand(|| Privilege::ReadAccess.need()).await.said()?;
        admin::find::<Role>(&call.app, &sought(Kind::Role, &request.role).said()?).said()?.0
    };
    let mut perm: Vec<_> = if role.is_admin() {
        vec![permission::of_root()]
    } else {
        role.rules.iter().filter_map(permission::of).collect()
    };
    perm.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(Permissions { header: call.header_now(), perm })
}

pub async fn list(call: Call, _: Nothing) -> Answer<Roles> {
    Ok(Roles { header: call.header_now(), roles: names(&call, Kind::Role) })
}

pub async fn delete(call: Call, request: RoleRequest) -> Answer<Bare> {
    remove(&call, Kind::Role, &request.role).await
}

fn is_for(rule: &Rule, key: &[u8], end: &[u8]) -> bool {
    permission::of(rule).is_some_and(|it| it.key == key && it.range_end == end)
}

fn is_of_keys(rule: &Rule) -> bool {
    rule.names.first().family() == Family::KV
}

/// Fails if a rule for all resource types covers the same range and would still allow more than the verbs in `left`.
fn check_wider(role: &Role, key: &[u8], end: &[u8], left: Verbs) -> Result<(), Fault> {
    let allows_more = |it: &Rule| {
        [Verb::Read, Verb::Write]
            .into_iter()
            .any(|verb| (it.verbs.has(verb) || it.verbs.has(Verb::Admin)) && !left.has(verb))
    };
    let wider = role
        .rules
        .iter()
        .find(|it| !role.is_admin() && !is_of_keys(it) && is_for(it, key, end) && allows_more(it));
    wider.map_or(Ok(()), |wider| {
        let detail =
            format!("the role has this permission through a rule that covers more than keys; change it with `coracle role set` rule={:?}", rules::text(wider));
        Err(Fault::new(Code::InvalidArgument, detail))
    })
}

/// `Auth.RoleGrantPermission`. The permission replaces an existing one for the same key range.
pub async fn grant(call: Call, request: GrantPermissionRequest) -> Answer<Bare> {
    let GrantPermissionRequest { name, perm } = request;
    let perm = perm.ok_or_else(|| errors::invalid("permission not given"))?;
    let (rule, Permission { key, range_end, .. }) = (permission::rule(&perm).ok_or_else(mismanaged)?, &perm);
    let text = rules::text(&rule);
    if text.len() > rules::RULE_BYTES {
        return Err(coracle_app::refusal::too_large("rule_bytes", rules::RULE_BYTES as u64, None)).said();
    }
    call.note(|| format!("name={name:?} rule={text:?}"));
    let grant = |mut role: Role| {
        check_wider(&role, key, range_end, rule.verbs)?;
        let is_same = |it: &Rule| is_of_keys(it) && is_for(it, key, range_end);
        let place = role.rules.iter().position(is_same).unwrap_or(role.rules.len());
        role.rules.retain(|it| !is_same(it));
        role.rules.insert(place, rule.clone());
        Ok(role)
    };
    edit(&call, &name, grant).await.said()
}

pub async fn revoke(call: Call, request: RevokePermissionRequest) -> Answer<Bare> {
    const NOT_GRANTED: &str = "permission is not granted to the role";
    let RevokePermissionRequest { role, key, range_end } = request;
    call.note(|| format!("name={role:?} key={key:?} range_end={range_end:?}"));
    let revoke = |mut role: Role| {
        check_wider(&role, &key, &range_end, Verbs::default())?;
        let before = role.rules.len();
        role.rules.retain(|it| !(is_of_keys(it) && is_for(it, &key, &range_end)));
        if role.rules.len() < before { Ok(role) } else { Err(Fault::new(Code::KeyNotFound, NOT_GRANTED)) }
    };
    said_as(edit(&call, &role, revoke).await, Code::KeyNotFound, NOT_GRANTED)
}
