//! Hashes and verifies passwords with argon2id, on the node that receives the request, one at a time and outside the
//! log.
//!
//! Cheap checks come first. A client with too many failures must wait. A correct password is cached in memory as a
//! keyed hash, so clients that send it with every request pay for argon2id once. An unknown user name takes as long to
//! check as a known one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use argon2::{Algorithm, Argon2, Params, Version};
use coracle_api::ErrorCode;
use coracle_api::auth::{Secret, WEAK_PASSWORD};
use coracle_raft::runtime;
use coracle_store::Principal;
use coracle_store::auth::PasswordHash;
use ring::hmac;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::authenticate::digest;
use super::{ClientIdentity, unauthenticated_error, unconfirmed};
use crate::{ApiError, App};

pub const PASSWORD_BYTES: usize = 1_024;
/// OWASP's parameters for argon2id. Each stored hash records its own, so these can be raised.
const KIBIBYTES: u32 = 19 * 1024;
const PASSES: u32 = 2;
/// Failures allowed from one address without a delay: for one user name, and for all names together. After that the
/// delay doubles from a second to a minute.
const FREE_FAILURES_PER_NAME: u32 = 5;
const FREE_FAILURES_PER_ADDRESS: u32 = 20;
const MAX_DELAY: Duration = Duration::from_mins(1);
const FAILURE_RETENTION: Duration = Duration::from_mins(15);
/// The maximum number of requests that wait to have a password hashed.
const MAX_QUEUED: usize = 256;

pub(super) struct PasswordVerifier {
    cache: Mutex<PasswordCache>,
    hasher: Arc<Semaphore>,
    waiting: AtomicUsize,
}

impl Default for PasswordVerifier {
    fn default() -> Self {
        Self { cache: Mutex::default(), hasher: Arc::new(Semaphore::new(1)), waiting: AtomicUsize::new(0) }
    }
}

type HashPermit = Option<OwnedSemaphorePermit>;

/// The client address and a hash of the user name. Without the hash, it stands for all attempts from that address.
type AttemptSource = (Option<IpAddr>, Option<u64>);

#[derive(Default)]
struct PasswordCache {
    verified: BTreeMap<Principal, (PasswordHash, hmac::Key, hmac::Tag)>,
    /// The number of failures and the time of the last one.
    failures: BTreeMap<AttemptSource, (u32, Instant)>,
    /// At this size, old failures are removed.
    prune_at: usize,
}

impl PasswordCache {
    fn check_throttle(&self, source: AttemptSource) -> Result<(), ApiError> {
        let free = if source.1.is_some() { FREE_FAILURES_PER_NAME } else { FREE_FAILURES_PER_ADDRESS };
        let Some((count, last)) = self.failures.get(&source).filter(|(count, _)| *count >= free) else {
            return Ok(());
        };
        let left =
            Duration::from_secs(1 << (count - free).min(6)).min(MAX_DELAY).saturating_sub(last.elapsed());
        if left.is_zero() {
            return Ok(());
        }
        let seconds = left.as_secs() + 1;
        let detail = format!(
            "too many wrong passwords from this address; wait before you try again retry_after={seconds}s"
        );
        Err(ApiError::new(ErrorCode::RateLimited, detail)
            .with("limit", "passwords")
            .with("retry_after", seconds))
    }

    fn record_failure(&mut self, source: AttemptSource) {
        if self.failures.len() >= self.prune_at {
            self.failures.retain(|_, (_, last)| last.elapsed() < FAILURE_RETENTION);
            self.prune_at = 2 * self.failures.len() + 64;
        }
        // One failure is forgiven for each maximum delay that has passed.
        let before = self.failures.get(&source).map_or(0, |(count, last)| {
            count.saturating_sub(
                u32::try_from(last.elapsed().as_secs() / MAX_DELAY.as_secs()).unwrap_or(u32::MAX),
            )
        });
        self.failures.insert(source, (before + 1, Instant::now()));
    }

    /// Whether the password is correct, if the cache can tell without hashing. A mismatch counts as a failure
    /// immediately. Otherwise a client could try any number of passwords while one is being hashed.
    fn verify_cached(
        &mut self,
        source: AttemptSource,
        who: &Principal,
        stored: Option<PasswordHash>,
        given: &Secret,
    ) -> Option<bool> {
        let (_, key, tag) = self.verified.get(who).filter(|(of, ..)| Some(*of) == stored)?;
        let is_right = hmac::verify(key, given.0.as_bytes(), tag.as_ref()).is_ok();
        if !is_right {
            self.record_failure(source);
        }
        Some(is_right)
    }

    /// Like [`Self::verify_cached`], but rejects a throttled client. The limit for its whole address does not apply to
    /// a password that is known to be correct.
    fn check_before_queueing(
        &mut self,
        source: AttemptSource,
        who: &Principal,
        stored: Option<PasswordHash>,
        given: &Secret,
    ) -> Result<Option<bool>, ApiError> {
        self.check_throttle(source)?;
        let recalled = self.verify_cached(source, who, stored, given);
        if recalled != Some(true) {
            self.check_throttle((source.0, None))?;
        }
        Ok(recalled)
    }
}

impl PasswordVerifier {
    fn cache(&self) -> MutexGuard<'_, PasswordCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct QueuedCheck<'a>(&'a AtomicUsize);

impl Drop for QueuedCheck<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// IPv6 addresses are grouped by /64, because one machine can have a whole network.
fn source(client: &ClientIdentity, user: &str) -> AttemptSource {
    let address = client.from.map(|address| match address {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        IpAddr::V4(_) => address,
    });
    (address, Some(xxhash_rust::xxh3::xxh3_64(user.as_bytes())))
}

pub(super) fn wrong_password() -> ApiError {
    unauthenticated_error("wrong user name or password")
}

impl App {
    fn password_of(&self, who: &Principal) -> Option<PasswordHash> {
        self.node.read(|store| store.policy().password(who))
    }

    /// Whether `given` is the user's password. This serves administrators and is not throttled.
    ///
    /// # Errors
    /// The password is longer than the limit.
    pub async fn has_password(&self, user: &str, given: &Secret) -> Result<bool, ApiError> {
        let Some(stored) = self.password_of(&Principal::user(user)) else { return Ok(false) };
        self.is_hash_of(stored, given).await
    }

    async fn is_hash_of(&self, stored: PasswordHash, given: &Secret) -> Result<bool, ApiError> {
        let permit = self.auth.passwords.hasher.clone().acquire_owned().await.ok();
        Ok(hash(stored, given, permit).await?.0 == stored)
    }

    /// Verifies a password and returns its stored hash. Before rejecting it, the node catches up, because the password
    /// may have just been changed through another node.
    pub(super) async fn verify_current_password(
        &self,
        client: &ClientIdentity,
        user: &str,
        given: &Secret,
    ) -> Result<PasswordHash, ApiError> {
        let before = self.password_of(&Principal::user(user));
        let verdict = self.verify_password(client, user, given).await;
        if verdict.as_ref().is_err_and(|error| error.code == ErrorCode::Unauthenticated) {
            self.read_barrier(self.deadline())
                .await
                .map_err(|error| unconfirmed(&wrong_password(), error))?;
            if self.password_of(&Principal::user(user)) != before {
                return self.verify_password(client, user, given).await;
            }
        }
        verdict
    }

    async fn verify_password(
        &self,
        client: &ClientIdentity,
        user: &str,
        given: &Secret,
    ) -> Result<PasswordHash, ApiError> {
        let passwords = &self.auth.passwords;
        let who = Principal::user(user);
        let source = source(client, user);
        let stored = self.password_of(&who);

        let recalled = passwords.cache().check_before_queueing(source, &who, stored, given)?;
        if recalled == Some(true) {
            return stored.ok_or_else(wrong_password);
        }

        let _waiting = self.queue_password_check()?;
        let permit = passwords.hasher.clone().acquire_owned().await.ok();

        let all = (source.0, None);
        let before = {
            let mut memory = passwords.cache();
            if recalled.is_none() {
                memory.check_throttle(source)?;
                match memory.verify_cached(source, &who, stored, given) {
                    Some(true) => return stored.ok_or_else(wrong_password),
                    Some(false) => {}
                    // Count the failure in advance: the client may disconnect while the hashing continues.
                    None => memory.record_failure(source),
                }
            }
            memory.check_throttle(all)?;
            let before = memory.failures.get(&all).copied();
            memory.record_failure(all);
            before
        };

        let (hashed, _turn) = hash(stored.unwrap_or_else(fresh_parameters), given, permit).await?;
        // Compare hashes of the hashes, so that the timing of the comparison reveals nothing about the stored one.
        let stored =
            stored.filter(|it| digest(&*it.hash) == digest(&*hashed.hash)).ok_or_else(wrong_password)?;

        let key = hmac::Key::new(hmac::HMAC_SHA256, &runtime::random::<[u8; 32]>());
        let tag = hmac::sign(&key, given.0.as_bytes());
        let mut memory = passwords.cache();
        memory.verified.insert(who, (stored, key, tag));
        memory.failures.remove(&source);
        memory.failures.remove(&all);
        memory.failures.extend(before.map(|before| (all, before)));
        Ok(stored)
    }

    /// Counts a request as waiting for the hasher until the result is dropped, unless too many are waiting.
    fn queue_password_check(&self) -> Result<QueuedCheck<'_>, ApiError> {
        let waiting = &self.auth.passwords.waiting;
        let queued = QueuedCheck(waiting);
        if waiting.fetch_add(1, Ordering::Relaxed) >= MAX_QUEUED {
            self.count_rejection(ErrorCode::Overloaded);
            return Err(ApiError::new(
                ErrorCode::Overloaded,
                "too many password checks are queued on this node; retry later, or use an access token",
            ));
        }
        Ok(queued)
    }

    /// The hash to store when a user's password is set. An unchanged password keeps its hash, and so its logins.
    ///
    /// # Errors
    /// The password is too short or too long.
    pub async fn password_for(&self, user: &str, given: &Secret) -> Result<PasswordHash, ApiError> {
        match self.password_of(&Principal::user(user)) {
            Some(stored) if given.0.len() <= PASSWORD_BYTES && self.is_hash_of(stored, given).await? => {
                Ok(stored)
            }
            _ => self.hash_password(user, given).await,
        }
    }

    /// Validates a new password and hashes it with a random salt.
    async fn hash_password(&self, user: &str, password: &Secret) -> Result<PasswordHash, ApiError> {
        if !(1..=PASSWORD_BYTES).contains(&password.0.len()) {
            return Err(ApiError::new(
                ErrorCode::InvalidArgument,
                format!("a password must be 1 to {PASSWORD_BYTES} bytes long"),
            ));
        }

        let length = password.0.chars().count();
        let min = self.config.min_password_length;
        if length < min {
            let detail =
                format!("the password is too short: --min-password-length requires {min} characters");
            return Err(ApiError::new(ErrorCode::InvalidArgument, detail));
        }
        if length < WEAK_PASSWORD {
            tracing::warn!(
                user,
                "a new password has fewer than {WEAK_PASSWORD} characters; --min-password-length rejects short passwords"
            );
        }

        let permit = self.auth.passwords.hasher.clone().acquire_owned().await.ok();
        Ok(hash(fresh_parameters(), password, permit).await?.0)
    }
}

fn fresh_parameters() -> PasswordHash {
    PasswordHash {
        memory_kib: KIBIBYTES,
        iterations: PASSES,
        salt: runtime::random::<[u8; 16]>().into(),
        hash: [0; 32].into(),
    }
}

/// Hashes a password with the costs and salt of `like`. The background work owns the permit, because it continues if
/// the client disconnects.
async fn hash(
    like: PasswordHash,
    password: &Secret,
    permit: HashPermit,
) -> Result<(PasswordHash, HashPermit), ApiError> {
    if password.0.len() > PASSWORD_BYTES {
        return Err(wrong_password());
    }

    let password = password.clone();
    let work = move || {
        let params = Params::new(like.memory_kib, like.iterations, 1, None)?;
        let mut hash = [0; 32];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params).hash_password_into(
            password.0.as_bytes(),
            &*like.salt,
            &mut hash,
        )?;
        Ok::<_, argon2::Error>((PasswordHash { hash: hash.into(), ..like }, permit))
    };
    runtime::run_blocking(work).await.map_err(|error| ApiError::unexpected_outcome(&error))
}
