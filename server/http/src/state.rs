//! Defines the state that all HTTP requests of a node share, including the allowed hosts and the cluster identity that
//! the middleware checks requests against.

pub mod hosts;
pub mod identity;

use std::ops::Deref;
use std::sync::Arc;

use coracle_app::App;
use http::HeaderValue;

use crate::message::delegate::ProtocolMatcher;
use crate::metrics::HttpMetrics;
use crate::response::frame_cache::FrameCache;
use crate::response::overload::OverloadResponse;
use crate::state::hosts::AllowedHosts;
use crate::state::identity::ClusterHeader;

/// The [`App`] together with the state that only HTTP needs. Clones are cheap.
#[derive(Clone)]
pub struct HttpState(Arc<HttpStateInner>);

/// The contents of [`HttpState`].
pub struct HttpStateInner {
    pub app: App,
    pub metrics: HttpMetrics,
    pub hosts: AllowedHosts,
    pub delegate: ProtocolMatcher,
    pub frame_cache: FrameCache,
    /// This node's ID as a header value.
    pub member: HeaderValue,
    pub identity: ClusterHeader,
    /// The response to requests beyond the concurrency limit.
    pub overload: OverloadResponse,
}

impl Deref for HttpState {
    type Target = HttpStateInner;
    fn deref(&self) -> &HttpStateInner {
        &self.0
    }
}

impl Deref for HttpStateInner {
    type Target = App;
    fn deref(&self) -> &App {
        &self.app
    }
}

impl HttpState {
    #[must_use]
    pub fn new(app: App, hosts: AllowedHosts, delegate: ProtocolMatcher) -> Self {
        Self(Arc::new(HttpStateInner {
            member: HeaderValue::from(app.id()),
            identity: ClusterHeader::new(&app),
            overload: OverloadResponse::new(app.config.max_requests),
            metrics: HttpMetrics::default(),
            hosts,
            delegate,
            frame_cache: FrameCache::default(),
            app,
        }))
    }
}
