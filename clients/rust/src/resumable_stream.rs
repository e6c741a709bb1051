//! Reads an NDJSON stream, and resumes it from its last position on any node when the connection fails.

mod buffering;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use coracle_api::{ClusterIdentity, Effect, ErrorCode, Problem, Retry, Span};
use futures::stream::{BoxStream, StreamExt};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::buffering::{BUFFERED_PAUSE, Buffering, FrameRole};
use crate::backoff::Backoff;
use crate::call::{ApiCall, MAX_WAIT};
use crate::transport::{
    AttemptError, ConnectFailures, Liveness, NodeSilent, PROBE_INTERVAL, ROTATION_POLL, Route,
};
use crate::{Coracle, Error};

/// Interprets the frames of one kind of stream and tracks the position to resume from.
pub(crate) trait FrameHandler: Send + 'static {
    type Frame: DeserializeOwned;
    type Update: Send + 'static;

    /// Adds the resume position to the call that opens the stream.
    fn resume(&self, call: ApiCall) -> ApiCall;

    /// Called when a new connection has been established.
    fn on_connect(&mut self) {}

    /// Called when the resume position predates a cluster restore. Returns true if [`Self::resume`] can now recover.
    fn recover_from_restore(&mut self) -> bool {
        false
    }

    /// Forgets the position, because it is from another cluster. Returns the update that reports the gap, if any.
    ///
    /// # Errors
    /// An error ends the stream permanently.
    fn start_over(&mut self) -> Result<Option<Self::Update>, Error> {
        Ok(None)
    }

    /// Converts a frame into an update, if it yields one.
    ///
    /// # Errors
    /// An error ends the stream permanently.
    fn handle_frame(&mut self, frame: Self::Frame) -> Result<FrameOutcome<Self::Update>, Error>;

    /// Returns the update that reports a failed connection. The stream reconnects automatically.
    fn reconnecting(detail: String) -> Self::Update;
}

/// The result of handling one frame.
pub(crate) enum FrameOutcome<U> {
    /// There is nothing to report.
    Nothing,
    Update(U),
    /// This was the connection's last frame. If `leave` is set, the stream resumes on another node.
    Last {
        update: U,
        leave: bool,
    },
}

impl<U> FrameOutcome<U> {
    /// Converts a transient error into an update and a failover. Any other error ends the stream.
    pub(crate) fn problem(problem: Problem, update: impl FnOnce(String) -> U) -> Result<Self, Error> {
        if matches!(problem.retry, Retry::SameRequest | Retry::OtherNode) {
            return Ok(Self::Last { update: update(problem.to_string()), leave: true });
        }
        Err(problem.into())
    }
}

/// Opens `call` as a stream of updates that reconnects automatically. It ends only after yielding an error.
pub(crate) fn open_resumable<F: FrameHandler>(
    client: Coracle,
    call: ApiCall,
    heartbeat: Duration,
    frames: F,
) -> BoxStream<'static, Result<F::Update, Error>> {
    let heartbeat = heartbeat.min(MAX_WAIT);
    let call = call.flag("watch", true);
    let reader = ResumableReader {
        connect_deadline: Some(Instant::now() + client.deadline()),
        node: client.transport.routes.liveness(client.transport.routes.in_use()),
        client,
        call: call.header("accept", "application/x-ndjson"),
        heartbeat,
        buffering: Buffering::default(),
        idle_timeout: heartbeat.mul_f64(2.5).max(Duration::from_secs(1)),
        frames,
        backoff: Backoff::default(),
        connect_failures: ConnectFailures::default(),
        open: None,
        cluster: None,
        generation: 0,
        buffer: BytesMut::new(),
        scanned: 0,
        ready: VecDeque::new(),
    };

    let updates = futures::stream::unfold(Some(reader), |reader| async move {
        let mut reader = reader?;
        let lifecycle = Arc::clone(&reader.client.lifecycle);
        let update = tokio::select! {
            biased;
            () = lifecycle.closing() => return Some((Err(Error::Closed { effect: Effect::None }), None)),
            update = reader.next() => update,
        };
        let rest = update.is_ok().then_some(reader);
        Some((update, rest))
    });
    updates.boxed()
}

type Chunks = BoxStream<'static, reqwest::Result<bytes::Bytes>>;

struct ResumableReader<F: FrameHandler> {
    client: Coracle,
    call: ApiCall,
    heartbeat: Duration,
    buffering: Buffering,
    /// The connection is considered dead after this long without data.
    idle_timeout: Duration,
    frames: F,
    backoff: Backoff,
    /// The deadline for the first connection. `None` once one has been established.
    connect_deadline: Option<Instant>,
    connect_failures: ConnectFailures,
    open: Option<Chunks>,
    /// The node at which the stream was opened. Other calls may have failed over since.
    node: Arc<Liveness>,
    /// The cluster that the position belongs to.
    cluster: Option<ClusterIdentity>,
    /// The generation of the credentials with which the stream was opened.
    generation: u64,
    /// The bytes of an incomplete line. The first `scanned` of them contain no newline.
    buffer: BytesMut,
    scanned: usize,
    ready: VecDeque<F::Update>,
}

impl<F: FrameHandler> ResumableReader<F> {
    async fn next(&mut self) -> Result<F::Update, Error> {
        loop {
            if let Some(update) = self.ready.pop_front() {
                return Ok(update);
            }
            let step = match self.open.take() {
                None => self.reconnect().await?,
                Some(chunks) => self.read(chunks).await?,
            };
            if let Some(update) = step {
                return Ok(update);
            }
        }
    }

    /// Opens the stream at the resume position. A transient failure is reported as an update and then retried.
    async fn reconnect(&mut self) -> Result<Option<F::Update>, Error> {
        let call = self.resume_call();
        let transport = &self.client.transport;
        let generation = transport.rotation.generation();
        let timeout = transport.attempt_timeout + self.buffering.head_delay(self.idle_timeout);
        let node = transport.routes.liveness(transport.routes.in_use());

        let opened = tokio::select! {
            biased;
            opened = transport.open(&call, timeout) => opened?,
            () = self.buffering.detect(&node, &self.client) => return Ok(None),
        };
        if opened.is_err() {
            self.buffering.note_failure();
        }

        match opened {
            Ok((route, response)) => self.on_connect(route, response, generation),
            Err(AttemptError::Problem { problem, .. })
                if problem.error_code() == ErrorCode::EpochChanged && self.frames.recover_from_restore() =>
            {
                Ok(None)
            }
            Err(failure) if transport.should_retry_auth(&failure, generation, self.client.deadline()) => {
                tokio::time::sleep(self.backoff.next().min(ROTATION_POLL)).await;
                Ok(None)
            }
            Err(failure) => self.on_connect_failure(failure).await,
        }
    }

    /// Returns the request that opens the stream at the resume position.
    fn resume_call(&mut self) -> ApiCall {
        let heartbeat = Span::from(self.buffering.heartbeat(self.heartbeat)).to_string();
        let call = self.call.clone().query("heartbeat", heartbeat);
        let mut call = self.frames.resume(call);
        if let Some(limit) = self.buffering.start_response() {
            call = call.query("limit", limit.to_string()).header("coracle-catch-up", "true");
        }
        // Marked as waiting, so that abandoning a request that is held back does not count against the node.
        self.client.traced(call.taking(BUFFERED_PAUSE))
    }

    /// Starts reading `response`, which was requested with the credentials of `generation`.
    fn on_connect(
        &mut self,
        route: Route,
        response: reqwest::Response,
        generation: u64,
    ) -> Result<Option<F::Update>, Error> {
        let header = response.headers().get(ClusterIdentity::HEADER);
        let cluster: Option<ClusterIdentity> = header.and_then(|it| it.to_str().ok()?.parse().ok());
        // A restored cluster recognizes an old position itself. Any other would take it for one of its own.
        if let Some(cluster) = cluster
            && let Some(previous) = self.cluster.replace(cluster)
            && cluster.conflicts_with(&previous)
            && cluster.epoch <= previous.epoch
        {
            self.buffering.note_failure();
            return self.frames.start_over();
        }

        self.node = self.client.transport.routes.liveness(route);
        self.generation = generation;
        self.connect_deadline = None;
        self.buffer.clear();
        self.scanned = 0;
        self.frames.on_connect();
        self.open = Some(response.bytes_stream().boxed());
        Ok(None)
    }

    /// Pauses before the next attempt. Fails if `failure` is permanent, or the first connection has run out of time.
    async fn on_connect_failure(&mut self, failure: AttemptError) -> Result<Option<F::Update>, Error> {
        let transport = &self.client.transport;
        let effect = Effect::None;
        let (passing, pause) = match &failure {
            AttemptError::Problem { problem, retry_after } => (
                // The node may still count the broken connection toward the stream limit.
                matches!(problem.retry, Retry::SameRequest | Retry::OtherNode)
                    || (problem.error_code() == ErrorCode::LimitReached && self.connect_deadline.is_none()),
                retry_after.unwrap_or_default(),
            ),
            _ => (true, Duration::ZERO),
        };

        let mut pause = pause.max(self.backoff.next());
        if self.connect_deadline.is_some() {
            pause = self
                .connect_failures
                .next_delay(transport, &failure, pause)
                .map_err(|last| last.into_error(effect))?;
        }
        if !passing || self.connect_deadline.is_some_and(|end| Instant::now() + pause >= end) {
            return Err(failure.into_error(effect));
        }

        tokio::time::sleep(pause).await;
        Ok((!transport.contact.reports_waiting()).then(|| F::reconnecting(failure.detail())))
    }

    /// Reads the next chunk, and keeps the connection unless it has ended.
    async fn read(&mut self, mut chunks: Chunks) -> Result<Option<F::Update>, Error> {
        // A short heartbeat must not end every connection before a buffering proxy is detected.
        let least =
            if self.buffering.is_in_doubt() { BUFFERED_PAUSE + PROBE_INTERVAL } else { Duration::ZERO };
        let chunk = self.client.transport.while_responsive(&self.node, chunks.next());
        let chunk = tokio::select! {
            biased;
            chunk = tokio::time::timeout(self.idle_timeout.max(least), chunk) => chunk,
            () = self.buffering.detect(&self.node, &self.client) => return Ok(None),
        };

        let detail = match chunk {
            Ok(Ok(Some(Ok(chunk)))) => {
                self.node.note_frame();
                self.buffer.extend_from_slice(&chunk);
                if self.handle_lines()? {
                    self.open = Some(chunks);
                }
                return Ok(None);
            }
            Ok(Ok(Some(Err(error)))) => {
                self.client.transport.routes.note_broken(self.node.route());
                error.to_string()
            }
            Ok(Ok(None)) => "the connection was closed".to_owned(),
            Ok(Err(NodeSilent)) => "the node is silent, and another one responds".to_owned(),
            Err(_) => "no data or heartbeat arrived in time".to_owned(),
        };
        Ok(Some(self.on_disconnect(detail).await))
    }

    /// Handles a lost connection. An incomplete line is discarded, because the server resends it.
    async fn on_disconnect(&mut self, detail: String) -> F::Update {
        self.buffering.note_failure();
        self.client.transport.routes.fail_over(self.node.route());
        tokio::time::sleep(self.backoff.next()).await;
        F::reconnecting(detail)
    }

    /// Whether to reopen a stream that this error has ended, to find out if other credentials are accepted.
    fn may_have_other_credentials(&self, error: &Error) -> bool {
        let transport = &self.client.transport;
        match error.error_code() {
            Some(ErrorCode::Unauthenticated) => {
                transport.has_replaceable_identity()
                    || transport.credentials.as_ref().is_some_and(|it| it.is_renewable())
            }
            Some(ErrorCode::PermissionDenied) => {
                transport.reload_credentials() || transport.rotation.generation() != self.generation
            }
            _ => false,
        }
    }

    /// Converts all complete lines into updates. Returns false if one of them was the connection's last frame.
    fn handle_lines(&mut self) -> Result<bool, Error> {
        while let Some(found) = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\n') {
            let line = self.buffer.split_to(self.scanned + found);
            self.buffer.advance(1);
            self.scanned = 0;
            if line.iter().all(u8::is_ascii_whitespace) {
                continue;
            }

            let frame = serde_json::from_slice(&line).map_err(|error| {
                let start: String = String::from_utf8_lossy(&line).chars().take(200).collect();
                Error::Protocol(format!("{error} frame={start:?}"))
            })?;
            self.backoff.reset();

            let taken = match self.frames.handle_frame(frame) {
                Err(error) if self.may_have_other_credentials(&error) => {
                    FrameOutcome::Last { update: F::reconnecting(error.to_string()), leave: false }
                }
                taken => taken?,
            };
            match self.buffering.note_frame(&line) {
                FrameRole::Ordinary => {}
                FrameRole::Repeated => continue,
                FrameRole::Limit => return Ok(false),
            }

            match taken {
                FrameOutcome::Nothing => {}
                FrameOutcome::Update(update) => self.ready.push_back(update),
                FrameOutcome::Last { update, leave } => {
                    self.buffering.note_failure();
                    if leave {
                        self.client.transport.routes.fail_over(self.node.route());
                    }
                    self.ready.push_back(update);
                    return Ok(false);
                }
            }
        }

        self.scanned = self.buffer.len();
        Ok(true)
    }
}
