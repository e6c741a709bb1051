//! Adds the expiry of access tokens to a summary, for callers that may list tokens.

use std::sync::{Arc, Mutex, PoisonError};

use coracle_api::{AttentionItem, Severity, Summary, TokenExpiry};
use coracle_store::Timestamp;
use coracle_store::auth::{PolicyVersion, Privilege};

use super::named;
use crate::App;
use crate::attention::quantity;
use crate::attention::quoted;
use crate::auth::ReadFilter;
use crate::auth::token_expiry::TokenExpiries;
use crate::calendar::{instant, local_log_time};

/// The number of tokens that get an attention item of their own.
const NAMED: usize = 5;
/// How long the result of a scan stays valid if no token changes or expires.
const VALID_MILLIS: u64 = 60_000;

/// The result of the last scan of all tokens.
#[derive(Default)]
pub(super) struct SharedExpiries(Mutex<Option<Scan>>);

struct Scan {
    policy: PolicyVersion,
    valid_until: Timestamp,
    expiries: Arc<TokenExpiries>,
}

impl SharedExpiries {
    pub fn add_to(&self, summary: &mut Summary, app: &App, filter: &ReadFilter) {
        if !filter.allows_names(|| Some(Privilege::ReadAccess.permission().names)) {
            return;
        }

        let expiries = self.current(app);
        summary.token_expiry =
            expiries.earliest.as_ref().map(|(end, name)| TokenExpiry::new(name.clone(), instant(*end)));

        let warning = |message| AttentionItem::new("token", Severity::Warning, message);
        for (end, name) in expiries.soon.iter().take(NAMED) {
            let message = format!(
                "The access token {} expires at {}. Rotate it, or revoke it if it is no longer used.",
                quoted(name),
                instant(*end)
            );
            summary.attention.push(named(warning(message), name));
        }
        if expiries.soon.len() > NAMED {
            let all = quantity(expiries.soon.len() as u64, "access token");
            let message = format!("In total, {all} expire within a week. List them with `coracle token ls`.");
            summary.attention.push(warning(message));
        }
    }

    fn current(&self, app: &App) -> Arc<TokenExpiries> {
        let policy = app.node.read(|store| store.policy().version().clone());
        let now = local_log_time();
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(scan) = last.as_ref().filter(|scan| scan.policy == policy && now < scan.valid_until) {
            return scan.expiries.clone();
        }
        let expiries = Arc::new(TokenExpiries::of(app));
        let limit = Timestamp(now.0 + VALID_MILLIS);
        let valid_until = expiries.earliest.as_ref().map_or(limit, |(end, _)| limit.min(*end));
        *last = Some(Scan { policy, valid_until, expiries: expiries.clone() });
        expiries
    }
}
