//! Keeps a client on one cluster when its endpoints lead to different ones (`docs/internals/design/membership.md`).
//!
//! The first response chooses the cluster. Later requests name it in `Coracle-Cluster`, so a node of another cluster
//! rejects them without executing them. The client then either tries the next endpoint or switches to that cluster:
//! immediately if it has a newer epoch, and otherwise only if it has replaced the chosen one at all endpoints.
//! Responses without the header, from older servers and from proxies, are always accepted.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{ClusterIdentity, Effect};
use reqwest::header::{HeaderName, HeaderValue};
use reqwest::{RequestBuilder, Response, StatusCode};
use tokio::time::Instant;

use super::{AttemptError, Route, Transport};

const HEADER: HeaderName = HeaderName::from_static(ClusterIdentity::HEADER);
/// How long the chosen cluster must be gone before the client returns to one it has left, or goes to an older epoch.
/// Behind a load balancer, one endpoint can lead to both.
const SWITCH_DELAY: Duration = Duration::from_secs(5);
/// The corresponding time before the client returns to a cluster that the chosen one replaced, as after a restore was
/// undone or was only a trial.
const UNDONE_RESTORE_DELAY: Duration = Duration::from_mins(1);
/// How many clusters that the client has left are remembered.
const MAX_LEFT_CLUSTERS: usize = 8;

/// The client's choice of cluster, shared by all its transports.
#[derive(Debug)]
pub(crate) struct ClusterAffinity(Mutex<State>);

#[derive(Debug)]
struct State {
    chosen: Option<(ClusterIdentity, HeaderValue)>,
    /// Which cluster last responded at each endpoint.
    endpoints: Vec<EndpointCluster>,
    /// Since when only other clusters have responded.
    missing_since: Option<Instant>,
    left: Vec<ClusterIdentity>,
    /// Why the client avoids an endpoint, until the chosen cluster responds again.
    conflict: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EndpointCluster {
    Unknown,
    Chosen,
    /// Another cluster, first seen on this route.
    Other(Route),
}

#[derive(Debug, PartialEq, Eq)]
enum AffinityDecision {
    Same,
    Switched,
    Avoided { chosen: ClusterIdentity },
}

impl ClusterAffinity {
    pub(crate) fn new(endpoints: usize) -> Self {
        let endpoints = vec![EndpointCluster::Unknown; endpoints];
        Self(Mutex::new(State {
            chosen: None,
            endpoints,
            missing_since: None,
            left: Vec::new(),
            conflict: None,
        }))
    }

    pub(crate) fn chosen(&self) -> Option<ClusterIdentity> {
        self.state().chosen.as_ref().map(|(identity, _)| *identity)
    }

    /// Adds the reason for avoiding an endpoint to a failure that ends a call. The last attempt may have been
    /// elsewhere.
    pub(super) fn explain(&self, mut failure: AttemptError) -> AttemptError {
        if let AttemptError::ConnectFailed { detail, .. } | AttemptError::Interrupted { detail, .. } =
            &mut failure
            && let Some(conflict) = self.state().conflict.as_ref().filter(|it| !detail.contains(*it))
        {
            *detail = format!("{detail}; {conflict}");
        }
        failure
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn observe(
        &mut self,
        route: Route,
        seen: (ClusterIdentity, &HeaderValue),
        now: Instant,
    ) -> AffinityDecision {
        let identity = seen.0;
        let endpoint = route.index(self.endpoints.len());
        let chosen = self.chosen.as_ref().map(|(chosen, _)| *chosen);
        let mut verdict = AffinityDecision::Same;
        if let Some(chosen) = chosen.filter(|chosen| chosen.conflicts_with(&identity)) {
            if !self.should_switch(&chosen, &identity, route, now) {
                return AffinityDecision::Avoided { chosen };
            }
            self.left.insert(0, chosen);
            self.left.truncate(MAX_LEFT_CLUSTERS);
            self.endpoints.fill(EndpointCluster::Unknown);
            verdict = AffinityDecision::Switched;
        }

        // A node that is still joining knows less about its cluster.
        let detail = |it: ClusterIdentity| (it.incarnation.is_some(), it.epoch);
        if verdict == AffinityDecision::Switched
            || chosen.is_none_or(|chosen| detail(identity) > detail(chosen))
        {
            self.chosen = Some((identity, seen.1.clone()));
        }

        self.endpoints[endpoint] = EndpointCluster::Chosen;
        self.missing_since = None;
        self.conflict = None;
        verdict
    }

    /// Records that `other` has responded, and returns whether the client switches to it.
    fn should_switch(
        &mut self,
        chosen: &ClusterIdentity,
        other: &ClusterIdentity,
        route: Route,
        now: Instant,
    ) -> bool {
        if other.epoch > chosen.epoch {
            return true;
        }

        if self.missing_since.is_none() {
            // The chosen cluster has responded since these were seen.
            self.endpoints
                .iter_mut()
                .filter(|it| **it != EndpointCluster::Chosen)
                .for_each(|it| *it = EndpointCluster::Unknown);
        }

        let missing = now.saturating_duration_since(*self.missing_since.get_or_insert(now));
        let count = self.endpoints.len();
        let seen = &mut self.endpoints[route.index(count)];
        // Routes go through the endpoints in turn, so a second route to this one means that all others were tried.
        let has_tried_all = count == 1 || matches!(*seen, EndpointCluster::Other(first) if first != route);
        if !matches!(seen, EndpointCluster::Other(_)) {
            *seen = EndpointCluster::Other(route);
        }

        let is_replaced = has_tried_all && !self.endpoints.contains(&EndpointCluster::Chosen);
        let is_older = other.epoch < chosen.epoch;
        let was_left = self.left.iter().any(|it| !it.conflicts_with(other));
        match (is_older, was_left) {
            // The chosen cluster is its successor.
            (true, true) => is_replaced && missing >= UNDONE_RESTORE_DELAY,
            (false, false) => is_replaced,
            _ => is_replaced && missing >= SWITCH_DELAY,
        }
    }
}

impl Transport {
    /// Sends a request to the chosen cluster only, and returns the head of the response.
    pub(super) async fn send_to_chosen_cluster(
        &self,
        route: Route,
        mut request: RequestBuilder,
    ) -> Result<Response, AttemptError> {
        let expected = self.affinity.state().chosen.clone();
        if let Some((_, value)) = &expected {
            request = request.header(HEADER, value.clone());
        }

        let response = self.exchange(route, request).await?;
        let value = response.headers().get(HEADER);
        let Some(seen) = value.and_then(|it| Some((it.to_str().ok()?.parse::<ClusterIdentity>().ok()?, it)))
        else {
            return Ok(response);
        };

        let identity = seen.0;
        let was_rejected = response.status() == StatusCode::GONE
            && expected.is_some_and(|(expected, _)| expected.conflicts_with(&identity));
        let verdict = self.affinity.state().observe(route, seen, Instant::now());
        let url = self.routes.endpoint(route);

        match verdict {
            AffinityDecision::Same | AffinityDecision::Switched if !was_rejected => Ok(response),
            AffinityDecision::Same | AffinityDecision::Switched => {
                let detail = format!("{url} now belongs to another cluster cluster=\"{identity}\"");
                Err(AttemptError::Interrupted { detail, effect: Effect::None })
            }
            AffinityDecision::Avoided { chosen } => {
                let detail = format!(
                    "{url} belongs to a different cluster than the one in use: remove it from the endpoints, or stop \
                     that cluster cluster=\"{identity}\" in_use=\"{chosen}\""
                );
                if self.affinity.state().conflict.replace(detail.clone()).is_none() {
                    self.contact.report(&detail);
                }
                Err(AttemptError::Interrupted {
                    detail,
                    effect: if was_rejected { Effect::None } else { Effect::Unknown },
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the client accepts a response of the cluster with this incarnation and epoch, at this second.
    fn accepts(
        affinity: &ClusterAffinity,
        start: Instant,
        (incarnation, epoch): (u64, u64),
        second: u64,
    ) -> bool {
        let seen = (ClusterIdentity::new(1, epoch, Some(incarnation)), &HeaderValue::from_static(""));
        let verdict = affinity.state().observe(Route::default(), seen, start + Duration::from_secs(second));
        !matches!(verdict, AffinityDecision::Avoided { .. })
    }

    #[test]
    fn behind_a_load_balancer_the_client_does_not_alternate() {
        let affinity = ClusterAffinity::new(1);
        let start = Instant::now();
        let first = (1, 0);
        let second = (2, 0);
        let accepts = |cluster, at| accepts(&affinity, start, cluster, at);
        assert!(accepts(first, 0));
        assert!(accepts(second, 1));
        assert!(!accepts(first, 2));
        assert!(accepts(second, 6));
        assert!(!accepts(first, 8));
        assert!(accepts(first, 13), "the second cluster is gone");
    }

    #[test]
    fn an_older_epoch_is_followed_late_and_a_replaced_one_much_later() {
        let affinity = ClusterAffinity::new(1);
        let start = Instant::now();
        let wiped = (1, 0);
        let restored = (2, 7);
        let accepts = |cluster, at| accepts(&affinity, start, cluster, at);
        assert!(accepts(restored, 0));
        assert!(!accepts(wiped, 1));
        assert!(accepts(wiped, 6));
        assert!(accepts((3, 8), 7));
        assert!(!accepts(wiped, 8));
        assert!(!accepts(wiped, 67));
        assert!(accepts(wiped, 68), "the restore was undone");
    }
}
