//! The faults of earlier releases that the matrix must detect. They show that the ledger's checks work.

use coracle_store::{FeatureLevel, InjectedBug};

use super::ledger::Rule;
use super::{Build, Matrix};

/// A fault, the code that has it, and the cell that shows it.
pub struct OldFault {
    pub name: &'static str,
    pub build: Build,
    /// Phrases that select the cell.
    cell: &'static [&'static str],
    rule: Rule,
}

const LEVEL_10: Build = Build::Older(FeatureLevel::SESSION_COUNTDOWN);
const LEVEL_11: Build = Build::Older(FeatureLevel::FORWARDING);
const LEVEL_12: Build = Build::Older(FeatureLevel::MERGED_FORWARDING);
const TRUNCATED: Build = Build::WithBug(InjectedBug::GenerationTruncated);

pub static OLD_FAULTS: &[OldFault] = &[
    OldFault {
        name: "a named item enters the next generation after a break",
        build: LEVEL_10,
        cell: &["broadcast barrier queue", "step 2 ", "break / Before"],
        rule: Rule::Generation,
    },
    OldFault {
        name: "a named item enters the next generation after a restore",
        build: LEVEL_10,
        cell: &["self barrier queue", "step 2 ", "restore / Before"],
        rule: Rule::Generation,
    },
    OldFault {
        name: "a write revives an overdue key",
        build: LEVEL_10,
        cell: &["keys with deadlines", "step 2 ", "restart / Before"],
        rule: Rule::Deadline,
    },
    OldFault {
        name: "a strict leave succeeds after a restore",
        build: LEVEL_10,
        cell: &["double barrier", "step 4 ", "restore / Before"],
        rule: Rule::StrictLeave,
    },
    OldFault {
        name: "a postponed job absorbs new work",
        build: LEVEL_10,
        cell: &["dedup while waiting", "step 4 ", "no event / LostResponse"],
        rule: Rule::Duplicate,
    },
    OldFault {
        name: "two subscriptions of a queue forward a message twice",
        build: LEVEL_11,
        cell: &["overlapping forwarding", "step 1 ", "no event / LostResponse"],
        rule: Rule::Once,
    },
    OldFault {
        name: "two subscriptions of a queue reorder a key",
        build: LEVEL_11,
        cell: &["two topics", "step 1 ", "no event / LostResponse"],
        rule: Rule::Order,
    },
    OldFault {
        name: "a receive passes an overdue message without counting it",
        build: LEVEL_11,
        cell: &["plain subscription", "step 2 ", "overdue message / Before"],
        rule: Rule::Accounted,
    },
    OldFault {
        name: "a later subscription hides the loss of a dead letter",
        build: LEVEL_11,
        cell: &["unread dead letters", "step 1 ", "no event / LostResponse"],
        rule: Rule::Accounted,
    },
    OldFault {
        name: "a replaced message that waits for a full queue is not counted",
        build: LEVEL_11,
        cell: &["forwarding of a table", "step 1 ", "no event / LostResponse"],
        rule: Rule::Accounted,
    },
    OldFault {
        name: "a seek at a full quota stops the retention of another topic",
        build: LEVEL_11,
        cell: &["with a replay", "step 3 ", "full quota / Before"],
        rule: Rule::Retention,
    },
    OldFault {
        name: "revoking a token lifts the byte limit of its role",
        build: LEVEL_11,
        cell: &["with a role", "step 1 ", "no event / LostResponse"],
        rule: Rule::Limit,
    },
    OldFault {
        name: "switching to forwarding strands isolated messages",
        build: LEVEL_11,
        cell: &["forwarding that starts", "step 1 ", "no event / LostResponse"],
        rule: Rule::Accounted,
    },
    OldFault {
        name: "one backlog stops all other queues",
        build: LEVEL_11,
        cell: &["queue with groups", "step 1 ", "full quota / Before"],
        rule: Rule::Isolation,
    },
    OldFault {
        name: "a topic's default age removes unread messages",
        build: LEVEL_12,
        cell: &["plain subscription", "step 2 ", "weeks pass"],
        rule: Rule::Kept,
    },
    OldFault {
        name: "a queue's default retention removes jobs",
        build: LEVEL_12,
        cell: &["queue with groups", "step 2 ", "weeks pass"],
        rule: Rule::Kept,
    },
    OldFault {
        name: "a topic's default age removes messages that wait for a full queue",
        build: LEVEL_12,
        cell: &["forwarding into a short queue", "step 3 receive", "weeks pass"],
        rule: Rule::Kept,
    },
    OldFault {
        name: "a batch ends at 1 MiB",
        build: TRUNCATED,
        cell: &["batch barrier queue", "step 1 ", "large values"],
        rule: Rule::Whole,
    },
    OldFault {
        name: "a broadcast ends at 1,000 items",
        build: TRUNCATED,
        cell: &["broadcast barrier queue", "step 1 ", "many messages"],
        rule: Rule::Whole,
    },
    OldFault {
        name: "a retried receive omits removed messages",
        build: Build::WithBug(InjectedBug::RetryOmitsRemoved),
        cell: &["at-most-once subscription", "step 2 ", "retention by count / LostResponse"],
        rule: Rule::Accounted,
    },
    OldFault {
        name: "a seek wakes no receiver",
        build: Build::WithBug(InjectedBug::SeekWithoutWaking),
        cell: &["waiting subscriber", "step 4 ", "seek / Before"],
        rule: Rule::Waiting,
    },
    OldFault {
        name: "an abandoned position evicts the other receivers",
        build: Build::WithBug(InjectedBug::KeptPositionUnwatched),
        cell: &["kept position", "step 2 ", "restart / Before"],
        rule: Rule::Waiting,
    },
];

impl OldFault {
    /// Runs the fault's cell with and without the fault, and describes the violation.
    ///
    /// # Errors
    /// The cell does not violate the expected rule with the fault, or violates a rule without it.
    pub fn detect(&self) -> Result<String, String> {
        let name = self.name;
        let [cell] = Matrix::matching(self.cell).cells[..] else {
            return Err(format!("{name}: {:?} does not select one cell", self.cell));
        };
        if let Some(violation) = cell.simulate(1, Build::Current, false).violation() {
            return Err(format!("{name}: ALSO FAILS WITHOUT THE FAULT in {cell}: {violation}"));
        }

        match cell.simulate(1, self.build, false).violation() {
            Some(violation) if violation.rule == self.rule.name() => {
                Ok(format!("{name}: {cell}: {violation}"))
            }
            other => Err(format!("{name}: NOT FOUND in {cell}: {other:?}")),
        }
    }
}
