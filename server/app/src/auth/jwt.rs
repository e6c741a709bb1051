//! Authenticates a request by a JWT. Only the receiving node verifies it: to the state machine, the client is a user
//! without a credential, like one with a client certificate.

use coracle_api::Instant;
use coracle_api::auth::Secret;
use coracle_raft::runtime;
use coracle_store::{Principal, Store, Timestamp};
use futures::future::BoxFuture;

use super::{AuthContext, unauthenticated_error};
use crate::calendar::local_log_time;
use crate::{ApiError, App};

/// Checks everything about a JWT except its expiry and its user. The process supplies it, because it needs the network.
pub trait JwtVerifier: Send + Sync {
    /// Returns the claims if [`Self::verify`] has accepted this token with the current keys.
    fn cached(&self, token: &Secret) -> Option<JwtClaims>;
    /// Verifies a token. If its key is unknown, this waits briefly for the issuer's current keys.
    fn verify<'a>(&'a self, token: &'a Secret) -> BoxFuture<'a, Result<JwtClaims, ApiError>>;
    fn key_status(&self) -> JwtKeyStatus;
}

/// How loading the issuer's keys has gone since this process started.
#[derive(Debug, Clone, Default)]
pub struct JwtKeyStatus {
    /// When the last successful load ended, by the wall clock.
    pub loaded: Option<Timestamp>,
    /// Why the last load failed, if it did.
    pub failure: Option<String>,
    /// The number of loads that have failed.
    pub failures: u64,
}

/// What a verified JWT states.
#[derive(Debug, Clone)]
pub struct JwtClaims {
    pub user: Principal,
    /// The expiry by the wall clock.
    pub expires: Timestamp,
}

impl JwtClaims {
    pub(super) fn context(&self, store: &Store) -> Result<AuthContext, ApiError> {
        let left = self.expires.since(runtime::wall_clock());
        // Log time can differ from the wall clock, so only the remaining duration carries over.
        let end = local_log_time().max(store.now()).after(left);
        AuthContext::from_jwt(store, self.user.clone(), end).ok_or_else(|| {
            let why = if !store.policy().has_principal(&self.user) {
                "no user has the JWT's subject as its name".to_owned()
            } else if store.policy().password(&self.user).is_some() {
                "a JWT cannot authenticate a user that has a password".to_owned()
            } else {
                format!("the JWT has expired exp={}", Instant::from_unix_ms(self.expires.0))
            };
            unauthenticated_error(format!("{why} sub={:?}", self.user.user_name().unwrap_or_default()))
        })
    }
}

impl App {
    /// `None` without `--jwt-issuer`.
    #[must_use]
    pub fn jwt_key_status(&self) -> Option<JwtKeyStatus> {
        self.auth.jwt.get().map(|verifier| verifier.key_status())
    }

    pub(super) async fn authenticate_jwt(&self, token: &Secret) -> Result<AuthContext, ApiError> {
        let unsupported = "unsupported Authorization header; this node accepts a JWT only with --jwt-issuer";
        let verifier = self.auth.jwt.get().ok_or_else(|| unauthenticated_error(unsupported))?;
        let claims = verifier.verify(token).await?;
        let context = || self.node.read(|store| claims.context(store));
        if context().is_err() && claims.expires > runtime::wall_clock() {
            // The user may have just been created through another node.
            self.read_barrier(self.deadline()).await?;
        }
        context()
    }
}
