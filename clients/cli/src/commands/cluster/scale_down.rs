//! The `cluster scale-down` command, which removes the members that a smaller `StatefulSet` no longer runs.

use std::time::{Duration, Instant};

use coracle_client::api::{Member, MemberState, Role, Span};
use serde_json::json;

use super::members::members_from_leader;
use crate::support::connection::{Connection, TIMEOUT};
use crate::support::exit::{Failure, NOT_ALLOWED, NOT_FOUND, UNAVAILABLE, USAGE};

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  coracle cluster scale-down coracle --replicas 3      removes coracle-3, coracle-4 and so on

Run this before you stop those nodes. It succeeds only if all other voters are up, even if there is nothing to \
remove, and waits up to --timeout for that. It is safe to repeat.")]
pub struct ScaleDownArgs {
    /// Common part of the member names NAME-0, NAME-1 and so on; members with other names are kept
    name: String,
    /// Number of those members to keep
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    replicas: u32,
    /// Do nothing if this host name does not exist, such as that of a headless Service without pods
    #[arg(long, value_name = "HOST")]
    if_resolves: Option<String>,
    /// Succeed if there is no member to remove, even if some are down
    #[arg(long)]
    if_surplus: bool,
}

pub async fn run(connection: &Connection, args: ScaleDownArgs) -> Result<(), Failure> {
    if connection.curl {
        return Err(Failure::Usage(
            "there is no curl command for this: use `cluster delete` for each member".into(),
        ));
    }

    let deadline = Instant::now() + connection.timeout.map_or(TIMEOUT, Span::as_duration);
    // Each attempt is short and connects again, because a load balancer may still lead to a removed member.
    let attempt = Connection { timeout: Some(Duration::from_secs(10).into()), ..connection.clone() };

    let mut removed = Vec::new();
    while args.has_nodes().await {
        match args.remove_one(&attempt).await {
            Ok(Some(name)) => {
                report!("removed {name}");
                removed.push(name);
            }
            Ok(None) => break,
            Err(failure @ Failure::Coded(NOT_FOUND, _)) => return Err(failure),
            Err(failure) if Instant::now() >= deadline || [USAGE, NOT_ALLOWED].contains(&failure.code()) => {
                return Err(failure);
            }
            Err(failure) => {
                report!("coracle: retrying: {failure}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }

    connection.output().item(&json!({"removed": removed}), &[("removed", removed.join(", "))])
}

impl ScaleDownArgs {
    async fn has_nodes(&self) -> bool {
        let Some(host) = &self.if_resolves else { return true };
        let Err(error) = tokio::net::lookup_host((host.as_str(), 0)).await else { return true };
        // Only the text of glibc, musl or macOS tells a missing name from a DNS failure.
        let is_missing = ["not known", "No address", "does not resolve", "no usable address"]
            .iter()
            .any(|text| error.to_string().contains(text));
        report!("coracle: {host}: {error}");
        !is_missing
    }

    fn ordinal(&self, member: &Member) -> Option<u32> {
        let digits = member.name.strip_prefix(&self.name)?.strip_prefix('-')?;
        digits.parse().ok().filter(|ordinal: &u32| ordinal.to_string() == digits)
    }

    /// Returns the name of the removed member, or `None` if no surplus member is left.
    async fn remove_one(&self, connection: &Connection) -> Result<Option<String>, Failure> {
        let client = connection.client()?;
        let members = members_from_leader(connection, &client).await?;
        if !members.iter().any(|member| member.leader) {
            return Err(Failure::Coded(UNAVAILABLE, "the cluster has no leader".into()));
        }

        let (surplus, kept): (Vec<_>, Vec<_>) =
            members.iter().partition(|member| self.ordinal(member) >= Some(self.replicas));
        if kept.iter().all(|member| self.ordinal(member).is_none()) {
            let name = &self.name;
            let last = self.replicas - 1;
            return Err(Failure::Coded(NOT_FOUND, format!("no member is named {name}-0 to {name}-{last}")));
        }
        if self.if_surplus && surplus.is_empty() {
            return Ok(None);
        }
        if let Some(down) = kept.iter().find(|it| it.role == Role::Voter && it.state != MemberState::Up) {
            let reason = format!("a voter that must remain is not known to be up member={}", down.name);
            return Err(Failure::Coded(UNAVAILABLE, reason));
        }

        // Members that are down go first, because the others are needed for a majority.
        let next = surplus.into_iter().min_by_key(|member| (member.state == MemberState::Up, member.leader));
        let Some(next) = next else { return Ok(None) };
        let votes = |ordinal: &u32| {
            kept.iter().any(|it| it.role == Role::Voter && self.ordinal(it) == Some(*ordinal))
        };
        if let Some(missing) = (0..self.replicas).find(|ordinal| !votes(ordinal)) {
            let reason =
                format!("a member that must remain is not a voter yet member={}-{missing}", self.name);
            return Err(Failure::Coded(UNAVAILABLE, reason));
        }

        client.cluster().remove(&next.id).await?;
        Ok(Some(next.name.clone()))
    }
}
