//! Remembers the unnormalized names under which legacy clients have made claims through this node.
//!
//! Such a client looks for the exact bytes that it sent among its session's holds, and gives up a claim that it does
//! not find.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use coracle_api::Hold;

/// The number of aliases kept. A client whose alias was evicted stops its work, which is safe.
const MAX_ALIASES: usize = 1024;

/// Pairs of a normalized name and the name that the client sent, the newest last.
#[derive(Default)]
pub struct LegacyAliases(Mutex<VecDeque<(String, String)>>);

impl LegacyAliases {
    pub fn record(&self, name: &str, given: &str) {
        let pair = (name.to_owned(), given.to_owned());
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|it| *it != pair);
        if known.len() == MAX_ALIASES {
            known.pop_front();
        }
        known.push_back(pair);
    }

    /// Copies of `holds` under each of their aliases.
    #[must_use]
    pub fn aliased_holds(&self, holds: &[Hold]) -> Vec<Hold> {
        let mut by_name: HashMap<&str, Vec<&Hold>> = HashMap::new();
        for hold in holds {
            by_name.entry(hold.name.as_str()).or_default().push(hold);
        }
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut others = Vec::new();
        for (name, given) in &*known {
            for &hold in by_name.get(name.as_str()).into_iter().flatten() {
                others.push(Hold { name: given.clone(), ..hold.clone() });
            }
        }
        others
    }
}
