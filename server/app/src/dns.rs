//! The lookups behind DNS: the addresses of a service's healthy instances, and of an election's leader.
//!
//! Lookups read this node's state and never wait for the Raft leader. A node that may be missing data returns an error
//! instead of an empty result, because DNS clients keep their servers after an error and drop them after an empty
//! answer.

mod access;
mod cache;
mod endpoints;
mod existence;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use coracle_host::config::dns::is_name;
use coracle_recipes::election;
use tokio::time::{Instant, sleep};

use self::existence::Family;
use crate::App;
use crate::metrics::dns::DnsMetrics;

pub(crate) use access::PRINCIPAL;
pub use access::role_problem;
pub use endpoints::{Endpoints, Host, IP_META_KEY, Selector, Target};

/// Leaders are not served from state that is older than this. It outlasts a Raft election.
const LEADER_MAX_STALENESS: Duration = Duration::from_secs(3);
/// The pause between attempts to catch up after a start.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The time between checks of `--dns-role`.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A problem with the role is logged again after this long.
const ROLE_REMINDER_INTERVAL: Duration = Duration::from_mins(1);

/// This node's DNS state that is not replicated.
#[derive(Default)]
pub struct DnsState {
    pub metrics: DnsMetrics,
    pub(crate) role: access::RoleCache,
    services: cache::ServiceCache,
    service_parents: existence::ParentIndex,
    election_parents: existence::ParentIndex,
}

/// Why a lookup has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("this node has not caught up with its cluster since it started")]
    Loading,
    #[error("this node has been cut off from its cluster since it started, and knows no such instances")]
    Incomplete,
    #[error("this node is cut off from its cluster, so it does not know the current leader")]
    CutOff,
    /// Authentication is enabled, and `--dns-role` is not set or names no role.
    #[error("{0}")]
    NoRole(Arc<str>),
    /// The role lacks a permission.
    #[error("{0}")]
    Denied(String),
    #[error("nothing is registered at or below this name")]
    NoSuchName,
}

/// Returns the instances that `GET /v1/services/NAME?healthy=true` lists for the selector, except those with weight 0.
/// `client` is for the audit log.
///
/// # Errors
/// The service does not exist, the DNS role may not read it, or this node has not caught up.
pub async fn service(
    app: &App,
    client: IpAddr,
    name: &str,
    selector: &Selector,
) -> Result<Arc<Endpoints>, LookupError> {
    // A node that restarts during an outage cannot catch up, and what it has on disk is better than nothing.
    let has_caught_up = app.node.has_caught_up();
    let may_answer = has_caught_up || app.is_cut_off() && app.node.is_level_served();
    if !may_answer {
        return Err(LookupError::Loading);
    }

    let allowed = access::authorize(app, client, Family::Services, name);
    if allowed.is_ok() {
        let endpoints = app.dns.services.lookup(&app.node, name, selector).await;
        if !endpoints.is_empty() {
            return Ok(endpoints);
        }
    }

    if !has_caught_up {
        return Err(LookupError::Incomplete);
    }
    Box::pin(existence::empty_or_absent(app, Family::Services, name, allowed)).await
}

/// Returns the name under which this node serves a service, unless DNS is off or cannot carry that name.
#[must_use]
pub fn service_name(app: &App, service: &str) -> Option<String> {
    app.config.dns_listen?;
    let name = format!("{service}.service.{}", app.config.dns_domain);
    (is_name(&name) && !name.starts_with('_')).then_some(name)
}

/// Returns the address in the value of an election's leader. The result is empty if the election is vacant or the value
/// is not an address.
///
/// # Errors
/// The election does not exist, the DNS role may not read it, or this node's state may be out of date.
pub async fn leader(app: &App, client: IpAddr, name: &str) -> Result<Arc<Endpoints>, LookupError> {
    if !app.node.has_caught_up() && !app.is_cut_off() {
        return Err(LookupError::Loading);
    }
    if !app.can_serve() || app.node.staleness() > app.node.timing().scale(LEADER_MAX_STALENESS) {
        return Err(LookupError::CutOff);
    }
    let allowed = access::authorize(app, client, Family::Elections, name);
    if allowed.is_ok()
        && let Some((candidacy, _)) = app.node.read(|store| election::leader_value(store.view(), name))
    {
        return Ok(Arc::new(Target::from_leader_value(&candidacy.value).into_iter().collect()));
    }
    Box::pin(existence::empty_or_absent(app, Family::Elections, name, allowed)).await
}

/// Catches up after the start. Then it logs whenever `--dns-role` is unusable, and evicts unused services from the
/// cache. Runs until it is dropped.
pub async fn monitor(app: App) {
    // The node's own probe would take a quarter of a second longer than the readiness check.
    while !app.node.has_caught_up() {
        let began = Instant::now();
        match app.read_barrier(app.deadline()).await {
            Ok(()) => app.node.mark_fresh(began),
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }

    let mut logged: Option<(Arc<str>, Instant)> = None;
    loop {
        match role_problem(&app) {
            Some(problem) => {
                let is_recent = |(last, at): &(Arc<str>, Instant)| {
                    *last == problem && at.elapsed() < ROLE_REMINDER_INTERVAL
                };
                if !logged.as_ref().is_some_and(is_recent) {
                    tracing::error!("DNS queries for services and leaders fail with SERVFAIL: {problem}");
                    logged = Some((problem, Instant::now()));
                }
            }
            None if logged.take().is_some() => tracing::info!("DNS queries are answered again"),
            None => {}
        }

        app.dns.services.evict_unused(Instant::now());
        sleep(ROLE_CHECK_INTERVAL).await;
    }
}
