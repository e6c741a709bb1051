//! Marks values written at a fixed rate, so that watch streams can be checked for order and latency.

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::Instant;

/// The number of writing clients, in addition to the watchers. It is high enough that a slow response delays no write.
pub const WRITERS: usize = 10;

/// The origin of the times in marks. Writers and watchers are in the same process.
static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The prefix of a value: the writer, its sequence number, and the scheduled time of the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub writer: usize,
    pub turn: u64,
    pub due: Instant,
}

impl Mark {
    pub fn text(self) -> String {
        let due = self.due.saturating_duration_since(*BEGIN).as_micros();
        format!("{}:{}:{due}", self.writer, self.turn)
    }

    /// Parses the mark at the start of a value. A colon separates it from the rest.
    pub fn parse(value: &str) -> Result<Self> {
        let mut numbers = value.splitn(4, ':').map(str::parse::<u64>);
        let mut number =
            || numbers.next().context("event has an incomplete mark")?.context("event has an invalid mark");
        let writer = number()?;
        let turn = number()?;
        let due = number()?;
        Ok(Self { writer: usize::try_from(writer)?, turn, due: *BEGIN + Duration::from_micros(due) })
    }
}

/// The events received on one stream, checked against what was written.
#[derive(Default)]
pub struct Deliveries {
    pending: VecDeque<Mark>,
    /// The latest sequence number of each writer, or 0 before its first write.
    newest: [u64; WRITERS],
    /// The scheduled time of the last write consumed.
    pub due: Option<Instant>,
}

impl Deliveries {
    pub fn add(&mut self, value: &str) -> Result<Mark> {
        let mark = Mark::parse(value)?;
        self.pending.push_back(mark);
        Ok(mark)
    }

    /// Consumes the next event, or returns false if there is none. Each writer's events must arrive once and in order.
    pub fn take(&mut self) -> Result<bool> {
        let Some(mark) = self.pending.pop_front() else { return Ok(false) };
        let newest = self.newest.get_mut(mark.writer).context("event names an unknown writer")?;
        ensure!(*newest == 0 || mark.turn == *newest + 1, "an event was duplicated or missed");
        *newest = mark.turn;
        self.due = Some(mark.due);
        Ok(true)
    }
}
