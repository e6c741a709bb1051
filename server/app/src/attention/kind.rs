//! The kinds of problems that objects can have, and the order in which all attention items are shown.

use coracle_api::{AttentionItem, Severity};

/// What a problem costs the users of the cluster, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Harm {
    /// The cluster itself has failed, or is about to.
    Cluster,
    RequestsFail,
    MessagesAreLost,
    WorkIsStuck,
    /// The cluster works, but has less redundancy, capacity or time left than it should.
    Risk,
    WorkHasFailed,
    /// An item that only counts the objects without an item of their own.
    Remainder,
}

macro_rules! kinds {
    ($($variant:ident $name:literal $harm:ident;)*) => {
        /// A kind of problem. Those of the members and the storage are in [`crate::cluster::summary`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $($variant,)*
        }

        const KINDS: &[(Kind, &str, Harm)] = &[$((Kind::$variant, $name, Harm::$harm),)*];
    };
}

kinds! {
    RejectedRequests "rejected_requests" RequestsFail;
    Full "full" RequestsFail;
    NoHealthyInstance "no_healthy_instance" RequestsFail;
    Deadlock "deadlock" RequestsFail;
    NoConsumer "no_consumer" WorkIsStuck;
    HungDelivery "hung_delivery" WorkIsStuck;
    Paused "paused" WorkIsStuck;
    Backlog "backlog" WorkIsStuck;
    LateGeneration "late_generation" WorkIsStuck;
    Waiters "waiters" WorkIsStuck;
    OverdueHold "overdue_hold" WorkIsStuck;
    ScheduleBlocked "schedule_blocked" WorkIsStuck;
    Stalled "stalled" WorkIsStuck;
    FillsQuota "fills_quota" Risk;
    UnhealthyInstances "unhealthy_instances" Risk;
    DroppedMessages "dropped_messages" MessagesAreLost;
    UnlistedLosses "unlisted_losses" MessagesAreLost;
    DeadLetters "dead_letters" WorkHasFailed;
    BrokenGeneration "broken_generation" WorkHasFailed;
    RunFailed "run_failed" WorkHasFailed;
    Objects "objects" Remainder;
}

impl Kind {
    /// Creates an item that is not about one object.
    pub(crate) fn item(self, message: String) -> AttentionItem {
        let (_, name, _) = KINDS[self as usize];
        let severity = if is_critical(name) { Severity::Critical } else { Severity::Warning };
        AttentionItem::new(name, severity, message)
    }
}

/// Returns whether the problems with this kind name are critical.
pub(crate) fn is_critical(kind: &str) -> bool {
    KINDS.iter().any(|(_, name, harm)| *name == kind && *harm == Harm::RequestsFail)
}

/// Returns the key that sorts items by severity, then by harm, then the oldest first. One without an age comes last.
pub(crate) fn rank(item: &AttentionItem) -> impl Ord + use<> {
    let of_cluster = if item.severity == Severity::Critical { Harm::Cluster } else { Harm::Risk };
    let harm = KINDS.iter().find(|(_, name, _)| *name == item.kind).map_or(of_cluster, |(.., harm)| *harm);
    (item.severity, harm, item.since.map_or(u64::MAX, coracle_api::Instant::unix_ms))
}

#[cfg(test)]
mod tests {
    use coracle_api::Instant;

    use super::*;

    #[test]
    fn items_are_ranked_by_harm_and_then_by_age() {
        let aged = |kind: Kind, since| {
            let mut item = kind.item(String::new());
            item.since = Some(Instant::from_unix_ms(since));
            item
        };
        let of_cluster = |kind, severity| AttentionItem::new(kind, severity, String::new());
        let ranked = [
            of_cluster("no_leader", Severity::Critical),
            aged(Kind::Deadlock, 9),
            Kind::Full.item(String::new()),
            aged(Kind::DroppedMessages, 8),
            aged(Kind::Waiters, 2),
            aged(Kind::NoConsumer, 3),
            of_cluster("certificate", Severity::Warning),
            aged(Kind::DeadLetters, 1),
            Kind::Objects.item(String::new()),
        ];
        assert!(ranked.windows(2).all(|pair| rank(&pair[0]) < rank(&pair[1])));
    }

    #[test]
    fn every_kind_is_in_the_manual() {
        let page = include_str!("../../../../docs/reference/attention.md");
        for (_, name, _) in KINDS {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
