//! The disk space that the history may use on this node. `maintenance::history_space` measures it.

use std::sync::{Mutex, PoisonError};

/// Two limits on the size of the history's files, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryBudget {
    /// The part of the disk that the default settings may use.
    pub default_share: u64,
    /// The space that is not needed for anything else.
    pub available: u64,
}

/// The latest budget. It is unlimited until the disk has been measured.
#[derive(Debug, Default)]
pub struct SharedHistoryBudget(Mutex<Option<HistoryBudget>>);

impl SharedHistoryBudget {
    pub fn get(&self) -> HistoryBudget {
        let budget = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        budget.unwrap_or(HistoryBudget { default_share: u64::MAX, available: u64::MAX })
    }

    pub fn set(&self, budget: HistoryBudget) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(budget);
    }
}
