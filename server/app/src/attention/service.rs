//! The rules for services.

use coracle_api::AttentionItem;
use coracle_recipes::losses::{self, Object};
use coracle_recipes::service::{self, Instance, InstanceCounts, Status};
use coracle_store::View;

use super::losses::dismissible;
use super::{Assessment, Kind, Rules, Subject};

/// The number of a service's instances that are read. A larger service is also judged by its counts.
const EXAMINED: usize = 1_000;

pub(super) fn assess(rules: &Rules, view: View<'_>, name: &str) -> Assessment {
    let counts = service::read(view, name);
    let is_notable = counts.up.saturating_sub(counts.ejected) < counts.instances;
    let problem = problem(rules, view, Subject::new(service::NAME, name), counts);
    Assessment { problems: problem.into_iter().collect(), is_notable }
}

fn problem(
    rules: &Rules,
    view: View<'_>,
    subject: Subject<'_>,
    counts: InstanceCounts,
) -> Option<AttentionItem> {
    let instances = || service::instances(view, subject.name, None).take(EXAMINED).map(|row| row.read().1);
    let healthy = counts.up.saturating_sub(counts.ejected);
    let all = counts.instances;
    let is_complete = all <= EXAMINED as u64;
    let show = || subject.command("show");

    if all == 0 {
        return without_instances(view, subject);
    }
    if healthy == 0 {
        let text = format!("has no healthy instance. See why with {}, then repair one or start one.", show());
        return Some(subject.problem(Kind::NoHealthyInstance, None, &text));
    }
    if is_complete && !instances().any(|it| it.is_healthy() && it.weight() > 0) {
        let text = format!(
            "has no healthy instance with a weight above 0. Find one with {}, and raise its weight.",
            show()
        );
        return Some(subject.problem(Kind::NoHealthyInstance, None, &text));
    }

    // Draining, maintenance and a start are part of every deployment, but a start that takes too long has failed.
    let has_failed = |it: Instance| match it.status() {
        Status::Draining | Status::Maintenance => false,
        status if status == Status::Starting || it.unverified.is_some() => {
            it.registered <= rules.stalled.time
        }
        _ => !it.is_healthy(),
    };
    (healthy < all && (!is_complete || instances().any(has_failed))).then(|| {
        let text = format!("has {healthy} of {all} instances healthy. See what is wrong with {}.", show());
        subject.problem(Kind::UnhealthyInstances, None, &text)
    })
}

/// A service without instances exists for its settings or kept overrides, or because its last instance expired or failed.
fn without_instances(view: View<'_>, subject: Subject<'_>) -> Option<AttentionItem> {
    let loss = losses::read(view, &Object::Service(subject.name.into()));
    if service::settings(view, subject.name).is_some() {
        let text = format!(
            "has settings, but no instance. Start one. If the service is retired, remove its settings with {}.",
            subject.command("config --reset")
        );
        return Some(subject.problem(Kind::NoHealthyInstance, loss.map(|it| it.since), &text));
    }

    let text = "has no instance, because its last one expired, failed or ended in a restore. Start one.";
    let problem = subject.problem(Kind::NoHealthyInstance, Some(loss?.since), text);
    Some(dismissible(problem, None, |words| subject.command(words)))
}
