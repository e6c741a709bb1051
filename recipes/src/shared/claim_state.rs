//! The state of a claim from the point of view of the client that made it.

/// Whether a claim is granted, waiting or gone. `G` describes the grant, and `P` the position in the wait queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimState<G, P> {
    Granted(G),
    Waiting(P),
    /// Neither granted nor waiting: the claim was released, broken or expired, or was never made.
    Gone,
}
