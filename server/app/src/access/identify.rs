//! Authenticates a request by its access token, its password, or the client certificate of its connection.

use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coracle_api::Code;
use coracle_api::auth::{Secret, TOKEN_PREFIX};
use coracle_api::name::fold;
use coracle_store::access::{Basis, Digest, Policy};
use coracle_store::{Principal, Store};

use super::dry_run::Trial;
use super::pass::Pass;
use super::stranger;
use crate::{App, Fault};

/// What a connection knows about its client: the address and the names in the client certificate.
#[derive(Debug, Clone)]
pub struct Visitor {
    pub from: Option<IpAddr>,
    /// The users that the certificate names, in the certificate's order.
    users: Vec<Principal>,
    /// The certificate has a common name, but common names are not accepted for authentication.
    has_idle_name: bool,
    /// The principal to use while authentication is disabled, if the client is none of `users`.
    stranger: Principal,
    /// The user whose password an etcd client sent on this connection during the dry run. It grants nothing.
    pub(super) etcd_user: OnceLock<Principal>,
}

impl Visitor {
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
            has_idle_name,
            stranger: Principal::stranger(common),
            etcd_user: OnceLock::new(),
        }
    }

    pub(super) fn has_certificate(&self) -> bool {
        !self.users.is_empty() || self.has_idle_name
    }

    /// The auth context of this client without credentials.
    #[must_use]
    pub fn pass(&self) -> Pass {
        Pass::stranger(self.stranger.clone())
    }
}

/// The credentials that a request carries. They take precedence over the connection's client certificate.
#[derive(Debug, Clone, Default)]
pub enum Proof {
    #[default]
    Nothing,
    Token(Digest),
    Password(String, Secret),
    /// An unrecognized `Authorization` value, such as one meant for a proxy.
    Other,
}

pub(super) fn digest(token: &[u8]) -> Digest {
    let mut digest = [0; 32];
    digest.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, token).as_ref());
    digest.into()
}

impl Proof {
    /// Parses `Bearer TOKEN`, `Basic …`, or the bare token that etcd clients send.
    #[must_use]
    pub fn of(authorization: Option<&[u8]>) -> Self {
        let Some(text) = authorization.map(<[u8]>::trim_ascii).filter(|it| !it.is_empty()) else {
            return Self::Nothing;
        };
        let behind = |scheme: &[u8]| {
            let (word, rest) = text.split_at_checked(scheme.len())?;
            word.eq_ignore_ascii_case(scheme).then(|| rest.trim_ascii())
        };
        if let Some(encoded) = behind(b"basic ") {
            let text = STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let both = text.as_deref().and_then(|text| text.split_once(':'));
            return both.map_or(Self::Other, |(user, password)| Self::password(user, password));
        }
        let token = behind(b"bearer ").unwrap_or(text);
        if token.starts_with(TOKEN_PREFIX.as_bytes()) { Self::Token(digest(token)) } else { Self::Other }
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
    pub fn recognise(&self, visitor: &Visitor, proof: &Proof) -> Option<Pass> {
        self.node.read(|store| {
            let policy = store.policy();
            if !policy.is_closed() && self.gate.is_closing.load(Ordering::Relaxed) {
                return None;
            }
            let found = named(policy, visitor, proof);
            let shows_nothing = matches!(proof, Proof::Nothing | Proof::Other) && visitor.users.is_empty();
            // A token may have been created more recently than this node's state.
            let is_nobody = shows_nothing || (policy.is_empty() && !matches!(proof, Proof::Token(_)));
            let pass = match found {
                Some((who, basis)) => Pass::known(store, who, basis),
                None => (is_nobody && !policy.is_closed()).then(|| visitor.pass()),
            };
            pass.map(|pass| self.track(store, visitor, proof, pass))
        })
    }

    /// Record the use of a token, and start the dry run of a request.
    fn track(&self, store: &Store, visitor: &Visitor, proof: &Proof, mut pass: Pass) -> Pass {
        if let (Proof::Token(digest), false) = (proof, pass.is_stranger()) {
            self.gate.last_use.record(store.policy(), digest);
        }
        Trial::attach(store, visitor, proof, &mut pass);
        pass
    }

    /// Authenticates a request. While authentication is disabled, a client without valid credentials is anonymous.
    ///
    /// # Errors
    /// The credentials are invalid, the client has tried too many passwords, or the leader cannot be reached.
    pub async fn identify(&self, visitor: &Visitor, proof: &Proof) -> Result<Pass, Fault> {
        if let Some(pass) = self.recognise(visitor, proof) {
            return Ok(pass);
        }
        let caught_up = match proof {
            // Only a wrong password waits for this node to catch up.
            Proof::Password(..) if self.is_closed() => Ok(()),
            _ => self.node.unless_cut_off(self.barrier(self.deadline())).await,
        };
        let is_closed = self.is_closed();
        if !is_closed && self.gate.is_closing.load(Ordering::Relaxed) {
            return Err(Fault::new(
                Code::NotReady,
                "the cluster has no administrator yet; retry once it has enabled authentication",
            ));
        }
        let found = match proof {
            Proof::Password(user, password) if is_closed || self.knows(&Principal::user(user)) => {
                match self.verify_newest(visitor, user, password).await {
                    Ok(password) => Some((Principal::user(user), Some(Basis::Password(password.salt)))),
                    Err(fault) if is_closed && fault.code != Code::Unauthenticated => return Err(fault),
                    Err(_) => None,
                }
            }
            _ => self.node.read(|store| named(store.policy(), visitor, proof)),
        };
        let pass = self.node.read(|store| {
            let known = found.and_then(|(who, basis)| Pass::known(store, who, basis));
            let pass = known.or_else(|| (!is_closed).then(|| visitor.pass()))?;
            Some(self.track(store, visitor, proof, pass))
        });
        match pass {
            Some(pass) => Ok(pass),
            None if matches!(proof, Proof::Token(_) | Proof::Password(..)) => {
                caught_up.and(Err(why_not(visitor, proof)))
            }
            None => Err(why_not(visitor, proof)),
        }
    }

    /// The principal that a client claimed to be, for the audit log. An unknown user name is not reported, because it
    /// may be a password in the wrong field.
    #[must_use]
    pub fn claimant(&self, visitor: &Visitor, proof: &Proof) -> Principal {
        let claimed = match proof {
            Proof::Password(user, _) => Some(Principal::user(user)).filter(|who| self.knows(who)),
            _ => self.node.read(|store| named(store.policy(), visitor, proof)).map(|(who, _)| who),
        };
        claimed.unwrap_or_else(|| visitor.stranger.clone())
    }

    fn knows(&self, who: &Principal) -> bool {
        self.node.read(|store| store.policy().knows(who))
    }
}

/// The principal that a token or a client certificate identifies.
fn named(policy: &Policy, visitor: &Visitor, proof: &Proof) -> Option<(Principal, Option<Basis>)> {
    match proof {
        Proof::Token(digest) => Some((policy.bearer(digest)?.principal.clone(), Some(Basis::Token(*digest)))),
        Proof::Nothing => Some((visitor.users.iter().find(|it| policy.knows(it))?.clone(), None)),
        Proof::Password(..) | Proof::Other => None,
    }
}

fn why_not(visitor: &Visitor, proof: &Proof) -> Fault {
    match proof {
        Proof::Token(_) => stranger("the token is unknown, has expired or was revoked"),
        Proof::Password(..) => super::password::wrong(),
        Proof::Other => stranger(
            "unsupported Authorization header; send `Bearer` with a token that starts with cor_, or `Basic`",
        ),
        Proof::Nothing if !visitor.has_certificate() => {
            super::denied(&coracle_store::access::Denial::Stranger)
        }
        Proof::Nothing => {
            let names: Vec<_> = visitor.users.iter().filter_map(Principal::user_name).collect();
            let hint = if visitor.has_idle_name {
                "; its common name is accepted only with --tls-client-cn"
            } else {
                ""
            };
            stranger(format!("no user matches a name in the client certificate{hint} names={names:?}"))
        }
    }
}
