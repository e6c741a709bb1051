//! Sums the bytes that each object of a recipe counts against the quota, such as all keys and timers of one queue.
//!
//! The sums are derived from the keys, so they are never stored and cannot drift from what the quota counts.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use crate::ids::Key;
use crate::mvcc::quota_size;
use crate::mvcc::record::Record;
use crate::view::View;

/// Returns the name of the account that a record counts towards, if any. See [`crate::Program::account_of`].
pub type AccountOf = for<'k> fn(&'k Key, &Record) -> Option<Cow<'k, [u8]>>;

/// The bytes of each account that has any.
pub(crate) struct Accounts {
    account_of: AccountOf,
    bytes: BTreeMap<Box<[u8]>, u64>,
}

impl Accounts {
    pub fn new(account_of: AccountOf) -> Self {
        Self { account_of, bytes: BTreeMap::new() }
    }

    /// Returns empty accounts with the same rule.
    pub fn emptied(&self) -> Self {
        Self::new(self.account_of)
    }

    /// Updates the sums after one key has changed.
    #[inline]
    pub fn on_key_changed(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        if let Some(record) = record
            && let Some(account) = (self.account_of)(key, record)
        {
            let size = quota_size(key, record.value.len());
            match self.bytes.get_mut(&*account) {
                Some(bytes) => *bytes += size,
                None => drop(self.bytes.insert(account.into(), size)),
            }
        }

        if let Some(previous) = previous
            && let Some(account) = (self.account_of)(key, previous)
            && let Some(bytes) = self.bytes.get_mut(&*account)
        {
            *bytes -= quota_size(key, previous.value.len());
            if *bytes == 0 {
                self.bytes.remove(&*account);
            }
        }
    }
}

impl Default for Accounts {
    fn default() -> Self {
        Self::new(|_, _| None)
    }
}

impl PartialEq for Accounts {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl fmt::Debug for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.fmt(f)
    }
}

impl View<'_> {
    /// Returns the bytes that an account counts against the quota. They are those of the current revision.
    #[must_use]
    pub fn account_bytes(self, account: &[u8]) -> u64 {
        self.state.accounts.bytes.get(account).copied().unwrap_or(0)
    }
}
