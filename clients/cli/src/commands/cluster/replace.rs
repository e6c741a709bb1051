//! The `cluster replace` command, which removes a failed member and waits until its replacement is a voter.
//!
//! The cluster and the new member perform each step themselves. This command only starts the process and reports its
//! progress, so it can be interrupted and repeated at any time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coracle_client::Coracle;
use coracle_client::api::{Member, MemberState, Role};
use serde_json::json;

use crate::commands::cluster::members::{
    describe_change, find_member, join_command, member_not_found, members_from_leader,
};
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, Failure, UNAVAILABLE, exit_code};
use crate::support::script;

pub const HELP: &str = "Example:
  coracle cluster replace n3

This removes the failed member, prints the command to run on the new machine, and reports progress while the \
new member joins, catches up and becomes a voter. It is safe to interrupt: steps that have started continue, \
and running the command again resumes the report.";

pub const WITHOUT_LEADER: &str = "members can be changed only while a majority of the voters is running. Start the missing \
    ones. If a majority is lost for good, `coracle recover` creates a new cluster from a survivor's data directory";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the member to be reported as down. One that was just killed still appears to be up.
const DOWN_DETECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before printing the join command. A node that is already waiting to join retries sooner.
const JOIN_HINT_DELAY: Duration = Duration::from_secs(2);
/// A member that has caught up becomes a voter within this time, unless it was started with `--learner`.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn run(connection: &Connection, named: &str) -> Result<(), Failure> {
    if connection.curl {
        return script::show(connection, script::REPLACE, &[("member", named)], &[]);
    }
    let client = connection.client()?;
    let mut so_far = "nothing was changed".to_owned();
    tokio::select! {
        ended = replace(connection, &client, named, &mut so_far) => return ended,
        _ = tokio::signal::ctrl_c() => {}
    }
    report!("coracle: interrupted: {so_far}");
    Err(Failure::Exit(crate::support::exit::INTERRUPTED))
}

async fn replace(
    connection: &Connection,
    client: &Coracle,
    named: &str,
    so_far: &mut String,
) -> Result<(), Failure> {
    let members = members_from_leader(connection, client).await?;
    let old = match find_member(&members, named)? {
        Some(old) => {
            ensure_member_is_down(connection, client, old).await?;
            *so_far = format!("{} is being removed, and the cluster will finish the removal", old.name);
            client.cluster().remove(&old.id).await?;
            report!("removed {} (member {})", old.name, old.id);
            Some(old.id.clone())
        }
        // The command is being repeated: the member is already removed, and its replacement is expected or joining.
        None if is_one_missing(&members) => None,
        None => return Err(member_not_found(named)),
    };

    let rest: Vec<Member> = members.into_iter().filter(|member| Some(&member.id) != old.as_ref()).collect();
    let line = join_command(connection, &rest);
    *so_far = format!("the new member will join and become a voter once you run this on its machine: {line}");
    let new = wait_for_new_voter(connection, client, &rest, &line).await?;

    let field = |of: fn(&Member) -> &String| new.as_ref().map_or("", |new| of(new).as_str()).to_owned();
    let fields = [
        ("added", field(|new| &new.id)),
        ("name", field(|new| &new.name)),
        ("clients", field(|new| &new.client_url)),
    ];
    connection.output().item(&json!({"removed": old, "added": new}), &fields)
}

/// Whether a replacement seems to be unfinished: a member is still joining, or the number of voters is even, which
/// is rarely intended to last.
fn is_one_missing(members: &[Member]) -> bool {
    let voters = members.iter().filter(|member| member.role == Role::Voter).count();
    voters % 2 == 0 || members.iter().any(|member| !describe_change(member, members).is_empty())
}

async fn ensure_member_is_down(
    connection: &Connection,
    client: &Coracle,
    old: &Member,
) -> Result<(), Failure> {
    let refused = |reason: &str| {
        report!("coracle: cannot replace {} (member {}): {reason}", old.name, old.id);
        Err(Failure::Exit(CONDITION_FAILED))
    };

    if !old.client_url.is_empty() {
        let itself = connection.client_for_node(&old.client_url, Duration::from_secs(1))?;
        if itself.cluster().info().await.is_ok_and(|status| status.member_id == old.id) {
            return refused(&format!(
                "it is still running. Start the new member first with `coracle serve --join`, then run `coracle cluster delete {}`",
                old.id
            ));
        }
    }

    let end = Instant::now() + DOWN_DETECTION_TIMEOUT;
    loop {
        let members = members_from_leader(connection, client).await?;
        if members.iter().all(|member| member.id != old.id || member.state != MemberState::Up) {
            return Ok(());
        }
        if Instant::now() > end {
            // With a raised election timeout, the leader takes longer to notice a failure.
            return refused(&format!(
                "the leader still reports it as up. If it has just failed, run this command again once it is reported as down. If it is still running, start the new member first with `coracle serve --join`, then run `coracle cluster delete {}`",
                old.id
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reports progress until a new or joining member becomes a voter, and returns it. `None` if no member is missing.
async fn wait_for_new_voter(
    connection: &Connection,
    client: &Coracle,
    rest: &[Member],
    line: &str,
) -> Result<Option<Member>, Failure> {
    let settled = rest.iter().filter(|member| describe_change(member, rest).is_empty());
    let before: BTreeSet<&str> = settled.map(|member| member.id.as_str()).collect();
    let mut since = Instant::now();
    let mut last_message = String::new();

    loop {
        let member_list = match members_from_leader(connection, client).await {
            Ok(members) => match members.iter().find(|member| !before.contains(member.id.as_str())) {
                Some(new) if new.role == Role::Voter => return Ok(Some(new.clone())),
                Some(new) => {
                    let change = describe_change(new, &members);
                    let how_far = match change.as_str() {
                        "" if since.elapsed() > PROMOTION_TIMEOUT => &format!(
                            "is still a learner: run `coracle cluster promote {}` to make it a voter",
                            new.id
                        ),
                        "" => "has caught up",
                        change => change,
                    };
                    format!("{} (member {}) {how_far}", new.name, new.id)
                }
                None if !is_one_missing(&members) => {
                    report!("no replacement is needed: the number of voters is odd");
                    return Ok(None);
                }
                None if last_message.is_empty() && since.elapsed() < JOIN_HINT_DELAY => String::new(),
                None => format!(
                    "run this on the new machine:\n  {line}\nif the other members use a peer secret or certificates, add the same flags"
                ),
            },
            Err(error) if exit_code(&error) == UNAVAILABLE => format!("retrying: {error}"),
            Err(error) => return Err(error.into()),
        };

        if member_list != last_message {
            report!("{member_list}");
            last_message = member_list;
            since = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
