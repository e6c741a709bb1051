//! The `role` command, which manages roles: named sets of permission rules and limits.

use std::collections::BTreeMap;

use clap::Subcommand;
use coracle_client::api::auth::{Limits, RoleConfig, RoleV2 as Shown};
use coracle_client::api::{ByteSize, Code};
use coracle_client::curl::escape;
use coracle_client::{Auth, Expect};
use serde_json::json;

use super::names;
use crate::bytes_arg::readable;
use crate::connection::Connection;
use crate::exit::{Failure, NOT_FOUND};
use crate::script;

const EXAMPLES: &str = "Examples:
  coracle role set team-a --allow 'write locks/team-a.*' --allow 'read,write kv/team-a/*'
  coracle role set team-a --add 'read services/*' --rate 500 --bytes 64MiB
  coracle role set team-a --rate none

A rule has verbs (read, write, break, purge, configure, admin) and a name pattern. `admin */team-a.*` covers the locks, queues,
keys and other objects whose names start with `team-a.`, but not the keys under `team-a/`: add `admin kv/team-a/*` for those.
`admin *` is an administrator. `read backup`, `write join`, `read access` and `write own-token` each allow one administrative task.
Rules and limits that you do not specify are kept.";

#[derive(Debug, Subcommand)]
pub enum Role {
    /// Create a role, or change its rules and limits
    #[command(after_help = EXAMPLES)]
    Set(Box<Set>),
    /// Show a role's rules and limits
    #[command(after_help = "Example:\n  coracle role show team-a")]
    Show {
        /// Name of the role
        name: String,
    },
    /// List roles
    #[command(visible_alias = "list", after_help = "Example:\n  coracle role ls")]
    Ls,
    /// Delete a role, and remove it from all users and tokens that have it
    #[command(visible_alias = "delete", after_help = "Example:\n  coracle role rm team-a")]
    Rm {
        /// Name of the role
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct Set {
    /// Name of the role
    name: String,
    /// Rule to allow; can be repeated. Replaces all of the role's current rules
    #[arg(long, value_name = "RULE")]
    allow: Vec<String>,
    /// Rule to add to the current rules; can be repeated
    #[arg(long, value_name = "RULE")]
    add: Vec<String>,
    /// Rule to remove, spelled as `coracle role show` prints it; can be repeated
    #[arg(long, value_name = "RULE", conflicts_with_all = ["allow", "reset"])]
    remove: Vec<String>,
    /// Limit on requests per second, for each principal with this role on each node; `none` removes it
    #[arg(long, value_name = "N", value_parser = count)]
    rate: Option<Limit>,
    /// Limit on open streams, for each principal with this role on each node; `none` removes it
    #[arg(long, value_name = "N", value_parser = count)]
    streams: Option<Limit>,
    /// Limit on waiting requests, for each principal with this role on each node; `none` removes it
    #[arg(long, value_name = "N", value_parser = count)]
    waits: Option<Limit>,
    /// Limit on sessions, for each principal with this role; `none` removes it
    #[arg(long, value_name = "N", value_parser = count)]
    sessions: Option<Limit>,
    /// Limit on the bytes stored under the names that the role may write; `none` removes it
    #[arg(long, value_name = "SIZE", value_parser = size)]
    bytes: Option<Limit>,
    /// Remove all rules and limits that this command does not specify
    #[arg(long)]
    reset: bool,
}

/// The value of a limit flag. `None` stands for `none`, which removes the limit.
#[derive(Debug, Clone, Copy)]
struct Limit(Option<u64>);

fn count(text: &str) -> Result<Limit, String> {
    let most = (text != "none").then(|| text.parse()).transpose();
    most.map(Limit).map_err(|_| "expected a whole number or `none`".to_owned())
}

fn size(text: &str) -> Result<Limit, String> {
    let most = (text != "none").then(|| text.parse::<ByteSize>()).transpose();
    most.map(|most| Limit(most.map(|it| it.0))).map_err(|error| error.to_string())
}

pub async fn run(connection: &Connection, role: Role) -> Result<(), Failure> {
    let auth = connection.client()?.auth();
    match role {
        Role::Set(set) if connection.curl && !set.reset => set.curl(connection),
        Role::Set(set) => show(connection, &set.send(&auth).await?),
        Role::Show { name } => show(connection, &auth.role_v2(&name).await?),
        Role::Ls => {
            connection.output().list(&auth.roles_v2().await?, &["ROLE", "LIMITS", "ALLOWS"], |role| {
                let limits: Vec<_> =
                    limits(&role.limits).map(|(name, most)| format!("{name}={most}")).collect();
                vec![
                    readable(role.name.as_bytes()),
                    limits.join(" "),
                    readable(role.allow.join("; ").as_bytes()),
                ]
            })
        }
        Role::Rm { name } => {
            let deleted = auth.delete_role_v2(&name).await?;
            if !deleted.removed_from.is_empty() {
                say!(
                    "coracle: warning: these lose the role's rules and limits, but can still authenticate and open sessions until you revoke or remove them: {}",
                    names(&deleted.removed_from)
                );
            }
            connection.output().item(&deleted, &[("deleted", deleted.deleted.to_string())])
        }
    }
}

impl Set {
    /// Reads the role, applies the flags and writes it back. Retries if another client changes the role in between.
    async fn send(&self, auth: &Auth) -> Result<Shown, Failure> {
        if self.reset {
            return Ok(auth.set_role_v2(&self.name, &self.on(Shown::default())?, Expect::Anything).await?);
        }
        loop {
            let (expect, before) = match auth.role_v2(&self.name).await {
                Ok(role) => (Expect::Revision(role.revision), role),
                Err(error) if error.code() == Some(Code::RoleNotFound) => (Expect::Absent, Shown::default()),
                Err(error) => return Err(error.into()),
            };
            match auth.set_role_v2(&self.name, &self.on(before)?, expect).await {
                Err(error)
                    if matches!(
                        error.code(),
                        Some(Code::RevisionMismatch | Code::AlreadyExists | Code::RoleNotFound)
                    ) => {}
                done => return Ok(done?),
            }
        }
    }

    fn curl(&self, connection: &Connection) -> Result<(), Failure> {
        let Self { rate, streams, waits, sessions, bytes, .. } = *self;
        let limits = [
            ("rate", rate),
            ("streams", streams),
            ("waits", waits),
            ("sessions", sessions),
            ("bytes", bytes),
        ];
        let limits: BTreeMap<_, _> =
            limits.into_iter().filter_map(|(name, most)| Some((name, most?.0))).collect();
        let allow = Some(&self.allow).filter(|rules| !rules.is_empty());
        let change = json!({"allow": allow, "add": self.add, "remove": self.remove, "limits": limits});
        script::show(
            connection,
            script::ROLE,
            &[("name", &escape(&self.name)), ("change", &change.to_string())],
            &[],
        )
    }

    fn on(&self, before: Shown) -> Result<RoleConfig, Failure> {
        let mut allow = if self.allow.is_empty() { before.allow } else { self.allow.clone() };
        if let Some(absent) = self.remove.iter().find(|rule| !allow.contains(rule)) {
            return Err(Failure::Coded(
                NOT_FOUND,
                format!("cannot remove the rule: the role does not have it rule={absent:?} rules={allow:?}"),
            ));
        }
        allow.retain(|rule| !self.remove.contains(rule));
        for rule in &self.add {
            if !allow.contains(rule) {
                allow.push(rule.clone());
            }
        }
        let either = |given: Option<Limit>, before| given.map_or(before, |it| it.0);
        let limits = Limits {
            rate: either(self.rate, before.limits.rate),
            streams: either(self.streams, before.limits.streams),
            waits: either(self.waits, before.limits.waits),
            sessions: either(self.sessions, before.limits.sessions),
            bytes: either(self.bytes, before.limits.bytes),
        };
        Ok(RoleConfig { allow, limits })
    }
}

fn limits(limits: &Limits) -> impl Iterator<Item = (&'static str, String)> {
    let Limits { rate, streams, waits, sessions, bytes } = *limits;
    let counts = [("rate", rate), ("streams", streams), ("waits", waits), ("sessions", sessions)];
    let counts = counts.into_iter().filter_map(|(name, most)| Some((name, most?.to_string())));
    counts.chain(bytes.map(|most| ("bytes", ByteSize(most).to_string())))
}

fn show(connection: &Connection, role: &Shown) -> Result<(), Failure> {
    for warning in &role.warnings {
        say!("coracle: warning: {}", readable(warning.as_bytes()));
    }
    let mut fields = vec![("role", readable(role.name.as_bytes()))];
    fields.extend(role.allow.iter().map(|rule| ("allow", readable(rule.as_bytes()))));
    fields.extend(limits(&role.limits).chain(role.bytes.map(|used| ("bytes used", used.to_string()))));
    connection.output().item(role, &fields)
}
