//! Exports trace spans. One task posts them to the OTLP collector in batches, and no request waits for it.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coracle_app::App;
use coracle_host::Config;
use coracle_host::config::ConfigError;
use coracle_host::otlp::{self, SpanBatch, SpanQueue};
use coracle_tls::Trust;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::RunError;

/// How long a partial batch waits before it is sent.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one request to the collector.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Seconds before each retry of a batch. The collector's `Retry-After` overrides them, up to [`MAX_RETRY_SECONDS`].
const RETRY_SECONDS: [u64; 3] = [1, 2, 4];
const MAX_RETRY_SECONDS: u64 = 60;
/// How long a stopping node spends on sending its last spans.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum interval between warnings about dropped spans.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);
/// Reading of a response body stops after this many bytes.
const MAX_RESPONSE_BYTES: usize = 16 * 1024;

/// An HTTP client for the OTLP collector.
pub struct OtlpCollector {
    http: reqwest::Client,
    url: reqwest::Url,
}

/// Why a batch was not accepted.
struct ExportFailure {
    reason: String,
    /// A retry may succeed.
    is_retryable: bool,
    retry_after: Option<u64>,
}

impl OtlpCollector {
    /// `None` without `--otlp`.
    pub fn from_config(config: &Config) -> Result<Option<Self>, RunError> {
        let Some(url) = &config.otlp else { return Ok(None) };
        let wrong = |error: &dyn Error| {
            ConfigError::Contradiction(format!("cannot export to --otlp: {}", causes(error)))
        };
        let url = reqwest::Url::parse(url).map_err(|error| wrong(&error))?;

        let mut trust = Trust::read(&config.otlp_ca)?;
        if url.scheme() == "https" && config.otlp_ca.is_none() {
            trust = trust.and_the_system();
        }
        let mut tls = trust.client(None, rustls::DEFAULT_VERSIONS)?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];

        let mut headers = HeaderMap::new();
        for (name, value) in &config.otlp_headers.0.0 {
            let mut value = HeaderValue::from_bytes(value.as_bytes()).map_err(|error| wrong(&error))?;
            value.set_sensitive(true);
            headers.insert(HeaderName::try_from(name).map_err(|error| wrong(&error))?, value);
        }
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));

        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(concat!("coracle/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            .timeout(TIMEOUT)
            // The headers may be secrets, which must not be sent to another host.
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        Ok(Some(Self { http: http.build().map_err(|error| wrong(&error))?, url }))
    }

    /// Starts the task that exports the node's spans.
    pub fn export(self, app: &App) -> SpanExporter {
        tracing::info!(url = %self.url, "exporting spans");
        let (stop, stopped) = watch::channel(());
        let queue = app.spans.clone();
        let resource = resource(app);
        let sender = ExportTask { collector: self, queue, resource, stopped, last_warning: None };
        SpanExporter { stop, task: tokio::spawn(sender.run()) }
    }

    /// Posts one request, and returns the body of a successful response.
    async fn post(&self, request: Bytes) -> Result<Vec<u8>, ExportFailure> {
        let broken = |error: reqwest::Error| ExportFailure {
            reason: causes(&error.without_url()),
            is_retryable: true,
            retry_after: None,
        };

        let mut response = self.http.post(self.url.clone()).body(request).send().await.map_err(broken)?;
        let status = response.status();
        if !status.is_success() {
            let retry_after = response.headers().get(header::RETRY_AFTER);
            return Err(ExportFailure {
                reason: format!("the collector returned {status}"),
                is_retryable: matches!(status.as_u16(), 429 | 502..=504),
                retry_after: retry_after.and_then(|seconds| seconds.to_str().ok()?.parse().ok()),
            });
        }

        let mut body = Vec::new();
        // The spans have been accepted, even if reading the rest of the response fails.
        while body.len() < MAX_RESPONSE_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}

/// The resource attributes of this node's spans. `--otlp-resource` overrides the defaults.
fn resource(app: &App) -> Vec<(String, String)> {
    let own = [
        ("service.name", "coracle".to_owned()),
        ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
        ("service.instance.id", app.config.name.clone()),
        ("coracle.cluster.id", coracle_http::cluster_id(coracle_app::cluster::status(app).cluster)),
    ];
    let all = own.into_iter().map(|(name, value)| (name.to_owned(), value));
    let all: std::collections::BTreeMap<_, _> = all.chain(app.config.otlp_resource.0.clone()).collect();
    all.into_iter().collect()
}

pub fn causes(error: &dyn Error) -> String {
    let all = std::iter::successors(Some(error), |error| (*error).source());
    all.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// A handle to the export task.
pub struct SpanExporter {
    /// Dropping this tells the task to stop.
    stop: watch::Sender<()>,
    task: JoinHandle<()>,
}

impl SpanExporter {
    /// Sends the remaining spans, for at most [`FINAL_FLUSH_TIMEOUT`] and not past `end`.
    pub async fn finish(export: Option<Self>, end: Instant) {
        let Some(Self { stop, mut task }) = export else { return };
        drop(stop);
        if timeout_at(end.min(Instant::now() + FINAL_FLUSH_TIMEOUT), &mut task).await.is_err() {
            task.abort();
            tracing::warn!("the last spans were dropped: the collector did not answer in time");
        }
    }
}

struct ExportTask {
    collector: OtlpCollector,
    queue: Arc<SpanQueue>,
    resource: Vec<(String, String)>,
    stopped: watch::Receiver<()>,
    /// The time of the last warning about dropped spans, and the total that had been dropped by then.
    last_warning: Option<(Instant, u64)>,
}

impl ExportTask {
    async fn run(mut self) {
        let mut reason = None;
        loop {
            let is_last = tokio::select! {
                biased;
                _ = self.stopped.changed() => true,
                () = self.queue.filled() => false,
                () = sleep(FLUSH_INTERVAL) => false,
            };

            // Spans that arrive in the meantime wait for the next round, so that they are batched.
            for _ in 0..self.queue.waiting() {
                let Some(batch) = self.queue.take() else { break };
                reason = self.send(batch).await.err().or(reason);
                self.warn_dropped(&mut reason, false);
            }
            self.warn_dropped(&mut reason, is_last);
            if is_last {
                return;
            }
        }
    }

    /// Sends one batch, with retries. An error is the reason why spans were dropped.
    async fn send(&mut self, batch: SpanBatch) -> Result<(), String> {
        let request = Bytes::from(otlp::request(&self.resource, &batch.bytes));
        let mut pauses = RETRY_SECONDS.into_iter();
        let (dropped, reason) = loop {
            let failure = match self.collector.post(request.clone()).await {
                Ok(response) => {
                    let (spans, why) = otlp::rejected(&response).unwrap_or_default();
                    break (spans.min(batch.spans), format!("the collector rejected them: {why}"));
                }
                Err(failure) => failure,
            };

            let goes_on = failure.is_retryable && self.stopped.has_changed().is_ok();
            let Some(pause) = pauses.next().filter(|_| goes_on) else { break (batch.spans, failure.reason) };
            tracing::debug!(reason = failure.reason, "retrying the export of spans");
            let pause = Duration::from_secs(failure.retry_after.unwrap_or(pause).min(MAX_RETRY_SECONDS));
            let _ = tokio::time::timeout(pause, self.stopped.changed()).await;
        };

        self.queue.count(batch.spans - dropped, dropped);
        if dropped == 0 { Ok(()) } else { Err(reason) }
    }

    fn warn_dropped(&mut self, reason: &mut Option<String>, is_last: bool) {
        let dropped = self.queue.dropped();
        let spans = dropped - self.last_warning.map_or(0, |(_, before)| before);
        if spans > 0 && (is_last || self.last_warning.is_none_or(|(at, _)| at.elapsed() >= WARNING_INTERVAL))
        {
            let slow =
                || "they are produced faster than the collector accepts them; lower --otlp-sample".to_owned();
            let reason = reason.take().unwrap_or_else(slow);
            tracing::warn!(spans, url = %self.collector.url, reason, "spans were dropped");
            self.last_warning = Some((Instant::now(), dropped));
        }
    }
}
