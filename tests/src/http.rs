//! Provides an HTTP client that sends each request exactly once, without retries.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use reqwest::Method;
use reqwest::header::HeaderMap;
use serde_json::Value;

/// The default request timeout, which is longer than a node may take to respond. After it, the outcome is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// An HTTP client for one node.
#[derive(Clone, Debug)]
pub struct HttpClient {
    base: String,
    client: reqwest::Client,
    pace: Option<Duration>,
}

impl HttpClient {
    /// Creates a client for a base URL such as `http://127.0.0.1:7070`.
    #[must_use]
    pub fn new(base: &str) -> Self {
        Self::with(base, |builder| builder)
    }

    /// Creates a client with custom settings, such as certificates.
    ///
    /// # Panics
    /// If the client cannot be built.
    #[must_use]
    pub fn with(
        base: &str,
        configure: impl FnOnce(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    ) -> Self {
        crate::certificates::install_crypto();
        let builder = reqwest::Client::builder().no_proxy().tcp_nodelay(true).retry(reqwest::retry::never());
        // Without this, reqwest fails on a machine that has no CA certificates, even for plain HTTP.
        let builder = builder.tls_certs_only([]);
        let client = configure(builder).build().expect("a client");
        Self { base: base.to_owned(), client, pace: None }
    }

    /// Delays each request by a random time of up to `pace`.
    #[must_use]
    pub fn paced(self, pace: Duration) -> Self {
        Self { pace: Some(pace), ..self }
    }

    #[must_use]
    pub fn base(&self) -> &str {
        &self.base
    }

    #[must_use]
    pub fn get(&self, path: &str) -> TestRequest {
        self.call(Method::GET, path)
    }

    #[must_use]
    pub fn put(&self, path: &str, body: impl Into<Bytes>) -> TestRequest {
        self.call(Method::PUT, path).body(body)
    }

    #[must_use]
    pub fn post(&self, path: &str, body: impl Into<Bytes>) -> TestRequest {
        self.call(Method::POST, path).body(body)
    }

    #[must_use]
    pub fn delete(&self, path: &str) -> TestRequest {
        self.call(Method::DELETE, path)
    }

    #[must_use]
    pub fn call(&self, method: Method, path: &str) -> TestRequest {
        let line = format!("{method} {}{path}", self.base);
        TestRequest {
            request: self.client.request(method, format!("{}{path}", self.base)),
            line,
            timeout: REQUEST_TIMEOUT,
            pace: self.pace,
        }
    }

    /// Opens a stream of lines.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn stream(&self, method: Method, path: &str) -> Result<FrameReader> {
        self.stream_with_body(method, path, "").await
    }

    /// Like [`Self::stream`], with a request body.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn stream_with_body(
        &self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<FrameReader> {
        let line = format!("{method} {}{path}", self.base);
        let sent = self.client.request(method, format!("{}{path}", self.base)).body(body.into()).send();
        let response = tokio::time::timeout(REQUEST_TIMEOUT, sent).await.with_context(|| line.clone())??;
        Ok(FrameReader {
            status: response.status().as_u16(),
            headers: response.headers().clone(),
            response,
            buffer: Vec::new(),
            line,
        })
    }

    /// Opens a stream with `GET`, and asserts that the status is 200.
    ///
    /// # Panics
    /// If the request fails or has another status.
    pub async fn watch(&self, path: &str) -> FrameReader {
        let frames = self.stream(Method::GET, path).await.expect("a stream");
        assert_eq!(frames.status, 200, "{path}: {:?}", frames.line);
        frames
    }
}

/// A request before it is sent.
pub struct TestRequest {
    request: reqwest::RequestBuilder,
    line: String,
    timeout: Duration,
    pace: Option<Duration>,
}

impl TestRequest {
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.request = self.request.header(name, value);
        self
    }

    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        let body: Bytes = body.into();
        self.request = self.request.body(body);
        self
    }

    /// Sets the timeout for the whole response.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// # Errors
    /// If the connection fails or breaks, or the request times out.
    pub async fn send(self) -> Result<TestResponse> {
        if let Some(pace) = self.pace {
            tokio::time::sleep(pace.mul_f64(rand::random())).await;
        }
        let answer = async {
            let response = self.request.send().await?;
            let status = response.status().as_u16();
            let headers = response.headers().clone();
            anyhow::Ok(TestResponse {
                status,
                headers,
                body: response.bytes().await?,
                line: self.line.clone(),
            })
        };
        match tokio::time::timeout(self.timeout, answer).await {
            Ok(answer) => answer.with_context(|| self.line.clone()),
            Err(_) => Err(anyhow!("no response within {:?}: {}", self.timeout, self.line)),
        }
    }

    /// Sends the request and asserts that the response has this status.
    ///
    /// # Panics
    /// If there is no response, or it has another status.
    pub async fn expect(self, status: u16) -> TestResponse {
        let reply = self.send().await.unwrap_or_else(|error| panic!("{error:#}"));
        assert_eq!(reply.status, status, "{} answered {:?}", reply.line, reply);
        reply
    }

    /// Like [`Self::expect`], for any 2xx status.
    ///
    /// # Panics
    /// If there is no response, or it is an error.
    pub async fn expect_success(self) -> TestResponse {
        let reply = self.send().await.unwrap_or_else(|error| panic!("{error:#}"));
        assert!((200..300).contains(&reply.status), "{reply:?}");
        reply
    }

    /// Sends the request and asserts that the response is an error with this status and code.
    ///
    /// # Panics
    /// If there is no response, or it has another status or code.
    pub async fn expect_error(self, status: u16, code: &str) -> TestResponse {
        let reply = self.expect(status).await;
        reply.check_problem();
        assert_eq!(reply.code(), code, "{reply:?}");
        reply
    }
}

/// A complete response.
#[derive(Clone)]
pub struct TestResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
    line: String,
}

impl TestResponse {
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON. Returns null if it is not JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns the error code, or an empty string if there is none.
    #[must_use]
    pub fn code(&self) -> String {
        self.json()["code"].as_str().unwrap_or_default().to_owned()
    }

    #[must_use]
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the `Coracle-Revision` header.
    ///
    /// # Panics
    /// If it is missing.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.header("coracle-revision").parse().unwrap_or_else(|_| panic!("no revision in {self:?}"))
    }

    /// Returns a numeric field of the JSON body.
    ///
    /// # Panics
    /// If the field is missing or not a number.
    #[must_use]
    pub fn number(&self, member: &str) -> u64 {
        self.json()[member].as_u64().unwrap_or_else(|| panic!("no numeric field {member} in {self:?}"))
    }

    /// Returns an array field of the JSON body.
    ///
    /// # Panics
    /// If the field is missing or not an array.
    #[must_use]
    pub fn array(&self, member: &str) -> Vec<Value> {
        self.json()[member]
            .as_array()
            .cloned()
            .unwrap_or_else(|| panic!("no array field {member} in {self:?}"))
    }

    /// Returns a string field of the JSON body.
    ///
    /// # Panics
    /// If the field is missing or not a string.
    #[must_use]
    pub fn string(&self, member: &str) -> String {
        self.json()[member]
            .as_str()
            .unwrap_or_else(|| panic!("no string field {member} in {self:?}"))
            .to_owned()
    }

    /// Asserts that this error response has all standard fields, and that they are consistent.
    ///
    /// # Panics
    /// If a field is missing or inconsistent.
    pub fn check_problem(&self) {
        assert_eq!(self.header("content-type"), "application/problem+json", "{self:?}");
        let problem = self.json();
        assert_eq!(problem["status"], self.status, "{self:?}");
        let code = problem["code"].as_str().unwrap_or_default();
        assert_eq!(problem["type"], format!("/problems/{code}"), "{self:?}");
        for (member, words) in [
            ("retry", &["never", "same_request", "after_reread", "after_change", "other_node"][..]),
            ("effect", &["none", "unknown"][..]),
        ] {
            assert!(words.contains(&problem[member].as_str().unwrap_or_default()), "{member}: {self:?}");
        }
        assert!(problem["title"].is_string(), "{self:?}");
        assert!(problem["detail"].is_string(), "{self:?}");
    }
}

impl std::fmt::Debug for TestResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text: String = self.text().chars().take(600).collect();
        write!(f, "{} -> {} {text:?}", self.line, self.status)
    }
}

/// A stream of lines, each a JSON object.
pub struct FrameReader {
    pub status: u16,
    pub headers: HeaderMap,
    response: reqwest::Response,
    buffer: Vec<u8>,
    line: String,
}

impl FrameReader {
    /// Returns the next line, or `None` if the stream has ended or failed.
    ///
    /// # Panics
    /// If no line arrives in time.
    pub async fn line_within(&mut self, timeout: Duration) -> Option<String> {
        let next = async {
            let mut searched = 0;
            loop {
                if let Some(end) = (searched..self.buffer.len()).find(|at| self.buffer[*at] == b'\n') {
                    let line = self.buffer.drain(..=end).collect::<Vec<u8>>();
                    return Some(String::from_utf8_lossy(&line[..end]).into_owned());
                }
                searched = self.buffer.len();
                match self.response.chunk().await {
                    Ok(Some(chunk)) => self.buffer.extend_from_slice(&chunk),
                    Ok(None) | Err(_) => return None,
                }
            }
        };
        tokio::time::timeout(timeout, next)
            .await
            .unwrap_or_else(|_| panic!("no line within {timeout:?} from {}", self.line))
    }

    /// Returns the next frame, or `None` if the stream has ended.
    ///
    /// # Panics
    /// If no frame arrives in time, or it is not JSON.
    pub async fn next_within(&mut self, timeout: Duration) -> Option<Value> {
        let line = self.line_within(timeout).await?;
        Some(serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error} in the frame {line:?}")))
    }

    /// # Panics
    /// If no frame arrives within 10 s.
    pub async fn next(&mut self) -> Option<Value> {
        self.next_within(Duration::from_secs(10)).await
    }

    /// Skips frames until one of this type arrives.
    ///
    /// # Panics
    /// If the stream ends first.
    pub async fn until(&mut self, kind: &str, timeout: Duration) -> Value {
        let end = std::time::Instant::now() + timeout;
        loop {
            let left = end.saturating_duration_since(std::time::Instant::now());
            let frame = self.next_within(left).await;
            let frame = frame.unwrap_or_else(|| panic!("{} ended before a {kind} frame", self.line));
            if frame["type"] == kind {
                return frame;
            }
        }
    }
}
