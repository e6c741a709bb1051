//! A cluster gets an administrator from the disk of a node: when it is founded, and when the token is lost.
//!
//! Both are a [`Request`] in the data directory. The node proposes it and only then removes it, so any moment bears
//! `kill -9`. A founder writes its request before the directory is a node's; no later start makes one.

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

/// Between two looks for a request, and between two attempts at one.
const LOOK: Duration = Duration::from_secs(1);
const ATTEMPT: Duration = Duration::from_millis(100);
/// How long a node that starts waits for its log to say whether the cluster is closed.
const CATCHING_UP: Duration = Duration::from_secs(10);

/// Do what is requested, and say at the start what is open. Before anybody is let in.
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
    // One that cannot be removed is not done twice: its token may have been revoked since.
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
                        (removed.map(|error| format!("remove the file {}: {error}", request::FILE)), LOOK)
                    }
                    Err(why) => (Some(format!("no administrator is made yet: {why}")), ATTEMPT),
                }
            }
            Ok(Err(error)) => (Some(format!("the file {} is passed over: {error}", request::FILE)), LOOK),
            _ => (None, LOOK),
        };
        if let Some(trouble) = trouble.filter(|it| reminder.is_due(it)) {
            tracing::warn!(data = %app.config.data.display(), "{trouble}");
        }
        sleep(pause).await;
    }
}

/// Fails while it is to be tried again.
async fn obey(app: &App, node: &Node, request: &Request) -> Result<(), String> {
    node.read_barrier(app.deadline()).await.map_err(|why| why.to_string())?;
    // A founder may come late to a cluster that the others have begun to use.
    let is_wanted = !request.is_founding || app.revision().0 == 0;
    if is_wanted {
        let digest = request.digest.ok_or_else(|| format!("that is up to the founder {}", first(node)))?;
        match admin::install(app, digest.into(), request.is_founding).await {
            Ok(done) => audit(app, request, done.revision),
            Err(fault) if fault.code == Code::AlreadyExists && request.is_founding => {}
            Err(fault) if fault.code == Code::NotImplemented => {
                return Err("each member must run, be of this version, and have no --hold-level".to_owned());
            }
            Err(fault) => return Err(fault.detail.clone()),
        }
    }
    if request.is_founding {
        // The answer to a proposal that has lost may be here before the entry that has won.
        node.read_barrier(app.deadline()).await.map_err(|why| why.to_string())?;
        conclude(app, node, request);
    } else {
        tracing::warn!("the token `admin` was replaced, as `coracle token rescue` has asked on this disk");
    }
    app.gate.is_closing.store(false, Ordering::Relaxed);
    if request.is_founding {
        openings::open(app).filter(|door| door.rests_on_the_log).for_each(|door| say(&door));
    }
    Ok(())
}

/// The founder that draws the token, if none was given one.
fn first(node: &Node) -> String {
    node.members().into_iter().map(|it| it.member.name).min().unwrap_or_default()
}

fn audit(app: &App, request: &Request, revision: coracle_store::Revision) {
    let what = if request.is_founding { "serve --admin-token-file" } else { "token rescue" };
    let (visitor, who) = (Visitor::new(None, &[], None, false), format!("node:{}", app.config.name));
    let deed = Deed { visitor: &visitor, who: &who, what, detail: "closed, with the role and token admin" };
    app.audit(deed, Ending::Done(revision));
}

/// Say how the founding has ended, and leave no token that was drawn in vain.
fn conclude(app: &App, node: &Node, request: &Request) {
    let file = app.config.admin_token_file.as_deref();
    let shown = file.unwrap_or(Path::new("--admin-token-file")).display();
    let is_good = |digest: [u8; 32]| admin::look(app, |_, policy| policy.bearer(&digest.into()).is_some());
    if request.digest.is_some_and(is_good) {
        return tracing::info!("the new cluster is closed: its administrator's token is in {shown}");
    }
    let is_ours =
        |file: &&Path| token_in(file).is_ok_and(|it| it.map(|it| *admin::digest(&it)) == request.digest);
    if let Some(file) = file.filter(|_| request.is_drawn).filter(is_ours) {
        drop(std::fs::remove_file(file));
    }
    let first = first(node);
    if !app.is_closed() {
        tracing::warn!(
            "the cluster was in use before this founder came, and stays open: `coracle init` closes it"
        );
    } else if request.digest.is_none() {
        tracing::info!(
            "the new cluster is closed: its administrator's token is in the --admin-token-file of {first}, unless another founder was given one"
        );
    } else {
        tracing::warn!(
            "the new cluster is closed by another founder: its administrator's token is in the --admin-token-file of that one, whose log says so, and not in {shown}"
        );
    }
}
