//! Tests a node's probe port, metrics and log, and the files in `deploy/monitoring`.

mod logs;
mod metrics;
mod port;
mod prometheus;
mod replicas;

use std::collections::BTreeMap;

use coracle_test_support::ports;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;

/// Gives a node a metrics port from its next start, and returns its `HOST:PORT`.
fn open_port(node: &mut Node) -> String {
    let address = format!("127.0.0.1:{}", ports::reserve());
    node.add_args(&["--metrics-listen", &address]);
    address
}

fn at(address: &str) -> HttpClient {
    HttpClient::new(&format!("http://{address}"))
}

/// Metric values by name and labels, without the `coracle_` prefix.
#[derive(Debug)]
struct Samples(BTreeMap<String, f64>);

impl Samples {
    async fn of(http: &HttpClient) -> Self {
        let text = http.get("/metrics").timeout(TIMEOUT).expect(200).await.text();
        let sample = |line: &str| {
            let (name, value) = line.strip_prefix("coracle_")?.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().expect("a number")))
        };
        Self(text.lines().filter_map(sample).collect())
    }

    /// Scrapes until the samples satisfy `is_so`, and returns them.
    async fn wait_for(http: &HttpClient, what: &str, is_so: impl Fn(&Self) -> bool) -> Self {
        wait::until(what, || async {
            let samples = Self::of(http).await;
            if is_so(&samples) { Ok(samples) } else { Err(format!("{samples:?}")) }
        })
        .await
    }

    /// Returns the metric's value, or NaN if it is missing.
    fn value(&self, name: &str) -> f64 {
        self.0.get(name).copied().unwrap_or(f64::NAN)
    }

    fn is(&self, name: &str, count: u32) -> bool {
        self.0.get(name) == Some(&f64::from(count))
    }

    #[track_caller]
    fn expect(&self, counts: &[(&str, u32)]) {
        for (name, count) in counts {
            assert!(self.is(name, *count), "{name} is {}, not {count}", self.value(name));
        }
    }

    fn starting_with(&self, start: &str) -> Vec<&str> {
        self.0.keys().filter_map(|name| name.strip_prefix(start)).collect()
    }
}
