//! What the generator needs from a service under test: connections, and clients that repeat one operation.

use anyhow::Result;
use tokio::time::Instant;

use crate::workload::Workload;

/// One service with its nodes, reached from this process.
pub trait Service {
    type Client: Client + 'static;

    /// The total number of connections that `clients` clients use.
    fn connections(&self, clients: usize) -> usize;

    /// A client that will repeat its part of the workload ([`Workload::roles`]); clients are spread over the nodes by
    /// their number.
    async fn client(&self, workload: Workload, number: usize) -> Result<Self::Client>;

    /// Verifies the service's state against the clients' responses, after all clients have ended.
    async fn audit(&self) -> Result<()> {
        Ok(())
    }
}

pub trait Client {
    /// Creates one item of the workload's initial data ([`Workload::initial_data`]), or writes one of the keys.
    async fn prepare(&mut self, number: u32) -> Result<()>;

    /// Performs slow setup, which all clients do concurrently before the load starts.
    async fn settle(&mut self) -> Result<()> {
        Ok(())
    }

    /// Does the operation once and checks its answer. It was due at `due`.
    async fn step(&mut self, due: Instant) -> Result<()>;

    /// If another client produced what the last step consumed, its scheduled time. Latency is measured from then.
    fn made(&self) -> Option<Instant> {
        None
    }

    /// Makes the client usable again after a failed step.
    async fn recover(&mut self) -> Result<()>;

    /// Releases the client's resources in the service.
    async fn leave(self) -> Result<()>;
}
