//! Warns that the access token in use expires soon.

use std::sync::atomic::{AtomicU64, Ordering};

use coracle_client::api::Instant;

/// The expiry time that was last reported, so that a long-running command warns once for each token.
static WARNED: AtomicU64 = AtomicU64::new(0);
const SILENT: u64 = u64::MAX;

/// Warns on standard error that the access token expires soon.
pub fn warn_token_expiry(expires: Instant) {
    let update = |last| (last != SILENT && last != expires.unix_ms()).then_some(expires.unix_ms());
    if WARNED.try_update(Ordering::Relaxed, Ordering::Relaxed, update).is_ok() {
        report!(
            "coracle: warning: the access token expires at {expires}. Switch to its replacement, run `coracle token rotate`, or ask an administrator for a new one"
        );
    }
}

/// Suppresses the expiry warning. Used by `token rotate`, which is about to replace the token.
pub fn silence_expiry_warning() {
    WARNED.store(SILENT, Ordering::Relaxed);
}
