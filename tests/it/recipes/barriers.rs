//! Tests barriers while leaders are killed (rules B1 and B2). No party passes early or is left behind, and a surplus
//! party moves to the next generation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{HttpClient, TestResponse};
use coracle_tests::rounds::Rounds;
use tokio::task::JoinHandle;

const PARTIES: usize = 3;
/// More clients than one generation admits, and not a multiple of that number, so one is always left over.
const WORKERS: usize = 5;

/// The time from a request to its response.
#[derive(Debug, Clone, Copy)]
struct Interval {
    called: Instant,
    answered: Instant,
}

#[derive(Debug)]
struct Passed {
    who: String,
    index: u64,
    enter: Interval,
    /// The leave call, for a double barrier.
    leave: Option<Interval>,
}

/// The observations of one run.
#[derive(Debug, Default)]
struct History {
    generations: BTreeMap<u64, Vec<Passed>>,
    /// The arrival times of participants that died without learning whether they passed.
    unknown: Vec<Instant>,
    broken: usize,
}

struct Barrier {
    kind: &'static str,
    path: String,
    nodes: Vec<HttpClient>,
    history: Mutex<History>,
    calls: AtomicUsize,
    stop: AtomicBool,
}

impl Barrier {
    async fn new(kind: &'static str, nodes: Vec<HttpClient>) -> Arc<Self> {
        let path = format!("/v1/barriers/{kind}");
        let body = format!(r#"{{"kind":"{kind}","parties":{PARTIES}}}"#);
        nodes[0].put(&path, body).expect(201).await;
        let (history, calls, stop) = Default::default();
        Arc::new(Self { kind, path, nodes, history, calls, stop })
    }

    /// Retries the request on one node after another, with one idempotency key, until it gets a definite response other
    /// than 202.
    async fn ask(&self, path: &str) -> (TestResponse, Interval) {
        let called = Instant::now();
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        let key = format!("{}-{call}", self.kind);
        let mut last = String::new();
        for (n, node) in self.nodes.iter().cycle().skip(call % self.nodes.len()).enumerate() {
            assert!(called.elapsed() < TIMEOUT, "a participant never passed: {path}; last response: {last}");
            let sent = node.post(&format!("{}/{path}", self.path), "").header("idempotency-key", &key);
            match sent.send().await {
                Ok(reply) if reply.status < 500 && reply.status != 202 => {
                    return (reply, Interval { called, answered: Instant::now() });
                }
                Ok(reply) => last = format!("{reply:?}"),
                Err(error) => last = format!("{error:#}"),
            }
            if n % self.nodes.len() == 0 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        unreachable!("the loop over the nodes never ends")
    }

    /// Enters once, and leaves again if it is a double barrier. Returns `false` if the barrier broke.
    async fn pass(&self, who: &str, session: Option<&str>) -> bool {
        let by = session.map_or(String::new(), |session| format!("&session={session}"));
        let (reply, enter) = self.ask(&format!("enter?id={who}{by}&keep=true&wait=2s")).await;
        if reply.code() == "barrier_broken" {
            self.history().broken += 1;
            return false;
        }
        assert_eq!(reply.status, 200, "{reply:?}");
        let generation = reply.number("generation");
        let index = reply.number("index");
        let leave = if self.kind == "double" {
            let (reply, leave) =
                self.ask(&format!("leave?id={who}{by}&generation={generation}&wait=2s&strict=false")).await;
            assert_eq!((reply.status, reply.number("inside")), (200, 0), "{reply:?}");
            Some(leave)
        } else {
            None
        };
        let passed = Passed { who: who.to_owned(), index, enter, leave };
        self.history().generations.entry(generation).or_default().push(passed);
        true
    }

    fn history(&self) -> std::sync::MutexGuard<'_, History> {
        self.history.lock().expect("no panic")
    }

    /// Starts a worker that enters repeatedly. Every second worker uses a session.
    fn worker(self: &Arc<Self>, number: usize) -> JoinHandle<()> {
        let barrier = Arc::clone(self);
        tokio::spawn(async move {
            let who = format!("worker{number}");
            let session =
                if number.is_multiple_of(2) { Some(open(&barrier.nodes[number % 3]).await) } else { None };
            for n in number as u64.. {
                if barrier.stop.load(Ordering::Relaxed) {
                    return;
                }
                barrier.pass(&who, session.as_deref()).await;
                // Pause, so that some participants wait long enough to die while waiting.
                tokio::time::sleep(Duration::from_millis(n * 31 % 200)).await;
            }
        })
    }

    /// Starts participants that enter, and die while waiting or shortly afterwards.
    fn mortal(self: &Arc<Self>) -> JoinHandle<()> {
        let barrier = Arc::clone(self);
        tokio::spawn(async move {
            for n in 0.. {
                if barrier.stop.load(Ordering::Relaxed) {
                    return;
                }
                let node = &barrier.nodes[n % 3];
                let Ok(opened) = node.post("/v1/sessions?ttl=30s", "").send().await else { continue };
                if opened.status != 201 {
                    continue;
                }
                let session = opened.string("id");
                let called = Instant::now();
                // From this point, the participant may have entered.
                barrier.history().unknown.push(called);
                let path = format!("{}/enter?session={session}&keep=true", barrier.path);
                drop(node.post(&path, "").send().await);
                tokio::time::sleep(Duration::from_millis(n as u64 % 8)).await;
                // Its own node may be down until the barrier moves on, which this session would prevent.
                let mut nodes = barrier.nodes.iter().cycle().skip(n % 3);
                wait::until("the session is closed", || {
                    let close = nodes.next().expect("a node").delete(&format!("/v1/sessions/{session}"));
                    async { close.send().await.is_ok_and(|reply| matches!(reply.status, 200 | 404 | 410)) }
                })
                .await;
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
        })
    }

    /// Waits until this many more generations have completed.
    async fn goes_on(&self, more: usize) {
        let passed = || self.history().generations.len();
        wait::for_count(&format!("more generations of {}", self.kind), passed() + more, passed).await;
    }

    /// Lets all remaining waiters pass, and stops the workers.
    async fn finish(self: &Arc<Self>, workers: Vec<JoinHandle<()>>, mortal: JoinHandle<()>) {
        self.stop.store(true, Ordering::Relaxed);
        mortal.await.expect("no panic");
        let mut others = Vec::new();
        for n in 0.. {
            if workers.iter().all(JoinHandle::is_finished) {
                break;
            }
            let state = self.nodes[0].get(&self.path).expect(200).await.json();
            if state["waiting"].as_u64().is_some_and(|waiting| waiting > 0) {
                let barrier = Arc::clone(self);
                others.push(tokio::spawn(async move { barrier.pass(&format!("other{n}"), None).await }));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        for worker in workers {
            worker.await.expect("every worker finishes");
        }
        // Release the extra participants that arrived after their generation had already completed.
        let state = async || self.nodes[0].get(&self.path).expect(200).await.json()["waiting"].as_u64();
        for n in 0.. {
            if others.iter().all(JoinHandle::is_finished) {
                break;
            }
            if state().await.is_some_and(|waiting| waiting > 0) {
                let barrier = Arc::clone(self);
                others.push(tokio::spawn(async move { barrier.pass(&format!("last{n}"), None).await }));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        for other in others {
            other.await.expect("every extra participant finishes");
        }
    }
}

impl History {
    fn violations(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut all_out = None;
        for (generation, passed) in &self.generations {
            let who: BTreeSet<&str> = passed.iter().map(|it| it.who.as_str()).collect();
            let indices: BTreeSet<u64> = passed.iter().map(|it| it.index).collect();
            if who.len() != passed.len() || indices.len() != passed.len() {
                wrong.push(format!("B1: somebody or a place counts twice in {generation}: {passed:?}"));
            }
            if indices.iter().any(|index| *index >= PARTIES as u64) {
                wrong.push(format!("B2: more than {PARTIES} passed in {generation}: {passed:?}"));
            }
            for it in passed {
                let came = |called: Instant| called <= it.enter.answered;
                let known = passed.iter().filter(|other| came(other.enter.called)).count();
                let perhaps = self.unknown.iter().filter(|called| came(**called)).count();
                if known + perhaps.min(PARTIES - passed.len().min(PARTIES)) < PARTIES {
                    wrong.push(format!(
                        "B1: {} passed before {PARTIES} came in {generation}: {passed:?}",
                        it.who
                    ));
                }
                let left = |other: &Passed| other.leave.is_none_or(|leave| leave.called <= it.left());
                if !passed.iter().all(left) {
                    wrong.push(format!("B2: {} was out before all left {generation}: {passed:?}", it.who));
                }
                if all_out.is_some_and(|all_out| it.enter.answered < all_out) {
                    wrong.push(format!(
                        "B2: {} was inside {generation} before all left the one before",
                        it.who
                    ));
                }
            }
            let last = passed.iter().filter_map(|it| Some(it.leave?.called)).max();
            all_out = all_out.max(last);
        }
        wrong
    }
}

impl Passed {
    fn left(&self) -> Instant {
        self.leave.map_or(self.enter.answered, |leave| leave.answered)
    }
}

async fn open(http: &HttpClient) -> String {
    http.post("/v1/sessions?ttl=30m", "").expect(201).await.string("id")
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_crash_releases_no_party_early_and_strands_none() {
    let mut cluster = Cluster::start(3).await;
    let mut barriers = Vec::new();
    for kind in ["cyclic", "double"] {
        let barrier = Barrier::new(kind, cluster.clients()).await;
        let workers: Vec<_> = (0..WORKERS).map(|number| barrier.worker(number)).collect();
        let mortal = barrier.mortal();
        barriers.push((barrier, workers, mortal));
    }
    let mut rounds = Rounds::of(4);
    while rounds.another() {
        let leader = cluster.leader().await;
        for (barrier, ..) in &barriers {
            barrier.goes_on(5).await;
        }
        cluster.nodes[leader].kill9();
        for (barrier, ..) in &barriers {
            barrier.goes_on(5).await;
        }
        cluster.nodes[leader].restart().await;
    }
    for (barrier, workers, mortal) in barriers {
        barrier.finish(workers, mortal).await;
        let history = barrier.history();
        let wrong = history.violations();
        assert!(wrong.is_empty(), "{}: {} violations:\n{}", barrier.kind, wrong.len(), wrong.join("\n"));
        let whole = history.generations.values().filter(|passed| passed.len() == PARTIES).count();
        assert!(whole >= 20, "{}: only {whole} generations were fully observed", barrier.kind);
        assert!(
            history.unknown.len() >= 10,
            "{}: only {} participants died",
            barrier.kind,
            history.unknown.len()
        );
        assert!(barrier.kind == "double" || history.broken > 0, "no participant was notified of a death");
        let generations = history.generations.len();
        println!("{}: generations={generations} whole={whole} broken={}", barrier.kind, history.broken);
    }
    cluster.converged().await;
}

/// Checks that each way of corrupting a valid history is detected.
#[test]
fn checker_detects_barrier_violations() {
    let start = Instant::now();
    let at = |from: u64, to: u64| {
        let called = start + Duration::from_millis(from);
        let answered = start + Duration::from_millis(to);
        Interval { called, answered }
    };
    // The third participant enters at 30. All leave between 50 and 60.
    let passed = |who: &str, index: u64, enter, leave| Passed { who: who.to_owned(), index, enter, leave };
    let sound = || {
        let first = vec![
            passed("a", 0, at(10, 40), Some(at(50, 70))),
            passed("b", 1, at(20, 41), Some(at(55, 71))),
            passed("c", 2, at(30, 35), Some(at(60, 70))),
        ];
        let second = vec![passed("d", 0, at(5, 80), None), passed("e", 1, at(62, 81), None)];
        History { generations: [(7, first), (8, second)].into(), unknown: vec![at(63, 63).called], broken: 0 }
    };
    assert_eq!(sound().violations(), Vec::<String>::new());
    let broken = |by: &dyn Fn(&mut History), expected_text: &str| {
        let mut history = sound();
        by(&mut history);
        let wrong = history.violations().join("; ");
        assert!(wrong.contains(expected_text), "{expected_text}: {wrong}");
    };
    let first = |history: &mut History, n: usize, by: &dyn Fn(&mut Passed)| {
        by(&mut history.generations.get_mut(&7).expect("the first")[n]);
    };
    broken(&|it| first(it, 0, &|a| a.enter = at(10, 29)), "a passed before 3 came");
    broken(&|it| it.unknown.clear(), "d passed before 3 came");
    broken(&|it| first(it, 1, &|b| b.who = "a".to_owned()), "counts twice");
    broken(&|it| first(it, 1, &|b| b.index = 2), "counts twice");
    broken(&|it| first(it, 1, &|b| b.index = 3), "more than 3 passed");
    broken(&|it| first(it, 0, &|a| a.leave = Some(at(50, 59))), "a was out before all left");
    broken(&|it| first(it, 2, &|c| c.leave = Some(at(85, 90))), "d was inside 8 before all left");
}
