//! Changes the cluster settings. A value that all voters set by flag takes effect automatically. Any other change needs
//! a command.
//!
//! Only the leader proposes settings, one change at a time, so that concurrent changes do not overwrite each other.
//! Older versions do not report their flags, so flags have no effect while such a member is a voter.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::command::Condition;
use coracle_store::{Action, Command, Idempotency, Millis, Principal, Reply, Revision, Settings};
use futures::future::join_all;
use minicbor::{Decode, Encode};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::forward::{Answer, Ask, Failure, Request};
use crate::inner::Inner;
use crate::node::{Circumstance, SettingsError};

const TICK: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a new cluster's first writes may wait for its settings.
const AT_FIRST: Duration = Duration::from_secs(2);
/// How long each voter has to report its flags during that wait.
const TO_SAY: Duration = Duration::from_millis(300);
const AGAIN: Duration = Duration::from_millis(10);
/// A flag that differs from the cluster's setting for this long is logged. Unanimous flags take effect sooner.
const SETTLED: Duration = Duration::from_secs(3);

/// Settings that were given explicitly, by a node's flags or by a command. `None` means unset, not the default value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Wishes {
    #[n(0)]
    pub quota_bytes: Option<u64>,
    #[n(1)]
    pub history_age: Option<Millis>,
    #[n(2)]
    pub history_count: Option<u64>,
    #[n(3)]
    pub history_bytes: Option<u64>,
}

/// A request to change cluster settings.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SettingsChange {
    #[n(0)]
    pub principal: Principal,
    #[n(1)]
    pub idempotency: Option<Idempotency>,
    #[n(2)]
    pub guards: Vec<Condition>,
    #[n(3)]
    pub wishes: Wishes,
}

impl Wishes {
    /// Returns `settings` with the values that are set here replaced.
    fn put_into(&self, settings: &Settings) -> Settings {
        Settings {
            quota_bytes: self.quota_bytes.unwrap_or(settings.quota_bytes),
            history_age: self.history_age.unwrap_or(settings.history_age),
            history_count: self.history_count.unwrap_or(settings.history_count),
            history_bytes: self.history_bytes.unwrap_or(settings.history_bytes),
        }
    }

    /// Returns the values that both set identically.
    fn shared(&self, other: &Self) -> Self {
        fn same<T: PartialEq + Copy>(one: Option<T>, other: Option<T>) -> Option<T> {
            one.filter(|one| Some(*one) == other)
        }
        Self {
            quota_bytes: same(self.quota_bytes, other.quota_bytes),
            history_age: same(self.history_age, other.history_age),
            history_count: same(self.history_count, other.history_count),
            history_bytes: same(self.history_bytes, other.history_bytes),
        }
    }

    /// Returns the values that are set here and differ from `settings`.
    fn unfulfilled(&self, settings: &Settings) -> Self {
        Self {
            quota_bytes: self.quota_bytes.filter(|wish| *wish != settings.quota_bytes),
            history_age: self.history_age.filter(|wish| *wish != settings.history_age),
            history_count: self.history_count.filter(|wish| *wish != settings.history_count),
            history_bytes: self.history_bytes.filter(|wish| *wish != settings.history_bytes),
        }
    }
}

pub async fn run(node: Arc<Inner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut told, mut seen, mut since) = (Vec::new(), Vec::new(), Instant::now());
    let mut has_logged_inherited = false;
    while !node.shared.stopping() {
        tick.tick().await;
        if !has_logged_inherited && node.leader().is_some() {
            has_logged_inherited = node.read_barrier(Instant::now() + node.timing.scale(TICK)).await.is_ok();
            if has_logged_inherited {
                log_inherited(&node);
            }
        }
        if node.leads() {
            let _ = settle(&node, node.timing.with_round_trips(TICK, 2), false).await;
        }
        let now = differences(&node);
        if now != seen {
            (seen, since) = (now, Instant::now());
        } else if now != told
            && since.elapsed() >= node.timing.scale(SETTLED)
            // A node that has not caught up does not know the current settings.
            && node.read_barrier(Instant::now() + node.timing.scale(TICK)).await.is_ok()
            && now == differences(&node)
        {
            tell(&now);
            told = now;
        }
    }
}

/// Runs before a new leader accepts requests, and applies the flags in two cases: a new cluster, which has no
/// client writes yet, and a single node, which has no peers to wait for.
pub async fn first(node: &Inner) {
    let at_first = node.timing.with_round_trips(AT_FIRST, 6);
    let to_say = node.timing.with_round_trips(TO_SAY, 2);
    let settled = async {
        if catch_up(node, Instant::now() + at_first).await.is_err() {
            return;
        }
        let founding = {
            let applied = node.shared.read();
            applied.store.revision() == Revision(0) && *applied.store.settings() == Settings::default()
        };
        // The first entry of a term may be refused for a moment.
        while (founding || node.peers.is_empty()) && settle(node, to_say, founding).await.is_err() {
            sleep(AGAIN).await;
        }
    };
    let _ = timeout(at_first, settled).await;
}

/// Applies the values that all voters set by flag. A new cluster uses the flags of the voters that respond, and
/// the memory-based bootstrap quota if they set none.
async fn settle(node: &Inner, patience: Duration, founding: bool) -> Result<(), Circumstance> {
    let heard = hear(node, patience).await;
    if founding && heard.answers <= heard.voters / 2 {
        return Err(Circumstance::NoLeader);
    }
    let wanted = || {
        let mut settings = node.shared.read().store.settings().clone();
        if founding {
            settings.quota_bytes = node.founding_quota;
        }
        heard.wishes.put_into(&settings)
    };
    let is_settled = || wanted() == *node.shared.read().store.settings();
    if is_settled() || !founding && heard.answers < heard.voters {
        return Ok(());
    }
    let deadline = Instant::now() + PATIENCE;
    let turn = take_turn(node, deadline).await?;
    if is_settled() {
        return Ok(());
    }
    let (principal, idempotency, guards) = (Principal("cluster".into()), None, Vec::new());
    let command = Command { principal, idempotency, guards, action: Action::Configure(wanted()) };
    propose(node, turn, &command, deadline).await.map(drop)
}

/// Makes the requested change on the leader, unless the flags of all voters would revert it.
pub async fn change_here(node: &Inner, change: SettingsChange, deadline: Instant) -> Answer {
    let SettingsChange { principal, idempotency, guards, wishes } = change;
    let flags = hear(node, node.timing.with_round_trips(TICK, 2)).await.wishes;
    let turn = match take_turn(node, deadline).await {
        Ok(turn) => turn,
        Err(circumstance) => return Answer::Failed(Failure::from(&circumstance)),
    };
    let present = node.shared.read().store.settings().clone();
    let opposed = flags.unfulfilled(&wishes.put_into(&flags.put_into(&present)));
    if opposed != Wishes::default() {
        return Answer::Settings(opposed);
    }
    let action = Action::Configure(wishes.put_into(&present));
    let command = Command { principal, idempotency, guards, action };
    match propose(node, turn, &command, deadline).await {
        Ok(reply) => Answer::Reply(reply),
        Err(circumstance) => Answer::Failed(Failure::from(&circumstance)),
    }
}

/// The settings flags that the voters have reported.
struct Heard {
    /// The values that all responding voters set identically.
    wishes: Wishes,
    answers: usize,
    voters: usize,
}

async fn hear(node: &Inner, patience: Duration) -> Heard {
    let (deadline, question) = (Instant::now() + patience, Request::Ask(Ask::Settings(None)));
    let membership = node.raft.server_metrics().borrow_watched().membership_config.clone();
    let answers = join_all(membership.voter_ids().map(async |voter| {
        if voter == node.id {
            return Some(node.wishes.clone());
        }
        match node.ask(voter, &question, deadline).await {
            Ok(Answer::Settings(wishes)) => Some(wishes),
            // The voter runs an older version.
            Ok(Answer::Failed(Failure::Unknown)) => Some(Wishes::default()),
            _ => None,
        }
    }));
    let answers = answers.await;
    let wishes = answers.iter().flatten().cloned().reduce(|all, one| all.shared(&one)).unwrap_or_default();
    Heard { wishes, answers: answers.iter().flatten().count(), voters: answers.len() }
}

/// Waits until every entry in the log has been applied.
async fn catch_up(node: &Inner, deadline: Instant) -> Result<(), Circumstance> {
    let last = node.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
    node.shared.index.wait(last, deadline).await.map_err(|_| Circumstance::NoLeader)
}

/// Takes the settings lock and catches up with the log, so that the caller sees all earlier changes.
async fn take_turn(node: &Inner, deadline: Instant) -> Result<OwnedMutexGuard<()>, Circumstance> {
    let turn = timeout_at(deadline, node.settling.clone().lock_owned()).await;
    let turn = turn.map_err(|_| Circumstance::Overloaded)?;
    catch_up(node, deadline).await?;
    Ok(turn)
}

/// Proposes a settings change. The lock is held until the entry completes, even if the caller stops waiting.
async fn propose(
    node: &Inner,
    turn: OwnedMutexGuard<()>,
    command: &Command,
    deadline: Instant,
) -> Result<Reply, Circumstance> {
    let (done, reply) = oneshot::channel();
    node.submit(command.encode().into(), move |result, _| {
        drop(turn);
        let _ = done.send(result);
    });
    let reply = timeout_at(deadline, reply).await.map_err(|_| Circumstance::CommitTimeout)?;
    let reply = reply.unwrap_or(Err(Circumstance::Lost))?;
    if let (Ok(_), false, Action::Configure(settings)) = (&reply.result, reply.replayed, &command.action) {
        tracing::info!(
            by = &*command.principal.0,
            quota = settings.quota_bytes,
            history_age = ?Duration::from_millis(settings.history_age.0),
            history_count = settings.history_count,
            history_bytes = settings.history_bytes,
            "cluster settings changed"
        );
    }
    Ok(reply)
}

impl Inner {
    /// Asks the leader to change cluster settings.
    pub async fn configure(
        self: &Arc<Self>,
        change: SettingsChange,
        deadline: Instant,
    ) -> Result<Reply, SettingsError> {
        // Probe first: a leader of an older version would respond to the change as if its outcome were unknown.
        let question = Request::Ask(Ask::Settings(None));
        if let Some(leader) = self.leader().filter(|leader| *leader != self.id)
            && let Ok(Answer::Failed(Failure::Unknown)) = self.ask(leader, &question, deadline).await
        {
            return Err(SettingsError::OldLeader);
        }
        match self.ask_leader(Ask::Settings(Some(Box::new(change))), deadline).await {
            Ok(Answer::Reply(reply)) => Ok(reply),
            Ok(Answer::Settings(flags)) => Err(SettingsError::Flags(flags)),
            Ok(_) => Err(SettingsError::Circumstance(Circumstance::Lost)),
            Err(circumstance) => Err(SettingsError::Circumstance(circumstance)),
        }
    }
}

/// A flag of this node, its value, and the cluster's current value.
type Difference = (&'static str, String, String);

fn differences(node: &Inner) -> Vec<Difference> {
    let settings = node.shared.read().store.settings().clone();
    let other = node.wishes.unfulfilled(&settings);
    let number = |flag, wish: Option<u64>, there: u64| Some((flag, wish?.to_string(), there.to_string()));
    let span = |span: Millis| format!("{:?}", Duration::from_millis(span.0));
    [
        number("--quota", other.quota_bytes, settings.quota_bytes),
        other.history_age.map(|wish| ("--history-age", span(wish), span(settings.history_age))),
        number("--history-count", other.history_count, settings.history_count),
        number("--history-bytes", other.history_bytes, settings.history_bytes),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Logs the settings that differ from their defaults although this node has no flag for them.
fn log_inherited(node: &Inner) {
    let defaults = Settings { quota_bytes: node.founding_quota, ..Settings::default() };
    let Settings { quota_bytes, history_age, history_count, history_bytes } =
        node.shared.read().store.settings().clone();
    let span = |span: Millis| format!("{:?}", Duration::from_millis(span.0));
    let wishes = &node.wishes;
    for (flag, is_given, in_force, default) in [
        ("--quota", wishes.quota_bytes.is_some(), quota_bytes.to_string(), defaults.quota_bytes.to_string()),
        ("--history-age", wishes.history_age.is_some(), span(history_age), span(defaults.history_age)),
        (
            "--history-count",
            wishes.history_count.is_some(),
            history_count.to_string(),
            defaults.history_count.to_string(),
        ),
        (
            "--history-bytes",
            wishes.history_bytes.is_some(),
            history_bytes.to_string(),
            defaults.history_bytes.to_string(),
        ),
    ] {
        if !is_given && in_force != default {
            tracing::info!(
                flag,
                in_force,
                default,
                "a stored cluster setting stays in force without its flag; change it with `coracle cluster set`"
            );
        }
    }
}

fn tell(differences: &[Difference]) {
    for (flag, here, in_force) in differences {
        tracing::warn!(
            flag,
            here,
            in_force,
            "this node's flag differs from the cluster setting and has no effect: start all voters with the same value, or use `coracle cluster set` and remove the flag"
        );
    }
    if differences.is_empty() {
        tracing::info!("the cluster settings now match this node's flags");
    }
}
