//! What is said once, and again only if it still holds after a while.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const AGAIN: Duration = Duration::from_mins(1);
/// Strangers may come from anywhere, as anybody.
const KEYS_MAX: usize = 1000;

/// For each key, when it was last logged and how often it has been suppressed since.
pub struct Seldom<K>(Mutex<HashMap<K, (Instant, u64)>>);

impl<K> Default for Seldom<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> Seldom<K> {
    /// True: people should hear of it now.
    pub fn is_news(&self, what: K) -> bool {
        self.due(what).is_some()
    }

    /// If a log line is due now, how many were suppressed since the previous one.
    pub fn due(&self, what: K) -> Option<u64> {
        let mut said = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, suppressed)) = said.get_mut(&what).filter(|(last, _)| last.elapsed() < AGAIN) {
            *suppressed += 1;
            return None;
        }
        if said.len() >= KEYS_MAX {
            said.clear();
        }
        Some(said.insert(what, (Instant::now(), 0)).map_or(0, |(_, suppressed)| suppressed))
    }

    pub fn was_said(&self, what: &K) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains_key(what)
    }
}
