//! The `group` command, which joins groups and lists their members.

use clap::Subcommand;
use coracle_client::api::{Group as GroupInfo, Span};

use crate::supervisor::Signals;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{CLAIM_LOST, Failure, WAIT_TIMED_OUT};
use crate::support::input;
use crate::support::list_args::ListArgs;
use crate::support::output::OutputFormat;

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Join a group, and stay a member until interrupted
    #[command(after_help = "Example:\n  coracle group join workers w1 --payload 10.0.0.7:8080")]
    Join {
        /// Name of the group
        group: String,
        /// ID of the group member
        id: String,
        /// Data to publish for this member, at most 4 KiB; `-` reads standard input
        #[arg(long, value_name = "TEXT", default_value = "")]
        payload: String,
        /// How long the membership lasts after this process dies
        #[arg(long, value_name = "DURATION", default_value = "15s")]
        ttl: Span,
    },
    /// List groups
    #[command(after_help = "Example:\n  coracle group ls -o ndjson")]
    Ls(ListArgs),
    /// Show the members of a group
    #[command(after_help = "Examples:\n  coracle group show workers\n  \
                            coracle group show workers --min 3 --wait 1m      wait until there are three members\n  \
                            coracle group show workers --slots 16             also show how 16 slots are assigned")]
    Show {
        /// Name of the group
        group: String,
        /// Number of members to wait for
        #[arg(long, requires = "wait", conflicts_with = "slots")]
        min: Option<u64>,
        /// How long to wait for --min members
        #[arg(long, value_name = "DURATION", requires = "min")]
        wait: Option<Span>,
        /// Number of slots to divide among the members
        #[arg(long)]
        slots: Option<u64>,
    },
    /// Remove a member from a group
    #[command(visible_alias = "rm", after_help = "Example:\n  coracle group delete workers w1")]
    Delete {
        /// Name of the group
        group: String,
        /// ID of the group member
        id: String,
    },
}

pub async fn run(connection: &Connection, group: GroupCommand) -> Result<(), Failure> {
    match group {
        GroupCommand::Join { group, id, payload, ttl } if connection.curl => {
            let request = CurlRequest::new("PUT", &["groups", &group, "members", &id]);
            request.hold_while_connected(Some(ttl)).body(input::value(&payload)?).show(connection)
        }
        GroupCommand::Show { group, min: min @ Some(_), wait, .. } if connection.curl => {
            CurlRequest::new("GET", &["groups", &group]).with("min", min).wait(wait).show(connection)
        }
        GroupCommand::Join { group, id, payload, ttl } => join(connection, &group, &id, &payload, ttl).await,
        GroupCommand::Ls(args) => {
            let query = connection.client()?.groups().query();
            args.print(connection, query, &["GROUP", "SIZE", "VIEW"], |group| {
                vec![readable(group.name.as_bytes()), group.size.to_string(), group.view.to_string()]
            })
            .await
        }
        GroupCommand::Show { group, min, wait, slots } => {
            let group = connection.client()?.group(&group);
            let group_info = match (min, wait, slots) {
                (Some(min), Some(wait), _) => {
                    let Some(group_info) = group.wait_for(min, wait.into()).await? else {
                        report!("coracle: timed out waiting for enough group members min={min}");
                        return Err(Failure::Exit(WAIT_TIMED_OUT));
                    };
                    group_info
                }
                (.., Some(slots)) => group.shares(slots).await?,
                _ => group.show().await?,
            };
            print_group(connection, &group_info)
        }
        GroupCommand::Delete { group, id } => {
            let left = connection.client()?.group(&group).remove(&id).await?;
            connection.output().item(&left, &[("deleted", left.deleted.to_string())])
        }
    }
}

/// Joins the group, and stays a member until interrupted or removed.
async fn join(
    connection: &Connection,
    group: &str,
    id: &str,
    payload: &str,
    ttl: Span,
) -> Result<(), Failure> {
    let payload = input::value(payload)?;
    let client = connection.client()?;
    let signals = Signals::listen();
    let join = client.group(group).join(id).payload(payload).ttl(ttl.into());
    let join = join.give_up_after(connection.rotation_grace());
    let membership = signals.unless_stopped(join.start()).await?;

    if let Some(joined) = membership.joined() {
        let fields = [("view", joined.view.to_string()), ("size", joined.size.to_string())];
        connection.output().item(&joined, &fields)?;
    }
    let group = readable(group.as_bytes());
    let id = readable(id.as_bytes());
    report!("coracle: joined the group until interrupted group={group} id={id}");

    let mut membership_changes = membership.changes();
    loop {
        tokio::select! {
            () = signals.stop() => break,
            () = membership.removed() => {
                let why = membership.refusal().map_or_default(|why| format!(": {why}"));
                report!("coracle: removed from the group{why} group={group} id={id}");
                return Err(Failure::Exit(CLAIM_LOST));
            }
            changed = membership_changes.changed() => {
                let now = membership_changes.borrow_and_update().is_some();
                match changed {
                    Ok(()) if now => report!("coracle: rejoined the group group={group} id={id}"),
                    Ok(()) => report!("coracle: membership lost; rejoining group={group} id={id}"),
                    Err(_) => break,
                }
            }
        }
    }

    signals.unless_stopped(membership.leave()).await
}

fn print_group(connection: &Connection, group: &GroupInfo) -> Result<(), Failure> {
    let output = connection.output();
    if output.format() != OutputFormat::Table {
        return output.item(group, &[("size", group.size.to_string())]);
    }
    let members = group.members.as_deref().unwrap_or_default();
    output.list(members, &["MEMBER", "SINCE", "PROGRESS", "SLOTS", "PAYLOAD"], |member| {
        let slots: Vec<String> = member.slots.iter().flatten().map(u64::to_string).collect();
        vec![
            readable(member.id.as_bytes()),
            member.since.to_string(),
            member.progress.map_or_default(|done| format!("{done}%")),
            slots.join(" "),
            readable(&member.payload.bytes),
        ]
    })
}
