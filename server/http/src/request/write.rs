//! Parses the parameters that make up the [`Caller`] of a write: guards, idempotency key, claim name and comment.

use coracle_api::ErrorCode;
use coracle_app::Caller;
use coracle_store::{ClaimId, IdempotencyKey, limits};
use http::{HeaderMap, header};

use crate::request::call::Context;
use crate::request::field::params;
use crate::request::guards::{Guards, IF_HELD};
use crate::request::param::{pattern, text};
use crate::response::problem::{HandlerResult, bad_header, bad_query};

/// The error codes that any write can return.
const WRITE_ERRORS: &[ErrorCode] = &[
    ErrorCode::FenceStale,
    ErrorCode::IdempotencyKeyExpired,
    ErrorCode::IdempotencyKeyReused,
    ErrorCode::QuotaExceeded,
    ErrorCode::ReplyForgotten,
    ErrorCode::DiskFull,
    ErrorCode::TooManyOps,
    ErrorCode::TooLarge,
];

params! {
    struct WriteParams {
        /// Apply the write only if this claim is still held, written as `locks/NAME; token=N`. Can be repeated.
        if_held: Option<Guards> = pattern("^[a-z]+/.+; *token=\"?[0-9]+\"?$")
            .header("If-Held", "locks/deploy; token=811")
            .example("locks/deploy; token=811"),
        /// A unique ID for this request. For one hour, a retry with the same ID returns the first result.
        idempotency_key: Option<String> = text(1, limits::IDEMPOTENCY_KEY_BYTES)
            .header("Idempotency-Key", "4f2a")
            // The error for its length names the header, so `write_caller` checks that.
            .check(|_| Ok(()))
            .problems(WRITE_ERRORS),
    }

    /// Selects one of a session's claims.
    struct ClaimName {
        /// A name for this claim, such as a UUID. Use the same name from the first request until the release. Requires
        /// `session`.
        claim: Option<String> = pattern("^[!-~]{1,255}$")
            .check(check_claim_name)
            .header("Coracle-Claim", "7c1e")
            .requires("session=7587d8aa00000001")
            .example("7c1e")
            .problems(&[ErrorCode::ClaimEnded]),
    }

    struct Comment {
        /// Why the change is made. It is stored with the versions of keys under a versioned prefix, and nowhere else.
        comment: Box<str> = text(0, limits::COMMENT_BYTES).check(|comment| match comment.len() {
            0..=limits::COMMENT_BYTES => Ok(()),
            actual => Err(format!("must be at most {} bytes actual={actual}", limits::COMMENT_BYTES)),
        }),
    }
}

fn check_claim_name(name: &str) -> Result<(), String> {
    let is_valid = (1..=255).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then_some(())
        .ok_or_else(|| "must be 1 to 255 visible ASCII characters, such as a UUID".to_owned())
}

impl ClaimName {
    /// Rejects a name unless `is_allowed`.
    pub fn only_if(&self, is_allowed: bool) -> HandlerResult<&Self> {
        if self.claim.is_some() && !is_allowed {
            let why = "requires session, and cannot be combined with ttl, hold, reentrant, convert or rejoin";
            return Err(bad_query("claim", why));
        }
        Ok(self)
    }

    pub fn add_to(&self, caller: Caller) -> Caller {
        Caller { claim: self.claim.as_deref().map_or(ClaimId::UNNAMED, ClaimId::from_name), ..caller }
    }

    /// Returns the value of the response header `Coracle-Claim`.
    pub fn recorded(self) -> Option<String> {
        self.claim
    }
}

impl Comment {
    pub fn add_to(self, caller: &mut Caller) {
        if !self.comment.is_empty() {
            caller.comment = Some(self.comment);
        }
    }
}

impl Context {
    /// Builds the [`Caller`] of a write, and rejects the parameters that are left.
    pub(super) fn write_caller(&mut self, headers: &HeaderMap, body: &[u8]) -> HandlerResult<Caller> {
        let WriteParams { if_held, idempotency_key } = self.parse(headers)?;
        let guards = if_held.map_or_default(|it| it.0);
        let mut caller = Caller { guards, shared_entry: self.shared_entry.take(), ..self.plain_caller() };
        if let Some(key) = idempotency_key {
            if key.is_empty() || key.len() > limits::IDEMPOTENCY_KEY_BYTES {
                let detail = format!("must be 1 to {} bytes", limits::IDEMPOTENCY_KEY_BYTES);
                return Err(bad_header("idempotency-key", detail));
            }
            let fingerprint = self.fingerprint(headers, body);
            caller.idempotency = Some(IdempotencyKey { key: key.into(), fingerprint });
        }
        self.query.finish()?;
        Ok(caller)
    }

    /// Hashes the request. `wait` is left out, because a retry waits only for its remaining time.
    fn fingerprint(&self, headers: &HeaderMap, body: &[u8]) -> u64 {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        let mut part = |bytes: &[u8]| {
            hasher.update(&(bytes.len() as u64).to_le_bytes());
            hasher.update(bytes);
        };

        part(self.endpoint.method.as_str().as_bytes());
        part(self.uri.path().as_bytes());
        for (name, value) in self.query.canonical().into_iter().filter(|(name, _)| *name != "wait") {
            part(name.as_bytes());
            part(value.as_bytes());
        }
        for name in [header::IF_MATCH, header::IF_NONE_MATCH, IF_HELD, header::CONTENT_TYPE] {
            headers.get_all(name).iter().for_each(|value| part(value.as_bytes()));
        }
        part(body);
        hasher.digest()
    }
}
