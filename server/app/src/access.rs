//! ② Who may do what, at every door: a [`Visitor`] with a [`Proof`] gets a [`Pass`], and each call says what it needs of
//! that.
//!
//! A change is judged again by the log, which has the last word. A read is judged again before its answer leaves, a stream
//! before each frame, and whatever waits is ended by its [`Vigil`]. A no is never of the past: the node catches up first.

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

/// What one node knows of its visitors beside the state.
#[derive(Default)]
pub struct Gate {
    pub audit: Audit,
    /// Calls refused to strangers, for a right, and for a limit.
    pub refused: [AtomicU64; 3],
    /// This node is to close its new cluster, and lets nobody in before that.
    pub is_closing: AtomicBool,
    passwords: password::Passwords,
    meters: meter::Meters,
    last_use: last_use::LastUse,
    pub dry_run: dry_run::Findings,
}

/// One call, as the audit log tells of it.
#[derive(Debug, Clone, Copy)]
pub struct Deed<'a> {
    pub visitor: &'a Visitor,
    /// A principal; if it is refused, the one that the caller wanted to be.
    pub who: &'a str,
    /// The method and its target. Neither this nor the detail may have a secret.
    pub what: &'a str,
    pub detail: &'a str,
}

/// How a call has ended.
#[derive(Debug, Clone, Copy)]
pub enum Ending {
    Done(Revision),
    Failed(Code),
    /// Its caller left: it may have been done.
    Unknown,
}

/// Whether a caller was turned away for who it is. The number is its place in [`Gate::refused`].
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

    /// Whether the cluster is closed, or this node is about to close it.
    #[must_use]
    pub fn turns_strangers_away(&self) -> bool {
        self.gate.is_closing.load(Ordering::Relaxed) || self.is_closed()
    }

    /// Write down a call that administers, or one that is [refused](refusal_of).
    pub fn audit(&self, deed: Deed<'_>, ending: Ending) {
        let (outcome, revision, refusal) = match ending {
            Ending::Done(revision) => ("done", revision, None),
            Ending::Failed(code) => (code.as_str(), self.revision(), refusal_of(code)),
            Ending::Unknown => ("unknown", self.revision(), None),
        };
        let Deed { visitor, who, what, detail } = deed;
        // Only what was done has passed the limits of names and rules.
        let detail = &*if matches!(ending, Ending::Done(_)) { detail.into() } else { short(detail) };
        let time = coracle_api::Instant::from_unix_ms(world::wall().0);
        let entry = Entry { time, who, from: visitor.from, what, detail, outcome, revision: revision.0 };
        if let Some(kind) = refusal {
            self.gate.refused[kind].fetch_add(1, Ordering::Relaxed);
        }
        // Strangers can fail as often as they like.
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

/// The fault of what the log, or a pass, has denied.
#[must_use]
pub fn denied(denial: &Denial) -> Fault {
    match denial {
        Denial::Stranger => {
            stranger("this cluster is closed: send a token, a password or a client certificate that it knows")
        }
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
            Fault::new(Code::AlreadyExists, "this cluster has users or tokens already")
        }
        Denial::Other(Kind::Login, _) => {
            Fault::new(Code::AlreadyExists, "this token is there under another name")
        }
        Denial::Other(kind, name) => {
            Fault::new(Code::AlreadyExists, format!("the {} exists name={name}", word(*kind)))
                .with("name", name)
        }
        Denial::LastAdmin => Fault::new(
            Code::LastAdmin,
            "a closed cluster needs somebody with the rule `admin *` and a password or a permanent token, or who asks this by certificate",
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
    Fault::new(Code::PermissionDenied, format!("no role of the caller allows this missing=\"{missing}\""))
        .with("missing", missing)
}

fn reached(limit: &str, max: u64) -> Fault {
    let code = if limit == "rate" { Code::RateLimited } else { Code::LimitReached };
    Fault::new(code, format!("the caller's roles allow no more limit={limit} max={max}"))
        .with("limit", limit)
        .with("max", max)
}
