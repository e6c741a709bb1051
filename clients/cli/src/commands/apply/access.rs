//! Plans the roles, users and tokens of `apply`.
//!
//! Each function adds its object to `txn` if it must be written. The step's own request is for a cluster that cannot take
//! `txn`.

use std::collections::BTreeSet;
use std::path::Path;

use coracle_client::api::auth::{AuthTxn, RoleSpec, Secret, TokenConfig, TokenInfo, UserConfig};
use coracle_client::api::{ErrorCode, Span};
use coracle_client::{Coracle, Expect};
use coracle_server::effective;
use serde_json::json;

use super::file::{Entry, Section, declared};
use super::objects::age;
use super::step::{Planned, Step, found};
use crate::commands::auth::token_file::TokenFile;
use crate::support::exit::Failure::{self, Usage};
use crate::support::password;

pub async fn role<'a>(client: &'a Coracle, entry: &'a Entry, txn: &mut AuthTxn) -> Planned<'a> {
    let mut wanted: RoleSpec = entry.parse()?;
    let (after, warnings) = effective::role(wanted.clone()).map_err(|why| {
        let at = wanted.allow.iter().position(|rule| why.ends_with(&format!("rule={rule:?}")));
        Usage(at.map_or_else(|| why.clone(), |at| why.replacen("allow", &format!("allow[{at}]"), 1)))
    })?;
    for warning in warnings {
        report!("coracle: warning: {}", entry.locate(&format!("allow: {warning}")));
    }

    let before = found(client.auth().role_info(&entry.name).await)?.map(|stored| {
        let mut spec = RoleSpec::default();
        spec.allow = stored.allow;
        spec.limits = stored.limits;
        spec.write_rate = stored.write_rate;
        spec
    });

    // The server keeps a write rate that is omitted.
    wanted.write_rate.get_or_insert(0);
    let role = wanted.clone();
    let step = Step::new(before, after, async move {
        client.auth().set_role_config(&entry.name, &wanted, Expect::Anything).await.map(|_| true)
    })?;

    txn.roles.extend(step.is_needed().then(|| (entry.name.clone(), role)));
    Ok(step)
}

pub async fn user<'a>(
    client: &'a Coracle,
    entry: &'a Entry,
    entries: &[Entry],
    txn: &mut AuthTxn,
) -> Planned<'a> {
    let (mut wanted, file): (UserConfig, _) = entry.parse_with_file("password", "password_file")?;
    let password = file.as_deref().map(password::read).transpose();
    wanted.password = password.map_err(|why| Usage(format!("password_file: {why}")))?;

    let roles = known_roles(client, wanted.roles.get_or_insert_default(), entries).await?;
    if entry.name.contains('*') {
        report!(
            "coracle: warning: {}",
            entry.locate("* is not a wildcard in a user's name; declare a user for each JWT subject")
        );
    }

    let user = wanted.clone();
    let stored = found(client.auth().user(&entry.name).await)?;
    let has_password = file.is_some() || stored.as_ref().is_some_and(|it| it.has_password);
    let before = stored.as_ref().map(|it| json!({"roles": it.roles, "has_password": it.has_password}));

    let write = async move {
        let user = client.auth().set_user(&entry.name, &wanted, Expect::Anything).await?;
        Ok(stored.is_none_or(|it| it.revision != user.revision))
    };
    let after = json!({"roles": roles, "has_password": has_password});
    let step = Step::new(before, after, write)?.with_secret(file.is_some());

    txn.users.extend(step.is_needed().then(|| (entry.name.clone(), user)));
    Ok(step)
}

/// `secrets` collects those of the file's tokens.
pub async fn token<'a>(
    client: &'a Coracle,
    entry: &'a Entry,
    entries: &[Entry],
    secrets: &mut Vec<Secret>,
    txn: &mut AuthTxn,
) -> Planned<'a> {
    let (mut wanted, file): (TokenConfig, _) = entry.parse_with_file("token", "secret_file")?;
    wanted.token = Some(read_secret(file.as_deref(), secrets)?);
    effective::check_token(wanted.clone()).map_err(Usage)?;
    // With the API's default, a deployment that never changes would fail after 90 days.
    if wanted.ttl.is_none() && !wanted.permanent {
        return Err(Usage("either ttl or permanent = true is required".into()));
    }

    let auth = client.auth();
    let roles = known_roles(client, &wanted.roles, entries).await?;
    let user = wanted.user.as_deref().map(effective::auth_name).transpose().map_err(Usage)?;
    if let Some(user) = &user
        && declared(entries, Section::Users, user).is_none()
        && found(auth.user(user).await)?.is_none()
    {
        return Err(Usage(format!("user: no such user in the file or the cluster name={user}")));
    }

    let stored = found(auth.token_info(&entry.name).await)?;
    let before = stored.as_ref().map(token_settings);
    let after = json!({"roles": roles, "user": user, "ttl": wanted.ttl, "expired": null});
    let warning = stored.as_ref().and_then(expiry_warning);

    txn.tokens.insert(entry.name.clone(), wanted.clone());
    let write = async move {
        // Creating an identical token changes nothing, whereas replacing it would restart its lifetime.
        match auth.create_token(&entry.name, &wanted).await {
            Err(error) if error.error_code() == Some(ErrorCode::AlreadyExists) => {
                auth.recreate_token(&entry.name, &wanted).await.map(|_| true)
            }
            created => created.map(|_| stored.is_none()),
        }
    };

    let mut step = Step::new(before, after, write)?.with_secret(true);
    step.warning_if_unchanged = warning;
    Ok(step)
}

/// Reads a token's secret, and adds it to `secrets`, which must not have it yet.
fn read_secret(file: Option<&Path>, secrets: &mut Vec<Secret>) -> Result<Secret, Failure> {
    let file = file
        .ok_or_else(|| Usage("secret_file is required; `coracle token generate` prints a secret".into()))?;
    let secret = TokenFile::read(file).map_err(|why| Usage(format!("secret_file: {why}")))?.token;
    if secrets.contains(&secret) {
        return Err(Usage("secret_file: another token has the same secret".into()));
    }

    secrets.push(secret.clone());
    Ok(secret)
}

fn token_settings(token: &TokenInfo) -> serde_json::Value {
    let ttl = token
        .expires
        .map(|end| Span::from_millis_saturating(end.unix_ms().saturating_sub(token.made.unix_ms())));
    let expired = token.expires.filter(|end| !age(*end).is_zero());
    json!({"roles": token.roles, "user": token.user, "ttl": ttl, "expired": expired})
}

/// Warns when the server starts to warn the token's clients: in its last week, but only in the last third of its lifetime.
fn expiry_warning(token: &TokenInfo) -> Option<String> {
    const WEEK_MS: u64 = 7 * 86_400_000;
    let end = token.expires?;
    let lifetime = end.unix_ms().saturating_sub(token.made.unix_ms());
    let left = lifetime.saturating_sub(age(token.made).as_millis());
    (left <= WEEK_MS.min(lifetime / 3)).then(|| {
        format!("the token expires at {end}, and apply renews it only after that; to renew it now, change its ttl or its secret")
    })
}

/// Normalizes role names, each of which must be in the file or the cluster.
async fn known_roles(
    client: &Coracle,
    given: &[String],
    entries: &[Entry],
) -> Result<BTreeSet<String>, Failure> {
    let mut roles = BTreeSet::new();
    for (at, role) in given.iter().enumerate() {
        let role = effective::auth_name(role).map_err(|why| Usage(format!("roles[{at}]: {why}")))?;
        if declared(entries, Section::Roles, &role).is_none()
            && found(client.auth().role_info(&role).await)?.is_none()
        {
            return Err(Usage(format!("roles[{at}]: no such role in the file or the cluster name={role}")));
        }
        roles.insert(role);
    }
    Ok(roles)
}
