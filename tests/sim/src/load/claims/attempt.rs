//! One claim from the client's side. The client requests it, times out, retries elsewhere, works, and releases it or
//! disappears.

use std::rc::Rc;

use coracle_store::{ClaimId, FeatureLevel, SessionId};
use tokio::time::timeout;

use super::request::{ClaimReport, Request, RequestOptions};
use super::{CALL_TIMEOUT, ClaimKind, ClaimReference, ClaimSpec, LoggedClaim, ServedRequest};
use crate::client::{Client, Stream};
use crate::load_context::LoadContext;
use crate::trace::{self, Time};

/// One client's attempt to obtain a claim, with all of its requests.
pub struct ClaimAttempt<T> {
    pub wish: ClaimSpec<T>,
    pub manner: RequestOptions,
    /// Whether the log distinguished requesters when the attempt started. It does from feature level 3.
    pub has_requesters: bool,
    pub requests: Vec<Rc<Request>>,
    /// When the client stopped relying on the claim.
    pub let_go: Time,
    /// When the client received the response to its release.
    pub released: Option<Time>,
}

/// An open request. Dropping it disconnects.
struct Connection<'a>(Stream<'a, ClaimReport>, Rc<Request>);

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.1.closed.set(trace::now());
    }
}

impl<T: Clone + std::fmt::Debug + 'static> ClaimAttempt<T> {
    pub(super) async fn perform<K: ClaimKind<Terms = T>>(
        scene: &LoadContext,
        kind: &K,
        client: &Client,
        session: Option<(SessionId, ClaimId)>,
    ) -> Self {
        let rng = &client.rng;
        rng.sleep_millis(10..=600).await;
        let wish = kind.wish(client);
        let manner = RequestOptions::draw(client, session, K::HAS_WAIT_QUEUE);
        let has_askers =
            scene.ledger().entries.last().is_some_and(|entry| entry.level >= FeatureLevel::CLAIM_TRACKING);
        let mut claim_attempt = Self {
            wish,
            manner,
            has_requesters: has_askers,
            requests: Vec::new(),
            let_go: Time::MAX,
            released: None,
        };

        let (Some(proof), _connection) = claim_attempt.ask(kind, client).await else { return claim_attempt };
        if proof.token.is_some() {
            kind.work(client, &claim_attempt.wish, proof).await;
        }

        let leaves_it_to_the_node = proof.token.is_none() || claim_attempt.manner.ends_on_disconnect();
        let vanishes = rng.chance(if leaves_it_to_the_node { 0.5 } else { 0.04 });
        if !vanishes || session.is_some() {
            claim_attempt.let_go = trace::now();
        }
        if vanishes {
            client.trace(kind.rules().subject, format_args!("abandons {proof}"));
        } else {
            kind.give_back(client, &claim_attempt.wish, proof).await;
            claim_attempt.released = Some(trace::now());
        }
        claim_attempt
    }

    /// Repeats the request until the client stops. Returns what it knows of its claim, and the connection of the grant.
    async fn ask<'a, K: ClaimKind<Terms = T>>(
        &mut self,
        kind: &K,
        client: &'a Client,
    ) -> (Option<ClaimReference>, Option<Connection<'a>>) {
        let rng = &client.rng;
        let subject = kind.rules().subject;
        let mut session = self.manner.session;
        let mut open = None;
        loop {
            let mut connection = self.connect::<K>(client, subject);
            let whole = self.manner.wait.as_duration() + CALL_TIMEOUT;
            let time_limit = rng.pick(&[whole, whole, whole, rng.millis(0..=40), rng.millis(0..=800)]);
            let (word, repeats) = match timeout(time_limit, connection.0.next()).await {
                // Granted requests are retried too, because a proxy may lose the response.
                Ok(Some(Ok(word))) => (Some(word), if word.token.is_some() { 0.2 } else { 0.8 }),
                Ok(Some(Err(_))) => (None, 0.4),
                Ok(None) => (None, 0.7),
                Err(_) => {
                    client.trace(subject, "gives up");
                    (None, 0.7)
                }
            };
            session = word.map(|word| word.session).or(session);
            // The connection of an earlier grant was open until now.
            drop(std::mem::replace(&mut open, word.and(Some(connection))));
            if !self.manner.can_repeat() || self.requests.len() == 5 || !rng.chance(repeats) {
                let claim = self.manner.claim;
                let token = word.and_then(|word| word.token);
                return (session.map(|session| ClaimReference { session, claim, token }), open);
            }
            client.switch_node();
            rng.sleep_millis(0..=rng.pick(&[0, 0, 0, 50, 50, 300, 2500])).await;
        }
    }

    fn connect<'a, K: ClaimKind<Terms = T>>(&mut self, client: &'a Client, subject: &str) -> Connection<'a> {
        let session = self.manner.session.unwrap_or_else(|| SessionId(client.rng.any() >> 1));
        let request = Rc::new(Request::new(session));
        self.requests.push(request.clone());
        let spec = self.wish.clone();
        let manner = self.manner.clone();
        let served = request.clone();
        let serve = async move |app, caller, out| {
            let end = K::serve(spec, ServedRequest::new(app, caller, manner, served.clone(), out)).await;
            served.end.get_or_init(|| (trace::now(), end)).1.clone()
        };
        let Self { wish: ClaimSpec { names, id, terms }, manner, .. } = self;
        let what = format!("{} {}", names.join("+"), id.clone().unwrap_or_else(|| format!("{terms:?}")));
        Connection(
            client.stream(subject, format_args!("claim {what} session={session} {manner}"), serve),
            request,
        )
    }
}

impl<T> ClaimAttempt<T> {
    /// Whether this attempt requested the logged claim's resource in the same session. Other attempts may match too.
    pub fn means(&self, logged_claim: &LoggedClaim) -> bool {
        self.requests.iter().any(|request| request.session == logged_claim.session)
            && self.wish.names.contains(&&*logged_claim.name)
            && self.wish.id == logged_claim.id
    }
}
