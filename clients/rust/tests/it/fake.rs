//! A scripted HTTP/1.1 server: one closure answers every request.

use std::fmt::Write as _;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use coracle_client::api::Renewals;
use coracle_test_support::{clock, openapi};
use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};

#[derive(Debug, Clone)]
pub struct Request {
    pub method: String,
    pub target: String,
    /// The headers, with lower-case names.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Request {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    pub fn line(&self) -> String {
        format!("{} {}", self.method, self.target)
    }
}

pub enum Reply {
    Full {
        status: u16,
        headers: Vec<(String, String)>,
        body: String,
    },
    /// Stream these chunks, then close the connection or leave it idle.
    Stream {
        chunks: Vec<String>,
        then: Then,
    },
    /// Close the connection without a response.
    Cut,
    /// Never respond.
    Hang,
}

pub enum Then {
    Cut,
    End,
    Silence,
}

impl Reply {
    pub fn json(status: u16, body: impl Into<String>) -> Self {
        Self::Full { status, headers: Vec::new(), body: body.into() }
    }

    pub fn problem(code: coracle_client::api::ErrorCode) -> Self {
        let problem = coracle_client::api::Problem::from_code(code, "");
        Self::json(problem.status, serde_json::to_string(&problem).unwrap())
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        if let Self::Full { headers, .. } = &mut self {
            headers.push((name.into(), value.into()));
        }
        self
    }
}

pub struct Fake {
    pub url: String,
    port: std::net::TcpListener,
    seen: Arc<Mutex<Vec<Request>>>,
}

impl Drop for Fake {
    /// Checks that a real server would accept every request, regardless of the script's replies.
    fn drop(&mut self) {
        turn_away(self.port.try_clone().unwrap());
        if !std::thread::panicking() {
            let faults: Vec<String> =
                self.seen().iter().filter_map(|r| openapi::mismatch(&r.method, &r.target)).collect();
            assert_eq!(faults, Vec::<String>::new());
        }
    }
}

/// Rejects the cleanup calls that the client sends when the test's runtime shuts down. Otherwise they would wait for a
/// response, or reach another test's server on this port.
fn turn_away(port: std::net::TcpListener) {
    let script: Script = Arc::new(Mutex::new(|_: &Request| Reply::json(404, "")));
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let serving =
        async { tokio::time::timeout(Duration::from_secs(2), accept(port, script, Arc::default())).await };
    std::thread::spawn(move || runtime().block_on(serving));
}

async fn accept(port: std::net::TcpListener, script: Script, seen: Arc<Mutex<Vec<Request>>>) {
    let listener = TcpListener::from_std(port).unwrap();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        stream.set_nodelay(true).unwrap();
        tokio::spawn(serve(stream, Arc::clone(&script), Arc::clone(&seen)));
    }
}

type Script = Arc<Mutex<dyn FnMut(&Request) -> Reply + Send>>;

impl Fake {
    /// Starts a server that answers each request with the reply from `script`, and switches to the stepped clock.
    pub async fn start(script: impl FnMut(&Request) -> Reply + Send + 'static) -> Self {
        start_clock();
        Self::start_in_real_time(script).await
    }

    pub async fn start_in_real_time(script: impl FnMut(&Request) -> Reply + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let script: Script = Arc::new(Mutex::new(script));
        let port = listener.into_std().unwrap();
        tokio::spawn(accept(port.try_clone().unwrap(), script, Arc::clone(&seen)));
        Self { url, port, seen }
    }

    /// Returns all requests received so far.
    pub fn seen(&self) -> Vec<Request> {
        self.seen.lock().unwrap().clone()
    }

    pub fn lines(&self) -> Vec<String> {
        self.seen().iter().map(Request::line).collect()
    }

    /// Returns the last request that is no renewal. One that has left is not canceled, so it can arrive after a release.
    pub fn last_call(&self) -> String {
        self.lines().into_iter().rfind(|line| !line.ends_with("/renew")).unwrap_or_default()
    }
}

/// Switches the test and its clients to the stepped clock. It can run fast, because the servers share the test's thread.
pub fn start_clock() {
    clock::start(10);
    coracle_client::testing::use_runtime_clock();
}

/// Advances the stepped clock without letting any task run, as if the thread were blocked.
pub fn block_for(time: Duration) {
    // The first poll moves the clock.
    let _ = tokio::time::advance(time).now_or_never();
}

/// Returns an address that refuses connections. Its port stays bound, so that no other test can listen on it.
pub fn nobody() -> String {
    static SOCKET: LazyLock<TcpSocket> = LazyLock::new(|| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    });
    start_clock();
    format!("http://{}", SOCKET.local_addr().unwrap())
}

pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    script: Script,
    seen: Arc<Mutex<Vec<Request>>>,
) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let answer = |request: &Request| {
        seen.lock().unwrap().push(request.clone());
        (script.lock().unwrap())(request)
    };
    loop {
        let request = read_request(&mut stream).await?;
        // The client's probes depend on timing, so they are not part of a script. The conformance suite tests them.
        let reply = if request.target == "/livez" {
            Reply::json(200, "ok")
        } else if request.target == "/v1/renewals" {
            renew_each(&request, answer)
        } else {
            answer(&request)
        };
        match reply {
            Reply::Cut => return None,
            Reply::Hang => std::future::pending().await,
            Reply::Full { status, headers, body } => {
                let mut head = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\n", body.len());
                for (name, value) in headers {
                    let _ = write!(head, "{name}: {value}\r\n");
                }
                stream.write_all((head + "\r\n" + &body).as_bytes()).await.ok()?;
                stream.flush().await.ok()?;
            }
            Reply::Stream { chunks, then } => {
                stream.write_all(b"HTTP/1.1 200 x\r\ntransfer-encoding: chunked\r\n\r\n").await.ok()?;
                for chunk in chunks {
                    let framed = format!("{:x}\r\n{chunk}\r\n", chunk.len());
                    stream.write_all(framed.as_bytes()).await.ok()?;
                    stream.flush().await.ok()?;
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
                match then {
                    Then::Cut => return None,
                    Then::Silence => std::future::pending().await,
                    Then::End => {
                        stream.write_all(b"0\r\n\r\n").await.ok()?;
                        stream.flush().await.ok()?;
                    }
                }
            }
        }
    }
}

/// Shows each item of a request for several renewals to the script as its single renewal.
fn renew_each(request: &Request, answer: impl Fn(&Request) -> Reply) -> Reply {
    let Renewals { sessions, instances, .. } = serde_json::from_slice(&request.body).unwrap();
    let sessions = sessions.iter().map(|it| match it.after {
        0 => format!("/v1/sessions/{}/renew", it.id),
        after => format!("/v1/sessions/{}/renew?after={after}", it.id),
    });
    let instances = instances.iter().map(|it| {
        let service = it.service.replace('/', "%2F");
        format!("/v1/services/{service}/instances/{}/renew?generation={}", it.id, it.generation.unwrap())
    });

    let mut lists = Vec::new();
    for targets in [sessions.collect::<Vec<_>>(), instances.collect()] {
        let mut results = Vec::new();
        for target in targets {
            match answer(&Request { target, body: Vec::new(), ..request.clone() }) {
                Reply::Full { status, body, .. } => {
                    results.push(format!(r#"{{"status":{status},"body":{body}}}"#));
                }
                failure => return failure,
            }
        }
        lists.push(results.join(","));
    }
    Reply::json(200, format!(r#"{{"sessions":[{}],"instances":[{}]}}"#, lists[0], lists[1]))
}

async fn read_request<S: AsyncRead + Unpin>(stream: &mut BufReader<S>) -> Option<Request> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    let head = String::from_utf8(head).unwrap();
    let mut lines = head.lines();
    let mut first = lines.next()?.split(' ');
    let method = first.next()?.to_owned();
    let target = first.next()?.to_owned();
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        .collect();
    let length = headers.iter().find(|(n, _)| n == "content-length").map_or(0, |(_, v)| v.parse().unwrap());
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.ok()?;
    Some(Request { method, target, headers, body })
}
