//! ② The census: sums over all locks, queues and subscriptions, for metrics.
//!
//! The state keeps no such sums, so they are counted: [`SLICE`] objects under one hold of its lock, [`STEP`] of a family for
//! one caller. Where there are more the next caller goes on, and all are told the last count that was finished, with its age.

mod subscriptions;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use coracle_recipes::lock;
pub use coracle_recipes::queue::Backlog;
use coracle_recipes::queue::{self, DEAD};
use coracle_store::{Timestamp, View};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::App;
pub use subscriptions::Subscriptions;

const SLICE: usize = 100;
const STEP: usize = 10_000;

type Names = fn(View<'_>, &str, Option<&str>, usize) -> Vec<String>;

/// See the module.
#[derive(Default)]
pub struct Census {
    locks: Mutex<Rounds<Locks>>,
    queues: Mutex<Rounds<Queues>>,
    subscriptions: Mutex<Rounds<Subscriptions>>,
}

/// A finished count.
#[derive(Clone)]
pub struct Count<T> {
    pub sum: T,
    pub began: Instant,
}

#[derive(Clone, Default)]
pub struct Locks {
    pub all: u64,
    pub waiters: u64,
}

#[derive(Clone, Default)]
pub struct Queues {
    pub all: u64,
    /// Messages in the order of [`Backlog::states`], but for dead letters.
    pub messages: [u64; 5],
    /// Messages in queues whose names end with [`DEAD`].
    pub dead: u64,
    /// Of all messages but those.
    pub oldest: Duration,
    /// The same of the queues that have ready messages.
    pub oldest_of_backlog: Duration,
    /// The sum of [`Backlog::dropped`].
    pub dropped: u64,
    /// Queues with messages for which there was no place among the named.
    pub unnamed: u64,
    named: BTreeMap<Urgency, Backlog>,
}

/// Dead letters are old by their nature, and must not take the place of a queue that is stuck.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Urgency {
    is_alive: bool,
    age: Duration,
    name: Reverse<String>,
}

impl Census {
    /// `None` until all have been counted once.
    pub async fn locks(&self, app: &App) -> Option<Count<Locks>> {
        let add = |sum: &mut Locks, view: View<'_>, name: &str| {
            sum.all += 1;
            sum.waiters += lock::waiting(view, name);
        };
        self.locks.lock().await.go_on(app, lock::names, add).await
    }

    /// The same; ages are as of the log time `now`.
    pub async fn queues(&self, app: &App, now: Timestamp) -> Option<Count<Queues>> {
        let add = |sum: &mut Queues, view: View<'_>, name: &str| {
            if let Some(backlog) = queue::backlog(view, name) {
                sum.add(name, backlog, now, app.config.metrics_queues);
            }
        };
        self.queues.lock().await.go_on(app, queue::list, add).await
    }
}

impl Queues {
    /// The queues with the oldest messages, each with the age of its oldest.
    pub fn named(&self) -> impl Iterator<Item = (&str, Duration, &Backlog)> {
        self.named.iter().rev().map(|(urgency, backlog)| (urgency.name.0.as_str(), urgency.age, backlog))
    }

    fn add(&mut self, name: &str, backlog: Backlog, now: Timestamp, named_max: usize) {
        self.all += 1;
        self.dropped += backlog.dropped;
        let Some(sent) = backlog.oldest else { return };
        let (age, is_alive) = (Duration::from_millis(now.0.saturating_sub(sent.0)), !name.ends_with(DEAD));
        for (sum, (_, count)) in self.messages.iter_mut().zip(backlog.states()) {
            *if is_alive { sum } else { &mut self.dead } += count;
        }
        if is_alive {
            self.oldest = self.oldest.max(age);
        }
        if is_alive && backlog.ready > 0 {
            self.oldest_of_backlog = self.oldest_of_backlog.max(age);
        }
        self.named.insert(Urgency { is_alive, age, name: Reverse(name.to_owned()) }, backlog);
        if self.named.len() > named_max {
            self.named.pop_first();
            self.unnamed += 1;
        }
    }
}

#[derive(Default)]
struct Rounds<T> {
    /// With the last name that is in it.
    under_way: Option<(Count<T>, Option<String>)>,
    finished: Option<Count<T>>,
}

impl<T: Clone + Default> Rounds<T> {
    /// A caller that goes away leaves the count as far as it has come.
    async fn go_on(
        &mut self,
        app: &App,
        names: Names,
        add: impl Fn(&mut T, View<'_>, &str),
    ) -> Option<Count<T>> {
        for _ in 0..STEP / SLICE {
            let anew = || (Count { sum: T::default(), began: Instant::now() }, None);
            let (count, after) = self.under_way.get_or_insert_with(anew);
            let more = app.node.read(|store| {
                let mut names = names(store.view(), "", after.as_deref(), SLICE + 1).into_iter();
                for name in names.by_ref().take(SLICE) {
                    add(&mut count.sum, store.view(), &name);
                    *after = Some(name);
                }
                names.len() > 0
            });
            if !more {
                self.finished = self.under_way.take().map(|(count, _)| count);
                break;
            }
            tokio::task::yield_now().await;
        }
        self.finished.clone()
    }
}
