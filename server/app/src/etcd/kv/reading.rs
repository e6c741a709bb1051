//! Evaluates a read-only transaction at one revision, in batches, within its deadline and the size limit of its
//! response.

use std::sync::Arc;

use coracle_store::etcd::{
    ANSWER_BYTES, Compare, Found, Gathering, Keys, Query, Room, Step, Stepped, Transacted, Transaction,
};
use coracle_store::{Key, Record, Refusal, Revision};
use tokio::time::Instant;

use super::{SLICE, in_time, scan};
use crate::refusal::refused;
use crate::{App, Fault};

/// The fixed cost of one scan, expressed as a number of keys.
const A_LOOK: usize = 8;

struct Reading<'a> {
    app: &'a App,
    /// The newest revision when the transaction started.
    now: Revision,
    deadline: Instant,
    room: Room,
    /// Keys scanned since the task last yielded.
    work: usize,
    /// `now` has been compacted since.
    is_overtaken: bool,
}

pub async fn read(
    app: &App,
    transaction: &Transaction,
    deadline: Instant,
) -> Result<(Transacted, Revision), Fault> {
    loop {
        let (now, held) =
            app.node.read(|store| (store.revision(), store.live_bytes() + store.history().bytes as u64));
        // The limit fits the result of any single range. Many such results could exhaust the node's memory.
        let room = Room::new(usize::try_from(held).unwrap_or(usize::MAX).saturating_add(ANSWER_BYTES));
        let mut reading = Reading { app, now, deadline, room, work: 0, is_overtaken: false };
        match reading.transaction(transaction).await {
            Err(_) if reading.is_overtaken => in_time(deadline)?,
            read => return Ok((read?, now)),
        }
    }
}

impl Reading<'_> {
    async fn transaction(&mut self, transaction: &Transaction) -> Result<Transacted, Fault> {
        let mut succeeded = true;
        for compare in &transaction.compares {
            succeeded = succeeded && self.holds(compare).await?;
        }
        let mut steps = Vec::new();
        for step in if succeeded { &transaction.then } else { &transaction.otherwise } {
            let stepped = match step {
                Step::Range(query) => Stepped::Range(self.find(query).await?),
                Step::Nested(nested) => Stepped::Nested(Box::pin(self.transaction(nested)).await?),
                Step::Put(_) | Step::Delete(..) => return Err(refused(&Refusal::Malformed, self.now)),
            };
            steps.push((self.now, stepped));
        }
        Ok(Transacted { succeeded, steps })
    }

    async fn holds(&mut self, compare: &Compare) -> Result<bool, Fault> {
        let mut of_all = None;
        let judge = |_: &Key, record: &Arc<Record>| {
            of_all = Some(of_all.unwrap_or(true) && compare.holds_of(Some(record)));
        };
        self.scan(&compare.keys, None, judge).await?;
        Ok(of_all.unwrap_or_else(|| compare.holds_of(None)))
    }

    async fn find(&mut self, query: &Query) -> Result<Found, Fault> {
        if query.at > Some(self.now) {
            return Err(refused(&Refusal::FutureRevision(self.now), self.now));
        }
        let mut gathering = Gathering::new(query);
        self.scan(&query.keys, query.at, |key, record| gathering.take(key, record)).await?;
        self.room.found(gathering.finish()).map_err(|refusal| refused(&refusal, self.now))
    }

    async fn scan(
        &mut self,
        keys: &Keys,
        at: Option<Revision>,
        mut take: impl FnMut(&Key, &Arc<Record>),
    ) -> Result<(), Fault> {
        if self.work >= SLICE {
            self.work = 0;
            tokio::task::yield_now().await;
            in_time(self.deadline)?;
        }
        self.work += A_LOOK;
        let scanned = scan(self.app, keys, at.or(Some(self.now)), |key, record| {
            self.work += 1;
            take(key, record);
        });
        scanned.await.map(drop).inspect_err(|_| self.is_overtaken = at.is_none())
    }
}
