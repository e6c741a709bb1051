//! Cluster membership: adding learners, promoting, transferring leadership and removing. It also discovers this node's
//! own address.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_host::addresses::{self, AdvertisedAddresses};
use coracle_raft::node::{MemberError, MemberStatus};
use coracle_raft::types::Member;
use coracle_store::Action;
use tokio::time::Instant;

use crate::auth::AuditOutcome;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// The timeout for a membership change, which may wait for a whole log to be replicated.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The poll interval while this node waits to learn what another member has decided.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A member that has just started may be reported as unreachable for up to this long.
const REDIAL: Duration = Duration::from_secs(1);
/// Members ping each other once a second.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// A member that has stopped sending without closing its connections, like a frozen process or an unplugged machine.
#[derive(Debug, Clone, Copy)]
pub struct SilentMember {
    pub id: u64,
    pub since: Instant,
}

/// Returns the member that fell silent last. If half of all members seem silent, the cause is probably this node.
#[must_use]
pub fn latest_silent(app: &App) -> Option<SilentMember> {
    // Releases that predate incarnations do not ping regularly.
    super::epoch_and_incarnation(app).1?;

    let limit = app.node.timing().with_round_trips(SILENT_AFTER, 2);
    let others = app.node.last_pings();
    let silent: Vec<_> = others
        .iter()
        .filter_map(|&(id, pinged)| Some(SilentMember { id, since: pinged? }))
        .filter(|member| member.since.elapsed() >= limit)
        .collect();

    let is_minority = 2 * silent.len() <= others.len();
    silent.into_iter().max_by_key(|member| member.since).filter(|_| is_minority)
}

/// All members as this node sees them.
#[must_use]
pub fn all(app: &App) -> Vec<MemberStatus> {
    let own = app.node.id();
    let leader = app.node.leader();
    let mut members = app.node.members();
    for known in &mut members {
        // Do not report a member that claims to be the leader without a majority.
        known.leader = leader == Some(known.id);
        // Initial members know each other's client URLs only once those are announced, but each knows its own.
        if known.id == own
            && let Some(client) = AdvertisedAddresses::new(&app.config, None).client
        {
            known.member.client = client;
        }
    }
    members
}

/// Waits until the initial members' client URLs are in the membership, which takes up to a second or two after they
/// start serving. It does not wait for a member that has not started or is unreachable, or if there is no leader.
pub async fn await_urls(app: &App) {
    let began = Instant::now();
    let redial = app.node.timing().with_round_trips(REDIAL, 3);
    let is_awaited = |known: &MemberStatus| {
        let is_gone = known.reachable == Some(false) && began.elapsed() > redial;
        known.member.client.is_empty()
            && known.member.key.is_none()
            && app.node.has_verified_peer(known.id)
            && !is_gone
    };
    poll_until(app.deadline(), || app.leader().is_none() || !all(app).iter().any(is_awaited)).await;
}

/// Reads one member.
///
/// # Errors
/// There is no such member.
pub fn read(app: &App, id: u64) -> Result<MemberStatus, ApiError> {
    let member = all(app).into_iter().find(|member| member.id == id);
    member.ok_or_else(|| not_found(&id.to_string()))
}

/// The `member_not_found` error.
#[must_use]
pub fn not_found(id: &str) -> ApiError {
    ApiError::new(ErrorCode::MemberNotFound, format!("no such member id={id}")).with("id", id)
}

/// Adds a member as a learner, and returns its ID. `reached` is this machine's address on the client's connection.
///
/// # Errors
/// Another member has the same name or address, or the cluster cannot commit the change.
pub async fn admit(
    app: &App,
    caller: Caller,
    mut member: Member,
    reached: Option<IpAddr>,
) -> Result<AppReply<u64>, ApiError> {
    let deadline = caller.deadline;
    // Clients send their credentials to the listed URLs, so `write join` must not be enough to list one. The node
    // announces its URL itself, after it has passed peer authentication.
    let is_admin = app
        .node
        .read(|store| store.policy().rights(&caller.principal, store.now()).is_some_and(|it| it.is_admin()));
    if !is_admin {
        member.client.clear();
    }

    let principal = caller.principal.clone();
    let again = record_request(app, caller).await?;
    ensure_own_address(app, reached, deadline).await;

    let is_match = |known: &MemberStatus, id| {
        known.id == id && known.member.name == member.name && known.member.peer == member.peer
    };
    let audit = |old| {
        let detail = format!("removed member {old} ({})", member.name);
        let outcome = AuditOutcome::Succeeded(app.revision());
        app.audit(None, &principal.0, "serve --auto-replace", &detail, outcome);
    };
    let id = match app.node.add_or_replace(member.clone(), audit, Instant::now() + CHANGE_TIMEOUT).await {
        // This is a retry, and the member that the first attempt added has started since.
        Err(MemberError::Exists(id) | MemberError::Replaced(id))
            if again && app.node.members().iter().any(|known| is_match(known, id)) =>
        {
            id
        }
        admitted => log_rejection(app, "adding a member", admitted)?,
    };

    poll_until(deadline, || app.node.members().iter().any(|known| known.id == id)).await;
    Ok(member_reply(app, again, id))
}

/// Promotes a learner to voter.
///
/// # Errors
/// There is no such member, or it has not caught up.
pub async fn promote(app: &App, caller: Caller, id: u64) -> Result<AppReply<MemberStatus>, ApiError> {
    let again = record_request(app, caller).await?;
    log_rejection(app, "promoting a member", app.node.promote(id, Instant::now() + CHANGE_TIMEOUT).await)?;
    Ok(member_reply(app, again, read(app, id)?))
}

/// Transfers leadership to a voter.
///
/// # Errors
/// The member is not a voter, or has not caught up.
pub async fn transfer(app: &App, caller: Caller, id: u64) -> Result<AppReply<MemberStatus>, ApiError> {
    let deadline = caller.deadline;
    let again = record_request(app, caller).await?;
    log_rejection(
        app,
        "transferring leadership",
        app.node.transfer_leadership(id, Instant::now() + CHANGE_TIMEOUT).await,
    )?;
    poll_until(deadline, || app.node.leader() == Some(id)).await;
    Ok(member_reply(app, again, read(app, id)?))
}

/// Removes a member permanently.
///
/// # Errors
/// There is no such member, or the remaining reachable voters would not be a majority.
pub async fn remove(app: &App, caller: Caller, id: u64) -> Result<AppReply<()>, ApiError> {
    let again = record_request(app, caller).await?;
    match app.node.remove(id, Instant::now() + CHANGE_TIMEOUT).await {
        Err(MemberError::Unknown(_)) if again => {}
        removed => log_rejection(app, "removing a member", removed)?,
    }
    Ok(member_reply(app, again, ()))
}

/// Members are not part of the state, so their changes have no revision of their own.
fn member_reply<T>(app: &App, replayed: bool, outcome: T) -> AppReply<T> {
    AppReply { revision: app.node.status().revision, replayed, outcome }
}

/// Proposes a no-op entry that authorizes the caller, checks its guards and records its idempotency key, because
/// members are not part of the state. Returns true if the key was already used. The change is then repeated, which is
/// safe and necessary because the first attempt may have been interrupted.
async fn record_request(app: &App, caller: Caller) -> Result<bool, ApiError> {
    if caller.guards.is_empty() && caller.idempotency.is_none() && !app.is_auth_enabled() {
        return Ok(false);
    }
    Ok(AppReply::of(app.propose(caller, Action::Noop).await?)?.replayed)
}

/// Converts the error of a membership change and logs it, because operators look for the reason in the log too.
fn log_rejection<T>(app: &App, what: &str, done: Result<T, MemberError>) -> Result<T, ApiError> {
    done.map_err(|error| {
        let fault = ApiError::from(error);
        let line = format!("{what} was rejected: {}: {}", fault.code, fault.detail);
        // Server errors are logged elsewhere.
        if fault.code.status() < 500 && app.membership_warnings.is_due(&line) {
            tracing::warn!("{line}");
        }
        fault
    })
}

async fn poll_until(deadline: Instant, is_so: impl Fn() -> bool) {
    while !is_so() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Makes sure that a single-node cluster knows its own address before others join. A node that listens on all
/// interfaces learns it from the first connection that adds a member. A node that was started with a different address
/// has just announced that one.
async fn ensure_own_address(app: &App, reached: Option<IpAddr>, deadline: Instant) {
    let Some(own) = reached.filter(|_| app.node.members().len() == 1) else { return };
    app.announce_address(own);
    let Some(advertised) = AdvertisedAddresses::new(&app.config, Some(own)).peer else { return };
    // Members on the same machine can reach this node at any address.
    let is_near = advertised.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    if is_near {
        return;
    }
    // A host name follows its machine, so it is kept.
    let is_named = |peer: &str| peer.parse::<SocketAddr>().is_err();
    let is_match = |known: &MemberStatus| known.member.peer == advertised || is_named(&known.member.peer);
    poll_until(deadline, || app.node.members().iter().any(is_match)).await;
}

impl App {
    /// Rediscovers this node's address if it listens on all interfaces and has none configured to advertise. The
    /// address may have changed since it last contacted the other members.
    pub async fn discover_own_address(self) {
        if !AdvertisedAddresses::new(&self.config, None).is_incomplete() {
            return;
        }
        let others = self.node.members().into_iter().filter(|known| known.id != self.node.id());
        let others: Vec<String> = others.map(|known| known.member.peer).collect();
        if let Ok(own) = addresses::local_address_towards(&others).await {
            self.announce_address(own);
        }
    }

    /// Announces `own` as this node's address, unless it is a loopback address or one is configured.
    fn announce_address(&self, own: IpAddr) {
        if !own.is_loopback() && AdvertisedAddresses::new(&self.config, None).is_incomplete() {
            let advertised = AdvertisedAddresses::new(&self.config, Some(own));
            self.node.set_addresses(advertised.peer, advertised.client);
        }
    }
}
