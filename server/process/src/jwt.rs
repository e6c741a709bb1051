//! Verifies the JWTs of the configured issuer, and keeps its public keys current.
//!
//! A token with a known key never waits for the issuer. Keys are replaced only by a usable key set, and those from a URL
//! are saved in the data directory, so they outlast an outage and a restart.

mod key_set;
mod source;

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_api::auth::Secret;
use coracle_app::auth::admin::digest;
use coracle_app::auth::jwt::{JwtClaims, JwtVerifier};
use coracle_app::{ApiError, App};
use coracle_host::Config;
use coracle_host::log_throttle::LogReminder;
use coracle_store::auth::Digest;
use futures::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::key_set::{JwtRejection, KeySet};
use self::source::KeySource;

const RELOAD_INTERVAL: Duration = Duration::from_mins(1);
/// Any client can cause a reload with an unknown key ID, so reloads are at least this far apart.
const RELOAD_GAP: Duration = Duration::from_secs(1);
/// How long a request with an unknown key waits for a reload.
const RELOAD_WAIT: Duration = Duration::from_secs(3);
/// The cache of verified tokens is emptied at this size.
const MAX_VERIFIED: usize = 20_000;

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
    set: KeySet,
    /// The tokens that these keys have verified.
    verified: RwLock<BTreeMap<Digest, JwtClaims>>,
    /// When the last finished reload began.
    reloaded: Option<Instant>,
    has_failed: bool,
}

impl JwtIssuer {
    /// `None` without `--jwt-issuer`. Fails on unusable settings and files, and does not contact the issuer.
    pub async fn from_config(config: &Config) -> Result<Option<Arc<Self>>, String> {
        let (Some(name), Some(location)) = (&config.jwt_issuer, &config.jwt_keys) else { return Ok(None) };
        let source = KeySource::new(location, config);
        let set = source.initial_keys().await.map_err(|why| format!("{why} source={location}"))?;
        let keys = watch::Sender::new(LoadedKeys { set, ..LoadedKeys::default() });
        let (name, audiences) = (name.clone(), config.jwt_audience.clone());
        Ok(Some(Arc::new(Self { name, audiences, source, keys, reload: Notify::new() })))
    }

    pub fn start(self: &Arc<Self>, app: &App, tasks: &mut JoinSet<()>) {
        tracing::info!(issuer = self.name, keys = ?self.keys.borrow().set.ids(), "accepting JWTs");
        app.auth.jwt.get_or_init(|| self.clone());
        tasks.spawn(self.clone().reload_keys());
    }

    async fn reload_keys(self: Arc<Self>) {
        let (reminder, source) = (LogReminder::default(), &self.source.location);
        loop {
            let began = Instant::now();
            let loaded = self.source.load().await;
            self.keys.send_modify(|keys| {
                let has_failed = loaded.is_err();
                match loaded {
                    Ok(set) if set != keys.set || keys.has_failed => {
                        tracing::info!(%source, keys = ?set.ids(), "loaded the JWT issuer's keys");
                        *keys = LoadedKeys { set, ..LoadedKeys::default() };
                    }
                    Err(reason) if reminder.is_due(&reason) => {
                        tracing::warn!(%source, reason, kept = ?keys.set.ids(), "cannot load the JWT issuer's keys");
                    }
                    _ => {}
                }
                (keys.reloaded, keys.has_failed) = (Some(began), has_failed);
            });
            sleep(RELOAD_GAP).await;
            let _ = timeout(RELOAD_INTERVAL, self.reload.notified()).await;
        }
    }

    /// Requests a reload, and returns whether it succeeded in time. It does not wait for an issuer that is failing.
    async fn await_reload(&self) -> bool {
        let (requested, mut keys) = (Some(Instant::now()), self.keys.subscribe());
        self.reload.notify_one();
        let reloaded =
            timeout(RELOAD_WAIT, keys.wait_for(|it| it.has_failed || it.reloaded >= requested)).await;
        matches!(reloaded, Ok(Ok(keys)) if !keys.has_failed)
    }

    fn verify_now(&self, token: &Secret) -> Result<JwtClaims, JwtRejection> {
        let keys = self.keys.borrow();
        let claims = keys.set.verify(&token.0, &self.name, &self.audiences)?;
        let mut verified = keys.verified.write().unwrap_or_else(PoisonError::into_inner);
        if verified.len() >= MAX_VERIFIED {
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
            let mut verdict = self.verify_now(token);
            if matches!(verdict, Err(JwtRejection::UnknownKey(_))) {
                let is_current = self.await_reload().await;
                verdict = self.verify_now(token);
                // The token may be valid. Clients give up after a 401, but take this error to another node.
                if !is_current && matches!(verdict, Err(JwtRejection::UnknownKey(_))) {
                    let detail = "this node does not have the JWT's key, and cannot load the issuer's keys; see its log";
                    return Err(ApiError::new(ErrorCode::NotReady, detail));
                }
            }
            verdict.map_err(|(JwtRejection::UnknownKey(why) | JwtRejection::Invalid(why))| {
                ApiError::new(ErrorCode::Unauthenticated, why)
            })
        })
    }
}
