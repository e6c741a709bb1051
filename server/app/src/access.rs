//! Authentication and authorization for all protocols. A connection's [`ClientIdentity`] and a request's
//! [`RequestCredentials`] yield an [`AuthContext`], against which each request checks the permissions that it needs.
//!
//! The state machine authorizes every write again, and its decision is final. A read is authorized again before its
//! response is sent, and a stream before each frame. A [`RevocationWatcher`] ends waits that lose their permissions. A
//! request is never denied because of stale state: the node catches up first.

pub mod admin;
mod blind;
pub mod dry_run;
pub mod expiry;
mod identify;
mod last_use;
mod meter;
mod pass;
mod password;
pub mod rules;
pub mod self_service;
mod sight;
mod vigil;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use coracle_api::Code;
use coracle_host::audit::{Audit, Entry, short};
use coracle_raft::world;
use coracle_store::Revision;
use coracle_store::access::{Denial, Kind, Need};

use crate::{App, Fault};

pub(crate) use blind::Blind;
pub use identify::{Proof, Visitor};
pub use meter::Counted;
pub use pass::{Pass, Want};
pub use sight::Sight;
pub use vigil::Vigil;

/// This node's authentication state that is not replicated.
#[derive(Default)]
pub struct Gate {
    pub audit: Audit,
    /// Counts of denied requests: unauthenticated, missing a permission, and over a limit.
    pub refused: [AtomicU64; 3],
    /// This node is about to enable authentication on its new cluster, and rejects all clients until then.
    pub is_closing: AtomicBool,
    passwords: password::Passwords,
    meters: meter::Meters,
    last_use: last_use::LastUse,
    pub dry_run: dry_run::Findings,
}

/// A request as the audit log describes it.
#[derive(Debug, Clone, Copy)]
pub struct Deed<'a> {
    pub visitor: &'a Visitor,
    /// The principal. For a denied request, the principal that the client claimed to be.
    pub who: &'a str,
    /// The method and its target. Neither this nor `detail` may contain a secret.
    pub what: &'a str,
    pub detail: &'a str,
}

/// The result of an audited request.
#[derive(Debug, Clone, Copy)]
pub enum Ending {
    Done(Revision),
    Failed(Code),
    /// The client disconnected, so the request may or may not have been applied.
    Unknown,
}

/// The index in [`AuthState::denied`] for an access-control error, or `None` for any other error.
#[must_use]
pub fn refusal_of(code: Code) -> Option<usize> {
    match code {
        Code::Unauthenticated => Some(0),
        Code::PermissionDenied => Some(1),
        Code::RateLimited | Code::LimitReached => Some(2),
        _ => None,
    }
}

impl App {
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.node.read(|store| store.policy().is_closed())
    }

    /// Whether authentication is enabled, or this node is about to enable it.
    #[must_use]
    pub fn turns_strangers_away(&self) -> bool {
        self.gate.is_closing.load(Ordering::Relaxed) || self.is_closed()
    }

    /// Writes an administrative or [denied](denial_index) request to the audit log.
    pub fn audit(&self, deed: Deed<'_>, ending: Ending) {
        let (outcome, revision, refusal) = match ending {
            Ending::Done(revision) => ("done", revision, None),
            Ending::Failed(code) => (code.as_str(), self.revision(), refusal_of(code)),
            Ending::Unknown => ("unknown", self.revision(), None),
        };
        let Deed { visitor, who, what, detail } = deed;
        // Only a successful request is known to be within the size limits for names and rules.
        let detail = &*if matches!(ending, Ending::Done(_)) { detail.into() } else { short(detail) };
        let time = coracle_api::Instant::from_unix_ms(world::wall().0);
        let entry = Entry { time, who, from: visitor.from, what, detail, outcome, revision: revision.0 };
        if let Some(kind) = refusal {
            self.gate.refused[kind].fetch_add(1, Ordering::Relaxed);
        }
        // Anonymous clients can cause any number of failures, so these are rate-limited like denials.
        let is_futile = || {
            !matches!(ending, Ending::Done(_))
                && !coracle_store::Principal(who.into()).is_known()
                && self.is_closed()
        };
        if refusal.is_none() && !is_futile() {
            self.gate.audit.note(&entry);
        } else if self.gate.audit.refused(&entry) {
            let app = self.clone();
            world::spawn(async move {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                app.gate.audit.write_counts(coracle_api::Instant::from_unix_ms(world::wall().0));
            });
        }
    }
}

/// Converts a denial by the state machine or by an [`AuthContext`] into an API error.
#[must_use]
pub fn denied(denial: &Denial) -> Fault {
    match denial {
        Denial::Stranger => stranger(
            "authentication is enabled and the request has no valid credentials; send an access token, a password or a client certificate",
        ),
        Denial::Lacks(need) => lacks(need),
        Denial::Limit(limit, max) if &**limit == "own_tokens" => {
            let detail =
                format!("the user has created too many tokens; revoke one first limit={limit} max={max}");
            Fault::new(Code::LimitReached, detail).with("limit", limit).with("max", max)
        }
        Denial::Limit(limit, max) => reached(limit, *max),
        Denial::Missing(kind, name) => {
            let code = match kind {
                Kind::Role => Code::RoleNotFound,
                Kind::User => Code::UserNotFound,
                Kind::Token | Kind::Login | Kind::Closed => Code::TokenNotFound,
            };
            Fault::new(code, format!("no such {} name={name}", word(*kind))).with("name", name)
        }
        Denial::Other(Kind::Closed, _) => {
            Fault::new(Code::AlreadyExists, "the cluster already has users or tokens")
        }
        Denial::Other(Kind::Login, _) => {
            Fault::new(Code::AlreadyExists, "this token already exists under another name")
        }
        Denial::Other(kind, name) => {
            Fault::new(Code::AlreadyExists, format!("the {} already exists name={name}", word(*kind)))
                .with("name", name)
        }
        Denial::LastAdmin => Fault::new(
            Code::LastAdmin,
            "authentication requires at least one administrator: a principal with the rule `admin *` and a password or a permanent token. Create one first; an administrator that has only a client certificate must send this request itself",
        ),
    }
}

fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::Role => "role",
        Kind::User => "user",
        Kind::Token | Kind::Login | Kind::Closed => "token",
    }
}

fn stranger(why: impl Into<String>) -> Fault {
    Fault::new(Code::Unauthenticated, why)
}

fn lacks(need: &Need) -> Fault {
    let missing = rules::need_text(need);
    Fault::new(Code::PermissionDenied, format!("no role of the caller grants this permission; ask an administrator to add it missing=\"{missing}\""))
        .with("missing", missing)
}

fn reached(limit: &str, max: u64) -> Fault {
    let code = if limit == "rate" { Code::RateLimited } else { Code::LimitReached };
    Fault::new(code, format!("the caller has reached a limit set by its roles limit={limit} max={max}"))
        .with("limit", limit)
        .with("max", max)
}
