//! Authorizes DNS lookups. A query carries no credentials, so all of them share the rules of `--dns-role`.

use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use coracle_api::ErrorCode;
use coracle_store::auth::{PolicyVersion, Rights, Role};
use coracle_store::{Principal, Store};

use super::LookupError;
use super::existence::Family;
use crate::App;
use crate::auth::{AuditOutcome, admin, rules};

/// The name of DNS clients in the audit log and the dry run.
pub const PRINCIPAL: &str = "dns";
const ACTION: &str = "DNS query";

/// The rights of the DNS role, or why there is no such role.
type RoleRights = Result<Arc<Rights>, Arc<str>>;

/// Caches the rights of the DNS role for one version of the policy.
#[derive(Default)]
pub struct RoleCache(Mutex<Option<(PolicyVersion, RoleRights)>>);

impl RoleCache {
    pub fn rights(&self, store: &Store, role: Option<&str>) -> RoleRights {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let version = store.policy().version();
        cached.take_if(|(of, _)| of != version);
        cached.get_or_insert_with(|| (version.clone(), read_rights(store, role))).1.clone()
    }
}

fn read_rights(store: &Store, role: Option<&str>) -> RoleRights {
    let role = role.ok_or("authentication is enabled, but this node was started without --dns-role")?;
    let name = admin::validate_name(role).map_err(|_| "--dns-role is not a valid role name")?;
    let (role, _) = admin::read::<Role>(store.view(), &name).ok_or_else(|| {
        format!("authentication is enabled, but the role in --dns-role does not exist; create it role={name}")
    })?;
    Ok(Arc::new(Rights::from_roles(&[&role])))
}

/// Why DNS cannot serve any service or leader, if authentication is enabled and there is no usable role.
#[must_use]
pub fn role_problem(app: &App) -> Option<Arc<str>> {
    enforced_rights(app)?.err()
}

/// Returns `None` while authentication is disabled.
pub fn enforced_rights(app: &App) -> Option<RoleRights> {
    let role = app.config.dns_role.as_deref();
    app.node.read(|store| store.policy().is_auth_enabled().then(|| app.dns.role.rights(store, role)))
}

/// Requires `read` on an object. Denials go to the audit log, or to the dry run while that is active, but only if
/// the object exists: with a search domain, clients try all their host names here.
pub fn authorize(app: &App, client: IpAddr, family: Family, name: &str) -> Result<(), LookupError> {
    // Read before the policy, because the flag is cleared only after the policy has changed.
    let is_enabling = app.auth.is_enabling.load(Relaxed);
    let (is_enabled, rights) = app.node.read(|store| {
        let policy = store.policy();
        let is_checked = policy.is_auth_enabled() || policy.is_dry_run();
        let rights = is_checked.then(|| app.dns.role.rights(store, app.config.dns_role.as_deref()));
        (policy.is_auth_enabled(), rights)
    });

    if is_enabling && !is_enabled {
        return Err(LookupError::Loading);
    }
    let Some(rights) = rights else { return Ok(()) };

    let need = family.permission(name);
    let dry_run = |reason, missing| {
        app.auth.dry_run.record(&(Principal(PRINCIPAL.into()), Some(client), reason), ACTION, missing);
        Ok(())
    };
    match rights {
        Ok(rights) if rights.allows(&need) => Ok(()),
        Ok(_) if !is_enabled && !family.exists(app, name) => Ok(()),
        Ok(_) if !is_enabled => dry_run("missing permission of --dns-role", Some(need)),
        Err(_) if !is_enabled => dry_run("--dns-role is not set or does not exist", None),
        Err(problem) => Err(LookupError::NoRole(problem)),
        Ok(_) => {
            let missing = rules::permission_text(&need);
            let detail = format!("the role in --dns-role lacks a permission missing=\"{missing}\"");
            if family.exists(app, name) {
                app.audit(
                    Some(client),
                    PRINCIPAL,
                    ACTION,
                    &detail,
                    AuditOutcome::Failed(ErrorCode::PermissionDenied),
                );
            }
            Err(LookupError::Denied(detail))
        }
    }
}
