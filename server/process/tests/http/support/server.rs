//! Runs a single-node server in the test process, on its own ports.

use std::net::SocketAddr;

use coracle_raft::Node;
use coracle_server::{Config, Server};
use coracle_store::Revision;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_test_support::{clock, variables};
use tempfile::TempDir;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

use crate::support::client::{Client, RawResponse};

/// A running server and its directory.
pub struct TestServer {
    pub process: Server,
    pub address: SocketAddr,
    _data: TempDir,
}

/// Starts a single-node cluster with long timeouts. A single-threaded test also switches to the stepped clock.
pub async fn start(change: impl FnOnce(&mut Config)) -> TestServer {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        clock::start(1);
    }
    start_in_real_time(change).await
}

/// Like [`start`], for tests of scans. The stepped clock stands still while a task runs, so a time slice never ends.
pub async fn start_in_real_time(change: impl FnOnce(&mut Config)) -> TestServer {
    let data = tempfile::tempdir().unwrap();
    let mut config = Config::default();
    config.data = data.path().join("data");
    config.listen = "127.0.0.1:0".parse().unwrap();
    config.peer_listen = "127.0.0.1:0".parse().unwrap();
    config.segment_bytes = Some("1MiB".parse().unwrap());
    // `CORACLE_TEST_HISTORY_MEMORY=0` makes every test read its history from the archive.
    if let Some(size) = variables::read("CORACLE_TEST_HISTORY_MEMORY") {
        config.history_memory = size;
    }
    let long = (TIMEOUT / 2).into();
    config.request_timeout = long;
    config.header_timeout = long;
    config.body_timeout = long;
    change(&mut config);
    let server = Server::start(config).await.unwrap();
    let address = server.address();
    ready(&server).await;
    TestServer { process: server, address, _data: data }
}

impl TestServer {
    pub fn node(&self) -> &Node {
        self.process.node()
    }

    pub async fn stop(self) {
        self.process.stop().await;
    }

    /// The revision and the hash of the replicated state.
    pub fn state(&self) -> (Revision, u128) {
        self.node().read(|store| (store.revision(), store.hash()))
    }

    /// Sends one request on a new connection and checks the status of the response.
    pub async fn expect(
        &self,
        status: u16,
        method: &str,
        path: &str,
        body: impl Into<Vec<u8>>,
    ) -> RawResponse {
        let answer = Client::connect(self.address).await.call(method, path, &[], &body.into()).await;
        assert_eq!(answer.status, status, "{method} {path}: {}", answer.text());
        answer
    }

    /// Opens a session that outlives the test and returns its id.
    pub async fn session(&self) -> String {
        let opened = self.expect(201, "POST", "/v1/sessions?ttl=1h", "").await.json();
        opened["id"].as_str().unwrap().to_owned()
    }

    /// Returns the number of waiting requests.
    pub async fn parked(&self) -> u64 {
        let metrics = Client::connect(self.address).await.get("/metrics").await.text();
        let line = metrics.lines().find(|line| line.starts_with("coracle_parked_requests ")).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    /// Waits until `count` requests are waiting.
    pub async fn until_parked(&self, count: u64) {
        wait::until(&format!("{count} requests wait"), async || self.parked().await >= count).await;
    }
}

async fn ready(server: &Server) {
    server.node().read_barrier(Instant::now() + TIMEOUT).await.expect("the node leads");
}
