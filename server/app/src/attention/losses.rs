//! The problems that come from the record of losses, which an operator ends by dismissing them.

use coracle_api::{AttentionItem, Severity};
use coracle_recipes::losses::{self, Dismiss, Family, Overflow, Scope};
use coracle_store::{Store, View};

use super::{Kind, noun, quantity};
use crate::calendar::instant;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Dismisses problems, in as many log entries as needed. Returns their number. A problem stays if it has more than
/// `lost` lost messages.
///
/// # Errors
/// A write fails. Some problems may already be dismissed.
pub async fn dismiss(
    app: &App,
    caller: &Caller,
    scope: Scope,
    lost: Option<u64>,
) -> Result<AppReply<u64>, ApiError> {
    let scope = match lost {
        Some(most) if app.node.read(Store::level).bounds_dismissals() => Scope::UpTo(scope.into(), most),
        // While the cluster has the previous release's level, a read has to check the bound.
        Some(most) => {
            app.read_barrier(caller.deadline).await?;
            let has_more = app.node.read(|store| scope.lost_messages(store.view())) > most;
            if has_more && app.is_authorized(caller, &Dismiss(scope.clone()).into()) {
                return Ok(AppReply { revision: app.revision(), replayed: false, outcome: 0 });
            }
            scope
        }
        None => scope,
    };

    let mut count = 0;
    let mut part = 0;
    let mut replayed = false;
    loop {
        let done = app.run_part(caller, part, Dismiss(scope.clone())).await?;
        count += done.outcome.count;
        replayed |= done.replayed;
        if !done.outcome.has_more {
            return Ok(AppReply { revision: done.revision, replayed, outcome: count });
        }
        part += 1;
    }
}

/// Reports the losses of a resource type for which the record had no space.
pub(crate) fn overflow(view: View<'_>, family: &str) -> Option<AttentionItem> {
    let listed = Family::named(family)?;
    let Overflow { entries, loss } = losses::overflow(view, listed)?;

    let lost = quantity(loss.messages, "lost message");
    let omitted = match listed {
        Family::Queues => format!("{} of queues, with {lost}", quantity(entries, "older problem")),
        Family::Topics => format!("{} of subscriptions, with {lost}", quantity(entries, "older problem")),
        Family::Services => quantity(entries, "expired service"),
    };
    let command = |words: &str| format!("`coracle {} {words}`", noun(family));
    let mut item = Kind::UnlistedLosses.item(format!(
        "The list of losses has overflowed, and omits {omitted}. See the recent ones with {}.",
        command("ls --attention")
    ));

    if listed == Family::Services {
        // These services are as unavailable as when they had their own entries.
        item.severity = Severity::Critical;
    }
    item.family = Some(family.to_owned());
    item.since = Some(instant(loss.since));
    let lost = Some(loss.messages).filter(|count| *count > 0);
    Some(dismissible(item, lost, |words| command(&format!("{words} --unlisted"))))
}

/// Marks a problem as one that an operator dismisses. `command` completes the words that do so.
pub(super) fn dismissible(
    mut item: AttentionItem,
    lost: Option<u64>,
    command: impl Fn(&str) -> String,
) -> AttentionItem {
    let words = format!("dismiss{}", lost.map_or_default(|count| format!(" --lost={count}")));
    item.message = format!("{} Dismiss this with {}.", item.message, command(&words));
    item.lost = lost;
    item.dismissible = Some(true);
    item
}
