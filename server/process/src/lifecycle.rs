//! The lifecycle of a server: startup, serving, draining and shutdown.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coracle_api::{ByteSize, Span};
use coracle_app::App;
use coracle_app::cluster::summary::samples;
use coracle_app::resources::schedule;
use coracle_dns::DnsListener;
use coracle_host::addresses::AdvertisedAddresses;
use coracle_host::audit::AuditFile;
use coracle_host::budget::MemoryBudget;
use coracle_host::config::Config;
use coracle_host::{file_limit, logging, memory};
use coracle_http::{
    AllowedHosts, Assets, ClientListener, DelegatedKind, DelegatedRequest, HttpState, ProbeListener,
};
use coracle_raft::node::{Node, Options, PartialSettings, RejectionKind, StartMode};
use coracle_raft::transport::tls::Acceptor;
use coracle_raft::types::Member;
use coracle_recipes::Recipes;
use coracle_store::Millis;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::auth;
use crate::bootstrap::data_dir::{DataDirState, initial_members, reject_etcd_data, warn_of_bootstrap};
use crate::bootstrap::{file_modes, removed};
use crate::error::RunError;
use crate::jwt::JwtIssuer;
use crate::ports;
use crate::signals::Signals;
use crate::systemd::Systemd;
use crate::tls::certificates::PortKind;
use crate::tls::reload::{CredentialFiles, CredentialReloader};
use crate::trace_export::{OtlpCollector, SpanExporter};

/// The most of the grace period that is reserved for closing the node.
const NODE_CLOSE_RESERVE: Duration = Duration::from_secs(1);
/// The time allowed for withdrawing the claims of disconnected callers, once their retry window has passed.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The most of the grace period that is reserved for the process to exit.
const PROCESS_EXIT_RESERVE: Duration = Duration::from_millis(600);

const REJOINS: &str = "this member was removed, and joins as a new one at its next start";
const REPLACES_ITSELF: &str =
    "this data directory is outdated, so the node replaces its member at its next start";

/// Runs a server until `shutdown` resolves or SIGTERM or SIGINT arrives, then drains and stops it.
///
/// # Errors
/// See [`RunError`].
pub async fn run(config: Config, shutdown: impl Future<Output = ()> + Send) -> Result<(), RunError> {
    run_with(config, Systemd::of, shutdown, |_| {}).await
}

/// Like [`run`]. Calls `started` once the ports are open.
pub(crate) async fn run_with(
    config: Config,
    systemd: fn(&Config) -> Systemd,
    shutdown: impl Future<Output = ()> + Send,
    started: impl FnOnce(&Server) + Send,
) -> Result<(), RunError> {
    logging::start(&config)?;
    let _written = logging::LogFlushGuard;
    let config = MemoryBudget::of(memory::available()).apply_to(config);
    let config = file_limit::raise_and_cap_connections(config);
    disable_huge_pages();

    let mut shutdown = pin!(shutdown);
    let mut signals = Signals::listen();
    let systemd = systemd(&config);
    // A node that is waiting to join must react to signals too.
    let server = tokio::select! {
        biased;
        () = &mut shutdown => return Ok(()),
        () = signals.stop(|| {}) => return Ok(()),
        never = systemd.starting() => match never {},
        server = Server::start(config) => server.inspect_err(|error| systemd.ended(error))?,
    };

    if cfg!(debug_assertions) {
        tracing::warn!("this build is unoptimized; for production and benchmarks, build with `--release`");
    }
    coracle_app::calendar::follow(&server.node);
    started(&server);

    let node = server.node.clone();
    tokio::select! {
        () = &mut shutdown => {}
        () = signals.stop(|| server.reload_credentials()) => {}
        never = systemd.running(&node) => match never {},
        reason = node.stopped() => {
            systemd.ended(&reason);
            let stop_requested = async {
                tokio::select! { () = shutdown => {}, () = signals.stop(|| {}) => {} }
            };
            return finish_after_node_stopped(server, reason, stop_requested).await;
        }
    }

    drop(node);
    systemd.stopping();
    server.stop_or_abort(signals.second_interrupt()).await;
    Ok(())
}

/// Drains a server whose node has stopped by itself, and decides how the process exits. With `--auto-replace`, it marks
/// a removed or outdated member to join as a new one. A removed one may then idle until `stop_requested` resolves.
async fn finish_after_node_stopped(
    server: Server,
    reason: Arc<str>,
    stop_requested: impl Future<Output = ()>,
) -> Result<(), RunError> {
    tracing::error!(%reason, "the node stopped by itself");
    let node = server.node.clone();
    let rejoins = server.http_state.config.auto_replace;
    let data = server.http_state.config.data.clone();
    server.drain_after_stop().await;

    let is_removed = node.rejection() == Some(RejectionKind::Removed);
    let is_replaced = rejoins && node.rejection() == Some(RejectionKind::Outdated);
    if !is_removed && !is_replaced {
        return Err(RunError::Stopped(reason));
    }

    if rejoins {
        node.confirm_replaceable().await.map_err(|reason| RunError::Stopped(reason.into()))?;
        removed::mark(&data).map_err(RunError::Rejoin)?;
        if is_replaced {
            return Err(RunError::Stopped(REPLACES_ITSELF.into()));
        }
        if !node.has_had_leader() {
            return Err(RunError::Stopped(REJOINS.into()));
        }

        drop(timeout_at(Instant::now() + NODE_CLOSE_RESERVE, node.shutdown()).await);
        // Kubernetes and Compose restart a node whatever its exit code, which would undo the removal.
        tracing::warn!("{REJOINS}; it is idle until it is stopped");
        stop_requested.await;
    }

    // Removal was intentional, so exit successfully: a supervisor must not restart this node.
    Ok(())
}

/// Disables transparent huge pages for the whole process, including memory that the allocator has already requested.
///
/// The kernel zeroes a page on first touch without interruption, which for 2 MiB takes up to five milliseconds on a
/// virtual machine. Nothing else runs on that core meanwhile, and a request passes through all of the node's threads.
fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot disable transparent huge pages: some requests may take a few milliseconds longer");
    }
}

/// A running server.
pub struct Server {
    node: Node,
    http_state: HttpState,
    address: SocketAddr,
    listening: ClientListener,
    export: Option<SpanExporter>,
    reload: CredentialReloader,
    /// Background tasks. They keep the data directory locked until they end.
    tasks: JoinSet<()>,
    /// The metrics ports, which stay open until the node is closed.
    _probes: Vec<ProbeListener>,
    dns: Option<DnsListener>,
}

impl Server {
    /// Checks the settings and opens the ports before it starts the node, so that an error in them leaves the cluster
    /// unchanged.
    ///
    /// # Errors
    /// See [`RunError`]; nothing is left running.
    pub async fn start(mut config: Config) -> Result<Self, RunError> {
        config.check()?;
        let data_dir = prepare_data_dir(&mut config)?;

        let client_credentials = CredentialFiles::read(PortKind::Clients, &config)?;
        let peer_credentials = CredentialFiles::read(PortKind::Peers, &config)?;
        let acceptor = Acceptor::new(client_credentials.keyring.clone());
        let probes = ports::probes(&config, &acceptor).await?;
        let mut dns = ports::dns(&config).await?;

        let collector = OtlpCollector::from_config(&config)?;
        let issuer = JwtIssuer::from_config(&config).await.map_err(RunError::JwtKeys)?;
        let audit_file = open_audit_file(&config)?;

        let own_ip = data_dir.resolve_identity(&mut config).await;
        auth::peer_port::check(&data_dir, &config).await.map_err(RunError::PeerAuth)?;
        let mut listeners = ports::clients(&mut config, &acceptor).await?;
        let _peer_port = ports::choose_peer_port(&mut config)?;
        let address = config.listen;

        let member = advertised_member(&data_dir, &config, own_ip);
        let client_url = member.client.clone();
        let mut options = Options { keyring: peer_credentials.keyring.clone(), ..options(&config, member) };
        enter_cluster(&data_dir, &mut config, &mut options, &mut listeners, &acceptor).await?;
        let node = start_node(&data_dir, &config, options).await?;

        let hosts = allowed_hosts(&config, &node, &client_url);
        log_serving(&config, &node, &acceptor, &client_url);
        let http_state = build_http_state(config, &node, hosts, audit_file);

        let mut tasks = JoinSet::new();
        let credentials = [client_credentials, peer_credentials];
        let reload = CredentialReloader::start(&http_state, credentials, &mut tasks);
        start_background_tasks(&http_state, &node, issuer.as_ref(), &mut tasks);

        let listening = coracle_http::listen(listeners, http_state.clone());
        for probes in &probes {
            probes.attach(http_state.clone());
        }
        if let Some(dns) = &mut dns {
            dns.attach(&http_state.app);
        }
        let export = collector.map(|collector| collector.export(&http_state));

        Ok(Self { node, http_state, address, listening, export, reload, tasks, _probes: probes, dns })
    }

    /// Handles SIGHUP by reloading the credential files.
    fn reload_credentials(&self) {
        self.reload.reload_now();
    }

    /// The address of the client port. If port 0 was configured, this has the assigned port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address of the DNS port, if there is one.
    #[must_use]
    pub fn dns_address(&self) -> Option<SocketAddr> {
        self.dns.as_ref().map(DnsListener::address)
    }

    /// The server's Raft node.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Stops gracefully: fails readiness checks, hands over leadership, sends `bye` on streams, responds to waiting
    /// requests, lets running requests finish, and closes the node.
    ///
    /// This ends within `--shutdown-delay` plus `--shutdown-grace` even if the disk stalls, because acknowledged writes
    /// are already durable.
    pub async fn stop(self) {
        self.stop_or_abort(std::future::pending()).await;
    }

    async fn stop_or_abort(mut self, hurry: impl Future<Output = ()>) {
        let delay = self.http_state.config.shutdown_delay.as_duration();
        let grace = self.http_state.config.shutdown_grace.as_duration();
        let end = Instant::now() + delay + grace - (grace / 10).min(PROCESS_EXIT_RESERVE);
        tracing::info!("stopping");

        let in_order = async {
            if !delay.is_zero() {
                self.http_state.mark_unready();
                tokio::time::sleep(delay).await;
            }
            self.http_state.drain();
            hand_over(&self.node, self.node.timing().handover_timeout().min(grace / 2)).await;
            let requests = end - (grace / 10).min(NODE_CLOSE_RESERVE);
            self.listening.close(requests.saturating_duration_since(Instant::now())).await;
            let _ = timeout_at(
                requests.min(Instant::now() + WITHDRAWAL_TIMEOUT),
                self.http_state.undo_tasks_finished(),
            )
            .await;
        };

        let end = tokio::select! {
            () = in_order => end,
            () = hurry => {
                tracing::warn!("stopping at once: running requests are aborted");
                self.http_state.drain();
                end.min(Instant::now() + NODE_CLOSE_RESERVE)
            }
        };

        self.tasks.shutdown().await;
        if let Some(dns) = self.dns {
            dns.close().await;
        }
        let app = self.http_state.app.clone();
        let _ = timeout_at(end, tokio::task::spawn_blocking(move || app.auth.audit.flush())).await;

        let (closed, ()) =
            tokio::join!(timeout_at(end, self.node.shutdown()), SpanExporter::finish(self.export, end));
        match closed {
            Ok(()) => tracing::info!("stopped"),
            Err(_) => {
                tracing::warn!("stopped without a final checkpoint: the next start replays more of the log");
            }
        }
    }

    /// Drains clients and flushes spans after the node has already stopped.
    async fn drain_after_stop(self) {
        drop(self.dns);
        self.http_state.drain();
        self.listening.close(Duration::from_secs(1)).await;
        SpanExporter::finish(self.export, Instant::now() + Duration::from_secs(1)).await;
    }
}

/// Finds out what the data directory holds, after moving a removed member's files aside, and settles how peers
/// authenticate.
fn prepare_data_dir(config: &mut Config) -> Result<DataDirState, RunError> {
    reject_etcd_data(&config.data)?;
    if config.auto_replace {
        removed::move_files_aside(&config.data).map_err(RunError::Rejoin)?;
    }

    let data_dir = DataDirState::inspect(config);
    // Without a setting such as `join`, the node would bootstrap a second cluster, or an open one.
    if matches!(data_dir, DataDirState::New)
        && let Some(misspelling) = config.misspellings.first()
    {
        return Err(RunError::MisspelledVariable(misspelling.clone()));
    }

    auth::resolve_peer_secret(&data_dir, config).map_err(RunError::AuthBootstrap)?;
    Ok(data_dir)
}

/// Opens the file of `--audit-log`.
fn open_audit_file(config: &Config) -> Result<Option<AuditFile>, RunError> {
    let Some(path) = config.audit_log.clone() else { return Ok(None) };
    AuditFile::open(&path).map(Some).map_err(|reason| RunError::Audit { path, reason })
}

/// This node's name, and the addresses at which peers and clients reach it.
fn advertised_member(data_dir: &DataDirState, config: &Config, own_ip: IpAddr) -> Member {
    let advertised = AdvertisedAddresses::new(config, Some(own_ip));
    let peer = data_dir.peer_address(config, advertised.peer.unwrap_or_default());
    Member::new(config.name.clone(), peer, advertised.client.unwrap_or_default())
}

/// Joins a cluster or prepares to bootstrap one, and adopts the name under which this node is a member. The client
/// ports are closed while a new node waits for its peers.
async fn enter_cluster(
    data_dir: &DataDirState,
    config: &mut Config,
    options: &mut Options,
    listeners: &mut Vec<(TcpListener, Acceptor)>,
    acceptor: &Acceptor,
) -> Result<(), RunError> {
    if matches!(data_dir, DataDirState::New) && config.waits_on_peer_port() {
        // The wait may be long. A client whose connection is refused tries the next node at once.
        listeners.clear();
        if !config.joins() {
            // Report an unusable token file before the wait.
            auth::write_bootstrap_request(data_dir, config, true).map_err(RunError::AuthBootstrap)?;
        }
    }

    data_dir.bootstrap_or_join(config, options).await?;
    config.name.clone_from(&options.member.name);

    if listeners.is_empty() {
        *listeners = ports::clients(config, acceptor).await?;
    }
    Ok(())
}

/// Starts the Raft node. If it bootstraps a cluster with `--admin-token-file`, the token is requested beforehand.
async fn start_node(data_dir: &DataDirState, config: &Config, options: Options) -> Result<Node, RunError> {
    let is_bootstrapping =
        matches!(data_dir, DataDirState::New) && matches!(options.start, StartMode::Bootstrap { .. });
    auth::write_bootstrap_request(data_dir, config, is_bootstrapping).map_err(RunError::AuthBootstrap)?;

    let node = Node::start(options, || Box::new(Recipes)).await?;

    if let Some(warning) = file_modes::restrict_to_owner(&config.data) {
        tracing::warn!("{warning}");
    }
    if is_bootstrapping {
        warn_of_bootstrap(&config.data);
    }
    Ok(node)
}

/// Builds the application on top of the node, and the state that all request handlers share.
fn build_http_state(
    mut config: Config,
    node: &Node,
    hosts: AllowedHosts,
    audit_file: Option<AuditFile>,
) -> HttpState {
    config.max_unsent.get_or_insert(ByteSize(config.budget.bodies));
    let http_state = HttpState::new(App::new(node.clone(), config), hosts, route_to_etcd, ASSETS);
    if let Some(file) = audit_file {
        http_state.auth.audit.write_to(file);
    }
    http_state
}

/// Starts the work that runs beside requests: authentication, activity samples, schedules, the check of the quota,
/// address discovery and backups.
fn start_background_tasks(
    http_state: &HttpState,
    node: &Node,
    issuer: Option<&Arc<JwtIssuer>>,
    tasks: &mut JoinSet<()>,
) {
    let app = &http_state.app;
    auth::start(app, node, tasks);
    if let Some(issuer) = issuer {
        issuer.start(app, tasks);
    }

    let sampled = http_state.clone();
    tasks.spawn(samples::record_periodically(app.clone(), move || sampled.metrics.response_totals()));
    tasks.spawn(schedule::fire_due_schedules(app.clone()));
    tasks.spawn(crate::quota_warning::run(app.clone(), node.clone()));
    tokio::spawn(app.clone().discover_own_address());
    crate::backup::start(app);
}

/// Transfers leadership to another voter, if this node is the leader and a voter can take over.
async fn hand_over(node: &Node, within: Duration) {
    if let Err(error) = node.hand_over_leadership(Instant::now() + within).await {
        tracing::warn!(?error, "leadership could not be handed over");
    }
}

const ASSETS: Assets = Assets {
    openapi: coracle_manual::OPENAPI,
    console_file: coracle_manual::console_file,
    front_page: coracle_manual::front_page,
    page: coracle_manual::page,
    problem_text: coracle_manual::problem_text,
};

/// Hands a request to the etcd APIs if it is for one of them. They share the HTTP server's connections.
fn route_to_etcd(request: &coracle_http::IncomingRequest) -> Option<DelegatedRequest> {
    let route = coracle_etcd::route(request)?;
    let kind = if route.is_health_check() {
        DelegatedKind::HealthCheck
    } else if route.renews_leases() {
        DelegatedKind::Renewals
    } else {
        DelegatedKind::Other
    };

    Some(DelegatedRequest {
        route: route.name(),
        is_grpc: route.is_grpc(),
        reject_host: coracle_etcd::reject_host,
        waits: route.waits(),
        kind,
        handle: Box::new(move |app, identity, request| Box::pin(route.respond(app, identity, request))),
    })
}

fn options(config: &Config, member: Member) -> Options {
    let start =
        StartMode::Bootstrap { members: initial_members(config), token: config.cluster_token.clone() };
    let mut options = Options::new(config.data.clone(), member, config.peer_listen, start);

    options.is_advertised = config.advertise_peer.is_some();
    options.may_join = config.joins();
    options.bootstrap_settings.quota_bytes = Some(config.budget.quota);
    options.bootstrap_settings.history_memory = config.budget.history_memory;
    options.max_pending_bytes = config.budget.pending_writes;
    options.max_state_beside_snapshot = config.budget.state_beside_snapshot;
    options.log_cache_bytes = Some(config.budget.log_cache);

    options.settings_flags = PartialSettings {
        quota_bytes: config.is_given("quota").then_some(config.quota.0),
        history_age: config
            .is_given("history_age")
            .then(|| Millis(config.history_age.unwrap_or(Span::MAX).as_millis())),
        history_count: config.is_given("history_count").then(|| config.history_count.unwrap_or(u64::MAX)),
        history_bytes: config
            .is_given("history_bytes")
            .then(|| config.history_bytes.unwrap_or(ByteSize(u64::MAX)).0),
        history_memory: config.is_given("history_memory").then_some(config.history_memory.0),
    };

    options.checkpoint_bytes = config.checkpoint_bytes.0;
    options.checkpoint_interval = config.checkpoint_interval.as_duration();
    options.segment_bytes = config.segment_bytes.map(|bytes| bytes.0);
    options.keep_entries = config.keep_log_entries;
    options.keep_bytes = config.keep_log_bytes.0;
    options.refuse_entries.clone_from(&config.refuse_entry);
    options.holds_feature_level = config.hold_level;
    options.allows_foreign_files = config.is_from_etcd();
    options.timing = config.timing();
    options
}

/// Logs where the node serves, and what an operator can do next.
fn log_serving(config: &Config, node: &Node, acceptor: &Acceptor, client_url: &str) {
    tracing::info!(
        name = config.name, id = node.id(), listen = %config.listen, peers = %config.peer_listen,
        data = %config.data.display(), tls = acceptor.is_tls(), connections = config.max_connections,
        heartbeat_interval = ?node.timing().heartbeat_interval,
        election_timeout = ?node.timing().election_timeout, "serving"
    );
    tracing::info!("the web console is at {}/", client_url.trim_end_matches('/'));
    log_how_to_add_members(config, node, client_url);
}

/// Logs how to add members, if this is a single-node cluster that was started without `--join` or `--initial-cluster`.
fn log_how_to_add_members(config: &Config, node: &Node, client: &str) {
    let expects_peers = config.joins() || !config.initial_cluster.0.is_empty();
    if node.members().len() > 1 || expects_peers {
        return;
    }

    if config.listen.ip().is_loopback() || config.peer_listen.ip().is_loopback() {
        tracing::info!(
            "single-node cluster, reachable only from this machine: to let other nodes join, set --listen and --peer-listen to an address of this machine"
        );
    } else {
        let here = if config.listen.ip().is_unspecified() {
            format!("http://ADDRESS-OF-THIS-MACHINE:{}", config.listen.port())
        } else {
            client.to_owned()
        };
        tracing::info!(
            "single-node cluster: to add a member, run `coracle serve --join {here}` on another machine"
        );
    }
}

fn allowed_hosts(config: &Config, node: &Node, client: &str) -> AllowedHosts {
    if config.is_from_etcd() {
        return AllowedHosts::exactly(&config.allowed_host);
    }
    let own = node.members().into_iter().find(|it| it.id == node.id()).map(|it| it.member.peer);
    let advertised = [host_of_url(client), config.advertise_peer.clone(), own];
    AllowedHosts::new(&config.allowed_host, advertised.into_iter().flatten())
}

fn host_of_url(url: &str) -> Option<String> {
    Some(url.split("://").nth(1)?.split('/').next()?.to_owned())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn huge_pages_are_disabled() {
        super::disable_huge_pages();
        assert!(rustix::thread::transparent_huge_pages_are_disabled().unwrap());
    }
}
