//! Defines [`Call`], which the layers fill in for a handler: the node, the client, its permissions and the deadline.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};

use axum::extract::Request;
use coracle_api::ValueEncoding;
use coracle_app::auth::{AuthContext, ClientIdentity};
use coracle_app::request::body_budget::BudgetReservation;
use coracle_app::request::shared_entry::SharedEntry;
use coracle_app::{AdmissionSlot, Caller};
use http::{Extensions, HeaderMap, Uri};
use tokio::time::Instant;

use crate::connection_limit::ReservedSlot;
use crate::endpoint::Endpoint;
use crate::listener::activity::ActivityHandle;
use crate::request::field::{Input, QueryField};
use crate::request::param::param;
use crate::request::query::QueryString;
use crate::response::problem::HandlerResult;
use crate::socket::ClientSocket;
use crate::state::HttpState;

/// Information about the client, shared by all requests on its connection.
#[derive(Debug, Clone)]
pub struct ClientInfo {
    pub identity: Arc<ClientIdentity>,
    /// Whether the connection uses TLS.
    pub secure: bool,
    /// The local address that the client connected to.
    pub local_ip: Option<IpAddr>,
    /// The first `Host` on this connection that passed the host check, cached to skip the check next time.
    pub host: OnceLock<Box<str>>,
    pub socket: Weak<ClientSocket>,
    /// Set if the connection is beyond the connection limit.
    pub reserved: Option<Arc<ReservedSlot>>,
    pub activity: ActivityHandle,
}

impl ClientInfo {
    /// Records that the connection carries a stream that keeps a session alive, so that it outranks the others.
    pub fn mark_renewing(&self) {
        self.activity.spare();
        if let Some(slot) = &self.reserved {
            slot.request_regular_slot();
        }
    }
}

/// The extractor of a request's [`Context`].
pub type Call = Box<Context>;

/// What is known about a request besides its parameters and its body.
pub struct Context {
    pub state: HttpState,
    pub endpoint: &'static Endpoint,
    pub uri: Uri,
    pub query: QueryString,
    /// How the response encodes stored values.
    pub values: ValueEncoding,
    pub client: Arc<ClientInfo>,
    pub auth: AuthContext,
    pub received: Instant,
    /// The time by which the request must get a response.
    pub deadline: Instant,
    /// Counts the memory of the body while the request is processed.
    pub body_reservation: BudgetReservation,
    /// The request's admission slot. It is released when the request starts to wait.
    pub admitted: Option<AdmissionSlot>,
    /// Set if another request carries this one.
    pub shared_entry: Option<SharedEntry>,
}

/// The request extension that holds the context until the handler takes it.
#[derive(Clone)]
pub struct ContextSlot(pub Option<Call>);

/// An extension must be `Clone`. A copy serves the same client with the same deadline and permissions, but the admission
/// slot and the memory reservation stay with the original, because the request is counted once.
impl Clone for Context {
    fn clone(&self) -> Self {
        Self {
            state: self.state.clone(),
            uri: self.uri.clone(),
            query: self.query.clone(),
            client: self.client.clone(),
            auth: self.auth.clone(),
            body_reservation: BudgetReservation::default(),
            admitted: None,
            shared_entry: self.shared_entry.clone(),
            ..*self
        }
    }
}

const MISSING: &str = "a request has its context until the handler's last extractor";

impl Context {
    /// Starts the timeout of a request that is not yet routed.
    pub fn new(state: HttpState, uri: Uri, client: Arc<ClientInfo>) -> Self {
        let received = Instant::now();
        Self {
            deadline: received + state.config.request_timeout.as_duration(),
            state,
            endpoint: Endpoint::none(),
            uri,
            query: QueryString::default(),
            values: ValueEncoding::Inline,
            auth: client.identity.anonymous_context(),
            client,
            received,
            body_reservation: BudgetReservation::default(),
            admitted: None,
            shared_entry: None,
        }
    }

    pub fn of(extensions: &mut Extensions) -> &mut Self {
        extensions.get_mut().and_then(|ContextSlot(call)| call.as_deref_mut()).expect(MISSING)
    }

    pub fn of_request(request: &Request) -> &Self {
        request.extensions().get().and_then(|ContextSlot(call)| call.as_deref()).expect(MISSING)
    }

    pub fn take(extensions: &mut Extensions) -> Call {
        extensions.get_mut().and_then(|ContextSlot(call)| call.take()).expect(MISSING)
    }

    /// Consumes a struct of parameters.
    pub fn parse<T: QueryField>(&mut self, headers: &HeaderMap) -> HandlerResult<T> {
        let mut query = std::mem::take(&mut self.query);
        let parsed = T::parse(&const { param() }, &mut Input::new(&mut query, headers, self));
        self.query = query;
        Ok(parsed?.expect("a struct of parameters is never absent"))
    }

    /// Builds a [`Caller`] without guards or an idempotency key.
    pub fn plain_caller(&self) -> Caller {
        self.auth.caller(self.received, self.deadline)
    }

    /// Prepares for a long wait by releasing the admission slot, and the URI, which is a slice of the connection's read
    /// buffer and would keep it allocated.
    pub fn park(&mut self) {
        self.admitted = None;
        self.body_reservation.release();
        self.uri = Uri::default();
        self.query = QueryString::default();
    }

    /// Returns a deadline one request timeout from now, for work that starts after a wait.
    pub fn fresh_deadline(&self) -> Instant {
        Instant::now() + self.state.config.request_timeout.as_duration()
    }
}
