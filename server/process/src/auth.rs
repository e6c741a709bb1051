//! Enables authentication and installs an admin token from a node's disk, at bootstrap or when the token is lost.
//!
//! Both cases use an [`AdminTokenRequest`] in the data directory. The node removes it only after its proposal has
//! succeeded, so `kill -9` is safe at any moment. An initial member writes its request before it initializes the
//! directory, and no later start writes one.

mod admin_token_request;
mod initial_secrets;
pub mod peer_port;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::App;
use coracle_app::auth::exposure;
use coracle_app::auth::{AuditOutcome, admin, token_expiry};
use coracle_host::log_throttle::LogReminder;
use coracle_raft::node::Node;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::admin_token_request::AdminTokenRequest;
pub use self::admin_token_request::{is_admin_token_pending, request_admin_token};
pub use self::initial_secrets::{resolve_peer_secret, write_bootstrap_request};
use crate::token_file::read_token_file;

/// The interval between checks for a request. [`RETRY_INTERVAL`] is the pause between attempts to apply one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a starting node waits to catch up with the log, which determines whether authentication is enabled.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts applying requests, and warns about ports without authentication. Call this before accepting clients.
pub fn start(app: &App, node: &Node, tasks: &mut JoinSet<()>) {
    let is_bootstrap =
        AdminTokenRequest::read(&app.config.data).is_ok_and(|it| it.is_some_and(|it| it.is_bootstrap));
    app.auth.is_enabling.store(is_bootstrap, Ordering::Relaxed);
    exposure::exposed_ports(app)
        .filter(|port| !port.depends_on_state)
        .for_each(|port| warn_unauthenticated(&port));
    tasks.spawn(poll_requests(app.clone(), node.clone()));
    tasks.spawn(token_expiry::warn_periodically(app.clone()));
    tasks.spawn(warn_after_catching_up(app.clone(), node.clone()));
}

fn warn_unauthenticated(port: &exposure::PortExposure) {
    tracing::warn!(door = port.name, "authentication is disabled. {port}");
}

async fn warn_after_catching_up(app: App, node: Node) {
    let open = || exposure::exposed_ports(&app).filter(|port| port.depends_on_state);
    let end = Instant::now() + node.timing().scale(CATCH_UP_TIMEOUT);
    while open().next().is_some() && Instant::now() < end && node.read_barrier(end).await.is_err() {
        sleep(RETRY_INTERVAL).await;
    }
    open().for_each(|port| warn_unauthenticated(&port));
}

async fn poll_requests(app: App, node: Node) {
    let reminder = LogReminder::default();
    // A request that cannot be removed must not be applied twice, because its token may have been revoked since.
    let mut done = None;
    loop {
        let data = app.config.data.clone();
        let found = tokio::task::spawn_blocking(move || AdminTokenRequest::read(&data)).await;
        let (warning, pause) = match found {
            Ok(Ok(Some(request))) if done.as_ref() != Some(&request) => {
                match apply_request(&app, &node, &request).await {
                    Ok(()) => {
                        let removed = request.remove(&app.config.data).err();
                        done = Some(request);
                        (
                            removed.map(|error| {
                                format!(
                                    "cannot remove the file {}; delete it manually: {error}",
                                    admin_token_request::FILE
                                )
                            }),
                            POLL_INTERVAL,
                        )
                    }
                    Err(why) => (
                        Some(format!("the admin token is not installed yet; retrying: {why}")),
                        RETRY_INTERVAL,
                    ),
                }
            }
            Ok(Err(error)) => {
                (Some(format!("ignoring the file {}: {error}", admin_token_request::FILE)), POLL_INTERVAL)
            }
            _ => (None, POLL_INTERVAL),
        };

        if let Some(warning) = warning.filter(|it| reminder.is_due(it)) {
            tracing::warn!(data = %app.config.data.display(), "{warning}");
        }
        sleep(pause).await;
    }
}

/// Applies a request. An error means that it must be retried.
async fn apply_request(app: &App, node: &Node, request: &AdminTokenRequest) -> Result<(), String> {
    node.read_barrier(app.deadline()).await.map_err(|why| why.to_string())?;

    // An initial member may start after clients have begun to use the cluster.
    let is_wanted = !request.is_bootstrap || app.revision().0 == 0;
    if is_wanted {
        let digest = request.digest.ok_or_else(|| {
            format!("waiting for the initial member {} to install it", token_generator(node))
        })?;
        match admin::install_admin(app, digest.into(), request.is_bootstrap).await {
            Ok(done) => audit(app, request, done.revision),
            Err(error) if error.code == ErrorCode::AlreadyExists && request.is_bootstrap => {}
            Err(error) => return Err(error.detail.clone()),
        }
    }

    if request.is_bootstrap {
        // If another member's proposal won, this node may get its own rejection before it has applied the winning
        // entry.
        node.read_barrier(app.deadline()).await.map_err(|why| why.to_string())?;
        finish_bootstrap(app, node, request);
    } else {
        tracing::warn!(
            "the token `admin` was replaced, as requested by `coracle token rescue` in this data directory"
        );
    }

    app.auth.is_enabling.store(false, Ordering::Relaxed);
    if request.is_bootstrap {
        exposure::exposed_ports(app)
            .filter(|port| port.depends_on_state)
            .for_each(|port| warn_unauthenticated(&port));
    }
    Ok(())
}

/// The name of the initial member that generates the token if no member was given one.
fn token_generator(node: &Node) -> String {
    node.members().into_iter().map(|it| it.member.name).min().unwrap_or_default()
}

fn audit(app: &App, request: &AdminTokenRequest, revision: coracle_store::Revision) {
    let what = if request.is_bootstrap { "serve --admin-token-file" } else { "token rescue" };
    let who = format!("node:{}", app.config.name);
    app.audit(None, &who, what, "closed, with the role and token admin", AuditOutcome::Succeeded(revision));
}

/// Logs the outcome of the bootstrap, and deletes a token that this node generated but that was not installed.
fn finish_bootstrap(app: &App, node: &Node, request: &AdminTokenRequest) {
    let file = app.config.admin_token_file.as_deref();
    let file_name = file.unwrap_or(Path::new("--admin-token-file")).display();
    let is_good =
        |digest: [u8; 32]| admin::read_policy(app, |_, policy| policy.token(&digest.into()).is_some());
    if request.digest.is_some_and(is_good) {
        return tracing::info!(
            "the new cluster has authentication enabled: its admin token is in {file_name}"
        );
    }

    let is_ours = |file: &&Path| {
        read_token_file(file).is_ok_and(|it| it.map(|it| *admin::digest(&it)) == request.digest)
    };
    if let Some(file) = file.filter(|_| request.is_drawn).filter(is_ours) {
        drop(std::fs::remove_file(file));
    }

    let first = token_generator(node);
    if !app.is_auth_enabled() {
        tracing::warn!(
            "authentication stays disabled, because the cluster was already in use when this initial member started: enable it with `coracle init`"
        );
    } else if request.digest.is_none() {
        tracing::info!(
            "the new cluster has authentication enabled: its admin token is in the --admin-token-file of {first}, unless another initial member was given one"
        );
    } else {
        tracing::warn!(
            "another initial member enabled authentication for the new cluster: the admin token is in that member's --admin-token-file (see its log), not in {file_name}"
        );
    }
}
