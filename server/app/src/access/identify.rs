//! ② Who somebody is: by a token, by a password, or by the certificate of the connection.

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

/// What a connection knows of who is at its other end.
#[derive(Debug, Clone)]
pub struct Visitor {
    pub from: Option<IpAddr>,
    /// The users that its certificate names, in that order.
    users: Vec<Principal>,
    /// Its certificate has a common name, which does not count.
    has_idle_name: bool,
    /// Who it is in an open cluster, if it is none of them.
    stranger: Principal,
    /// The user whose password an etcd client sent on this connection during the dry run. It grants nothing.
    pub(super) etcd_user: OnceLock<Principal>,
}

impl Visitor {
    /// With the alternative names and the common name of a verified certificate, and whether that one counts.
    #[must_use]
    pub fn new(from: Option<IpAddr>, names: &[&str], common: Option<&str>, common_counts: bool) -> Self {
        let names = names.iter().copied().chain(common.filter(|_| common_counts));
        // A name that is neither a host's nor an address has no kind of its own.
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

    /// The pass of somebody who has proven nothing.
    #[must_use]
    pub fn pass(&self) -> Pass {
        Pass::stranger(self.stranger.clone())
    }
}

/// What a request shows. It goes before the certificate of its connection.
#[derive(Debug, Clone, Default)]
pub enum Proof {
    #[default]
    Nothing,
    Token(Digest),
    Password(String, Secret),
    /// Of no form that is known here, such as what a proxy has asked for.
    Other,
}

pub(super) fn digest(token: &[u8]) -> Digest {
    let mut digest = [0; 32];
    digest.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, token).as_ref());
    digest.into()
}

impl Proof {
    /// From `Bearer TOKEN`, `Basic …`, or the bare token of etcd's clients.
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
    /// The pass of a visitor, if nothing has to be waited for: as nearly always, unless it shows a password.
    #[must_use]
    pub fn recognise(&self, visitor: &Visitor, proof: &Proof) -> Option<Pass> {
        self.node.read(|store| {
            let policy = store.policy();
            if !policy.is_closed() && self.gate.is_closing.load(Ordering::Relaxed) {
                return None;
            }
            let found = named(policy, visitor, proof);
            let shows_nothing = matches!(proof, Proof::Nothing | Proof::Other) && visitor.users.is_empty();
            // A token may be newer than what this node knows.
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

    /// The pass of a visitor. An open cluster takes whoever proves nothing for a stranger.
    ///
    /// # Errors
    /// It is not known, has tried too many passwords, or nobody could be asked.
    pub async fn identify(&self, visitor: &Visitor, proof: &Proof) -> Result<Pass, Fault> {
        if let Some(pass) = self.recognise(visitor, proof) {
            return Ok(pass);
        }
        let caught_up = match proof {
            // Only a wrong one waits for that.
            Proof::Password(..) if self.is_closed() => Ok(()),
            _ => self.node.unless_cut_off(self.barrier(self.deadline())).await,
        };
        let is_closed = self.is_closed();
        if !is_closed && self.gate.is_closing.load(Ordering::Relaxed) {
            return Err(Fault::new(Code::NotReady, "the cluster has not got its first administrator yet"));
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

    /// Who a caller wanted to be, for the audit log. A name that nobody has may be a password in the wrong field.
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

/// Whom a token or a certificate names.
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
        Proof::Other => stranger("Authorization is `Bearer` with a token that begins with cor_, or `Basic`"),
        Proof::Nothing if !visitor.has_certificate() => {
            super::denied(&coracle_store::access::Denial::Stranger)
        }
        Proof::Nothing => {
            let names: Vec<_> = visitor.users.iter().filter_map(Principal::user_name).collect();
            let hint =
                if visitor.has_idle_name { "; its common name counts only with --tls-client-cn" } else { "" };
            stranger(format!("no user has a name of the client certificate{hint} names={names:?}"))
        }
    }
}
