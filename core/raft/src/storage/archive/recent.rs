//! Remembers a few results that are expensive to compute and never change.

use std::collections::VecDeque;
use std::sync::Mutex;

use super::lock;

/// The newest `N` items. It is searched linearly, so a lookup can accept the nearest item instead of an exact key.
pub(super) struct Recent<T, const N: usize>(Mutex<VecDeque<T>>);

impl<T: Clone, const N: usize> Recent<T, N> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    pub fn add(&self, item: T) {
        let mut items = lock(&self.0);
        items.truncate(N - 1);
        items.push_front(item);
    }

    pub fn find(&self, search: impl FnOnce(&VecDeque<T>) -> Option<&T>) -> Option<T> {
        search(&lock(&self.0)).cloned()
    }
}
