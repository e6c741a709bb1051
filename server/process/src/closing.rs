//! Enables authentication and installs an admin token from a node's disk, at bootstrap or when the token is lost.
//!
//! Both cases use an [`AdminTokenRequest`] in the data directory. The node removes it only after its proposal has
//! succeeded, so `kill -9` is safe at any moment. An initial member writes its request before it initializes the
//! directory, and no later start writes one.

mod founding;
mod request;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_api::Code;
use coracle_app::access::{Deed, Ending, Visitor, admin, expiry};
use coracle_app::{App, openings};
use coracle_host::reminder::Reminder;
use coracle_raft::node::Node;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

pub use self::founding::{leave_request, settle_peer_secret, token_in};
use self::request::Request;
pub use self::request::{is_asked, rescue};

/// The interval between checks for a request. [`RETRY_INTERVAL`] is the pause between attempts to apply one.
const LOOK: Duration = Duration::from_secs(1);
const ATTEMPT: Duration = Duration::from_millis(100);
/// How long a starting node waits to catch up with the log, which determines whether authentication is enabled.
const CATCHING_UP: Duration = Duration::from_secs(10);

/// Starts applying requests, and warns about ports without authentication. Call this before accepting clients.
pub fn start(app: &App, node: &Node, tasks: &mut JoinSet<()>) {
    let is_founding = Request::read(&app.config.data).is_ok_and(|it| it.is_some_and(|it| it.is_founding));
    app.gate.is_closing.store(is_founding, Ordering::Relaxed);
    openings::open(app).filter(|door| !door.rests_on_the_log).for_each(|door| say(&door));
    tasks.spawn(follow(app.clone(), node.clone()));
    tasks.spawn(expiry::warn_periodically(app.clone()));
    tasks.spawn(say_what_is_open(app.clone(), node.clone()));
}

fn say(door: &openings::Door) {
    tracing::warn!(door = door.name, "OPEN: {door}");
}

async fn say_what_is_open(app: App, node: Node) {
    let open = || openings::open(&app).filter(|door| door.rests_on_the_log);
    let end = Instant::now() + node.timing().scale(CATCHING_UP);
    while open().next().is_some() && Instant::now() < end && node.read_barrier(end).await.is_err() {
        sleep(ATTEMPT).await;
    }
    open().for_each(|door| say(&door));
}

async fn follow(app: App, node: Node) {
    let reminder = Reminder::default();
    // A request that cannot be removed must not be applied twice, because its token may have been revoked since.
    let mut done = None;
    loop {
        let data = app.config.data.clone();
        let found = tokio::task::spawn_blocking(move || Request::read(&data)).await;
        let (trouble, pause) = match found {
            Ok(Ok(Some(request))) if done.as_ref() != Some(&request) => {
                match obey(&app, &node, &request).await {
                    Ok(()) => {
                        let removed = request.remove(&app.config.data).err();
                        done = Some(request);
                        (
                            removed.map(|error| {
                                format!(
                                    "cannot remove the file {}; delete it manually: {error}",
                                    request::FILE
                                )
                            }),
                            LOOK,
                        )
                    }
                    Err(why) => {
                        (Some(format!("the admin token is not installed yet; retrying: {why}")), ATTEMPT)
                    }
                }
            }
            Ok(Err(error)) => (Some(format!("ignoring the file {}: {error}", request::FILE)), LOOK),
            _ => (None, LOOK),
        };
        if let Some(trouble) = trouble.filter(|it| reminder.is_due(it)) {
            tracing::warn!(data = %app.config.data.display(), "{trouble}");
        }
        sleep(pause).await;
    }
}

/// Applies a request. An error means that it must be retried.
async fn obey(app: &App, node: &Node, request: &Request) -> Result<(), String> {
    node.read_barrier(app.deadline()).await.map_err(|why| why.to_string())?;
    // An initial member may start after clients have begun to use the cluster.
    let is_wanted = !request.is_founding || app.revision().0 == 0;
    if is_wanted {
        let digest = request
            .digest
            .ok_or_else(|| format!("waiting for the initial member {} to install it", first(node)))?;
        match admin::install(app, digest.into(), request.is_founding).await {
            Ok(done) => audit(app, request, done.revision),
            Err(fault) if fault.code == Code::AlreadyExists && request.is_founding => {}
            Err(fault) if fault.code == Code::NotImplemented => {
                return Err("every member must be running this version, without --hold-level".to_owned());
            }
            Err(fault) => return Err(fault.detail.clone()),
        }
    }
    if request.is_founding {
        // If another member's proposal won, this node may get its own rejection before it has applied the winning
        // entry.
        node.read_barrier(app.deadline()).await.map_err(|why| why.to_string())?;
        conclude(app, node, request);
    } else {
        tracing::warn!(
            "the token `admin` was replaced, as requested by `coracle token rescue` in this data directory"
        );
    }
    app.gate.is_closing.store(false, Ordering::Relaxed);
    if request.is_founding {
        openings::open(app).filter(|door| door.rests_on_the_log).for_each(|door| say(&door));
    }
    Ok(())
}

/// The name of the initial member that generates the token if no member was given one.
fn first(node: &Node) -> String {
    node.members().into_iter().map(|it| it.member.name).min().unwrap_or_default()
}

fn audit(app: &App, request: &Request, revision: coracle_store::Revision) {
    let what = if request.is_founding { "serve --admin-token-file" } else { "token rescue" };
    let (visitor, who) = (Visitor::new(None, &[], None, false), format!("node:{}", app.config.name));
    let deed = Deed { visitor: &visitor, who: &who, what, detail: "closed, with the role and token admin" };
    app.audit(deed, Ending::Done(revision));
}

/// Logs the outcome of the bootstrap, and deletes a token that this node generated but that was not installed.
fn conclude(app: &App, node: &Node, request: &Request) {
    let file = app.config.admin_token_file.as_deref();
    let shown = file.unwrap_or(Path::new("--admin-token-file")).display();
    let is_good = |digest: [u8; 32]| admin::look(app, |_, policy| policy.bearer(&digest.into()).is_some());
    if request.digest.is_some_and(is_good) {
        return tracing::info!("the new cluster has authentication enabled: its admin token is in {shown}");
    }
    let is_ours =
        |file: &&Path| token_in(file).is_ok_and(|it| it.map(|it| *admin::digest(&it)) == request.digest);
    if let Some(file) = file.filter(|_| request.is_drawn).filter(is_ours) {
        drop(std::fs::remove_file(file));
    }
    let first = first(node);
    if !app.is_closed() {
        tracing::warn!(
            "authentication stays disabled, because the cluster was already in use when this initial member started: enable it with `coracle init`"
        );
    } else if request.digest.is_none() {
        tracing::info!(
            "the new cluster has authentication enabled: its admin token is in the --admin-token-file of {first}, unless another initial member was given one"
        );
    } else {
        tracing::warn!(
            "another initial member enabled authentication for the new cluster: the admin token is in that member's --admin-token-file (see its log), not in {shown}"
        );
    }
}
