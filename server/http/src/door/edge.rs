//! Defines the state that all HTTP requests of a node share.

use std::ops::Deref;
use std::sync::Arc;

use coracle_app::App;
use http::HeaderValue;

use crate::door::guest::Guest;
use crate::door::hosts::Hosts;
use crate::door::identity::Identity;
use crate::door::metrics::Metrics;
use crate::door::overload::Overload;
use crate::say::made::Made;

/// The [`App`] together with the state that only HTTP needs. Clones are cheap.
#[derive(Clone)]
pub struct Edge(Arc<Shared>);

/// The contents of [`HttpState`].
pub struct Shared {
    pub app: App,
    pub metrics: Metrics,
    pub hosts: Hosts,
    pub guest: Guest,
    pub made: Made,
    /// This node's ID as a header value.
    pub member: HeaderValue,
    pub identity: Identity,
    /// The response to requests beyond the concurrency limit.
    pub overload: Overload,
}

impl Deref for Edge {
    type Target = Shared;
    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Deref for Shared {
    type Target = App;
    fn deref(&self) -> &App {
        &self.app
    }
}

impl Edge {
    #[must_use]
    pub fn new(app: App, hosts: Hosts, guest: Guest) -> Self {
        Self(Arc::new(Shared {
            member: HeaderValue::from(app.id()),
            identity: Identity::new(&app),
            overload: Overload::new(app.config.max_requests),
            metrics: Metrics::default(),
            hosts,
            guest,
            made: Made::default(),
            app,
        }))
    }
}
