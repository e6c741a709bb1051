//! Golden tests: runs each of `testdata/*.txt` against a new node. `CORACLE_REWRITE=1` records the actual responses.
//!
//! A request is a line `METHOD PATH`, then headers, then body lines that begin with `> `. The response follows `----`.
//! `bob: METHOD PATH` leaves the request running and `bob?` reads its response. `tail= METHOD PATH` opens a stream,
//! `tail! N` reads its next N lines, and `tail.` closes it. Values that differ between runs are written as `<time>`,
//! `<span>` and `<request>`. Session IDs are `<s1>`, `<s2>`, in both responses and requests.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use coracle_store::Revision;
use coracle_test_support::variables;
use coracle_test_support::wait::{self, TIMEOUT};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::openapi;
use crate::support::client::{Client, Frames, RawResponse};
use crate::support::server::{TestServer, start};

const HEADERS: [&str; 14] = [
    "etag",
    "coracle-revision",
    "coracle-warning",
    "coracle-create-revision",
    "coracle-version",
    "coracle-session",
    "location",
    "idempotency-replayed",
    "retry-after",
    "allow",
    "content-type",
    "cache-control",
    "content-security-policy",
    "x-content-type-options",
];

struct ConversationRunner {
    server: TestServer,
    client: Client,
    sessions: Vec<String>,
    parked: BTreeMap<String, JoinHandle<RawResponse>>,
    streams: BTreeMap<String, Frames>,
    /// The method and path of each stream.
    asked: BTreeMap<String, (String, String)>,
}

fn run_file(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    let text = std::fs::read_to_string(&path).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let actual = runtime.block_on(async {
        let server = start(|config| {
            config.request_timeout = "5s".parse().unwrap();
            // A file that begins with streams leaves the connection below unused for a while.
            config.header_timeout = "2m".parse().unwrap();
        })
        .await;
        let client = Client::connect(server.address).await;
        let mut talk = ConversationRunner {
            server,
            client,
            sessions: Vec::new(),
            parked: BTreeMap::new(),
            streams: BTreeMap::new(),
            asked: BTreeMap::new(),
        };
        let mut out = String::new();
        for block in text.split("\n\n").map(str::trim_matches_newlines).filter(|b| !b.is_empty()) {
            if !out.is_empty() {
                out.push('\n');
            }
            let input: Vec<&str> = block.lines().take_while(|l| *l != "----").collect();
            for line in &input {
                let _ = writeln!(out, "{line}");
            }
            if input.iter().any(|l| !l.starts_with('#')) {
                let answer = talk.step(&input).await;
                // A blank line would end the block.
                let answer: Vec<&str> =
                    answer.trim_end().lines().map(|l| if l.is_empty() { "(blank)" } else { l }).collect();
                let _ = writeln!(out, "----\n{}", answer.join("\n"));
            }
        }
        talk.server.stop().await;
        out
    });
    if variables::should_rewrite() {
        std::fs::write(&path, actual).unwrap();
    } else if actual != text {
        let difference = actual.lines().zip(text.lines()).find(|(a, t)| a != t);
        panic!(
            "{name} differs, first (actual, golden): {difference:#?}\n(CORACLE_REWRITE=1 writes it anew)\n{actual}"
        );
    }
}

trait TrimNewlines {
    fn trim_matches_newlines(&self) -> &str;
}

impl TrimNewlines for str {
    fn trim_matches_newlines(&self) -> &str {
        self.trim_matches('\n')
    }
}

impl ConversationRunner {
    async fn step(&mut self, input: &[&str]) -> String {
        let lines: Vec<String> =
            input.iter().filter(|l| !l.starts_with('#')).map(|l| self.filled(l)).collect();
        let (first, rest) = lines.split_first().expect("a request");
        if let Some(name) = first.strip_suffix('?').filter(|name| self.parked.contains_key(*name)) {
            let answer = self.parked.remove(name).unwrap().await.unwrap();
            return self.shown(&answer);
        }
        if let Some((name, count)) = first.split_once("! ") {
            let mut out = String::new();
            for _ in 0..count.parse::<usize>().expect("a number of lines") {
                let line = self.streams.get_mut(name).expect("an open stream").line().await;
                let (method, path) = &self.asked[name];
                if let Some(frame) = line.as_ref().filter(|line| line.starts_with('{')) {
                    openapi::check_frame(method, path, frame);
                }
                let _ = writeln!(out, "{}", line.map_or("(end)".to_owned(), |line| self.hidden(&line)));
            }
            return out;
        }
        if let Some(name) = first.strip_suffix('.').filter(|name| self.streams.contains_key(*name)) {
            self.streams.remove(name);
            return "closed".to_owned();
        }
        let (tag, call) = match (first.split_once("= "), first.split_once(": ")) {
            (Some((name, call)), _) if !name.contains(' ') => (Some((name, '=')), call),
            (_, Some((name, call))) if !name.contains(' ') => (Some((name, ':')), call),
            _ => (None, first.as_str()),
        };
        let (method, path) = call.split_once(' ').expect("METHOD PATH");
        let headers: Vec<(&str, &str)> =
            rest.iter().filter(|l| !l.starts_with('>')).filter_map(|l| l.split_once(": ")).collect();
        let body: Vec<&str> = rest
            .iter()
            .filter_map(|l| l.strip_prefix('>'))
            .map(|l| l.strip_prefix(' ').unwrap_or(l))
            .collect();
        let body = body.join("\n");
        match tag {
            None => {
                let answer = self.client.call(method, path, &headers, body.as_bytes()).await;
                openapi::check(method, path, &answer);
                self.shown(&answer)
            }
            Some((name, '=')) => {
                let stream =
                    Frames::open_with(self.server.address, method, path, &headers, body.as_bytes()).await;
                self.asked.insert(name.to_owned(), (method.to_owned(), path.to_owned()));
                let head = self.shown(&stream.head.clone());
                self.streams.insert(name.to_owned(), stream);
                head
            }
            Some((name, _)) => {
                let next = Revision(self.server.state().0.0 + 1);
                let mut client = Client::connect(self.server.address).await;
                client.send(&crate::support::client::request(method, path, &headers, body.as_bytes())).await;
                // A send to a barrier queue counts as parked before it is committed.
                if method == "POST" && path.contains("/messages?") {
                    self.server.node().wait_revision(next, Instant::now() + TIMEOUT).await.unwrap();
                }
                let method = method.to_owned();
                let path = path.to_owned();
                let waiting = tokio::spawn(async move {
                    let answer = client.response(false).await;
                    openapi::check(&method, &path, &answer);
                    answer
                });
                self.parked.insert(name.to_owned(), waiting);
                self.until_all_are_parked().await;
                "...".to_owned()
            }
        }
    }

    /// Waits until each running request is parked or answered, so that the next request is ordered after it.
    async fn until_all_are_parked(&self) {
        let unanswered = || self.parked.values().filter(|request| !request.is_finished()).count() as u64;
        wait::until("each request is parked or answered", async || {
            unanswered() <= self.server.parked().await
        })
        .await;
    }

    fn filled(&self, line: &str) -> String {
        let mut line = line.to_owned();
        for (i, session) in self.sessions.iter().enumerate() {
            line = line.replace(&format!("<s{}>", i + 1), session);
        }
        line
    }

    fn shown(&mut self, answer: &RawResponse) -> String {
        let mut out = answer.status.to_string();
        assert_eq!(answer.header("cache-control"), Some("no-store"));
        let is_stream = answer.header("x-accel-buffering").is_some();
        for name in HEADERS {
            let Some(value) = answer.header(name) else { continue };
            let dull = name == "content-type" && value.ends_with("json") && !value.contains("ndjson");
            if !dull && (is_stream || name != "cache-control") {
                let _ = write!(out, "\n{name}: {value}");
            }
        }
        if !answer.body.is_empty() {
            let _ = write!(out, "\n{}", answer.text());
        }
        self.hidden(&out)
    }

    /// Replaces the values that differ between runs with placeholders.
    fn hidden(&mut self, text: &str) -> String {
        let mut text = text.to_owned();
        // Every parameter of the request: document.rs compares them with what is documented.
        if let Some(at) = text.find(",\"known\":[") {
            let end = at + text[at..].find(']').expect("a closing bracket");
            text.replace_range(at..=end, "");
        }
        for (member, word) in [
            ("instance", "<request>"),
            ("valid_for", "<span>"),
            ("time", "<time>"),
            ("since", "<time>"),
            ("stalled_since", "<time>"),
            ("closed_until", "<time>"),
            ("created", "<time>"),
            ("registered", "<time>"),
            ("up_since", "<time>"),
            ("ejected_until", "<time>"),
            ("lost", "<time>"),
            ("leaves", "<time>"),
            ("breaks", "<time>"),
            ("first_time", "<time>"),
            ("oldest", "<time>"),
            ("last_read", "<time>"),
            ("until", "<time>"),
            ("sent", "<time>"),
            ("expires", "<time>"),
            ("expires_at", "<time>"),
            ("oldest_age", "<span>"),
            ("age", "<span>"),
            ("deadline", "<time>"),
            ("released", "<time>"),
            ("next_cursor", "<cursor>"),
            ("full_at", "<time>"),
            ("next_delivery", "<time>"),
            ("started", "<time>"),
            ("ended", "<time>"),
            ("schedule-time", "<time>"),
            ("retry_after", "<span>"),
        ] {
            let before = format!("\"{member}\":\"");
            let mut from = 0;
            while let Some(at) = text[from..].find(&before).map(|at| from + at + before.len()) {
                let end = at + text[at..].find('"').expect("a closing quote");
                text.replace_range(at..end, word);
                from = at;
            }
        }
        if let Some((_, rest)) = text.split_once("years now=") {
            let now = rest.split(' ').next().expect("a time").to_owned();
            text = text.replace(&now, "<time>");
        }
        if let Some((before, rest)) = text.split_once("closed_until=") {
            let (_, after) = rest.split_once(' ').expect("a word behind the time");
            text = format!("{before}closed_until=<time> {after}");
        }
        let bytes = text.as_bytes().to_vec();
        let mut at = 0;
        while at + 16 <= bytes.len() {
            let run = &bytes[at..at + 16];
            let alone = (at == 0 || !bytes[at - 1].is_ascii_alphanumeric())
                && bytes.get(at + 16).is_none_or(|b| !b.is_ascii_alphanumeric());
            let hex = run.iter().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(b))
                && run.iter().any(|b| *b != b'0');
            // The greatest number that JSON carries exactly has as many digits as a session id.
            let number = run == b"9007199254740991" || run == b"9007199254740992";
            if alone && hex && !number {
                let id = String::from_utf8(run.to_vec()).unwrap();
                if !self.sessions.contains(&id) && !id.starts_with("00000000") {
                    self.sessions.push(id);
                }
                at += 16;
            } else {
                at += 1;
            }
        }
        for (i, session) in self.sessions.iter().enumerate() {
            text = text.replace(session, &format!("<s{}>", i + 1));
        }
        text
    }
}

macro_rules! conversations {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            run_file(concat!(stringify!($name), ".txt"));
        })*

        #[test]
        fn every_conversation_is_run() {
            let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
            let mut found: Vec<_> = std::fs::read_dir(directory)
                .unwrap()
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                // Those have a test of their own.
                .filter(|name| name != "v2")
                .collect();
            found.sort();
            let mut listed = vec![$(concat!(stringify!($name), ".txt").to_owned()),*];
            listed.sort();
            assert_eq!(found, listed);
        }
    };
}

conversations! {
    kv
    kv_deadlines
    kv_lists
    kv_history
    versions
    txn
    sessions
    session_deliveries
    session_losses
    session_liveness
    locks
    lock_wait_queue
    lock_claims
    lock_transfer
    semaphores
    semaphore_lowered_limit
    elections
    watch
    events
    events_resource_types
    idempotency
    browser
    bad_input
    operations
    queue_operators
    counters
    latches
    delete_by_prefix
    barrier_retries
    barrier_removed_party
    barrier_removed_waiter
    parameters_in_body
    undeliverable_messages
    groups
    services
    service_health
    service_strategy
    barriers
    topics
    topic_streams
    subscriptions
    fences
    queues
    queue_replacement
    barrier_queues
    barrier_queue_resends
    queue_flow
    rates
    schedules
}
