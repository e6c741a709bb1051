//! Tokens that are about to expire, for metrics, the summary and the log. Logins and expired tokens do not count.

use std::time::Duration;

use coracle_store::Timestamp;
use coracle_store::auth::{AccessToken, AuthKeyKind, WEEK};
use tokio::time::{Instant, sleep};

use super::admin;
use crate::App;
use crate::calendar::{instant, local_log_time};

const CHECK_EVERY: Duration = Duration::from_mins(1);
const REPEAT_AFTER: Duration = Duration::from_hours(24);
/// The number of token names in one log line.
const NAMES: usize = 20;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct TokenExpiries {
    /// The next token to expire.
    pub earliest: Option<(Timestamp, String)>,
    /// The tokens that need an operator's attention, the earliest first.
    pub soon: Vec<(Timestamp, String)>,
}

impl TokenExpiries {
    #[must_use]
    pub fn of(app: &App) -> Self {
        Self::at(
            local_log_time(),
            admin::read_policy(app, |view, _| admin::all(view, AuthKeyKind::Token, "")),
        )
    }

    fn at(now: Timestamp, tokens: Vec<(String, AccessToken)>) -> Self {
        let mut found = Self::default();
        for (name, token) in tokens {
            let Some(end) = token.expires.filter(|end| now < *end) else { continue };
            if found.earliest.as_ref().is_none_or(|(earliest, _)| end < *earliest) {
                found.earliest = Some((end, name.clone()));
            }
            // Short-lived and personal tokens expire all the time, and would keep an alert firing.
            let is_routine = end.since(token.created_at) < WEEK || token.issuer.is_some();
            if !is_routine && token.warn_from() <= Some(now) {
                found.soon.push((end, name));
            }
        }
        found.soon.sort();
        found
    }
}

/// Log a warning when another token is about to expire, and repeat it daily.
pub async fn warn_periodically(app: App) {
    let mut logged = Vec::new();
    let mut logged_at = Instant::now();

    loop {
        let expiring = TokenExpiries::of(&app).soon;
        let is_due = logged_at.elapsed() >= REPEAT_AFTER
            || expiring.iter().any(|it| logged.binary_search(it).is_err());
        if let Some((first, _)) = expiring.first().filter(|_| is_due) {
            let names: Vec<_> = expiring.iter().take(NAMES).map(|(_, name)| name).collect();
            tracing::warn!(
                count = expiring.len(),
                earliest = %instant(*first),
                ?names,
                "access tokens expire within a week; rotate them, or revoke those that are no longer used"
            );
            logged = expiring;
            logged_at = Instant::now();
        }

        sleep(CHECK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_lived_tokens_near_their_end_need_attention() {
        let day = |n: u64| Timestamp(n * 86_400_000);
        let token = |made, end: Option<u64>| AccessToken {
            created_at: day(made),
            expires: end.map(day),
            ..AccessToken::new([0; 32].into(), None, Vec::new())
        };
        let tokens = [
            ("permanent", token(0, None)),
            ("expired", token(0, Some(90))),
            ("last week", token(15, Some(106))),
            ("a week and a day", token(15, Some(108))),
            ("short-lived", token(95, Some(101))),
            ("new", token(99, Some(107))),
            ("personal", AccessToken { issuer: Some("ann".into()), ..token(15, Some(102)) }),
        ];
        let found = TokenExpiries::at(day(100), tokens.map(|(name, it)| (name.to_owned(), it)).into());
        assert_eq!(
            found,
            TokenExpiries {
                earliest: Some((day(101), "short-lived".into())),
                soon: vec![(day(106), "last week".into())]
            }
        );
    }
}
