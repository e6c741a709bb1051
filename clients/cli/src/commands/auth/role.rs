//! The `role` command, which manages roles: named sets of permission rules and limits.

use std::collections::BTreeMap;

use clap::Subcommand;
use coracle_client::api::auth::{Limits, RoleInfo, RoleSpec};
use coracle_client::api::{ByteSize, ErrorCode};
use coracle_client::curl::escape;
use coracle_client::{Auth, Expect};
use serde_json::json;

use super::join_names;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::{Failure, NOT_FOUND};
use crate::support::script;

const EXAMPLES: &str = "Examples:
  coracle role set team-a --allow 'write locks/team-a.*' --allow 'read,write kv/team-a/*'
  coracle role set team-a --add 'read services/*' --rate 500 --bytes 64MiB --write-rate 16KiB
  coracle role set team-a --rate none

A rule has verbs (read, write, break, purge, configure, admin) and a name pattern. `admin */team-a.*` covers the locks, queues,
keys and other objects whose names start with `team-a.`, but not the keys under `team-a/`: add `admin kv/team-a/*` for those.
`admin *` is an administrator. `read backup`, `write join`, `read access` and `write own-token` each allow one administrative task.
Rules and limits that you do not specify are kept.";

#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Create a role, or change its rules and limits
    #[command(after_help = EXAMPLES)]
    Set(Box<RoleSetArgs>),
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
    #[command(visible_alias = "rm", after_help = "Example:\n  coracle role delete team-a")]
    Delete {
        /// Name of the role
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct RoleSetArgs {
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
    #[arg(long, value_name = "N", value_parser = parse_count)]
    rate: Option<LimitArg>,
    /// Limit on open streams, for each principal with this role on each node; `none` removes it
    #[arg(long, value_name = "N", value_parser = parse_count)]
    streams: Option<LimitArg>,
    /// Limit on waiting requests, for each principal with this role on each node; `none` removes it
    #[arg(long, value_name = "N", value_parser = parse_count)]
    waits: Option<LimitArg>,
    /// Limit on sessions, for each principal with this role; `none` removes it
    #[arg(long, value_name = "N", value_parser = parse_count)]
    sessions: Option<LimitArg>,
    /// Limit on the bytes stored under the names that the role may write; `none` removes it
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes: Option<LimitArg>,
    /// Limit on bytes written per second, for all principals with this role together; `none` removes it
    #[arg(long, value_name = "SIZE", value_parser = parse_write_rate)]
    write_rate: Option<LimitArg>,
    /// Remove all rules and limits that this command does not specify
    #[arg(long)]
    reset: bool,
}

/// The value of a limit flag. `None` stands for `none`, which removes the limit.
#[derive(Debug, Clone, Copy)]
struct LimitArg(Option<u64>);

fn parse_count(text: &str) -> Result<LimitArg, String> {
    let most = (text != "none").then(|| text.parse()).transpose();
    most.map(LimitArg).map_err(|_| "expected a whole number or `none`".to_owned())
}

fn parse_size(text: &str) -> Result<LimitArg, String> {
    let most = (text != "none").then(|| text.parse::<ByteSize>()).transpose();
    most.map(|most| LimitArg(most.map(|it| it.0))).map_err(|error| error.to_string())
}

/// The API takes 0 for no limit, which is the opposite of what `--write-rate 0` suggests.
fn parse_write_rate(text: &str) -> Result<LimitArg, String> {
    match parse_size(text)? {
        LimitArg(Some(0)) => Err("must be at least 1 byte; use `none` to remove the limit".to_owned()),
        limit => Ok(limit),
    }
}

pub async fn run(connection: &Connection, role: RoleCommand) -> Result<(), Failure> {
    let auth = connection.client()?.auth();
    match role {
        RoleCommand::Set(set) if connection.curl && !set.reset => set.print_curl(connection),
        RoleCommand::Set(set) if connection.curl => {
            // The printed request cannot depend on the current role, so it always names the write rate.
            let mut config = set.apply_to(RoleInfo::default())?;
            config.write_rate.get_or_insert(0);
            print_role(connection, &auth.set_role_config(&set.name, &config, Expect::Anything).await?)
        }
        RoleCommand::Set(set) => print_role(connection, &set.send(&auth).await?),
        RoleCommand::Show { name } => print_role(connection, &auth.role_info(&name).await?),
        RoleCommand::Ls => {
            connection.output().list(&auth.list_roles().await?, &["ROLE", "LIMITS", "ALLOWS"], |role| {
                let limits: Vec<_> =
                    limit_fields(role).map(|(name, most)| format!("{name}={most}")).collect();
                vec![
                    readable(role.name.as_bytes()),
                    limits.join(" "),
                    readable(role.allow.join("; ").as_bytes()),
                ]
            })
        }
        RoleCommand::Delete { name } => {
            let deleted = auth.remove_role(&name).await?;
            if !deleted.removed_from.is_empty() {
                report!(
                    "coracle: warning: these lose the role's rules and limits, but can still authenticate and open sessions until you revoke or remove them: {}",
                    join_names(&deleted.removed_from)
                );
            }
            connection.output().item(&deleted, &[("deleted", deleted.deleted.to_string())])
        }
    }
}

impl RoleSetArgs {
    /// Reads the role, applies the flags and writes it back. Retries if another client changes the role in between.
    async fn send(&self, auth: &Auth) -> Result<RoleInfo, Failure> {
        loop {
            let (expect, before) = match auth.role_info(&self.name).await {
                Ok(role) => (Expect::Revision(role.revision), role),
                Err(error) if error.error_code() == Some(ErrorCode::RoleNotFound) => {
                    (Expect::Absent, RoleInfo::default())
                }
                Err(error) => return Err(error.into()),
            };
            match auth.set_role_config(&self.name, &self.apply_to(before)?, expect).await {
                Err(error)
                    if matches!(
                        error.error_code(),
                        Some(
                            ErrorCode::RevisionMismatch | ErrorCode::AlreadyExists | ErrorCode::RoleNotFound
                        )
                    ) => {}
                done => return Ok(done?),
            }
        }
    }

    fn print_curl(&self, connection: &Connection) -> Result<(), Failure> {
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
        let mut change = json!({"allow": allow, "add": self.add, "remove": self.remove, "limits": limits});
        if let Some(LimitArg(rate)) = self.write_rate {
            change["write_rate"] = rate.unwrap_or(0).into();
        }

        script::show(
            connection,
            script::ROLE,
            &[("name", &escape(&self.name)), ("change", &change.to_string())],
            &[],
        )
    }

    fn apply_to(&self, before: RoleInfo) -> Result<RoleSpec, Failure> {
        // The server keeps a write rate that is omitted.
        let removal = before.write_rate.map(|_| 0);
        let write_rate = self.write_rate.map_or(removal.filter(|_| self.reset), |rate| rate.0.or(removal));
        let before = if self.reset { RoleInfo::default() } else { before };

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

        let either = |given: Option<LimitArg>, before| given.map_or(before, |it| it.0);
        let limits = Limits {
            rate: either(self.rate, before.limits.rate),
            streams: either(self.streams, before.limits.streams),
            waits: either(self.waits, before.limits.waits),
            sessions: either(self.sessions, before.limits.sessions),
            bytes: either(self.bytes, before.limits.bytes),
        };

        let mut config = RoleSpec::default();
        config.allow = allow;
        config.limits = limits;
        config.write_rate = write_rate;
        Ok(config)
    }
}

fn limit_fields(role: &RoleInfo) -> impl Iterator<Item = (&'static str, String)> {
    let Limits { rate, streams, waits, sessions, bytes } = role.limits;
    let counts = [("rate", rate), ("streams", streams), ("waits", waits), ("sessions", sessions)];
    let counts = counts.into_iter().filter_map(|(name, most)| Some((name, most?.to_string())));
    let sizes = [("bytes", bytes), ("write_rate", role.write_rate)];
    counts.chain(sizes.into_iter().filter_map(|(name, most)| Some((name, ByteSize(most?).to_string()))))
}

fn print_role(connection: &Connection, role: &RoleInfo) -> Result<(), Failure> {
    for warning in &role.warnings {
        report!("coracle: warning: {}", readable(warning.as_bytes()));
    }
    let mut fields = vec![("role", readable(role.name.as_bytes()))];
    fields.extend(role.allow.iter().map(|rule| ("allow", readable(rule.as_bytes()))));
    fields.extend(limit_fields(role).chain(role.bytes.map(|used| ("bytes used", used.to_string()))));
    connection.output().item(role, &fields)
}
