//! Describes an HTTP request to the access-control [pipeline](coracle_app::auth::pipeline).

use std::borrow::Cow;

use coracle_app::auth::pipeline::{Authentication, GuardedEndpoint};
use http::uri::PathAndQuery;
use percent_encoding::percent_decode_str;

use crate::endpoint::Endpoint;
use crate::endpoint::permission::Permission;

/// The route of a request and, for the audit log, its target.
#[derive(Clone)]
pub struct HttpEndpoint {
    pub route: &'static Endpoint,
    pub target: Option<PathAndQuery>,
}

impl HttpEndpoint {
    /// Copies the target before a long wait, because it is a slice of the connection's read buffer.
    pub fn detach_target(&mut self) {
        self.target = self.target.take().and_then(|target| target.as_str().parse().ok());
    }
}

impl GuardedEndpoint for HttpEndpoint {
    fn name(&self) -> &'static str {
        self.route.label
    }

    fn action(&self) -> Cow<'static, str> {
        // Log only the route's parameters, because a client may have put a secret in the query by mistake. It may also
        // have taken `token`, which is a fencing token, for its access token. `contains` is a part of a message.
        let path = self.target.as_ref().map_or(self.route.label, PathAndQuery::path);
        let query = self.target.as_ref().and_then(PathAndQuery::query).unwrap_or_default();
        let is_shown = |pair: &&str| {
            let name = percent_decode_str(pair.split('=').next().unwrap_or_default()).decode_utf8_lossy();
            !matches!(&*name, "token" | "contains") && self.route.operation.accepts(&name)
        };
        let query = query.split('&').filter(is_shown).collect::<Vec<_>>().join("&");
        format!("{} {path}{}{query}", self.route.method, if query.is_empty() { "" } else { "?" }).into()
    }

    fn authentication(&self) -> Authentication {
        match self.route.permission {
            Permission::Public => Authentication::Ignored,
            Permission::Password => Authentication::PasswordInBody,
            _ => Authentication::Required,
        }
    }

    fn is_setup(&self) -> bool {
        self.route.is_auth_setup
    }

    fn exposes_state(&self) -> bool {
        self.route.exposes_state
    }
}
