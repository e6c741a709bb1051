//! Measures the latency of puts while reads run concurrently.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::support::client::Client;

/// The number of connections that put continuously.
const WRITERS: usize = 4;
/// The duration of a measurement.
const TIME: Duration = Duration::from_millis(1500);

/// The sorted latencies of puts, and the number of reads that ran meanwhile.
pub struct PutLatencies {
    took: Vec<Duration>,
    looks: u64,
}

type BackgroundLoad = Box<dyn FnOnce(Arc<AtomicBool>) -> u64 + Send>;

/// Measures puts without concurrent reads.
pub fn nothing() -> BackgroundLoad {
    Box::new(|_| 0)
}

/// Measures puts while the same read runs repeatedly.
pub fn looking(address: SocketAddr, url: String) -> BackgroundLoad {
    Box::new(move |over| {
        runtime().block_on(async {
            let mut read_count = 0;
            while !over.load(Ordering::Relaxed) {
                super::read_response(address, &url).await;
                read_count += 1;
            }
            read_count
        })
    })
}

impl PutLatencies {
    /// Measures puts beside other work. Clients use their own threads, so the server keeps its one, as on a small machine.
    pub async fn during(address: SocketAddr, doing: BackgroundLoad) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let read_count = Arc::new(AtomicU64::new(0));
        let until = over.clone();
        let counted = read_count.clone();
        let other = std::thread::spawn(move || counted.store(doing(until), Ordering::Relaxed));
        let puts = tokio::task::spawn_blocking(move || runtime().block_on(put(address))).await.unwrap();
        over.store(true, Ordering::Relaxed);
        tokio::task::spawn_blocking(move || other.join().unwrap()).await.unwrap();
        let mut took = puts;
        took.sort_unstable();
        Self { took, looks: read_count.load(Ordering::Relaxed) }
    }

    fn p99(&self) -> Duration {
        self.took[self.took.len() * 99 / 100]
    }

    /// Formats the measurement for a report.
    pub fn beside(&self, alone: &Self) -> String {
        let p99 = self.p99();
        let before = alone.p99();
        let read_count = self.looks;
        let times = p99.as_secs_f64() / before.as_secs_f64();
        format!("puts {times:>5.1} × (p99 {p99:.1?}, alone {before:.1?}), {read_count} looks")
    }
}

async fn put(address: SocketAddr) -> Vec<Duration> {
    let end = Instant::now() + TIME;
    let writer = |number: usize| async move {
        let mut client = Client::connect(address).await;
        let mut took = Vec::new();
        while Instant::now() < end {
            let begun = Instant::now();
            assert!(client.put(&format!("/v1/kv/put/{number}"), b"x").await.status < 300);
            took.push(begun.elapsed());
        }
        took
    };
    futures::future::join_all((0..WRITERS).map(writer)).await.concat()
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}
