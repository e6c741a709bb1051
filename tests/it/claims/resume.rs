//! Tests that every waiting request resumes on another node when its node is killed. It keeps its ticket and position,
//! and takes effect once.

use std::sync::Arc;

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{HttpClient, TestRequest, TestResponse};
use reqwest::Method;
use serde_json::Value;
use tokio::task::JoinHandle;

/// A kind of waiting request. In its templates, `{n}` is the object, `{who}` the caller, `{by}` the caller's lifetime
/// parameter, `{holder}` the blocking session, `{first}` the session that was granted first, and `{rev}` the initial
/// revision.
struct Waiting {
    name: &'static str,
    /// Setup requests, which create the object or block it.
    before: &'static [&'static str],
    call: &'static str,
    /// The ways to identify a retry. Each is a separate test case.
    by: &'static [By],
    /// Requests that are sent while the caller is disconnected.
    between: &'static [&'static str],
    /// Requests that end the wait. A single request releases all callers; several release one caller each.
    free: &'static [&'static str],
    callers: Callers,
}

/// How a retry is identified as the same request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    /// By its session.
    Session,
    /// By its `Idempotency-Key`, because a session may have many such requests.
    SessionAndKey,
    /// By its `Idempotency-Key`, which leads to its private session.
    Ttl,
    /// By its `Idempotency-Key`.
    Key,
    /// No identification is needed, because the request changes nothing or names its target.
    Nothing,
}

/// How many callers wait, and how to read their responses.
#[derive(Clone, Copy)]
enum Callers {
    /// Two callers in a wait queue. The one whose node is killed is first.
    InLine(fn(&Value) -> Option<u64>),
    /// Two competing callers. Each item goes to one of them.
    Sharing(fn(&Value) -> Option<u64>),
    One,
}

const TOKEN: fn(&Value) -> Option<u64> = |answer| answer["token"].as_u64();
const INDEX: fn(&Value) -> Option<u64> = |answer| answer["index"].as_u64();
const MESSAGE: fn(&Value) -> Option<u64> = |answer| {
    let items = answer["items"].as_array().filter(|items| items.len() == 1)?;
    items[0]["value"].as_str()?.parse().ok()
};

const KINDS: &[Waiting] = &[
    Waiting {
        name: "locks",
        before: &["POST /v1/locks/{n}/acquire?session={holder}"],
        call: "POST /v1/locks/{n}/acquire?{by}&wait=1m",
        by: &[By::Session, By::Ttl],
        between: &[],
        free: &["POST /v1/locks/{n}/release?session={holder}", "POST /v1/locks/{n}/release?session={first}"],
        callers: Callers::InLine(TOKEN),
    },
    Waiting {
        name: "several locks",
        before: &["POST /v1/locks/{n}-b/acquire?session={holder}"],
        call: r#"POST /v1/locks?{by}&wait=1m {"items":[{"name":"{n}-a"},{"name":"{n}-b"}]}"#,
        by: &[By::Session, By::Ttl],
        between: &[],
        free: &["POST /v1/locks/{n}-b/release?session={holder}", "DELETE /v1/sessions/{first}"],
        callers: Callers::InLine(|answer| answer["items"][0]["token"].as_u64()),
    },
    Waiting {
        name: "semaphores",
        before: &["POST /v1/semaphores/{n}/acquire?limit=2&permits=2&session={holder}"],
        call: "POST /v1/semaphores/{n}/acquire?{by}&permits=2&wait=1m",
        by: &[By::Session, By::Ttl],
        between: &[],
        free: &[
            "POST /v1/semaphores/{n}/release?session={holder}",
            "POST /v1/semaphores/{n}/release?session={first}",
        ],
        callers: Callers::InLine(TOKEN),
    },
    Waiting {
        name: "elections",
        before: &["POST /v1/elections/{n}/campaign?session={holder} me"],
        call: "POST /v1/elections/{n}/campaign?{by}&wait=1m {who}",
        by: &[By::Session, By::Ttl],
        between: &[],
        free: &[
            "POST /v1/elections/{n}/resign?session={holder}",
            "POST /v1/elections/{n}/resign?session={first}",
        ],
        callers: Callers::InLine(TOKEN),
    },
    Waiting {
        name: "cyclic barriers",
        before: &[r#"PUT /v1/barriers/{n} {"kind":"cyclic","parties":3}"#],
        call: "POST /v1/barriers/{n}/enter?id={who}&{by}&wait=1m",
        by: &[By::Session, By::Ttl, By::Nothing],
        between: &[],
        free: &["POST /v1/barriers/{n}/enter?id=last"],
        callers: Callers::InLine(INDEX),
    },
    Waiting {
        name: "double barriers",
        before: &[r#"PUT /v1/barriers/{n} {"kind":"double","parties":3}"#],
        call: "POST /v1/barriers/{n}/enter?id={who}&{by}&wait=1m",
        by: &[By::Session, By::Ttl, By::Nothing],
        between: &[],
        free: &["POST /v1/barriers/{n}/enter?id=last"],
        callers: Callers::InLine(INDEX),
    },
    Waiting {
        name: "leaving a double barrier",
        before: &[
            r#"PUT /v1/barriers/{n} {"kind":"double","parties":2}"#,
            "POST /v1/barriers/{n}/enter?id=last&keep=true",
            "POST /v1/barriers/{n}/enter?id={who}",
        ],
        call: "POST /v1/barriers/{n}/leave?id={who}&wait=1m",
        by: &[By::Nothing],
        between: &[],
        free: &["POST /v1/barriers/{n}/leave?id=last"],
        callers: Callers::One,
    },
    Waiting {
        name: "queues",
        before: &[],
        call: "POST /v1/queues/{n}/receive?{by}&wait=1m",
        by: &[By::SessionAndKey, By::Ttl, By::Key],
        between: &[],
        free: &["POST /v1/queues/{n}/messages 1", "POST /v1/queues/{n}/messages 2"],
        callers: Callers::InLine(MESSAGE),
    },
    Waiting {
        name: "items of a barrier queue",
        before: &[r#"PUT /v1/queues/{n} {"kind":"barrier","barrier":{"size":3,"delivery":"self"}}"#],
        call: "POST /v1/queues/{n}/messages?id={who}&{by}&wait=1m item",
        by: &[By::Session, By::Key],
        between: &[],
        free: &["POST /v1/queues/{n}/messages?id=last item"],
        callers: Callers::InLine(|answer| answer["ordinal"].as_u64()),
    },
    Waiting {
        name: "subscriptions",
        before: &["PUT /v1/topics/{n}/subscriptions/s {}"],
        call: "POST /v1/topics/{n}/subscriptions/s/receive?{by}&wait=1m",
        by: &[By::SessionAndKey, By::Ttl, By::Key],
        between: &[],
        free: &["POST /v1/topics/{n}/messages 1", "POST /v1/topics/{n}/messages 2"],
        callers: Callers::Sharing(MESSAGE),
    },
    Waiting {
        name: "an exclusive subscription",
        before: &[r#"PUT /v1/topics/{n}/subscriptions/s {"mode":"exclusive"}"#],
        call: "POST /v1/topics/{n}/subscriptions/s/receive?{by}&wait=1m",
        by: &[By::Session, By::Ttl],
        between: &[],
        free: &["POST /v1/topics/{n}/messages 1"],
        callers: Callers::One,
    },
    Waiting {
        name: "gates",
        before: &["POST /v1/barriers/{n}/close"],
        call: "POST /v1/barriers/{n}/await?wait=1m",
        by: &[By::Nothing],
        between: &[],
        free: &["POST /v1/barriers/{n}/open"],
        callers: Callers::One,
    },
    Waiting {
        name: "a gate that was open for a moment",
        before: &["POST /v1/barriers/{n}/close"],
        call: "POST /v1/barriers/{n}/await?wait=1m&after={rev}",
        by: &[By::Nothing],
        between: &["POST /v1/barriers/{n}/open", "POST /v1/barriers/{n}/close"],
        free: &[],
        callers: Callers::One,
    },
    Waiting {
        name: "latches",
        before: &[r#"PUT /v1/latches/{n} {"count":2}"#],
        call: "POST /v1/latches/{n}/await?wait=1m",
        by: &[By::Nothing],
        between: &["POST /v1/latches/{n}/count_down?id=one"],
        free: &["POST /v1/latches/{n}/count_down?id=two"],
        callers: Callers::One,
    },
    Waiting {
        name: "a key",
        before: &[],
        call: "GET /v1/kv/{n}?format=json&wait=1m&after={rev}",
        by: &[By::Nothing],
        between: &[],
        free: &["PUT /v1/kv/{n} x"],
        callers: Callers::One,
    },
    Waiting {
        name: "a key that was written meanwhile",
        before: &[],
        call: "GET /v1/kv/{n}?format=json&wait=1m&after={rev}",
        by: &[By::Nothing],
        between: &["PUT /v1/kv/{n} x"],
        free: &[],
        callers: Callers::One,
    },
    Waiting {
        name: "keys of a prefix",
        before: &[],
        call: "GET /v1/kv?prefix={n}/&wait=1m&after={rev}",
        by: &[By::Nothing],
        between: &[],
        free: &["PUT /v1/kv/{n}/x x"],
        callers: Callers::One,
    },
    Waiting {
        name: "instances, until two are up",
        before: &[],
        call: "GET /v1/services/{n}?wait=1m&min=2",
        by: &[By::Nothing],
        between: &[r#"PUT /v1/services/{n}/instances/a?permanent=true {"address":"10.0.0.1","port":80}"#],
        free: &[r#"PUT /v1/services/{n}/instances/b?permanent=true {"address":"10.0.0.2","port":80}"#],
        callers: Callers::One,
    },
    Waiting {
        name: "a pick",
        before: &[],
        call: "GET /v1/services/{n}/pick?wait=1m",
        by: &[By::Nothing],
        between: &[],
        free: &[r#"PUT /v1/services/{n}/instances/a?permanent=true {"address":"10.0.0.1","port":80}"#],
        callers: Callers::One,
    },
    Waiting {
        name: "members, until two are there",
        before: &[],
        call: "GET /v1/groups/{n}?wait=1m&min=2",
        by: &[By::Nothing],
        between: &["PUT /v1/groups/{n}/members/a?session={holder} a"],
        free: &["PUT /v1/groups/{n}/members/b?session={holder} b"],
        callers: Callers::One,
    },
    Waiting {
        name: "messages of a topic",
        before: &[],
        call: "GET /v1/topics/{n}/messages?after=0&wait=1m",
        by: &[By::Nothing],
        between: &[],
        free: &["POST /v1/topics/{n}/messages 1"],
        callers: Callers::One,
    },
];

/// A running test case: one kind of request with one way to identify a retry.
struct Case {
    kind: &'static Waiting,
    by: By,
    name: String,
    /// The values of the placeholders in its templates.
    words: Vec<(&'static str, String)>,
}

/// A request in progress.
type Waiter = JoinHandle<anyhow::Result<TestResponse>>;

impl Case {
    fn line(&self, line: &str) -> (Method, String, String) {
        let (method, rest) = line.split_once(' ').expect("a method and a path");
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let send_text = |text: &str| {
            self.words
                .iter()
                .fold(text.to_owned(), |text, (word, is)| text.replace(&format!("{{{word}}}"), is))
        };
        (Method::from_bytes(method.as_bytes()).expect("a method"), send_text(path), send_text(body))
    }

    async fn run(&self, http: &HttpClient, line: &str) {
        let (method, path, body) = self.line(line);
        let reply = http.call(method, &path).body(body).send().await.expect("an answer");
        assert!(reply.status < 300, "{}: {reply:?}", self.name);
    }

    /// Builds one caller's request. The two callers' requests differ only in their identity.
    fn call(&self, http: &HttpClient, caller: usize, session: &str) -> TestRequest {
        let by = match self.by {
            By::Session | By::SessionAndKey => format!("session={session}"),
            By::Ttl => "ttl=1m".to_owned(),
            By::Key | By::Nothing => String::new(),
        };
        let line = self.kind.call.replace("{by}", &by).replace("?&", "?").replace("&&", "&");
        let line = line.replace("{who}", &format!("caller{caller}"));
        let (method, path, body) = self.line(&line);
        let call = http.call(method, &path).body(body).timeout(TIMEOUT);
        match self.by {
            By::Ttl | By::Key | By::SessionAndKey => {
                call.header("idempotency-key", &format!("{}-{caller}", self.name))
            }
            By::Session | By::Nothing => call,
        }
    }

    fn has_rival(&self) -> bool {
        !matches!(self.kind.callers, Callers::One)
    }
}

/// Returns the number of requests that are waiting on a node.
async fn parked(http: &HttpClient) -> anyhow::Result<u64> {
    let metrics = http.get("/metrics").send().await?.text();
    let line = metrics.lines().find(|line| line.starts_with("coracle_parked_requests"));
    let number = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    number.ok_or_else(|| anyhow::anyhow!("no parked_requests in {metrics}"))
}

async fn until_parked(http: &HttpClient, count: u64, calls: &[Waiter], what: &str) {
    wait::until(&format!("{what}: {count} wait"), || async {
        let found = parked(http).await?;
        ensure!(found == count, "{found} wait");
        Ok(())
    })
    .await;
    assert!(calls.iter().all(|call| !call.is_finished()), "{what}: answered");
}

/// Repeats the request on another node, retrying until there is a leader to respond.
async fn again(case: Arc<Case>, http: HttpClient, session: String) -> anyhow::Result<TestResponse> {
    Ok(wait::until("a leader responds", async || {
        let reply = case.call(&http, 0, &session).send().await?;
        anyhow::ensure!(reply.status < 500, "{reply:?}");
        Ok(reply)
    })
    .await)
}

async fn open(http: &HttpClient) -> String {
    http.post("/v1/sessions?ttl=5m", "").expect(201).await.string("id")
}

/// Starts every kind of wait on one node with a rival on another, kills the first node, and resumes on the third.
async fn killed(cluster: &mut Cluster, victim: usize, round: &str) {
    let nodes = cluster.clients();
    let a = &nodes[victim];
    let b = &nodes[(victim + 1) % 3];
    let c = &nodes[(victim + 2) % 3];
    for http in &nodes {
        until_parked(http, 0, &[], "before").await;
    }
    let mut cases = Vec::new();
    for kind in KINDS {
        for by in kind.by {
            let name = format!("{round} {} {by:?}", kind.name);
            let holder = open(c).await;
            let name = name.replace([' ', ','], "-");
            let revision = c.get("/v1/kv/none").send().await.expect("an answer").revision();
            let words = vec![
                ("n", name.clone()),
                ("who", "caller0".to_owned()),
                ("holder", holder),
                ("rev", revision.to_string()),
            ];
            let case = Case { kind, by: *by, name, words };
            for line in kind.before {
                case.run(c, line).await;
            }
            let sessions = if matches!(by, By::Session | By::SessionAndKey) {
                [open(c).await, open(c).await]
            } else {
                Default::default()
            };
            cases.push((Arc::new(case), sessions));
        }
    }
    // Send the requests sequentially, so that their arrival order is known.
    let mut lost: Vec<Waiter> = Vec::new();
    for (n, (case, sessions)) in (1..).zip(&cases) {
        lost.push(tokio::spawn(case.call(a, 0, &sessions[0]).send()));
        until_parked(a, n, &lost, &case.name).await;
    }
    let mut rivals: Vec<Waiter> = Vec::new();
    for (case, sessions) in cases.iter().filter(|(case, _)| case.has_rival()) {
        rivals.push(tokio::spawn(case.call(c, 1, &sessions[1]).send()));
        until_parked(c, rivals.len() as u64, &rivals, &case.name).await;
    }

    cluster.nodes[victim].kill9();
    for call in lost {
        assert!(call.await.expect("no panic").is_err(), "answered by a node that was killed");
    }
    cluster.leader().await;
    for (case, _) in &cases {
        for line in case.kind.between {
            case.run(c, line).await;
        }
    }
    let mut resumed: Vec<Waiter> = Vec::new();
    for (case, sessions) in &cases {
        resumed.push(tokio::spawn(again(Arc::clone(case), b.clone(), sessions[0].clone())));
    }
    let waiting = cases.iter().filter(|(case, _)| !case.kind.free.is_empty()).count() as u64;
    until_parked(b, waiting, &[], "resumed").await;
    until_parked(c, rivals.len() as u64, &rivals, "the rivals").await;

    let mut rivals = rivals.into_iter();
    for ((case, _), resumed) in cases.into_iter().zip(resumed) {
        case.let_pass(c, resumed, || rivals.next().expect("a rival")).await;
    }
    cluster.nodes[victim].restart().await;
}

impl Case {
    /// Ends the wait and checks each caller's response.
    async fn let_pass(&self, http: &HttpClient, resumed: Waiter, rival: impl FnOnce() -> Waiter) {
        let (first, rest) =
            self.kind.free.split_first().map_or((None, &[][..]), |(one, rest)| (Some(one), rest));
        if let Some(line) = first {
            self.run(http, line).await;
        }
        let place = match self.kind.callers {
            Callers::One => return drop(self.answered(resumed).await),
            Callers::InLine(place) => place,
            Callers::Sharing(place) => {
                self.run(http, rest[0]).await;
                let got = [self.answered(resumed).await, self.answered(rival()).await].map(|it| place(&it));
                assert!(got == [Some(1), Some(2)] || got == [Some(2), Some(1)], "{}: {got:?}", self.name);
                return;
            }
        };
        let first = self.answered(resumed).await;
        let rival = rival();
        if let [line] = rest {
            assert!(!rival.is_finished(), "{}: both at once", self.name);
            let session = first["session"].as_str().or(first["leader"].as_str()).unwrap_or_default();
            self.run(http, &line.replace("{first}", session)).await;
        }
        let second = self.answered(rival).await;
        let places = (place(&first), place(&second));
        let in_order = matches!(places, (Some(first), Some(second)) if first < second);
        assert!(in_order, "{}: {places:?} of {first} and {second}", self.name);
    }

    async fn answered(&self, call: Waiter) -> Value {
        let reply = call.await.expect("no panic").unwrap_or_else(|error| panic!("{}: {error:#}", self.name));
        assert!(matches!(reply.status, 200 | 201), "{}: {reply:?}", self.name);
        reply.json()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_waiting_request_keeps_its_position_when_its_node_dies() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    killed(&mut cluster, leader, "leader").await;
    cluster.ready().await;
    let follower = cluster.follower().await;
    killed(&mut cluster, follower, "follower").await;
}
