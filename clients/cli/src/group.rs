//! The `group` command, which joins groups and lists their members.

use clap::Subcommand;
use coracle_client::api::{Group as Shown, Span};

use crate::bytes_arg::readable;
use crate::connection::Connection;
use crate::curl::Request;
use crate::exit::{CLAIM_LOST, Failure, WAIT_RAN_OUT};
use crate::input;
use crate::output::Format;
use crate::supervisor::Signals;
use crate::which::Beginning;

#[derive(Debug, Subcommand)]
pub enum Group {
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
    Ls(Beginning),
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
    #[command(after_help = "Example:\n  coracle group rm workers w1")]
    Rm {
        /// Name of the group
        group: String,
        /// ID of the group member
        id: String,
    },
}

pub async fn run(connection: &Connection, group: Group) -> Result<(), Failure> {
    match group {
        Group::Join { group, id, payload, ttl } if connection.curl => {
            let request = Request::new("PUT", &["groups", &group, "members", &id]);
            request.held(Some(ttl)).body(input::value(&payload)?).show(connection)
        }
        Group::Show { group, min: min @ Some(_), wait, .. } if connection.curl => {
            Request::new("GET", &["groups", &group]).with("min", min).wait(wait).show(connection)
        }
        Group::Join { group, id, payload, ttl } => {
            let payload = input::value(&payload)?;
            let client = connection.client()?;
            let signals = Signals::listen();
            let join = client.group(&group).join(id.as_str()).payload(payload).ttl(ttl.into());
            let join = join.give_up_after(connection.rotation_grace());
            let membership = signals.unless_stopped(join.start()).await?;
            if let Some(joined) = membership.joined() {
                let fields = [("view", joined.view.to_string()), ("size", joined.size.to_string())];
                connection.output().item(&joined, &fields)?;
            }
            let (group, id) = (readable(group.as_bytes()), readable(id.as_bytes()));
            say!("coracle: joined the group until interrupted group={group} id={id}");
            let mut ups_and_downs = membership.changes();
            loop {
                tokio::select! {
                    () = signals.stop() => break,
                    () = membership.removed() => {
                        let why = membership.refusal().map(|why| format!(": {why}")).unwrap_or_default();
                        say!("coracle: removed from the group{why} group={group} id={id}");
                        return Err(Failure::Exit(CLAIM_LOST));
                    }
                    changed = ups_and_downs.changed() => {
                        let now = ups_and_downs.borrow_and_update().is_some();
                        match changed {
                            Ok(()) if now => say!("coracle: rejoined the group group={group} id={id}"),
                            Ok(()) => say!("coracle: membership lost; rejoining group={group} id={id}"),
                            Err(_) => break,
                        }
                    }
                }
            }
            signals.unless_stopped(membership.leave()).await
        }
        Group::Ls(prefix) => {
            let groups = connection.client()?.groups().list(prefix.text()?).await?;
            connection.output().list(&groups, &["GROUP", "SIZE", "VIEW"], |group| {
                vec![readable(group.name.as_bytes()), group.size.to_string(), group.view.to_string()]
            })
        }
        Group::Show { group, min, wait, slots } => {
            let group = connection.client()?.group(&group);
            let shown = match (min, wait, slots) {
                (Some(min), Some(wait), _) => {
                    let Some(shown) = group.wait_for(min, wait.into()).await? else {
                        say!("coracle: timed out waiting for enough group members min={min}");
                        return Err(Failure::Exit(WAIT_RAN_OUT));
                    };
                    shown
                }
                (.., Some(slots)) => group.shares(slots).await?,
                _ => group.show().await?,
            };
            show(connection, &shown)
        }
        Group::Rm { group, id } => {
            let left = connection.client()?.group(&group).remove(&id).await?;
            connection.output().item(&left, &[("deleted", left.deleted.to_string())])
        }
    }
}

fn show(connection: &Connection, group: &Shown) -> Result<(), Failure> {
    let output = connection.output();
    if output.format() != Format::Table {
        return output.item(group, &[("size", group.size.to_string())]);
    }
    let members = group.members.as_deref().unwrap_or_default();
    output.list(members, &["MEMBER", "SINCE", "PROGRESS", "SLOTS", "PAYLOAD"], |member| {
        let slots: Vec<String> = member.slots.iter().flatten().map(u64::to_string).collect();
        vec![
            readable(member.id.as_bytes()),
            member.since.to_string(),
            member.progress.map(|done| format!("{done}%")).unwrap_or_default(),
            slots.join(" "),
            readable(&member.payload.bytes),
        ]
    })
}
