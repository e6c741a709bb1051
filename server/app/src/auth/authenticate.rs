//! Authenticates a request by its access token, its JWT, its password, or the client certificate of its connection.

use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coracle_api::ErrorCode;
use coracle_api::auth::{Secret, TOKEN_PREFIX};
use coracle_api::name::fold;
use coracle_store::auth::{CredentialId, Digest, Policy};
use coracle_store::{Principal, Store};

use super::context::AuthContext;
use super::dry_run::DryRunRequest;
use super::unauthenticated_error;
use crate::{ApiError, App};

/// What a connection knows about its client: the address and the names in the client certificate.
#[derive(Debug, Clone)]
pub struct ClientIdentity {
    pub from: Option<IpAddr>,
    /// The users that the certificate names, in the certificate's order.
    users: Vec<Principal>,
    /// The certificate has a common name, but common names are not accepted for authentication.
    has_ignored_common_name: bool,
    /// The principal to use while authentication is disabled, if the client is none of `users`.
    anonymous: Principal,
    /// The user whose password an etcd client sent on this connection during the dry run. It grants nothing.
    pub(super) etcd_user: OnceLock<Principal>,
}

impl ClientIdentity {
    /// Takes the subject alternative names and the common name of a verified certificate. The common name identifies a
    /// user only if `common_counts` is set.
    #[must_use]
    pub fn new(from: Option<IpAddr>, names: &[&str], common: Option<&str>, common_counts: bool) -> Self {
        let names = names.iter().copied().chain(common.filter(|_| common_counts));
        // Certificates have no name type for users, so a user name may come with the prefix `coracle:user:`.
        let user = |name: &str| Principal::user(name.strip_prefix("coracle:user:").unwrap_or(name));
        let has_idle_name = common.is_some() && !common_counts;
        Self {
            from,
            users: names.map(user).collect(),
            has_ignored_common_name: has_idle_name,
            anonymous: Principal::anonymous(common),
            etcd_user: OnceLock::new(),
        }
    }

    pub(super) fn has_certificate(&self) -> bool {
        !self.users.is_empty() || self.has_ignored_common_name
    }

    /// The auth context of this client without credentials.
    #[must_use]
    pub fn anonymous_context(&self) -> AuthContext {
        AuthContext::anonymous(self.anonymous.clone())
    }
}

/// The credentials that a request carries. They take precedence over the connection's client certificate.
#[derive(Debug, Clone, Default)]
pub enum RequestCredentials {
    #[default]
    Absent,
    Token(Digest),
    Jwt(Secret),
    Password(String, Secret),
    /// An unrecognized `Authorization` value, such as one meant for a proxy.
    Unsupported,
}

pub(super) fn digest(token: &[u8]) -> Digest {
    let mut digest = [0; 32];
    digest.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, token).as_ref());
    digest.into()
}

impl RequestCredentials {
    /// Parses `Bearer TOKEN`, `Basic …`, or the bare token that etcd clients send.
    #[must_use]
    pub fn parse(authorization: Option<&[u8]>) -> Self {
        let Some(text) = authorization.map(<[u8]>::trim_ascii).filter(|it| !it.is_empty()) else {
            return Self::Absent;
        };
        let behind = |scheme: &[u8]| {
            let (word, rest) = text.split_at_checked(scheme.len())?;
            word.eq_ignore_ascii_case(scheme).then(|| rest.trim_ascii())
        };

        if let Some(encoded) = behind(b"basic ") {
            let text = STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let both = text.as_deref().and_then(|text| text.split_once(':'));
            return both.map_or(Self::Unsupported, |(user, password)| Self::password(user, password));
        }

        let token = behind(b"bearer ").unwrap_or(text);
        if token.starts_with(TOKEN_PREFIX.as_bytes()) {
            Self::Token(digest(token))
        } else if let Some(jwt) = str::from_utf8(token).ok().filter(|it| it.split('.').count() == 3) {
            Self::Jwt(Secret(jwt.to_owned()))
        } else {
            Self::Unsupported
        }
    }

    #[must_use]
    pub fn password(user: &str, password: &str) -> Self {
        Self::Password(fold(user).into(), Secret(password.to_owned()))
    }
}

impl App {
    /// Authenticates from this node's state without waiting, which nearly always works except for passwords. On `None`,
    /// call [`App::authenticate`].
    #[must_use]
    pub fn authenticate_cached(
        &self,
        client: &ClientIdentity,
        credentials: &RequestCredentials,
    ) -> Option<AuthContext> {
        let claims = match (credentials, self.auth.jwt.get()) {
            (RequestCredentials::Jwt(token), Some(verifier)) => Some(verifier.cached(token)?),
            _ => None,
        };

        self.node.read(|store| {
            let policy = store.policy();
            if !policy.is_auth_enabled() && self.auth.is_enabling.load(Ordering::Relaxed) {
                return None;
            }
            if let Some(claims) = &claims {
                let auth = claims.context(store).ok()?;
                return Some(self.track_authentication(store, client, credentials, auth));
            }

            let found = lookup_principal(policy, client, credentials);
            let shows_nothing = matches!(
                credentials,
                RequestCredentials::Absent | RequestCredentials::Unsupported | RequestCredentials::Jwt(_)
            ) && client.users.is_empty();
            // A token may have been created more recently than this node's state.
            let is_nobody =
                shows_nothing || (policy.is_empty() && !matches!(credentials, RequestCredentials::Token(_)));

            let auth = match found {
                Some((who, basis)) => AuthContext::authenticated(store, who, basis),
                None => (is_nobody && !policy.is_auth_enabled()).then(|| client.anonymous_context()),
            };
            auth.map(|auth| self.track_authentication(store, client, credentials, auth))
        })
    }

    /// Record the use of a token, and start the dry run of a request.
    fn track_authentication(
        &self,
        store: &Store,
        client: &ClientIdentity,
        credentials: &RequestCredentials,
        mut auth: AuthContext,
    ) -> AuthContext {
        if let RequestCredentials::Token(digest) = credentials
            && !auth.is_anonymous()
        {
            self.auth.last_use.record(store.policy(), digest);
        }
        DryRunRequest::attach(store, client, credentials, &mut auth);
        auth
    }

    /// Authenticates a request. While authentication is disabled, a client without valid credentials is anonymous.
    ///
    /// # Errors
    /// The credentials are invalid, the client has tried too many passwords, or the leader cannot be reached.
    pub async fn authenticate(
        &self,
        client: &ClientIdentity,
        credentials: &RequestCredentials,
    ) -> Result<AuthContext, ApiError> {
        if let Some(auth) = self.authenticate_cached(client, credentials) {
            return Ok(auth);
        }

        let jwt = match credentials {
            RequestCredentials::Jwt(token) => Some(self.authenticate_jwt(token).await),
            _ => None,
        };
        let caught_up = match credentials {
            // These wait for this node to catch up only if they are rejected.
            RequestCredentials::Password(..) | RequestCredentials::Jwt(_) if self.is_auth_enabled() => Ok(()),
            _ => self.read_barrier(self.deadline()).await,
        };

        let is_auth_enabled = self.is_auth_enabled();
        if !is_auth_enabled && self.auth.is_enabling.load(Ordering::Relaxed) {
            return Err(ApiError::new(
                ErrorCode::NotReady,
                "the cluster has no administrator yet; retry once it has enabled authentication",
            ));
        }

        let jwt = if is_auth_enabled { jwt.transpose()? } else { jwt.and_then(Result::ok) };
        let found = self.find_principal(client, credentials, is_auth_enabled).await?;
        let auth = self.node.read(|store| {
            let known = found.and_then(|(who, basis)| AuthContext::authenticated(store, who, basis));
            let auth = known.or(jwt).or_else(|| (!is_auth_enabled).then(|| client.anonymous_context()))?;
            Some(self.track_authentication(store, client, credentials, auth))
        });

        match auth {
            Some(auth) => Ok(auth),
            None if matches!(
                credentials,
                RequestCredentials::Token(_) | RequestCredentials::Password(..)
            ) =>
            {
                caught_up.and(Err(authentication_error(client, credentials)))
            }
            None => Err(authentication_error(client, credentials)),
        }
    }

    /// The principal that a password, an access token or a client certificate identifies. Wrong credentials are not an
    /// error, and while authentication is disabled, neither is a password that cannot be checked.
    async fn find_principal(
        &self,
        client: &ClientIdentity,
        credentials: &RequestCredentials,
        is_auth_enabled: bool,
    ) -> Result<Option<(Principal, Option<CredentialId>)>, ApiError> {
        match credentials {
            RequestCredentials::Password(user, password)
                if is_auth_enabled || self.principal_exists(&Principal::user(user)) =>
            {
                match self.verify_current_password(client, user, password).await {
                    Ok(password) => {
                        Ok(Some((Principal::user(user), Some(CredentialId::Password(password.salt)))))
                    }
                    Err(error) if is_auth_enabled && error.code != ErrorCode::Unauthenticated => Err(error),
                    Err(_) => Ok(None),
                }
            }
            _ => Ok(self.node.read(|store| lookup_principal(store.policy(), client, credentials))),
        }
    }

    /// The principal that a client claimed to be, for the audit log. An unknown user name is not reported, because it
    /// may be a password in the wrong field.
    #[must_use]
    pub fn claimed_principal(&self, client: &ClientIdentity, credentials: &RequestCredentials) -> Principal {
        let claimed = match credentials {
            RequestCredentials::Password(user, _) => {
                Some(Principal::user(user)).filter(|who| self.principal_exists(who))
            }
            _ => self
                .node
                .read(|store| lookup_principal(store.policy(), client, credentials))
                .map(|(who, _)| who),
        };
        claimed.unwrap_or_else(|| client.anonymous.clone())
    }

    fn principal_exists(&self, who: &Principal) -> bool {
        self.node.read(|store| store.policy().has_principal(who))
    }
}

/// The principal that a token or a client certificate identifies.
fn lookup_principal(
    policy: &Policy,
    client: &ClientIdentity,
    credentials: &RequestCredentials,
) -> Option<(Principal, Option<CredentialId>)> {
    match credentials {
        RequestCredentials::Token(digest) => {
            Some((policy.token(digest)?.principal.clone(), Some(CredentialId::Token(*digest))))
        }
        RequestCredentials::Absent => {
            Some((client.users.iter().find(|it| policy.has_principal(it))?.clone(), None))
        }
        RequestCredentials::Password(..) | RequestCredentials::Jwt(_) | RequestCredentials::Unsupported => {
            None
        }
    }
}

fn authentication_error(client: &ClientIdentity, credentials: &RequestCredentials) -> ApiError {
    match credentials {
        RequestCredentials::Token(_) | RequestCredentials::Jwt(_) => {
            unauthenticated_error("the token is unknown, has expired or was revoked")
        }
        RequestCredentials::Password(..) => super::password::wrong_password(),
        RequestCredentials::Unsupported => unauthenticated_error(
            "unsupported Authorization header; send `Bearer` with a token that starts with cor_, or `Basic`",
        ),
        RequestCredentials::Absent if !client.has_certificate() => {
            super::denial_error(&coracle_store::auth::Denial::Unauthenticated)
        }
        RequestCredentials::Absent => {
            let names: Vec<_> = client.users.iter().filter_map(Principal::user_name).collect();
            let hint = if client.has_ignored_common_name {
                "; its common name is accepted only with --tls-client-cn"
            } else {
                ""
            };
            unauthenticated_error(format!(
                "no user matches a name in the client certificate{hint} names={names:?}"
            ))
        }
    }
}
