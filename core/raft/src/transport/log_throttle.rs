//! Throttles repeated log lines: each is logged once, and then at most once a minute.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const REPEAT_INTERVAL: Duration = Duration::from_mins(1);
/// Bounds the memory, because unauthenticated peers can produce any number of distinct keys.
const KEYS_MAX: usize = 1000;

/// For each key, when it was last logged and how often it has been suppressed since.
pub struct KeyedLogThrottle<K>(Mutex<HashMap<K, (Instant, u64)>>);

impl<K> Default for KeyedLogThrottle<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> KeyedLogThrottle<K> {
    /// Records an occurrence, and returns whether it should be logged now.
    pub fn should_log(&self, what: K) -> bool {
        self.due(what).is_some()
    }

    /// If a log line is due now, how many were suppressed since the previous one.
    pub fn due(&self, what: K) -> Option<u64> {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, suppressed)) =
            logged.get_mut(&what).filter(|(last, _)| last.elapsed() < REPEAT_INTERVAL)
        {
            *suppressed += 1;
            return None;
        }
        if logged.len() >= KEYS_MAX {
            logged.clear();
        }
        Some(logged.insert(what, (Instant::now(), 0)).map_or(0, |(_, suppressed)| suppressed))
    }

    pub fn was_logged(&self, what: &K) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains_key(what)
    }
}
