//! The cluster summary: whether a node can be lost, what needs attention, and the activity of the last hour.
//!
//! Apart from the [`samples`], all work is done on request and shared between callers. The shared results name every
//! object, and are filtered by each caller's permissions afterwards.

mod counts;
pub(crate) mod deadlocks;
mod members;
mod objects;
mod prefixes;
pub mod samples;
mod storage;
mod tokens;

use std::time::Duration;

use coracle_api::{self as api, AttentionItem, Severity, Summary};
use coracle_raft::runtime;
use coracle_store::Timestamp;
use tokio::time::Instant;

use crate::attention::rank;
use crate::auth::{AuthContext, exposure};
use crate::{AdmissionSlot, ApiError, App, dns};
pub use counts::Counts;
pub(crate) use storage::NEARLY_USED_PERCENT;

/// The time between two summaries of a stream, unless the client requests a shorter heartbeat.
const STREAM_INTERVAL: Duration = Duration::from_secs(2);
/// How long a summary waits for new counts.
const COUNT_WAIT: Duration = Duration::from_secs(1);
/// The same for a scrape of the metrics, which can use them the next time.
const SCRAPE_WAIT: Duration = Duration::from_millis(100);

/// The results that all callers share.
#[derive(Default)]
pub struct SummaryState {
    members: members::SharedSurvey,
    counts: counts::SharedCounts,
    prefixes: prefixes::SharedPrefix,
    tokens: tokens::SharedExpiries,
    pub(crate) deadlocks: deadlocks::DeadlockLog,
    samples: samples::SampleRing,
}

/// Builds the summary. The members are queried after this call began, because an operator who has just stopped one must
/// not be told that it is up.
///
/// # Errors
/// The caller lost its permissions in the meantime.
pub async fn read(app: &App, auth: &AuthContext) -> Result<Summary, ApiError> {
    build(app, auth, Instant::now()).await
}

async fn build(app: &App, auth: &AuthContext, not_before: Instant) -> Result<Summary, ApiError> {
    let shared = &app.summary;
    let (survey, counts, prefix) = tokio::join!(
        shared.members.since(app, not_before),
        shared.counts.current(app, COUNT_WAIT),
        storage::largest_prefix(app, COUNT_WAIT)
    );
    auth.recheck(app)?;

    let filter = auth.read_filter();
    let status = app.node.status();
    let cluster_id = super::format_id(status.cluster);
    let mut summary =
        Summary::new(status.revision.0, api_time(survey.time), cluster_id, app.config.name.clone());

    survey.add_to(&mut summary);
    summary.history = Some(super::history(app));
    app.node.read(|store| storage::add_to(&mut summary, store, prefix, &filter));
    summary.attention.extend(
        exposure::exposed_ports(app)
            .map(|port| AttentionItem::new("exposed_port", Severity::Warning, port.to_string())),
    );
    summary.attention.extend(dns_problem(app));
    summary.attention.extend(jwt_problem(app));
    shared.tokens.add_to(&mut summary, app, &filter);
    counts.add_to(&mut summary, app, &filter);
    summary.attention.sort_by_key(rank);

    summary.deadlocks = shared.deadlocks.visible(&filter);
    summary.samples = Some(shared.samples.all());
    Ok(summary)
}

/// Returns the counts of objects and of their problems, as the summary has them, for the metrics.
pub async fn counts(app: &App) -> Counts {
    app.summary.counts.current(app, SCRAPE_WAIT).await
}

fn dns_problem(app: &App) -> Option<AttentionItem> {
    let cause = app.config.dns_listen.and_then(|_| dns::role_problem(app))?;
    let message = format!("This node's DNS server refuses every lookup: {cause}.");
    Some(AttentionItem::new("dns_role_missing", Severity::Critical, message))
}

fn jwt_problem(app: &App) -> Option<AttentionItem> {
    let cause = app.jwt_key_status()?.failure?;
    let message = format!(
        "This node cannot load the JWT issuer's keys, so it cannot verify tokens with a new key: {cause}."
    );
    Some(AttentionItem::new("jwt_keys", Severity::Warning, message))
}

/// A stream of summaries. Unlike a watch, it continues while this node is cut off from its cluster.
pub struct SummaryStream {
    app: App,
    auth: AuthContext,
    interval: Duration,
    /// When the previous summary was complete.
    previous: Option<Instant>,
    last_sample: Option<api::ActivitySample>,
    _slot: AdmissionSlot,
}

impl SummaryStream {
    /// Opens a stream that pauses for at most `heartbeat` between summaries.
    ///
    /// # Errors
    /// This node has too many streams, or is shutting down.
    pub fn open(app: &App, auth: AuthContext, heartbeat: Duration) -> Result<Self, ApiError> {
        let interval = heartbeat.min(STREAM_INTERVAL);
        let slot = app.admit_stream()?;
        Ok(Self { app: app.clone(), auth, interval, previous: None, last_sample: None, _slot: slot })
    }

    /// Waits for the next summary, which has no samples if they have not changed. Returns `None` once the node drains.
    ///
    /// # Errors
    /// The caller lost its permissions.
    pub async fn next(&mut self) -> Result<Option<Summary>, ApiError> {
        let is_first = self.previous.is_none();
        if let Some(previous) = self.previous {
            tokio::select! {
                biased;
                () = self.app.drained() => return Ok(None),
                () = tokio::time::sleep_until(previous + self.interval) => {}
            }
        }

        // Any reports from the last interval will do, so all streams together query the members about once in it.
        let now = Instant::now();
        let not_before = now.checked_sub(self.interval).filter(|_| !is_first).unwrap_or(now);
        let mut summary = build(&self.app, &self.auth, not_before).await?;
        self.previous = Some(Instant::now());

        let last_sample = summary.samples.as_ref().and_then(|samples| samples.last().copied());
        if std::mem::replace(&mut self.last_sample, last_sample) == last_sample && !is_first {
            summary.samples = None;
        }
        Ok(Some(summary))
    }
}

fn api_time(time: Timestamp) -> api::Instant {
    api::Instant::from_unix_ms(time.0)
}

fn now() -> api::Instant {
    api_time(runtime::wall_clock())
}

/// Marks an item as being about one object, member or token.
fn named(mut item: AttentionItem, name: &str) -> AttentionItem {
    item.name = Some(name.to_owned());
    item
}

/// The share of `part` in `whole`, in percent, rounded down.
pub(crate) fn percent(part: u64, whole: u64) -> u128 {
    u128::from(part) * 100 / u128::from(whole.max(1))
}
