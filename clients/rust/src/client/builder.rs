//! The settings of a client, and its construction from them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use coracle_api::auth::{Login, Secret};

use super::{Builder, Coracle};
use crate::call::MAX_DURATION;
use crate::client::endpoint::base_url;
use crate::transport::tls::ReloadableTls;
use crate::transport::{
    Combining, CredentialRotation, CredentialSource, Credentials, FirstContact, Routes, Transport,
};
use crate::{Error, TlsOptions};

impl Builder {
    /// Adds base URLs such as `http://127.0.0.1:7070`. One string may contain several, separated by commas.
    #[must_use]
    pub fn endpoints<I>(mut self, endpoints: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        for endpoint in endpoints {
            let text: String = endpoint.into();
            self.endpoints
                .extend(text.split(',').map(|url| url.trim().to_owned()).filter(|url| !url.is_empty()));
        }
        self
    }

    /// Sets the CA and client certificate files for `https` endpoints.
    #[must_use]
    pub fn tls(mut self, tls: TlsOptions) -> Self {
        self.tls = tls;
        self
    }

    /// Authenticates with this token (`Authorization: Bearer`). Surrounding whitespace is removed.
    #[must_use]
    pub fn bearer(mut self, token: impl Into<String>) -> Self {
        let token = token.into().trim_start_matches('\u{feff}').trim().to_owned();
        self.source = Some(CredentialSource::Token(Secret(token)));
        self
    }

    /// Authenticates with the token in this file. The file is reread when the token is rejected, so it can be replaced.
    #[must_use]
    pub fn token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.source = Some(CredentialSource::File(file.into()));
        self
    }

    /// Authenticates with a password. The client logs in when a call needs it, and again whenever the login ends.
    /// Without a login, it sends the password with stale reads and status requests, so that these work without a leader.
    #[must_use]
    pub fn password(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.source =
            Some(CredentialSource::Password(Login { user: user.into(), password: Secret(password.into()) }));
        self
    }

    /// Like [`Builder::password`], with the password in a file that is reread for each login, so it can be replaced.
    #[must_use]
    pub fn password_file(mut self, user: impl Into<String>, file: impl Into<PathBuf>) -> Self {
        self.source = Some(CredentialSource::PasswordFile { user: user.into(), file: file.into() });
        self
    }

    /// Calls `report` with the reason when credentials from a file stop being accepted and the file holds no others
    /// yet.
    #[must_use]
    pub fn on_rejected(mut self, report: fn(&str)) -> Self {
        self.on_rejected = Some(report);
        self
    }

    /// Sets the time limit for a call, including its retries but not a requested `wait`. The default is 30 s.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline.min(MAX_DURATION);
        self
    }

    /// If true, a call fails within a second when no endpoint accepts connections and no node has been reached yet. By
    /// default it waits until its deadline for a node to start. After the first contact, calls always retry through
    /// restarts.
    #[must_use]
    pub fn fail_fast(mut self, fail_fast: bool) -> Self {
        self.fail_fast = fail_fast;
        self
    }

    /// Sets a callback that is called once, with the reason, when a call keeps retrying although no node has been
    /// reached yet. It is also called when an endpoint is skipped because it belongs to another cluster.
    #[must_use]
    pub fn on_waiting(mut self, callback: fn(&str)) -> Self {
        self.on_waiting = Some(callback);
        self
    }

    /// Set a function that receives the token's expiry time when that is near: within a week and in the last third of
    /// the token's lifetime, or during the overlap after a rotation. It is called for every such response, and never
    /// for a login.
    #[must_use]
    pub fn on_token_expiry(mut self, warn: fn(coracle_api::Instant)) -> Self {
        self.on_token_expiry = Some(warn);
        self
    }

    /// Sets the time limit for one attempt, excluding a requested `wait`. The next node is then tried. The default is 6
    /// s. The response to a receive can take longer than this and the deadline, unless it pauses for this long.
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout.min(MAX_DURATION);
        self
    }

    /// Makes the client read-only, with stale reads: they are served by the responding node without a leader, and may
    /// be out of date. Writes fail with [`Error::Invalid`], because they might be based on stale data.
    #[must_use]
    pub fn stale(mut self, stale: bool) -> Self {
        self.stale = stale;
        self
    }

    /// If false, every send and publish has a request of its own. By default, concurrent ones share requests.
    #[must_use]
    pub fn combine_sends(mut self, combine: bool) -> Self {
        self.combines_sends = combine;
        self
    }

    /// Sets a function that returns the trace context of the current call. [`Coracle::with_traceparent`] overrides it.
    #[must_use]
    pub fn traceparent(mut self, current: fn() -> Option<coracle_api::TraceParent>) -> Self {
        self.current_trace = current;
        self
    }

    /// Sends no requests. Each call instead returns [`Error::Shown`] with the equivalent curl command.
    #[must_use]
    #[doc(alias("dry run", "curl"))]
    pub fn show_only(mut self, show_only: bool) -> Self {
        self.show_only = show_only;
        self
    }

    /// Creates the client without connecting.
    ///
    /// # Errors
    /// Fails if there is no endpoint, a URL is malformed, or the TLS files or credentials cannot be used.
    pub fn build(self) -> Result<Coracle, Error> {
        if self.endpoints.is_empty() {
            return Err(Error::Invalid(
                "at least one endpoint is required, such as http://127.0.0.1:7070".to_owned(),
            ));
        }

        let endpoints = self.endpoints.iter().map(|text| base_url(text)).collect::<Result<Vec<_>, _>>()?;
        let https = endpoints.iter().any(|url| url.starts_with("https:"));
        let tls = ReloadableTls::load(self.tls, https).map_err(|error| Error::Tls(error.0))?;

        let transport = Transport {
            affinity: Arc::new(crate::transport::ClusterAffinity::new(endpoints.len())),
            routes: Arc::new(Routes::new(endpoints, tls, self.attempt_timeout.min(Duration::from_secs(3)))),
            attempt_timeout: self.attempt_timeout,
            credentials: self.source.map(Credentials::new).transpose()?.map(Arc::new),
            show_only: self.show_only,
            stale: self.stale,
            keys_expired_until: AtomicU64::new(0),
            last_delivery_renewal: crate::transport::ResponseTime::default(),
            hurry: crate::transport::Hurry::default(),
            contact: FirstContact::new(self.fail_fast, self.on_waiting),
            rotation: CredentialRotation::new(self.on_rejected),
            combining: Combining::new(self.combines_sends),
            on_token_expiry: self.on_token_expiry,
        };

        Ok(Coracle {
            transport: Arc::new(transport),
            pending_cleanups: Arc::default(),
            shutdown_cleanup: Arc::default(),
            lifecycle: Arc::default(),
            loss_channels: Arc::default(),
            renewer: Arc::default(),
            combiner: Arc::default(),
            warnings: super::warnings::Warnings::default(),
            deadline: self.deadline,
            trace: None,
            current_trace: self.current_trace,
        })
    }
}
