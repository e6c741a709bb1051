//! Runs an instance's health check, and turns the results of its probes into a status
//! (`docs/internals/design/recipes.md`).
//!
//! The check runs in its own task, so a probe that hangs cannot delay a renewal. It only publishes a [`CheckState`];
//! the renewals send it.

use std::fmt;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use coracle_api::{INSTANCE_NOTE_BYTES, Span, Status};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Error;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of consecutive failures that make an instance critical.
const FAILURES_TO_CHANGE: u32 = 3;
/// The number of consecutive successes that change the status, except for the first success.
const SUCCESSES_TO_CHANGE: u32 = 2;
/// While the instance is starting, the pause between probes doubles from the first of these to the second.
const STARTUP_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// The result of one probe of a [`HealthCheck`].
///
/// A reason becomes the instance's `note`, which everyone who can read the service sees. It is shortened to 256 bytes,
/// and control characters become spaces.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Health {
    Passing,
    /// The instance works and is still picked, but needs attention for this reason.
    Warning(String),
    /// The instance does not work, for this reason.
    Critical(String),
}

impl Health {
    #[must_use]
    pub fn status(&self) -> Status {
        match self {
            Self::Passing => Status::Passing,
            Self::Warning(_) => Status::Warning,
            Self::Critical(_) => Status::Critical,
        }
    }

    /// Returns the reason as the instance's note shows it, or `None` if there is none.
    #[must_use]
    pub fn note(&self) -> Option<String> {
        match self {
            Self::Passing => None,
            Self::Warning(reason) | Self::Critical(reason) => to_note(reason),
        }
    }
}

/// `Ok` is passing, and an error is critical.
impl<E: fmt::Display> From<Result<(), E>> for Health {
    fn from(result: Result<(), E>) -> Self {
        result.map_or_else(|error| Self::Critical(error.to_string()), |()| Self::Passing)
    }
}

/// Makes a valid note of any text.
pub(super) fn to_note(text: &str) -> Option<String> {
    let mut note = text.replace(char::is_control, " ").trim().to_owned();
    if note.len() > INSTANCE_NOTE_BYTES {
        note.truncate(note.floor_char_boundary(INSTANCE_NOTE_BYTES - "...".len()));
        note.push_str("...");
    }
    Some(note).filter(|note| !note.is_empty())
}

/// A health check that runs in this process while the instance is registered. Attach it with
/// [`Instance::check`](crate::Instance::check).
///
/// The instance is not picked until the first success. After that, three consecutive failures make it `critical`, and
/// two consecutive successes restore it. A check never ends a drain or the status `maintenance`.
///
/// ```no_run
/// # async fn example(c: coracle_client::Coracle) -> Result<(), coracle_client::Error> {
/// # async fn ping_database() -> std::io::Result<()> { Ok(()) }
/// use coracle_client::{HealthCheck, Instance};
///
/// let instance = Instance::new("10.0.0.7", 8080).check(HealthCheck::new(ping_database));
/// let registration = c.service("web").register(instance).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "a check is attached by Instance::check"]
pub struct HealthCheck {
    probe: Arc<dyn Fn() -> BoxFuture<'static, Health> + Send + Sync>,
    interval: Duration,
    timeout: Duration,
}

// The released `Instance` has these traits and contains a check. A probe that has panicked is called again anyway.
impl UnwindSafe for HealthCheck {}
impl RefUnwindSafe for HealthCheck {}

impl HealthCheck {
    /// Creates a check that calls `probe`, one call at a time. The probe returns a [`Health`] or a `Result<(), E>`, and
    /// must not block its thread. A panic counts as a failure.
    pub fn new<F>(probe: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output: Into<Health>> + Send + 'static,
    {
        let probe = Arc::new(move || probe().map(Into::into).boxed());
        Self { probe, interval: DEFAULT_INTERVAL, timeout: DEFAULT_TIMEOUT }
    }

    /// Sets the pause between probes, which varies by 10%. The default is 5 s. A starting instance is probed more often.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets the time after which a probe is dropped and counts as a failure. The default is 2 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        let valid = Duration::from_millis(1)..=Span::MAX.as_duration();
        if valid.contains(&self.interval) && valid.contains(&self.timeout) {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "a health check's interval and timeout must be 1 ms to 100 years: {self:?}"
        )))
    }

    /// Probes until it is dropped, and calls `on_change` after each change of `state`.
    pub(super) async fn run(self, state: watch::Sender<CheckState>, on_change: impl Fn()) {
        let started = Instant::now();
        let mut streak = Streak::default();
        let mut startup_pause = STARTUP_PAUSES.0;
        loop {
            let result = self.probe_once().await;
            // The quick probes at startup must not make a slow start critical sooner than normal ones would.
            let is_early = started.elapsed() < self.interval * FAILURES_TO_CHANGE;
            if state.send_if_modified(|state| streak.record(state, result, is_early)) {
                on_change();
            }
            let is_starting = state.borrow().health.is_none();
            let pause = if is_starting { startup_pause.min(self.interval) } else { self.interval };
            startup_pause = (startup_pause * 2).min(STARTUP_PAUSES.1);
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.9..1.1))).await;
        }
    }

    async fn probe_once(&self) -> Health {
        let probe = AssertUnwindSafe(async { (self.probe)().await }).catch_unwind();
        match tokio::time::timeout(self.timeout, probe).await {
            Ok(Ok(health)) => health,
            Ok(Err(_)) => Health::Critical("the health check panicked".to_owned()),
            Err(_) => {
                Health::Critical(format!("the health check timed out after {}", Span::from(self.timeout)))
            }
        }
    }
}

impl fmt::Debug for HealthCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut check = f.debug_struct("HealthCheck");
        check.field("interval", &self.interval).field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// What a check has concluded so far.
#[derive(Debug, Clone, Default)]
pub(super) struct CheckState {
    /// The result that last changed the status. `None` while the instance is starting.
    pub health: Option<Health>,
    pub has_succeeded: bool,
}

impl CheckState {
    pub fn status(&self) -> Status {
        self.health.as_ref().map_or(Status::Starting, Health::status)
    }
}

/// The consecutive results that disagree with the current status.
#[derive(Default)]
struct Streak {
    failures: u32,
    successes: u32,
}

impl Streak {
    /// Applies a probe's result to `state`. Returns whether the status changed.
    fn record(&mut self, state: &mut CheckState, result: Health, is_early: bool) -> bool {
        let is_success = result.status() != Status::Critical;
        *self = match is_success {
            _ if result.status() == state.status() => Self::default(),
            true => Self { failures: 0, successes: self.successes + 1 },
            false => Self { failures: self.failures.saturating_add(1), successes: 0 },
        };
        let changes = if is_success {
            !state.has_succeeded || self.successes >= SUCCESSES_TO_CHANGE
        } else {
            self.failures >= FAILURES_TO_CHANGE && (state.has_succeeded || !is_early)
        };
        if changes {
            *self = Self::default();
            *state = CheckState { health: Some(result), has_succeeded: state.has_succeeded || is_success };
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first letter of the status after each result.
    fn statuses(results: &str, is_early: bool) -> String {
        let mut streak = Streak::default();
        let mut state = CheckState::default();
        let mut record = |letter| {
            let result = match letter {
                'p' => Health::Passing,
                'w' => Health::Warning(String::new()),
                _ => Health::Critical(String::new()),
            };
            streak.record(&mut state, result, is_early);
            &state.status().as_str()[..1]
        };
        results.chars().map(&mut record).collect()
    }

    #[test]
    fn the_status_follows_consecutive_results() {
        for (results, is_early, expected) in [
            ("ccccp", true, "ssssp"),
            ("ccccp", false, "ssccp"),
            ("pccpccc", true, "ppppppc"),
            ("pcccpcpp", false, "pppccccp"),
            ("pwpwwcwpp", false, "ppppwwwwp"),
            ("wcccpw", false, "wwwccw"),
        ] {
            assert_eq!(statuses(results, is_early), expected, "{results}");
        }
    }

    #[test]
    fn any_reason_becomes_a_valid_note() {
        assert_eq!(to_note("a\nb\u{1b}\n").as_deref(), Some("a b"));
        assert_eq!(to_note(" \n"), None);
        assert_eq!(to_note(&"é".repeat(128)), Some("é".repeat(128)));
        assert_eq!(to_note(&"é".repeat(129)), Some("é".repeat(126) + "..."));
    }
}
