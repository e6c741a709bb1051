//! Verifies the JWTs of the configured issuer, and keeps its public keys current.
//!
//! A token with a known key never waits for the issuer. Keys are replaced only by a usable key set, and those from a URL
//! are saved in the data directory, so they outlast an outage and a restart.

mod key_set;
mod source;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_api::auth::Secret;
use coracle_app::auth::admin::digest;
use coracle_app::auth::jwt::{JwtClaims, JwtKeyStatus, JwtVerifier};
use coracle_app::{ApiError, App};
use coracle_host::Config;
use coracle_host::config::JwksSource;
use coracle_host::log_throttle::LogReminder;
use coracle_raft::runtime::wall_clock;
use coracle_store::auth::Digest;
use futures::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::key_set::JwtRejection;
use self::source::{IssuerKeys, KeySource};

const RELOAD_INTERVAL: Duration = Duration::from_mins(1);
/// Any client can cause a reload with an unknown key ID, so reloads are at least this far apart.
const RELOAD_GAP: Duration = Duration::from_secs(1);
/// After a failure, the time until the next attempt doubles up to this, whatever clients send.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// How long a request with an unknown key waits for a reload.
const RELOAD_WAIT: Duration = Duration::from_secs(3);
/// The caches of verified and of rejected tokens are emptied at this size.
const MAX_TOKENS: usize = 20_000;

/// The issuer in `--jwt-issuer`.
pub struct JwtIssuer {
    name: String,
    audiences: Vec<String>,
    source: KeySource,
    keys: watch::Sender<LoadedKeys>,
    reload: Notify,
}

#[derive(Default)]
struct LoadedKeys {
    known: IssuerKeys,
    /// The tokens that these keys have verified.
    verified: RwLock<BTreeMap<Digest, JwtClaims>>,
    /// The tokens whose key a reload has not found, and when that first happened.
    rejected: Mutex<BTreeMap<Digest, Instant>>,
    /// When the last finished reload began.
    reloaded: Option<Instant>,
    status: JwtKeyStatus,
}

impl LoadedKeys {
    fn has_failed(&self) -> bool {
        self.status.failure.is_some()
    }

    fn record(
        &mut self,
        loaded: Result<IssuerKeys, String>,
        began: Instant,
        source: &JwksSource,
        reminder: &LogReminder,
    ) {
        match loaded {
            Ok(known) => {
                if known != self.known || self.has_failed() {
                    tracing::info!(%source, keys = ?known.current.ids(), "loaded the JWT issuer's keys");
                    *self = Self { known, status: self.status.clone(), ..Self::default() };
                }
                self.status.loaded = Some(wall_clock());
                self.status.failure = None;
            }
            Err(reason) => {
                if reminder.is_due(&reason) {
                    tracing::warn!(%source, reason, kept = ?self.known.current.ids(), "cannot load the JWT issuer's keys");
                }
                self.status.failure = Some(reason);
                self.status.failures += 1;
            }
        }
        self.reloaded = Some(began);
    }
}

impl JwtIssuer {
    /// `None` without `--jwt-issuer`. Fails on unusable settings and files, and does not contact the issuer.
    pub async fn from_config(config: &Config) -> Result<Option<Arc<Self>>, String> {
        let Some(name) = &config.jwt_issuer else { return Ok(None) };
        let Some(location) = &config.jwt_keys else { return Ok(None) };
        let source = KeySource::new(location, config);
        let known = source.initial_keys().await.map_err(|why| format!("{why} source={location}"))?;
        let keys = watch::Sender::new(LoadedKeys { known, ..LoadedKeys::default() });
        let name = name.clone();
        let audiences = config.jwt_audience.clone();
        Ok(Some(Arc::new(Self { name, audiences, source, keys, reload: Notify::new() })))
    }

    pub fn start(self: &Arc<Self>, app: &App, tasks: &mut JoinSet<()>) {
        tracing::info!(issuer = self.name, keys = ?self.keys.borrow().known.current.ids(), "accepting JWTs");
        app.auth.jwt.get_or_init(|| self.clone());
        tasks.spawn(self.clone().reload_keys());
    }

    async fn reload_keys(self: Arc<Self>) {
        let reminder = LogReminder::default();
        let mut backoff = RELOAD_GAP;
        loop {
            let began = Instant::now();
            let known = self.keys.borrow().known.clone();
            let loaded = self.source.load(known).await;
            let has_failed = loaded.is_err();
            self.keys.send_modify(|keys| keys.record(loaded, began, &self.source.location, &reminder));

            if has_failed {
                sleep(backoff).await;
                // Reading a file burdens no other system.
                if matches!(self.source.location, JwksSource::Url(_)) {
                    backoff = MAX_BACKOFF.min(backoff * 2);
                }
            } else {
                backoff = RELOAD_GAP;
                sleep(RELOAD_GAP).await;
                let _ = timeout(RELOAD_INTERVAL, self.reload.notified()).await;
            }
        }
    }

    /// Requests a reload, and returns whether it succeeded in time. It does not wait for an issuer that is failing.
    async fn await_reload(&self) -> bool {
        let requested = Some(Instant::now());
        let mut keys = self.keys.subscribe();
        self.reload.notify_one();
        let reloaded =
            timeout(RELOAD_WAIT, keys.wait_for(|it| it.has_failed() || it.reloaded >= requested)).await;
        matches!(reloaded, Ok(Ok(keys)) if !keys.has_failed())
    }

    /// Whether the last reload is recent enough to reject this token again. The reloads that one token causes are twice as
    /// far apart each time.
    fn was_just_rejected(&self, token: &Secret) -> bool {
        let keys = self.keys.borrow();
        let first = keys.rejected.lock().unwrap_or_else(PoisonError::into_inner).get(&digest(token)).copied();
        let is_recent = |(first, reloaded): (Instant, Instant)| reloaded.elapsed() < first.elapsed() / 2;
        !keys.has_failed() && first.zip(keys.reloaded).is_some_and(is_recent)
    }

    /// Fails if the token may be valid, but the issuer's current keys cannot be loaded.
    async fn verify_after_reload(&self, token: &Secret) -> Result<Result<JwtClaims, JwtRejection>, ApiError> {
        let is_current = self.await_reload().await;
        let verdict = self.verify_now(token);

        if matches!(verdict, Err(JwtRejection::UnknownKey { .. })) {
            let keys = self.keys.borrow();
            if is_current {
                let mut rejected = keys.rejected.lock().unwrap_or_else(PoisonError::into_inner);
                if rejected.len() >= MAX_TOKENS {
                    rejected.clear();
                }
                rejected.entry(digest(token)).or_insert_with(Instant::now);
            } else if let Err(JwtRejection::UnknownKey { .. }) =
                keys.known.retired.verify(&token.0, &self.name, &self.audiences)
            {
                // Clients give up after a 401 unless their token file has changed, but take this error to another node.
                let detail =
                    "this node does not have the JWT's key, and cannot load the issuer's keys; see its log";
                return Err(ApiError::new(ErrorCode::NotReady, detail));
            }
        }
        Ok(verdict)
    }

    fn verify_now(&self, token: &Secret) -> Result<JwtClaims, JwtRejection> {
        let keys = self.keys.borrow();
        let claims = keys.known.current.verify(&token.0, &self.name, &self.audiences)?;
        let mut verified = keys.verified.write().unwrap_or_else(PoisonError::into_inner);
        if verified.len() >= MAX_TOKENS {
            verified.clear();
        }
        verified.insert(digest(token), claims.clone());
        Ok(claims)
    }
}

impl JwtVerifier for JwtIssuer {
    fn cached(&self, token: &Secret) -> Option<JwtClaims> {
        let digest = digest(token);
        self.keys.borrow().verified.read().unwrap_or_else(PoisonError::into_inner).get(&digest).cloned()
    }

    fn verify<'a>(&'a self, token: &'a Secret) -> BoxFuture<'a, Result<JwtClaims, ApiError>> {
        Box::pin(async move {
            let verdict = match self.verify_now(token) {
                // No key makes this token valid, and only a 401 makes a client read its token file again.
                Err(JwtRejection::UnknownKey { why, expires }) if expires <= wall_clock() => {
                    Err(JwtRejection::Invalid(format!("{why}, and the token has expired")))
                }
                Err(JwtRejection::UnknownKey { .. }) if !self.was_just_rejected(token) => {
                    self.verify_after_reload(token).await?
                }
                verdict => verdict,
            };
            verdict.map_err(|(JwtRejection::UnknownKey { why, .. } | JwtRejection::Invalid(why))| {
                ApiError::new(ErrorCode::Unauthenticated, why)
            })
        })
    }

    fn key_status(&self) -> JwtKeyStatus {
        self.keys.borrow().status.clone()
    }
}
