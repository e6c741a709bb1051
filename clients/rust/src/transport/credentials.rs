//! Authenticates requests with a bearer token, and obtains a new token when the current one is rejected.
//!
//! A token or password is sent only to the client's own endpoints: redirects are not followed, and no proxy is used.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::auth::{LoggedIn, Login, Secret};
use coracle_api::{Effect, ErrorCode};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Method, RequestBuilder, Response, StatusCode};

use super::failure::timed_out;
use super::{AttemptError, Route, Transport, read_error_response, read_response};
use crate::Error;
use crate::call::ApiCall;
use crate::clock::BootInstant;

/// How long a rejected password from a file is not tried again. Repeating it would make the cluster throttle the user's
/// logins, including those with the right password.
const REJECTED_PASSWORD_DELAY: Duration = Duration::from_secs(30);

/// The source of the client's bearer tokens.
#[derive(Debug, Clone)]
pub(crate) enum CredentialSource {
    Token(Secret),
    File(PathBuf),
    Password(Login),
    PasswordFile { user: String, file: PathBuf },
}

/// A client's source of credentials and its current bearer token.
#[derive(Debug)]
pub(crate) struct Credentials {
    source: CredentialSource,
    /// The current token and, for a login, when to log in again.
    token: Mutex<Option<(Secret, Option<BootInstant>)>>,
    /// Serializes logins, so that concurrent calls share one.
    login_lock: tokio::sync::Mutex<LastLogin>,
}

/// The last use of a password.
#[derive(Debug, Default)]
struct LastLogin {
    password: Secret,
    /// The response if that password was rejected, and when to try it again.
    rejection: Option<(AttemptError, BootInstant)>,
}

impl LastLogin {
    fn note_failure(&mut self, failure: &AttemptError) {
        if failure.code() == Some(ErrorCode::Unauthenticated) {
            self.rejection = Some((failure.clone(), BootInstant::now() + REJECTED_PASSWORD_DELAY));
        }
    }
}

impl Credentials {
    pub(crate) fn new(source: CredentialSource) -> Result<Self, Error> {
        let mut last = LastLogin::default();
        let token = match &source {
            CredentialSource::Token(token) if HeaderValue::from_bytes(token.0.as_bytes()).is_err() => {
                return Err(Error::Invalid(
                    "the token contains a line break or a control character".to_owned(),
                ));
            }
            CredentialSource::Token(token) => Some(token.clone()),
            CredentialSource::File(path) => Some(read_token(path).map_err(Error::Invalid)?),
            CredentialSource::Password(login) => {
                last.password = login.password.clone();
                None
            }
            CredentialSource::PasswordFile { file, .. } => {
                last.password = read_password(file).map_err(Error::Invalid)?;
                None
            }
        };

        Ok(Self {
            source,
            token: Mutex::new(token.map(|it| (it, None))),
            login_lock: tokio::sync::Mutex::new(last),
        })
    }

    /// Returns whether a rejected token can be replaced by reloading a file or logging in.
    pub(crate) fn is_renewable(&self) -> bool {
        !matches!(self.source, CredentialSource::Token(_))
    }

    pub(super) fn is_from_file(&self) -> bool {
        matches!(self.source, CredentialSource::File(_) | CredentialSource::PasswordFile { .. })
    }

    pub(super) fn is_password(&self) -> bool {
        self.user().is_some()
    }

    fn user(&self) -> Option<&str> {
        match &self.source {
            CredentialSource::Password(Login { user, .. }) | CredentialSource::PasswordFile { user, .. } => {
                Some(user)
            }
            CredentialSource::Token(_) | CredentialSource::File(_) => None,
        }
    }

    /// Returns the user name and the current password. Fails if the password is from a file and was just rejected.
    fn login(&self, last: &mut LastLogin) -> Result<Login, AttemptError> {
        if let CredentialSource::PasswordFile { file, .. } = &self.source {
            if let Some(password) = read_password(file).ok().filter(|it| *it != last.password) {
                *last = LastLogin { password, rejection: None };
            }
            if let Some((failure, _)) = last.rejection.as_ref().filter(|(_, retry)| !retry.has_passed()) {
                return Err(failure.clone());
            }
        }
        Ok(Login { user: self.user().unwrap_or_default().to_owned(), password: last.password.clone() })
    }

    /// Reloads a token file. Returns whether it holds another token; one that is being replaced may hold none.
    pub(super) fn reload_token(&self) -> bool {
        let CredentialSource::File(path) = &self.source else { return false };
        let mut kept = self.lock_token();
        let Ok(token) = read_token(path) else { return false };
        kept.replace((token.clone(), None)).is_none_or(|(before, _)| before != token)
    }

    fn current(&self) -> Option<Secret> {
        let token = self.lock_token().clone();
        token.filter(|(_, until)| !until.is_some_and(BootInstant::has_passed)).map(|(token, _)| token)
    }

    fn lock_token(&self) -> MutexGuard<'_, Option<(Secret, Option<BootInstant>)>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Like `bearer_auth`, which rejects a token that is not ASCII.
fn with_token(request: RequestBuilder, token: &Secret) -> RequestBuilder {
    let Ok(mut value) = HeaderValue::try_from(format!("Bearer {}", token.0).into_bytes()) else {
        // This reports the control character when the request is sent.
        return request.bearer_auth(&token.0);
    };
    value.set_sensitive(true);
    request.header(AUTHORIZATION, value)
}

fn read_token(path: &Path) -> Result<Secret, String> {
    let token = std::fs::File::open(path).and_then(Secret::read_token);
    token.map_err(|error| {
        format!("cannot read the token file: {error} path={}", Secret::path_for_message(path))
    })
}

fn read_password(path: &Path) -> Result<Secret, String> {
    let password = std::fs::File::open(path).and_then(Secret::read);
    password.map_err(|error| {
        format!("cannot read the password file: {error} path={}", Secret::path_for_message(path))
    })
}

impl Transport {
    /// Sends a request with credentials, and returns the response head. After a 401, retries once with a new token.
    pub(super) async fn send_authenticated(
        &self,
        route: Route,
        call: &ApiCall,
        request: RequestBuilder,
    ) -> Result<Response, AttemptError> {
        let Some(credentials) = &self.credentials else {
            return self.send_to_chosen_cluster(route, request).await;
        };

        let token = match credentials.current() {
            Some(token) => token,
            None if call.is_public() => return self.send_to_chosen_cluster(route, request).await,
            // A login is a write, which needs a leader. Basic authentication has no room for a colon in the name.
            None if self.is_local_read(call)
                && credentials.user().is_some_and(|user| !user.contains(':')) =>
            {
                return Box::pin(self.send_with_password(credentials, route, request)).await;
            }
            None => Box::pin(self.refresh_token(credentials, route, None)).await?,
        };

        let spare = (credentials.is_renewable() && !call.is_public()).then(|| request.try_clone()).flatten();
        let response = self.send_to_chosen_cluster(route, with_token(request, &token)).await?;
        let Some(spare) = spare.filter(|_| response.status() == StatusCode::UNAUTHORIZED) else {
            return Ok(response);
        };

        match Box::pin(self.refresh_token(credentials, route, Some(&token))).await {
            Ok(next) if next == token => Ok(response),
            Err(failure) if !failure.retry().0 => Ok(response),
            // A waiting write may already have been applied. Report that to the retry loop instead of repeating it
            // here.
            _ if !call.is_read() && !call.wait.is_zero() => Err(AttemptError::Interrupted {
                detail: "the token became invalid during a wait".to_owned(),
                effect: Effect::Unknown,
            }),
            next => self.send_to_chosen_cluster(route, with_token(spare, &next?)).await,
        }
    }

    /// Sends a request with the password itself, instead of a token.
    async fn send_with_password(
        &self,
        credentials: &Credentials,
        route: Route,
        request: RequestBuilder,
    ) -> Result<Response, AttemptError> {
        let Login { user, password } = credentials.login(&mut *credentials.login_lock.lock().await)?;
        let response =
            self.send_to_chosen_cluster(route, request.basic_auth(user, Some(&password.0))).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let failure = read_error_response(response).await;
        let mut last = credentials.login_lock.lock().await;
        if last.password == password {
            last.note_failure(&failure);
        }
        Err(failure)
    }

    /// Obtains a token to replace the `rejected` one, or the first token. The result may be the same token.
    async fn refresh_token(
        &self,
        credentials: &Credentials,
        route: Route,
        rejected: Option<&Secret>,
    ) -> Result<Secret, AttemptError> {
        let mut last = credentials.login_lock.lock().await;
        if let Some(token) = credentials.current().filter(|token| Some(token) != rejected) {
            return Ok(token);
        }

        let (token, until) = match &credentials.source {
            CredentialSource::Token(token) => (token.clone(), None),
            // The file may be in the middle of being replaced.
            CredentialSource::File(path) => {
                (read_token(path).ok().or_else(|| rejected.cloned()).unwrap_or_default(), None)
            }
            CredentialSource::Password(_) | CredentialSource::PasswordFile { .. } => {
                let login = credentials.login(&mut last)?;
                self.login_token(route, &login).await.inspect_err(|failure| last.note_failure(failure))?
            }
        };

        *credentials.lock_token() = Some((token.clone(), until));
        if rejected.is_some_and(|rejected| *rejected != token) {
            self.rotation.note_replaced();
        }
        Ok(token)
    }

    /// Logs in. Returns the token, and when to log in again.
    async fn login_token(
        &self,
        route: Route,
        login: &Login,
    ) -> Result<(Secret, Option<BootInstant>), AttemptError> {
        let sent = BootInstant::now();
        let timeout = self.attempt_timeout;
        let late = |_| Err(timed_out(self.routes.endpoint(route), timeout));
        let done = tokio::time::timeout(timeout, self.log_in(route, login)).await.unwrap_or_else(late);
        let LoggedIn { token, valid_for } = done.map_err(without_effect)?;
        // Log in again early, so that a wait does not start with a token that is about to expire.
        Ok((token, Some(sent + valid_for.as_duration() / 10 * 9)))
    }

    async fn log_in(&self, route: Route, login: &Login) -> Result<LoggedIn, AttemptError> {
        let unfit = |error: Error| AttemptError::Misconfigured { detail: error.to_string(), is_tls: false };
        let call = ApiCall::new(Method::POST, "/v1/auth/login").json(login).map_err(unfit)?;
        let (_, request) = self.build(&call).map_err(unfit)?;
        let (.., body) = read_response(self.send_to_chosen_cluster(route, request).await?).await?;
        let no_token = || {
            coracle_api::Problem::from_code(
                ErrorCode::Unauthenticated,
                "the login response contains no token",
            )
        };
        serde_json::from_slice(&body)
            .map_err(|_| AttemptError::Problem { problem: Box::new(no_token()), retry_after: None })
    }
}

/// Clears the effect of a failed login, because the call that needed the login has not been sent.
fn without_effect(mut failure: AttemptError) -> AttemptError {
    match &mut failure {
        AttemptError::Problem { problem, .. } => problem.effect = Effect::None,
        AttemptError::Interrupted { effect, .. } => *effect = Effect::None,
        AttemptError::ConnectFailed { .. } | AttemptError::Misconfigured { .. } => {}
    }
    failure
}
