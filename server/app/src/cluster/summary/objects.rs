//! Turns the objects that a list returns with `attention=true` into attention items.

use coracle_api::{AttentionItem, Severity};
use coracle_recipes::schedule::RunState;
use coracle_recipes::{self as recipes, lock, queue, schedule, semaphore, service, survey};
use coracle_store::{Store, View};

use super::{named, quantity};
use crate::App;
use crate::auth::ReadFilter;
use crate::request::scan::FamilyCount;

/// The number of objects of one resource type that get an item of their own.
const NAMED: usize = 5;

/// The objects of one resource type that need attention.
pub(super) struct ObjectProblems {
    family: &'static str,
    total: u64,
    /// Items for the first of those objects, the most severe first.
    examples: Vec<AttentionItem>,
}

impl ObjectProblems {
    pub fn explain(app: &App, family: &'static str, count: &FamilyCount) -> Self {
        let explain = |name: &String| named(app.node.read(|store| explain(store.view(), family, name)), name);
        let mut examples: Vec<_> = count.examples.iter().map(explain).collect();
        examples.sort_by_key(|item| item.severity);
        Self { family, total: count.attention.unwrap_or(0), examples }
    }

    /// One item each for a few objects that the caller may read, and one that counts all others.
    pub fn visible(&self, app: &App, filter: &ReadFilter) -> Vec<AttentionItem> {
        let family = self.family;
        let is_visible = |item: &&AttentionItem| {
            item.name
                .as_ref()
                .is_some_and(|name| app.node.read(|store| may_read(store, filter, family, name)))
        };
        let mut items: Vec<_> = self.examples.iter().filter(is_visible).take(NAMED).cloned().collect();
        let others = self.total.saturating_sub(items.len() as u64);
        if others > 0 {
            let (noun, condition) = (noun(family), condition(family));
            let objects =
                quantity(others, &if items.is_empty() { noun.to_owned() } else { format!("other {noun}") });
            let (needs, subject) = if others == 1 { ("needs", "it") } else { ("need", "each") };
            items.push(warning(
                "objects",
                format!(
                    "{objects} {needs} attention: {subject} {condition}. List them with `coracle {noun} ls --attention`."
                ),
            ));
        }
        for item in &mut items {
            item.family = Some(family.to_owned());
        }
        items
    }
}

fn may_read(store: &Store, filter: &ReadFilter, family: &str, name: &str) -> bool {
    match recipes::resource_type_by_name(family) {
        // An item for `NAME.dead` also reveals whether the queue `NAME` exists.
        Some(queue::RESOURCE_TYPE) => {
            filter.allows_queue(name)
                && name
                    .strip_suffix(queue::DEAD_LETTER_SUFFIX)
                    .is_none_or(|origin| filter.allows_queue(origin))
        }
        Some(resource_type) => filter.allows_names(|| Some(recipes::auth::object(resource_type, name))),
        None => {
            let session = name.parse().ok().and_then(|id| store.session(id));
            session.is_some_and(|session| filter.allows_session(store.view(), session))
        }
    }
}

fn warning(kind: &str, message: String) -> AttentionItem {
    AttentionItem::new(kind, Severity::Warning, message)
}

/// The singular of a resource type that has an `attention` filter, which is also its command.
fn noun(family: &str) -> &str {
    family.strip_suffix('s').unwrap_or(family)
}

/// What the `attention` filter of a resource type selects.
fn condition(family: &str) -> &'static str {
    match family {
        "locks" => "has waiters or an overdue holder",
        "semaphores" => "has waiters",
        "elections" => "has no leader",
        "queues" => "has dead letters or an overdue delivery, or is paused or broken",
        "services" => "has an unhealthy or ejected instance, or no instance",
        "schedules" => "cannot fire, keeps skipping times, or has failed or missed its latest run",
        "topics" => "has a subscription that lags or has dead letters",
        "sessions" => "is suspect or stalled",
        _ => "is in an unusual state",
    }
}

/// Describes why one object needs attention, as precisely as its counters allow.
fn explain(view: View<'_>, family: &str, name: &str) -> AttentionItem {
    let noun = noun(family);
    let waiters = |waiting: u64| {
        let waiters = quantity(waiting, "waiter");
        let message =
            format!("The {noun} `{name}` has {waiters}. If it stays busy, check what its holder is doing.");
        (waiting > 0).then(|| warning("waiters", message))
    };
    let precise = match family {
        "locks" => waiters(lock::waiting(view, name)),
        "semaphores" => semaphore::read(view, name, 0).and_then(|it| waiters(it.waiting as u64)),
        "queues" => explain_queue(view, name),
        "schedules" => explain_schedule(view, name),
        "services" => explain_service(view, name),
        _ => None,
    };
    precise.unwrap_or_else(|| {
        let condition = condition(family);
        warning("objects", format!("The {noun} `{name}` {condition}. Inspect it to find the cause."))
    })
}

fn explain_queue(view: View<'_>, name: &str) -> Option<AttentionItem> {
    let statistics = queue::read(view, name)?;
    let count = survey::dead_letters(view, name, &statistics, |_| true);
    if count > 0 {
        let letters = quantity(count, "dead letter");
        let advice = "Find out why the messages failed, then redrive or delete them.";
        return Some(warning("dead_letters", format!("The queue `{name}` has {letters}. {advice}")));
    }
    let since = coracle_api::Instant::from_unix_ms(statistics.overdue_since?.0);
    let advice = "If its handler is stuck, restart that worker and give it a time limit.";
    Some(warning(
        "objects",
        format!("A message of the queue `{name}` has been in flight since {since}. {advice}"),
    ))
}

fn explain_schedule(view: View<'_>, name: &str) -> Option<AttentionItem> {
    let state = schedule::read_state(view, name)?;
    let problem = match (&state.blocked, state.bad_run().map(|run| (run.state, quantity(run.count, "time"))))
    {
        (Some(reason), _) => format!("cannot fire, because {reason}. It keeps trying."),
        (None, Some((RunState::Failed, _))) => {
            "has failed its latest run. Look for the cause in the dead letters of its queue.".into()
        }
        (None, Some((RunState::Missed, times))) => {
            format!("has missed {times}. Trigger it if the job must still run.")
        }
        (None, Some((_, times))) => format!(
            "has skipped {times}, because an earlier run has not ended. Check that a worker is running."
        ),
        (None, None) => return None,
    };
    Some(warning("objects", format!("The schedule `{name}` {problem}")))
}

fn explain_service(view: View<'_>, name: &str) -> Option<AttentionItem> {
    let counts = service::read(view, name);
    let (healthy, all) = (counts.up.saturating_sub(counts.ejected), counts.instances);
    if healthy == 0 {
        let message =
            format!("The service `{name}` has no healthy instance. Start one, or repair an existing one.");
        return Some(AttentionItem::new("no_healthy_instance", Severity::Critical, message));
    }
    let message = format!("The service `{name}` has {healthy} of {all} instances healthy. Check the others.");
    (healthy < all).then(|| warning("objects", message))
}
