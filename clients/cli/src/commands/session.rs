//! The `session` command, which creates, renews, inspects and closes sessions.

use clap::Subcommand;
use coracle_client::api::{
    AttachmentCounts, OnExpire, Progress, Session, SessionBrief, SessionCreate, SessionId, SessionState, Span,
};
use futures::StreamExt as _;

use crate::commands::recipes::claim::report_rejected_renewal;
use crate::supervisor::Signals;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{CLAIM_LOST, Failure};
use crate::support::list_args::FilterArgs;

#[derive(Debug, Subcommand)]
pub enum SessionCommand {
    /// List sessions
    #[command(after_help = "Examples:\n  coracle session ls\n  \
                            coracle session ls --contains ci-7      search the names and IDs")]
    Ls {
        #[command(flatten)]
        filter: FilterArgs,
        /// List only sessions that are suspect or stalled
        #[arg(long)]
        attention: bool,
        /// Count what is attached to each session, instead of listing it in JSON
        #[arg(long)]
        brief: bool,
    },
    /// Show a session: what it holds, what it waits for, and what else is attached to it
    #[command(after_help = "Example:\n  coracle session show 7587d8aa00000001")]
    Show {
        /// ID of the session
        id: SessionId,
    },
    /// Close a session, which releases everything that it holds
    #[command(visible_alias = "rm", after_help = "Example:\n  coracle session delete 7587d8aa00000001")]
    Delete {
        /// ID of the session
        id: SessionId,
    },
    /// Renew a session once, and optionally report its progress
    #[command(after_help = "Examples:\n  coracle session renew 7587d8aa00000001\n  \
                            coracle session renew 7587d8aa00000001 --progress 40 --note indexing")]
    Renew(SessionRenewArgs),
    /// Create a session
    #[command(after_help = "Examples:\n  coracle session new --ttl 5m --name batch -o raw\n  \
                            coracle session new --hold            renew it until Ctrl-C, then close it")]
    New(SessionNewArgs),
}

#[derive(Debug, clap::Args)]
pub struct SessionNewArgs {
    /// How long the session lasts after its last renewal [default: the server's default]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<Span>,
    /// Free-form name of the session, visible to clients that inspect it [default: coracle@HOST/PID]
    #[allow(rustdoc::broken_intra_doc_links, reason = "the brackets are part of the help text")]
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// What happens to attached keys when the session ends [default: the server's default]
    #[arg(long, value_enum)]
    on_expire: Option<OnExpireArg>,
    /// Time without a change in reported progress after which the session counts as stalled
    #[arg(long, value_name = "DURATION")]
    stall_after: Option<Span>,
    /// How long the session's locks cannot be acquired after it expires
    #[arg(long, value_name = "DURATION")]
    lock_delay: Option<Span>,
    /// Renew the session until interrupted, then close it
    #[arg(long)]
    hold: bool,
}

#[derive(Debug, clap::Args)]
pub struct SessionRenewArgs {
    /// ID of the session
    id: SessionId,
    /// Progress of the session's work, from 0 to 100
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    progress: Option<u8>,
    /// Free-form description of the progress
    #[arg(long, value_name = "TEXT", requires = "progress")]
    note: Option<String>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum OnExpireArg {
    /// Keep the keys
    Release,
    /// Delete the keys
    Delete,
}

impl From<OnExpireArg> for OnExpire {
    fn from(keys: OnExpireArg) -> Self {
        match keys {
            OnExpireArg::Release => OnExpire::Release,
            OnExpireArg::Delete => OnExpire::Delete,
        }
    }
}

pub async fn run(connection: &Connection, session: SessionCommand) -> Result<(), Failure> {
    match session {
        SessionCommand::Ls { filter, attention, brief } => list(connection, &filter, attention, brief).await,
        SessionCommand::Show { id } => show(connection, id).await,
        SessionCommand::Delete { id } => {
            let closed = connection.client()?.sessions().close(id).await?;
            let fields =
                [("released", closed.released.len().to_string()), ("revision", closed.revision.to_string())];
            connection.output().item(&closed, &fields)
        }
        SessionCommand::Renew(renewal) => renew(connection, renewal).await,
        SessionCommand::New(new) => open(connection, new).await,
    }
}

async fn list(
    connection: &Connection,
    filter: &FilterArgs,
    attention: bool,
    brief: bool,
) -> Result<(), Failure> {
    let query = connection.client()?.sessions().query();
    let query = if attention { query.attention() } else { query };
    let header = ["SESSION", "STATE", "TTL", "LEFT", "DONE", "HOLDS", "WAITS", "ITEMS", "KEYS", "NAME"];
    if brief {
        filter.print(connection, query.brief(), &header, row).await
    } else {
        filter.print(connection, query, &header, |session| row(&summarize(session))).await
    }
}

fn summarize(session: &Session) -> SessionBrief {
    let mut counts = AttachmentCounts::default();
    counts.holds = session.holds.len() as u64;
    counts.waits = session.waits.len() as u64;
    counts.items = session.items.len() as u64;
    counts.keys = session.keys.len() as u64;
    SessionBrief::new(session.clone(), counts)
}

fn row(session: &SessionBrief) -> Vec<String> {
    vec![
        session.id.to_string(),
        state(session.state).to_owned(),
        session.ttl.to_string(),
        session.valid_for.map_or_default(|left| left.to_string()),
        session.progress.as_ref().map_or_default(|progress| format!("{}%", progress.percent)),
        session.counts.holds.to_string(),
        session.counts.waits.to_string(),
        session.counts.items.to_string(),
        session.counts.keys.to_string(),
        session.name.as_deref().map_or_default(|name| readable(name.as_bytes())),
    ]
}

async fn show(connection: &Connection, id: SessionId) -> Result<(), Failure> {
    let session = connection.client()?.sessions().show(id).await?;

    let mut fields = vec![
        ("session", session.id.to_string()),
        ("name", session.name.as_deref().map_or_default(|name| readable(name.as_bytes()))),
        ("state", state(session.state).to_owned()),
        ("ttl", session.ttl.to_string()),
        ("left", session.valid_for.map_or_default(|left| left.to_string())),
    ];
    if let Some(progress) = &session.progress {
        let note = progress.note.as_deref().map_or_default(|note| readable(note.as_bytes()));
        fields.push(("progress", format!("{}% {note}", progress.percent)));
    }
    if let Some(since) = session.stalled_since {
        fields.push(("stalled since", since.to_string()));
    }

    fields.extend(
        session
            .holds
            .iter()
            .map(|h| ("holds", format!("{} token={}", resource_name(&h.family, &h.name), h.token))),
    );
    let waits = session.waits.iter();
    fields.extend(
        waits.map(|w| ("waits", format!("{} position={}", resource_name(&w.family, &w.name), w.position))),
    );
    let items = session.items.iter().map(|it| {
        let item = it.item.as_deref().map(|item| format!("/{}", readable(item.as_bytes())));
        (&*it.state, format!("{}{}", resource_name(&it.family, &it.name), item.unwrap_or_default()))
    });
    fields.extend(items);
    fields.extend(session.keys.iter().map(|key| ("key", readable(key.as_bytes()))));

    connection.output().item(&session, &fields)
}

/// Formats a resource as `TYPE/NAME`, such as `locks/deploy`.
fn resource_name(family: &str, name: &str) -> String {
    format!("{family}/{}", readable(name.as_bytes()))
}

fn state(state: SessionState) -> &'static str {
    match state {
        SessionState::Active => "active",
        SessionState::Suspect => "suspect",
        SessionState::Stalled => "stalled",
        SessionState::Expired => "expired",
        SessionState::Unknown => "unknown",
    }
}

async fn renew(connection: &Connection, renewal: SessionRenewArgs) -> Result<(), Failure> {
    let SessionRenewArgs { id, progress, note } = renewal;
    let sessions = connection.client()?.sessions();
    let renewed = match progress {
        Some(percent) => sessions.report(id, Progress { percent, note }).await?,
        None => sessions.renew(id).await?,
    };
    let mut fields = vec![("valid for", renewed.valid_for.to_string())];
    let holds = renewed.holds.iter();
    fields
        .extend(holds.map(|h| ("holds", format!("{} token={}", resource_name(&h.family, &h.name), h.token))));
    let lost = renewed.lost.iter();
    fields.extend(lost.map(|l| {
        ("lost", format!("{} reason={} revision={}", resource_name(&l.family, &l.name), l.reason, l.revision))
    }));
    connection.output().item(&renewed, &fields)
}

async fn open(connection: &Connection, new: SessionNewArgs) -> Result<(), Failure> {
    let client = connection.client()?;
    let create = SessionCreate {
        ttl: new.ttl,
        name: new.name.or_else(|| (!connection.curl).then(|| coracle_client::default_session_name(""))),
        on_expire: new.on_expire.map(Into::into),
        stall_after: new.stall_after,
        lock_delay: new.lock_delay,
        ..SessionCreate::default()
    };

    if connection.curl && new.hold {
        return CurlRequest::new("POST", &["sessions"])
            .hold_while_connected(None)
            .json(&create)?
            .show(connection);
    }

    let signals = Signals::listen();
    let created = signals.unless_stopped(client.sessions().create(&create)).await?;
    let fields = [("session", created.id.to_string()), ("ttl", created.ttl.to_string())];
    connection.output().item(&created, &fields)?;
    if !new.hold {
        return Ok(());
    }

    let session = signals.unless_stopped(client.sessions().attach(created.id)).await?;
    report!("coracle: renewing the session until interrupted session={}", session.id());
    let mut losses = Box::pin(session.losses());
    let renewed = session.clone();
    let mut rejection = Box::pin(report_rejected_renewal(&renewed));

    loop {
        tokio::select! {
            biased;
            Some(lost) = losses.next() => {
                let what = resource_name(&lost.family, &lost.name);
                report!("coracle: the session lost {what} reason={}", lost.reason);
            }
            never = &mut rejection => match never {},
            reason = session.lost() => {
                report!("coracle: session lost: {reason}");
                return Err(Failure::Exit(CLAIM_LOST));
            }
            () = signals.stop() => return signals.unless_stopped(session.close()).await,
        }
    }
}
