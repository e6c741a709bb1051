//! Tests network failures, load balancers and proxies, between clients and nodes and among nodes.

mod clients;
mod disconnects;
mod partition;
mod reverse_proxies;

use coracle_client::{Coracle, TlsOptions};
use coracle_test_support::wait;
use coracle_tests::certificates::TestCa;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;

/// The protocol between clients and nodes.
enum Protocol {
    Http1,
    Http2OverTls(Box<TestCa>),
}

impl Protocol {
    /// Starts the nodes of a prepared cluster.
    async fn start(cluster: &mut Cluster, is_secure: bool) -> Self {
        let authority = is_secure.then(|| Box::new(TestCa::new(&cluster.folder().join("ca"), "ours")));
        let protocol = authority.map_or(Self::Http1, Self::Http2OverTls);
        for node in &mut cluster.nodes {
            if let Self::Http2OverTls(authority) = &protocol {
                let identity = authority.issue(&node.name);
                node.add_args(&["--tls-cert", &identity.certificate.to_string_lossy()]);
                node.add_args(&["--tls-key", &identity.key.to_string_lossy()]);
            }
            node.set_http(protocol.http(&node.address()));
            node.start();
        }
        cluster.ready().await;
        protocol
    }

    fn http(&self, address: &str) -> HttpClient {
        let Self::Http2OverTls(authority) = self else {
            return HttpClient::new(&format!("http://{address}"));
        };
        let root = reqwest::Certificate::from_pem(&std::fs::read(authority.file()).unwrap()).unwrap();
        HttpClient::with(&format!("https://{address}"), |builder| {
            builder.tls_certs_only([root]).http2_prior_knowledge()
        })
    }

    fn client(&self, address: &str) -> Coracle {
        let (scheme, ca_file) = match self {
            Self::Http1 => ("http", None),
            Self::Http2OverTls(authority) => ("https", Some(authority.file())),
        };
        let builder = Coracle::builder().endpoints([format!("{scheme}://{address}")]);
        builder.tls(TlsOptions { ca_file, ..TlsOptions::default() }).build().unwrap()
    }
}

/// Waits until `count` requests are waiting on a node.
async fn waiters(http: &HttpClient, count: usize) {
    wait::until(&format!("{count} requests wait"), || async {
        let metrics = http.get("/metrics").send().await?.text();
        let line =
            metrics.lines().find(|line| line.starts_with("coracle_parked_requests ")).unwrap_or_default();
        anyhow::ensure!(line.ends_with(&format!(" {count}")), "{line}");
        Ok(())
    })
    .await;
}

/// Waits until a GET of `path` returns `status`.
async fn becomes(http: &HttpClient, path: &str, status: u16) {
    wait::until(&format!("{path} is {status}"), || async {
        let reply = http.get(path).send().await?;
        anyhow::ensure!(reply.status == status, "{reply:?}");
        Ok(())
    })
    .await;
}
