//! Defines the state that all HTTP requests of a node share.

use std::ops::Deref;
use std::sync::Arc;

use coracle_app::App;
use http::HeaderValue;

use crate::metrics::HttpMetrics;
use crate::middleware::delegate::ProtocolMatcher;
use crate::middleware::hosts::AllowedHosts;
use crate::middleware::identity::ClusterHeader;
use crate::middleware::overload::OverloadResponse;
use crate::response::frame_cache::FrameCache;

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
    pub fn new(app: App, hosts: AllowedHosts, guest: ProtocolMatcher) -> Self {
        Self(Arc::new(HttpStateInner {
            member: HeaderValue::from(app.id()),
            identity: ClusterHeader::new(&app),
            overload: OverloadResponse::new(app.config.max_requests),
            metrics: HttpMetrics::default(),
            hosts,
            delegate: guest,
            frame_cache: FrameCache::default(),
            app,
        }))
    }
}
