//! `cluster replace`: a dead member out, a new one in, watched until it votes.
//!
//! Each step is done by the cluster or by the new member itself. This command begins them and tells how far they are, so it
//! may be stopped at any moment and typed again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coracle_client::Coracle;
use coracle_client::api::{Member, MemberState, Role};
use serde_json::json;

use crate::cluster_members::{change, known, line, pick, unknown};
use crate::connection::Connection;
use crate::exit::{Failure, REFUSED, UNAVAILABLE, code_of};
use crate::script;

pub const HELP: &str = "Example:
  coracle cluster replace n3

It takes the dead member out, says what to type on the new machine, and shows how the new member joins, catches up and
votes. Stop it whenever you like: what has begun goes on by itself, and the same command shows it again.";

pub const WITHOUT_LEADER: &str = "members can be changed only while a majority of the voters is running. Start the missing \
    ones. If a majority is lost for good, `coracle recover` creates a new cluster from a survivor's data directory";

const LOOK: Duration = Duration::from_secs(1);
/// A member that was killed this moment is still taken for a living one.
const DOUBT: Duration = Duration::from_secs(5);
/// A member that waits to be admitted asks more often than this.
const WAITING: Duration = Duration::from_secs(2);
/// Who has caught up votes within this, unless it was started with `--learner`.
const FOLLOWS: Duration = Duration::from_secs(10);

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
    say!("coracle: stopped looking: {so_far}");
    Err(Failure::Exit(crate::exit::INTERRUPTED))
}

async fn replace(
    connection: &Connection,
    client: &Coracle,
    named: &str,
    so_far: &mut String,
) -> Result<(), Failure> {
    let members = known(connection, client).await?;
    let old = match pick(&members, named)? {
        Some(old) => {
            refuse_the_living(connection, client, old).await?;
            *so_far = format!("{} is being taken out, and the cluster brings that to its end", old.name);
            client.cluster().remove(&old.id).await?;
            say!("{} (member {}) is out", old.name, old.id);
            Some(old.id.clone())
        }
        // Typed again: it is out, and who is to take its place is awaited or on its way.
        None if is_one_missing(&members) => None,
        None => return Err(unknown(named)),
    };
    let rest: Vec<Member> = members.into_iter().filter(|member| Some(&member.id) != old.as_ref()).collect();
    let line = line(connection, &rest);
    *so_far =
        format!("the new member joins and votes by itself, as soon as this is typed on its machine: {line}");
    let new = watch(connection, client, &rest, &line).await?;
    let field = |of: fn(&Member) -> &String| new.as_ref().map_or("", |new| of(new).as_str()).to_owned();
    let shown = [
        ("added", field(|new| &new.id)),
        ("name", field(|new| &new.name)),
        ("clients", field(|new| &new.client_url)),
    ];
    connection.output().item(&json!({"removed": old, "added": new}), &shown)
}

/// Somebody is on its way to a vote, or the voters are an even number, which nobody wants for long.
fn is_one_missing(members: &[Member]) -> bool {
    let voters = members.iter().filter(|member| member.role == Role::Voter).count();
    voters % 2 == 0 || members.iter().any(|member| !change(member, members).is_empty())
}

async fn refuse_the_living(connection: &Connection, client: &Coracle, old: &Member) -> Result<(), Failure> {
    let refused = || {
        say!(
            "coracle: {} (member {}) answers. Start the new member first, with `coracle serve --join`, then `coracle cluster remove {}`",
            old.name,
            old.id,
            old.id
        );
        Err(Failure::Exit(REFUSED))
    };
    if !old.client_url.is_empty() {
        let itself = connection.client_of(&old.client_url, Duration::from_secs(1))?;
        if itself.cluster().status().await.is_ok_and(|status| status.member_id == old.id) {
            return refused();
        }
    }
    let end = Instant::now() + DOUBT;
    loop {
        let members = known(connection, client).await?;
        if members.iter().all(|member| member.id != old.id || member.state != MemberState::Up) {
            return Ok(());
        }
        if Instant::now() > end {
            return refused();
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Wait until somebody votes who was not there before, or was only on its way. `None`: nobody is missing.
async fn watch(
    connection: &Connection,
    client: &Coracle,
    rest: &[Member],
    line: &str,
) -> Result<Option<Member>, Failure> {
    let settled = rest.iter().filter(|member| change(member, rest).is_empty());
    let before: BTreeSet<&str> = settled.map(|member| member.id.as_str()).collect();
    let (mut since, mut told) = (Instant::now(), String::new());
    loop {
        let said = match known(connection, client).await {
            Ok(members) => match members.iter().find(|member| !before.contains(member.id.as_str())) {
                Some(new) if new.role == Role::Voter => return Ok(Some(new.clone())),
                Some(new) => {
                    let change = change(new, &members);
                    let how_far = match change.as_str() {
                        "" if since.elapsed() > FOLLOWS => {
                            "only follows: `coracle cluster promote` lets it vote"
                        }
                        "" => "has caught up",
                        change => change,
                    };
                    format!("{} (member {}) {how_far}", new.name, new.id)
                }
                None if !is_one_missing(&members) => {
                    say!("nobody is missing: the voters are an odd number");
                    return Ok(None);
                }
                None if told.is_empty() && since.elapsed() < WAITING => String::new(),
                None => format!(
                    "type this on the new machine:\n  {line}\nif the others have a peer secret or certificates, give it the same flags for them"
                ),
            },
            Err(error) if code_of(&error) == UNAVAILABLE => format!("asking again: {error}"),
            Err(error) => return Err(error.into()),
        };
        if said != told {
            say!("{said}");
            (told, since) = (said, Instant::now());
        }
        tokio::time::sleep(LOOK).await;
    }
}
