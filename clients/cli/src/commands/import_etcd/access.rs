//! Imports users and roles. It only adds, so it is safe to repeat.
//!
//! Passwords stay behind: etcd's API does not return them, and its files have only bcrypt hashes.

use coracle_etcd_file::{AccessControl, Permission};
use serde_json::{Value, json};

use super::gateway::GatewayClient;
use super::left_behind::LeftBehind;
use super::source::ImportSource;
use super::wire::base64;
use crate::support::exit::Failure;

/// The role that may do everything, whatever permissions it has.
const ROOT: &str = "root";
const READ_AND_WRITE: i32 = 2;

/// Returns the users and roles to import. `in_file` has those of a source that is a file.
pub async fn read(
    source: &ImportSource,
    in_file: AccessControl,
    is_wanted: bool,
    left_behind: &mut LeftBehind,
) -> Result<AccessControl, Failure> {
    let found = match source {
        ImportSource::File(_) => in_file,
        ImportSource::Running(etcd) => read_from_server(etcd).await?.unwrap_or_else(|message| {
            let reason = format!("only a user with the role root can list them: {message}");
            left_behind.add_unnamed("users and roles", reason);
            AccessControl::default()
        }),
    };

    if is_wanted {
        let reason = "etcd does not reveal them. Set those that you need with `etcdctl user passwd`, and then run `etcdctl auth enable`";
        left_behind.add("passwords", reason, found.users.keys().cloned());
        return Ok(found);
    }
    left_behind.add("users", "--users is not set", found.users.into_keys());
    left_behind.add("roles", "--users is not set", found.roles.into_keys());
    Ok(AccessControl::default())
}

/// The inner error is etcd's message, if it refuses to list them.
async fn read_from_server(etcd: &GatewayClient) -> Result<Result<AccessControl, String>, Failure> {
    let users = match etcd.try_call("/v3/auth/user/list", &json!({})).await? {
        Ok(response) => response.users,
        Err(message) => return Ok(Err(message)),
    };
    let mut found = AccessControl::default();
    for name in users {
        let user = etcd.call("/v3/auth/user/get", json!({"name": name}).to_string()).await?;
        found.users.insert(name, user.roles);
    }
    for name in etcd.call("/v3/auth/role/list", "{}".into()).await?.roles {
        let role = etcd.call("/v3/auth/role/get", json!({"role": name}).to_string()).await?;
        found.roles.insert(name, role.perm.into_iter().map(Permission::from).collect());
    }
    Ok(Ok(found))
}

/// Returns the numbers of users and of roles that were imported in full.
pub async fn write(
    here: &GatewayClient,
    access: &AccessControl,
    left_behind: &mut LeftBehind,
) -> Result<(usize, usize), Failure> {
    let mut users = 0;
    let mut roles = 0;

    for (name, permissions) in &access.roles {
        let existing = here.try_call("/v3/auth/role/get", &json!({"role": name})).await?;
        let existing: Vec<_> =
            existing.into_iter().flat_map(|role| role.perm).map(Permission::from).collect();
        let grants = permissions.iter().filter(|_| name != ROOT).map(|it| {
            // A grant replaces the permission on the same range.
            let differs = |old: &Permission| {
                (&old.key, &old.range_end) == (&it.key, &it.range_end) && old.kind != it.kind
            };
            let kind = if existing.iter().any(differs) { READ_AND_WRITE } else { it.kind };
            let permission =
                json!({"permType": kind, "key": base64(&it.key), "range_end": base64(&it.range_end)});
            json!({"name": name, "perm": permission})
        });

        match create(here, "role", &json!({"name": name}), grants).await? {
            None => roles += 1,
            Some(reason) => left_behind.add("roles", &reason, [name.clone()]),
        }
    }

    for (name, granted) in &access.users {
        let grants = granted.iter().map(|role| json!({"user": name, "role": role}));
        match create(here, "user", &json!({"name": name, "options": {"no_password": true}}), grants).await? {
            None => users += 1,
            Some(reason) => left_behind.add("users", &reason, [name.clone()]),
        }
    }

    Ok((users, roles))
}

/// Adds a user or role unless it exists, and makes its grants. Returns the reason if Coracle rejects any of that.
async fn create(
    here: &GatewayClient,
    kind: &str,
    add: &Value,
    grants: impl Iterator<Item = Value>,
) -> Result<Option<String>, Failure> {
    match here.try_call(&format!("/v3/auth/{kind}/add"), add).await? {
        Err(message) if !message.ends_with("already exists") => {
            return Ok(Some(format!("Coracle rejects them: {message}")));
        }
        _ => {}
    }
    let mut rejected = None;
    for grant in grants {
        rejected = rejected.or(here.try_call(&format!("/v3/auth/{kind}/grant"), &grant).await?.err());
    }
    Ok(rejected.map(|message| format!("Coracle rejects some of their grants: {message}")))
}
