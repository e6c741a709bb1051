//! Generates the ID that identifies a request in its response and in the log.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Identifies a request. It is a version 7 UUID, formatted only when needed.
#[derive(Clone, Copy)]
pub struct RequestId(uuid::Uuid);

impl RequestId {
    pub fn next() -> Self {
        static COUNTER: AtomicU64 = AtomicU64::new(0);
        static PROCESS: std::sync::OnceLock<[u8; 10]> = std::sync::OnceLock::new();
        let millis = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(0));
        // Random per process and counted within it, so IDs are unique without generating randomness per request.
        let mut random = *PROCESS.get_or_init(rand::random);
        let count = COUNTER.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        random[4..].iter_mut().zip(&count[2..]).for_each(|(byte, count)| *byte ^= count);
        Self(uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid())
    }

    pub fn text(self) -> [u8; uuid::fmt::Hyphenated::LENGTH] {
        let mut text = [0; uuid::fmt::Hyphenated::LENGTH];
        self.0.hyphenated().encode_lower(&mut text);
        text
    }
}

impl std::fmt::Display for RequestId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.hyphenated().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_are_unique() {
        let ids: std::collections::HashSet<String> =
            (0..1000).map(|_| RequestId::next().to_string()).collect();
        assert_eq!(ids.len(), 1000);
        assert!(ids.iter().all(|id| id.as_bytes()[14] == b'7' && id.len() == 36));
    }
}
