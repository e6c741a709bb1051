//! The result type of the simulator's checks.

use std::fmt;

use crate::ledger::Entry;

pub type Verdict = Result<(), Violation>;

/// A violation of a documented guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The ID of a rule in docs/concepts/consistency-and-guarantees.md.
    pub rule: &'static str,
    /// The key or name concerned, or empty. The trace omits calls about other subjects.
    pub subject: String,
    pub what: String,
}

impl Violation {
    pub(crate) fn new(rule: &'static str, subject: impl fmt::Display, what: impl fmt::Display) -> Self {
        Self { rule, subject: subject.to_string(), what: what.to_string() }
    }

    /// Adds the time and revision of the entry that shows the violation.
    pub(crate) fn during(self, entry: &Entry) -> Self {
        Self { what: format!("at {:?}, revision {}: {}", entry.at, entry.revision, self.what), ..self }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rule, subject, what } = self;
        if subject.is_empty() { write!(f, "{rule}: {what}") } else { write!(f, "{rule} {subject}: {what}") }
    }
}

/// `ensure!(holds, "L2", subject, "what is wrong if not")` returns the violation.
macro_rules! ensure {
    ($holds:expr, $rule:expr, $subject:expr, $($what:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::verdict::Violation::new($rule, &$subject, format_args!($($what)+)));
        }
    };
}

pub(crate) use ensure;
