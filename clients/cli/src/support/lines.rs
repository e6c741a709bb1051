//! Implements `--lines`, which sends each line of a file or pipe as a message.
//!
//! The lines of each read are sent before the next read, so a slow pipe is not held back and memory is bounded. Batches
//! are atomic and sent one at a time, so what has been sent is always the start of the input.

mod splitter;

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use coracle_client::Error;
use coracle_client::api::{Effect, ErrorCode, Value};
use serde::Serialize;

use self::splitter::{Line, LineSplitter};
use crate::supervisor::{Signal, Signals, signals};
use crate::support::connection::Connection;
use crate::support::exit::{Failure, INTERRUPTED};
use crate::support::input::STDIO_NAME;
use crate::support::value_arg::ValueArg;

const READ_BYTES: usize = 256 * 1024;
/// The most messages that a server accepts in one request.
const MAX_BATCH: usize = 1000;

/// The command's result. Line numbers start at 1, and include blank lines.
#[derive(Default, Serialize)]
struct SendProgress {
    /// The number of messages that the cluster has confirmed.
    sent: usize,
    /// The line of the last of them, or 0.
    last_line: u64,
    /// The last line of a batch whose outcome is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    unknown_until_line: Option<u64>,
}

impl SendProgress {
    fn report_incomplete(&self) {
        let next = self.last_line + 1;
        let rest = match self.unknown_until_line {
            Some(last) => {
                format!("of lines {next} to {last}, either all or none were sent; no later line was")
            }
            None => format!("nothing was sent from line {next} on"),
        };
        report!("coracle: {rest} sent={} last_line={}", self.sent, self.last_line);
    }
}

/// Passes the lines of `source` to `send_batch`, and prints how many were sent, also after a failure or a signal.
pub async fn send(
    connection: &Connection,
    source: &ValueArg,
    send_batch: impl AsyncFn(Vec<Value>) -> Result<(), Error>,
) -> Result<(), Failure> {
    if connection.curl {
        return Err(Failure::Usage("there is no curl command for --lines: it sends many requests".into()));
    }
    let input = Arc::new(open(source.file.as_deref())?);

    let mut sender = LineSender {
        source,
        send_batch,
        listener: Signals::listen(),
        signal: None,
        progress: SendProgress::default(),
    };
    let result = Box::pin(sender.send_input(&input)).await;
    let LineSender { listener, signal, progress, .. } = sender;

    if result.is_err() {
        progress.report_incomplete();
    }
    let fields = [("sent", progress.sent.to_string()), ("last line", progress.last_line.to_string())];
    let printed = connection.output().item(&progress, &fields);

    listener.close();
    match signal {
        Some(signal) => Err(signals::die_of(signal)),
        None => result.and(printed),
    }
}

struct LineSender<'a, F> {
    source: &'a ValueArg,
    send_batch: F,
    listener: Signals,
    /// The signal that ends the command.
    signal: Option<Signal>,
    progress: SendProgress,
}

impl<F: AsyncFn(Vec<Value>) -> Result<(), Error>> LineSender<'_, F> {
    async fn send_input(&mut self, input: &Arc<File>) -> Result<(), Failure> {
        let mut splitter = LineSplitter::default();
        loop {
            let chunk = tokio::select! {
                biased;
                signal = self.listener.fatal() => {
                    self.signal = Some(signal);
                    return Err(Failure::Exit(INTERRUPTED));
                }
                chunk = read(Arc::clone(input)) => chunk?,
            };

            let mut lines = Vec::new();
            let outcome = splitter.push(&chunk, &mut lines);
            self.send_lines(&lines).await?;
            outcome.map_err(Failure::Other)?;

            if chunk.is_empty() {
                return Ok(());
            }
        }
    }

    /// Halves a batch that does not fit. That adapts to the server's limits, and stops at the line that is rejected.
    async fn send_lines(&mut self, mut lines: &[Line]) -> Result<(), Failure> {
        let mut size = MAX_BATCH;
        while !lines.is_empty() {
            let (batch, rest) = lines.split_at(size.min(lines.len()));
            match self.request(batch).await {
                Ok(()) => lines = rest,
                Err(Failure::Client(error)) if batch.len() > 1 && may_fit_in_parts(&error) => {
                    size = batch.len() / 2;
                }
                Err(failure) => return Err(failure),
            }

            if self.signal.is_some() {
                return Err(Failure::Exit(INTERRUPTED));
            }
        }
        Ok(())
    }

    /// Sends one batch, and records its outcome. Only a second signal abandons the request.
    async fn request(&mut self, batch: &[Line]) -> Result<(), Failure> {
        let last_line = batch.last().map_or(0, |line| line.number);
        let values = batch.iter().map(|line| self.source.typed(line.bytes.clone())).collect();
        let mut response = pin!((self.send_batch)(values));

        let result = loop {
            tokio::select! {
                result = &mut response => break result,
                signal = self.listener.fatal() => {
                    if self.signal.replace(signal).is_some() {
                        self.progress.unknown_until_line = Some(last_line);
                        return Err(Failure::Exit(INTERRUPTED));
                    }
                    report!("coracle: waiting for the last batch; interrupt again to exit at once");
                }
            }
        };

        if let Err(error) = result {
            self.progress.unknown_until_line = (error.effect() != Effect::None).then_some(last_line);
            return Err(error.into());
        }
        self.progress.sent += batch.len();
        self.progress.last_line = last_line;
        Ok(())
    }
}

fn may_fit_in_parts(error: &Error) -> bool {
    let is_over_limit =
        matches!(error.error_code(), Some(ErrorCode::TooLarge | ErrorCode::QueueFull | ErrorCode::TopicFull));
    is_over_limit && error.effect() == Effect::None
}

fn open(file: Option<&Path>) -> Result<File, Failure> {
    if let Some(file) = file.filter(|file| *file != Path::new(STDIO_NAME)) {
        return File::open(file).map_err(|error| Failure::Other(format!("{error} path={}", file.display())));
    }
    if io::stdin().is_terminal() {
        report!("coracle: sending each line of standard input; press Ctrl-D to finish");
    }
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Returns what has arrived, which is nothing only at the end of the input.
async fn read(input: Arc<File>) -> io::Result<Vec<u8>> {
    let blocking = move || {
        let mut chunk = vec![0; READ_BYTES];
        loop {
            match input.as_ref().read(&mut chunk) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                length => return length.map(|length| chunk[..length].to_vec()),
            }
        }
    };
    tokio::task::spawn_blocking(blocking).await?
}
