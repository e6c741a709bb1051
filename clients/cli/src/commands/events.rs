//! The `events` command, which streams the changes of all resource types, and the description of an event in words.

use std::io::Write as _;

use coracle_client::api::{ChangedNames, EventInfo, Span};
use coracle_client::{Changes, ChangesUpdate};
use futures::StreamExt;
use serde::Serialize;

use crate::commands::kv::watch::print_updates;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::output::{self, OutputFormat};

const EXAMPLES: &str = "Examples:
  coracle events
  coracle events --family locks,queues -o ndjson
  coracle events --family locks --name deploy
  coracle events --names-only --interval 2s        print what changed, at most every 2 seconds";

/// The flags that select objects.
#[derive(Debug, clap::Args)]
pub struct ObjectFilterArgs {
    /// Resource types to include, separated by commas, such as kv, sessions or locks [default: all]
    #[arg(long, value_name = "TYPE", value_delimiter = ',')]
    family: Vec<String>,
    /// Prefix of the names and keys to include
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<String>,
    /// Exact name of the object to include: the key for kv, or the ID for sessions
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
}

impl ObjectFilterArgs {
    pub fn families(&self) -> Vec<&str> {
        self.family.iter().map(String::as_str).collect()
    }
}

/// Stream the changes of all resource types
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct EventsArgs {
    #[command(flatten)]
    objects: ObjectFilterArgs,
    /// Revision after which to start [default: only new changes]
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
    /// Show the size of each stored value instead of the value
    #[arg(long, conflicts_with = "names_only")]
    keys_only: bool,
    /// Show only the names of the objects that changed, combined per interval
    #[arg(long)]
    names_only: bool,
    /// Shortest time between two reports of --names-only [default: 500ms]
    #[arg(long, value_name = "DURATION", requires = "names_only")]
    interval: Option<Span>,
}

pub async fn run(connection: &Connection, args: EventsArgs) -> Result<(), Failure> {
    if args.names_only {
        return print_changed_names(connection, open_changes(connection, &args)?).await;
    }

    let families = Some(args.objects.family.join(",")).filter(|families| !families.is_empty());
    let mut events = connection.client()?.events(families.as_deref());
    let keys_only = args.keys_only.then(|| "true".to_owned());
    for (name, value) in
        [("prefix", args.objects.prefix), ("name", args.objects.name), ("keys_only", keys_only)]
    {
        if let Some(value) = value {
            events = events.filter(name, value);
        }
    }

    let watch = match args.after {
        Some(revision) => events.start_after(revision),
        None => events.start_now(),
    };
    print_updates(connection, watch, ToString::to_string).await
}

fn open_changes(connection: &Connection, args: &EventsArgs) -> Result<Changes, Failure> {
    let mut changes = connection.client()?.changes().families(&args.objects.families());
    if let Some(prefix) = &args.objects.prefix {
        changes = changes.prefix(prefix);
    }
    if let Some(name) = &args.objects.name {
        changes = changes.name(name);
    }
    if let Some(interval) = args.interval {
        changes = changes.interval(interval.as_duration());
    }
    Ok(match args.after {
        Some(revision) => changes.after(revision),
        None => changes.from_now(),
    })
}

/// The frames of `/v1/changes` that describe the data, and not the connection.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum NamesFrame {
    Synced { revision: u64 },
    Changed { revision: u64, changes: Vec<ChangedNames> },
    Progress { revision: u64 },
    Gap { from: u64, to: u64 },
}

async fn print_changed_names(connection: &Connection, mut updates: Changes) -> Result<(), Failure> {
    let json = matches!(connection.output().format(), OutputFormat::Json | OutputFormat::Ndjson);
    while let Some(update) = updates.next().await {
        let frame = match update? {
            ChangesUpdate::Synced { revision, .. } => NamesFrame::Synced { revision },
            ChangesUpdate::Changed { revision, changes, .. } => NamesFrame::Changed { revision, changes },
            ChangesUpdate::Progress { revision, .. } => NamesFrame::Progress { revision },
            ChangesUpdate::Gap { from, to, .. } => {
                report!(
                    "coracle: changes after revision {from} up to {to} are unknown; any object may have changed"
                );
                NamesFrame::Gap { from, to }
            }
            ChangesUpdate::Reconnecting { detail, .. } => {
                report!("coracle: reconnecting: {detail}");
                continue;
            }
            _ => continue,
        };

        let mut out = std::io::stdout().lock();
        if json {
            output::line(&mut out, &frame)?;
        } else if let NamesFrame::Changed { revision, changes } = frame {
            for ChangedNames { family, names, many, .. } in changes {
                let names: Vec<_> = names.iter().map(|name| readable(name.as_bytes())).collect();
                writeln!(
                    out,
                    "{revision}  {family}: {}",
                    if many { "(many)".to_owned() } else { names.join(", ") }
                )?;
            }
            out.flush()?;
        }
    }
    Ok(())
}

/// Names the key or object of an event.
pub fn event_subject(event: &EventInfo) -> String {
    match (&event.key, &event.name) {
        (Some(key), _) => readable(key.as_bytes()),
        (None, Some(name)) => format!("{}/{}", event.family, readable(name.as_bytes())),
        (None, None) => event.family.clone(),
    }
}

/// Returns the optional fields of an event, each as `name=value`.
pub fn event_details(event: &EventInfo) -> Vec<String> {
    let text = |text: &Option<String>| text.as_ref().map(|text| readable(text.as_bytes()));
    let origin = event.origin.as_deref().cloned().unwrap_or_default();
    let fields = [
        ("session", event.session.map(|session| session.to_string())),
        ("token", event.token.map(|token| token.to_string())),
        ("cause", text(&event.cause)),
        ("item", text(&event.item)),
        ("owner", text(&event.owner)),
        ("status", event.status.map(|status| format!("{status:?}").to_lowercase())),
        ("size", event.size.map(|size| size.to_string())),
        ("principal", text(&event.principal)),
        ("reason", text(&event.reason)),
        ("from_topic", text(&origin.topic)),
        ("from_seq", origin.seq.map(|seq| seq.to_string())),
        ("from_queue", text(&origin.queue)),
        ("from_id", text(&origin.id)),
        ("group", text(&origin.group)),
        ("dedup_id", text(&origin.dedup_id)),
    ];
    fields.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?))).collect()
}
