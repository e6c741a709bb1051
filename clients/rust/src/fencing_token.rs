//! The fencing token that makes a write conditional on a claim.

use std::fmt;

use crate::escape::escape;

/// A claim's name and fencing token. Attach it to the writes that the claim protects. They fail with 412 `fence_stale`
/// once the claim is no longer held.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "fencing token")]
pub struct Fence {
    claim: String,
    token: u64,
}

impl Fence {
    /// Creates a fence from a claim, such as `locks/deploy`, and the fencing token of its grant.
    #[must_use]
    pub fn new(claim: impl Into<String>, token: u64) -> Self {
        Self { claim: claim.into(), token }
    }

    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the claim, such as `locks/deploy`.
    #[must_use]
    pub fn claim(&self) -> String {
        self.claim.clone()
    }
}

impl fmt::Display for Fence {
    /// Formats the value of the `If-Held` header, with the name percent-encoded.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (family, name) = self.claim.split_once('/').unwrap_or(("", &self.claim));
        write!(f, "{family}/{}; token={}", escape(name.as_bytes()), self.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_is_formatted_as_a_header() {
        assert_eq!(Fence::new("locks/deploy", 811).to_string(), "locks/deploy; token=811");
        assert_eq!(Fence::new("locks/a/b; \u{e4}", 8).to_string(), "locks/a%2Fb%3B%20%C3%A4; token=8");
    }
}
