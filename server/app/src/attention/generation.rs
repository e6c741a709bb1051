//! The rules for the generation of a barrier queue that is filling.

use coracle_api::AttentionItem;
use coracle_recipes::queue::{self, BarrierProgress};
use coracle_store::View;

use super::{Kind, Rules, Subject, quantity, quoted};

/// The number of IDs or signals that a message names.
const NAMED: usize = 10;

pub(super) fn problem(rules: &Rules, view: View<'_>, subject: Subject<'_>) -> Option<AttentionItem> {
    let progress = queue::progress(view, subject.name)?;
    late(rules, subject, &progress).or_else(|| broken(subject, &progress))
}

/// With a deadline, the queue itself states how long a generation may wait.
fn late(rules: &Rules, subject: Subject<'_>, progress: &BarrierProgress) -> Option<AttentionItem> {
    let BarrierProgress { barrier, filling, .. } = progress;
    let is_waiting = filling.live > 0 && filling.deadline.is_none();
    let since = filling.since.filter(|since| is_waiting && *since <= rules.stalled.time)?;

    let unmet = unmet_conditions(progress);
    let cause = if unmet.is_empty() {
        "that wait to be released.".to_owned()
    } else {
        format!(
            "and still waits for {}. Check the producers.",
            unmet.join(if barrier.any { " or " } else { " and " })
        )
    };
    // Only the guard's holder may release the generation.
    let release = if barrier.guard.is_some() {
        "To go on with what has arrived, let the holder of its guard release it".to_owned()
    } else {
        format!("To go on with what has arrived, run {}", subject.command("open --now"))
    };

    let text = format!(
        "has {} in generation {} {cause} {release}. If long waits are normal, set its deadline.",
        quantity(filling.live, "item"),
        filling.number
    );
    Some(subject.problem(Kind::LateGeneration, Some(since), &text))
}

fn unmet_conditions(
    BarrierProgress { barrier, filling, missing, blocking, .. }: &BarrierProgress,
) -> Vec<String> {
    let more = barrier.size.map_or(0, |size| size.saturating_sub(filling.live));
    let signals: Vec<_> =
        barrier.signals.iter().filter(|it| !filling.signals.contains(it)).cloned().collect();

    let conditions = [
        (more > 0).then(|| quantity(more, "more item")),
        named("the item", missing, filling.missing),
        named("the signal", &signals, signals.len() as u64),
        named("the withdrawal of the item", blocking, blocking.len() as u64),
    ];
    conditions.into_iter().flatten().collect()
}

/// Names the first of `total` things, such as "the items `a`, `b` (and 3 more)". Returns `None` if there are none.
fn named(noun: &str, names: &[Box<str>], total: u64) -> Option<String> {
    let shown: Vec<_> = names.iter().take(NAMED).map(|name| quoted(name)).collect();
    let plural = if total == 1 { "" } else { "s" };
    let rest = match total.saturating_sub(shown.len() as u64) {
        0 => String::new(),
        count => format!(" (and {count} more)"),
    };
    (!shown.is_empty()).then(|| format!("{noun}{plural} {}{rest}", shown.join(", ")))
}

fn broken(subject: Subject<'_>, progress: &BarrierProgress) -> Option<AttentionItem> {
    progress.filling.broken.as_ref()?;
    let text = format!(
        "had its previous generation broken. Read the reason with {}, and send {}.",
        subject.command("show -o json"),
        named("the item", &progress.missing, progress.filling.missing)
            .as_deref()
            .unwrap_or("the missing items")
    );
    Some(subject.problem(Kind::BrokenGeneration, None, &text))
}
