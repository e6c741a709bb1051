//! What is said once, and again only if it still holds after a while.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const AGAIN: Duration = Duration::from_mins(1);
/// Strangers may come from anywhere, as anybody.
const KEYS_MAX: usize = 1000;

pub struct Seldom<K>(Mutex<HashMap<K, Instant>>);

impl<K> Default for Seldom<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> Seldom<K> {
    /// True: people should hear of it now.
    pub fn is_news(&self, what: K) -> bool {
        let mut said = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if said.get(&what).is_some_and(|last| last.elapsed() < AGAIN) {
            return false;
        }
        if said.len() >= KEYS_MAX {
            said.clear();
        }
        said.insert(what, Instant::now());
        true
    }

    pub fn was_said(&self, what: &K) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains_key(what)
    }
}
