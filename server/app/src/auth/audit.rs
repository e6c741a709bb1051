//! Defines when an operation is audited, and audits those that only the handler of a request can recognize.

use std::borrow::Cow;
use std::net::IpAddr;

use coracle_api::ErrorCode;
use coracle_host::audit::truncate;
use coracle_store::{Key, Principal, Revision};

use super::pipeline::{GuardedEndpoint, GuardedRequest};
use super::{AuditOutcome, denial_index};
use crate::App;
use crate::error::rejection::name_text;

/// When an operation is written to the audit log. A denied request always is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audit {
    Never,
    /// Only with `--audit-log`. Applications configure and delete objects routinely, which would flood the node's log.
    InFile,
    Always,
}

impl Audit {
    #[must_use]
    pub fn applies(self, app: &App) -> bool {
        self == Self::Always || (self == Self::InFile && app.config.audit_log.is_some())
    }
}

/// An audit entry that is written when it is dropped, so that a client cannot avoid it by disconnecting.
pub struct PendingAudit {
    app: App,
    from: Option<IpAddr>,
    who: Principal,
    what: Cow<'static, str>,
    /// What the request does, without secrets. If that is empty, no entry is written.
    pub detail: String,
    outcome: AuditOutcome,
}

impl PendingAudit {
    /// Starts an entry. It is boxed, so that it does not enlarge the futures of the many requests that have none.
    #[must_use]
    pub fn start(request: &GuardedRequest<impl GuardedEndpoint>, detail: String) -> Box<Self> {
        Box::new(Self {
            app: request.app.clone(),
            from: request.identity.from,
            who: request.auth.principal.clone(),
            what: request.endpoint.action(),
            detail,
            outcome: AuditOutcome::Unknown,
        })
    }

    /// Writes the entry with the operation's result.
    pub fn finish(mut self, result: Result<Revision, ErrorCode>) {
        self.outcome = result.map_or_else(AuditOutcome::Failed, AuditOutcome::Succeeded);
    }
}

impl Drop for PendingAudit {
    fn drop(&mut self) {
        // The pipeline records denials.
        let is_denied = matches!(self.outcome, AuditOutcome::Failed(code) if denial_index(code).is_some());
        if !is_denied && !self.detail.is_empty() {
            self.app.audit(self.from, &self.who.0, &self.what, &self.detail, self.outcome);
        }
    }
}

/// Describes the deletion of key ranges. A range without an end includes the last key. Only the first ranges are named,
/// to limit the size of a line.
#[must_use]
pub fn deleted_ranges<'a>(ranges: impl IntoIterator<Item = (&'a Key, Option<&'a Key>)>) -> String {
    const NAMED: usize = 8;
    let text = |key: &Key| truncate(&name_text(key.name()));
    let describe = |(start, end): (&Key, Option<&Key>)| match end {
        Some(end) => format!("delete start={:?} end={:?}", text(start), text(end)),
        None => format!("delete start={:?}", text(start)),
    };
    let mut ranges = ranges.into_iter();
    let named = ranges.by_ref().take(NAMED).map(describe).collect::<Vec<_>>().join("; ");
    match ranges.count() {
        0 => named,
        more => format!("{named}; and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_deleted_ranges_are_only_counted() {
        let key = Key::new(coracle_store::ResourceType::KV, b"a");
        assert_eq!(deleted_ranges([(&key, None); 128]), "delete start=\"a\"; ".repeat(8) + "and 120 more");
    }
}
