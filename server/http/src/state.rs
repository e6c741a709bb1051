//! Defines the state that all HTTP requests of a node share, including the allowed hosts and the cluster identity that
//! the middleware checks requests against.

pub mod hosts;
pub mod identity;
pub mod silence;

use std::ops::Deref;
use std::sync::Arc;

use coracle_api::ErrorCode;
use coracle_app::App;
use http::HeaderValue;

use crate::message::delegate::ProtocolMatcher;
use crate::metrics::HttpMetrics;
use crate::response::frame_cache::FrameCache;
use crate::response::overload::OverloadResponse;
use crate::state::hosts::AllowedHosts;
use crate::state::identity::ClusterHeader;
use crate::state::silence::SilenceHeader;

/// The files and pages that a node serves. Another crate embeds them, so that editing one does not rebuild this crate.
pub struct Assets {
    pub openapi: &'static str,
    /// Returns a file of the web console by its path.
    pub console_file: fn(&str) -> Option<&'static [u8]>,
    /// Renders the manual's contents, or the results of a search.
    pub front_page: fn(Option<&str>) -> String,
    /// Renders a page of the manual by its name.
    pub page: fn(&str) -> Option<String>,
    /// Renders the page of an error code for a terminal.
    pub problem_text: fn(ErrorCode) -> Option<String>,
}

/// The [`App`] together with the state that only HTTP needs. Clones are cheap.
#[derive(Clone)]
pub struct HttpState(Arc<HttpStateInner>);

/// The contents of [`HttpState`].
pub struct HttpStateInner {
    pub app: App,
    pub metrics: HttpMetrics,
    pub hosts: AllowedHosts,
    pub assets: Assets,
    pub delegate: ProtocolMatcher,
    pub frame_cache: FrameCache,
    /// This node's ID as a header value.
    pub member: HeaderValue,
    pub identity: ClusterHeader,
    pub silence: SilenceHeader,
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
    pub fn new(app: App, hosts: AllowedHosts, delegate: ProtocolMatcher, assets: Assets) -> Self {
        Self(Arc::new(HttpStateInner {
            member: HeaderValue::from(app.id()),
            identity: ClusterHeader::new(&app),
            silence: SilenceHeader::default(),
            overload: OverloadResponse::new(app.config.max_requests),
            metrics: HttpMetrics::default(),
            hosts,
            assets,
            delegate,
            frame_cache: FrameCache::default(),
            app,
        }))
    }
}
