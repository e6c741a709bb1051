//! The trace of the run on this thread: its events in order, its counters, and its first violation.
//!
//! The trace is thread-local because the nodes' log lines and panics arrive on that thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};
use std::sync::Once;
use std::time::Duration;

use tokio::time::Instant;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::verdict::Violation;
use crate::world::Process;

/// Simulated time since the start of the run.
pub type Time = Duration;

/// Everything recorded about one run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// `None` if lines are not being recorded.
    pub lines: Option<Vec<TraceLine>>,
    pub counts: BTreeMap<&'static str, u64>,
    /// A hash of all peer traffic with its timing, and of the final disk contents.
    pub digest: u64,
    pub violation: Option<Violation>,
}

/// One event in the trace.
#[derive(Debug, PartialEq, Eq)]
pub struct TraceLine {
    pub at: Time,
    pub who: String,
    /// The key or name that a call concerns. Empty for cluster events.
    pub subject: String,
    pub what: String,
}

impl Display for TraceLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, who, subject, what } = self;
        let colon = if subject.is_empty() { "" } else { ": " };
        write!(f, "{:7.3} {who:<12} {subject}{colon}{what}", at.as_secs_f64())
    }
}

thread_local! {
    static CURRENT: RefCell<Option<(Instant, Trace)>> = const { RefCell::new(None) };
}

pub fn begin(is_traced: bool) {
    static LISTENING: Once = Once::new();
    LISTENING.call_once(listen);
    CURRENT.set(Some((Instant::now(), Trace { lines: is_traced.then(Vec::new), ..Trace::default() })));
}

pub fn end() -> Trace {
    CURRENT.take().expect("a trace was started").1
}

fn with<T>(change: impl FnOnce(&mut Trace) -> T) -> Option<T> {
    CURRENT.with_borrow_mut(|current| current.as_mut().map(|(_, story)| change(story)))
}

pub fn now() -> Time {
    CURRENT.with_borrow(|current| current.as_ref().map_or_default(|(began, _)| began.elapsed()))
}

pub fn record(who: &str, subject: &str, what: impl Display) {
    if with(|story| story.lines.is_some() && story.violation.is_none()) == Some(true) {
        let line = TraceLine { at: now(), who: who.into(), subject: subject.into(), what: what.to_string() };
        with(|story| story.lines.as_mut().map(|lines| lines.push(line)));
    }
}

/// The lines so far that contain `text`, if lines are kept.
#[cfg(test)]
pub fn lines_with(text: &str) -> Vec<String> {
    let matching = |story: &mut Trace| {
        story
            .lines
            .iter()
            .flatten()
            .filter(|line| line.what.contains(text))
            .map(TraceLine::to_string)
            .collect()
    };
    with(matching).unwrap_or_default()
}

pub fn count(what: &'static str, times: u64) {
    with(|story| *story.counts.entry(what).or_default() += times);
}

pub fn digest(bytes: &[u8]) {
    let time = u64::from(now().subsec_millis());
    with(|story| story.digest = xxh3_64_with_seed(bytes, story.digest ^ time));
}

/// Records a violation. The first one ends the run.
pub fn report_violation(violation: Violation) {
    with(|story| _ = story.violation.get_or_insert(violation));
}

pub fn has_violation() -> bool {
    with(|story| story.violation.is_some()) == Some(true)
}

/// Captures the nodes' log lines and panics, including panics that a node catches.
fn listen() {
    let mut ours = Targets::new().with_target("coracle", Level::INFO).with_target("openraft", Level::ERROR);
    if let Ok(more) = std::env::var("CORACLE_SIM_LOG") {
        ours.extend(more.parse::<Targets>().expect("CORACLE_SIM_LOG must be a list of TARGET=LEVEL"));
    }
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(ours).with(TraceLayer))
        .expect("no other tracing subscriber is installed");
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match with(|_| ()) {
        Some(()) => report_violation(Violation::new("panic", "", panic)),
        None => print(panic),
    }));
}

struct TraceLayer;

impl<S: Subscriber> Layer<S> for TraceLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(process) = Process::current().filter(|process| !process.disk.has_crashed()) else { return };
        let mut line = String::from("logs:");
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        record(&process.host.name, "", line);
    }
}
