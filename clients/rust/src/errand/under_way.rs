//! The errands of a client that are under way, so that "drop it, then take it again" happens in that order.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::Coracle;
use crate::call::Call;

/// By the path of the call, then by number. A channel is closed when its errand is over.
type Marks = HashMap<String, BTreeMap<u64, watch::Sender<()>>>;

#[derive(Debug, Default)]
pub(crate) struct UnderWay {
    marks: Mutex<Marks>,
    next: AtomicU64,
}

/// An errand is under way until this is dropped.
pub(super) struct Mark {
    all: Arc<UnderWay>,
    path: String,
    number: u64,
}

impl UnderWay {
    pub(super) fn mark(self: &Arc<Self>, call: &Call) -> Mark {
        let (path, number) = (call.bare_path().to_owned(), self.next.fetch_add(1, Ordering::Relaxed));
        self.marks().entry(path.clone()).or_default().insert(number, watch::Sender::new(()));
        Mark { all: Arc::clone(self), path, number }
    }

    fn like(&self, call: &Call) -> Vec<watch::Receiver<()>> {
        self.marks()
            .get(call.bare_path())
            .into_iter()
            .flat_map(BTreeMap::values)
            .map(watch::Sender::subscribe)
            .collect()
    }

    fn marks(&self) -> MutexGuard<'_, Marks> {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        let mut marks = self.all.marks();
        let Some(of_path) = marks.get_mut(&self.path) else { return };
        of_path.remove(&self.number);
        if of_path.is_empty() {
            marks.remove(&self.path);
        }
    }
}

/// Wait for the errands that are under way to the path of `call` now, for at most the time of one attempt.
pub(crate) async fn wait_for_earlier(client: &Coracle, call: &Call) {
    let earlier = client.under_way.like(call);
    let all_over = async {
        for mut errand in earlier {
            let _ = errand.changed().await;
        }
    };
    let _ = tokio::time::timeout(client.transport.attempt_timeout.min(client.deadline()), all_over).await;
}
