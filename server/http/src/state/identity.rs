//! Implements the `Coracle-Cluster` header, which identifies the cluster in every response and is a precondition in a
//! request.

use std::sync::{PoisonError, RwLock};

use coracle_api::{ClusterIdentity, ErrorCode, Problem};
use coracle_app::{App, cluster};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::response::problem::HandlerResult;

pub const CLUSTER: HeaderName = HeaderName::from_static(ClusterIdentity::HEADER);

/// This node's identity with its header value, which is formatted only when the identity changes.
pub struct ClusterHeader(RwLock<(ClusterIdentity, HeaderValue)>);

impl ClusterHeader {
    pub fn new(app: &App) -> Self {
        Self(RwLock::new(formatted(ClusterIdentity::new(cluster::status(app).cluster, 0, None))))
    }

    pub fn current(&self, app: &App) -> (ClusterIdentity, HeaderValue) {
        let (epoch, incarnation) = cluster::epoch_and_incarnation(app);
        let cached = self.0.read().unwrap_or_else(PoisonError::into_inner).clone();
        if (cached.0.epoch, cached.0.incarnation) == (epoch, incarnation) {
            return cached;
        }
        let current = formatted(ClusterIdentity::new(cached.0.cluster_id, epoch, incarnation));
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = current.clone();
        current
    }

    /// Rejects a request that is meant for another cluster.
    pub fn check(&self, app: &App, headers: &HeaderMap) -> HandlerResult<()> {
        let Some(sent) = headers.get(CLUSTER) else { return Ok(()) };
        let (own, value) = self.current(app);
        if *sent == value {
            return Ok(());
        }
        let expected = sent.to_str().unwrap_or_default().parse::<ClusterIdentity>();
        let expected =
            expected.map_err(|error| Problem::invalid("header", "coracle-cluster", error.to_string()))?;
        if own.conflicts_with(&expected) {
            let detail =
                format!("the request is for another cluster expected=\"{expected}\" cluster=\"{own}\"");
            return Err(Problem::from_code(ErrorCode::EpochChanged, detail).with("epoch", own.epoch).into());
        }
        Ok(())
    }
}

fn formatted(identity: ClusterIdentity) -> (ClusterIdentity, HeaderValue) {
    // A static value is cloned without reference counting. The identity changes only a few times in the life of a node.
    (identity, HeaderValue::from_static(identity.to_string().leak()))
}
