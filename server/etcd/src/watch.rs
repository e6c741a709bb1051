//! etcd's Watch service. Requests create and cancel watches, and the events of all of them share one response stream.

mod access;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use coracle_app::access::{Pass, Vigil};
use coracle_app::etcd::kv::floor;
use coracle_app::etcd::watch::{Told, Wanted, Watches};
use coracle_store::etcd::Keys;
use coracle_store::{Event as Happened, Revision};
use futures::{Stream, StreamExt, stream};
use prost::Message;

use crate::call::{Answer, Call, MESSAGE_BYTES, Said};
use crate::wire::kv::KeyValue;
use crate::wire::watch::{Create, Event, WatchRequest, WatchResponse};
use crate::{errors, kv};

pub use access::turn_away;

/// The watch ID in a response that applies to all watches, or to a watch that was not created.
const NO_WATCH: i64 = -1;
/// Bytes of changes that are batched for a client that accepts fragmented responses.
const FRAGMENTED_BYTES: usize = 16 * 1024 * 1024;

pub fn watch(
    call: Call,
    requests: impl Stream<Item = Answer<WatchRequest>> + Send + Unpin,
) -> Answer<impl Stream<Item = Answer<WatchResponse>> + Send> {
    let beat = call.app.config.etcd_progress_interval.as_duration();
    let watches = Watches::open(&call.app, Some(beat)).said()?.with_leader(call.needs_leader);
    let vigil = (!call.pass.is_stranger()).then(|| Vigil::new(&call.app, call.pass.clone()));
    let open = Open {
        call,
        vigil,
        watches,
        forms: BTreeMap::new(),
        next_id: 0,
        is_new: true,
        unsent: VecDeque::new(),
    };
    Ok(stream::try_unfold((open, requests.fuse()), |(mut open, mut requests)| async move {
        loop {
            if let Some(response) = open.unsent.pop_front() {
                // A policy change is visible in the state before its watchers are woken, so each response is checked
                // too.
                if response.events.is_empty() || open.goes_on(response.watch_id)? {
                    return Ok(Some((response, (open, requests))));
                }
                continue;
            }
            let due = poll_fn(|context| open.vigil.as_mut().map_or(Poll::Pending, |it| it.poll_due(context)));
            // A client that has closed its request stream still receives responses.
            tokio::select! {
                biased;
                () = due => open.review().await?,
                Some(request) = requests.next() => open.take(request?).await?,
                told = open.watches.next() => open.tell(told.said()?),
            }
        }
    }))
}

/// The state of one `Watch` stream.
struct Open {
    call: Call,
    /// Signals when the permissions of the watches must be checked again. An anonymous caller needs only the stream's
    /// check.
    vigil: Option<Vigil>,
    watches: Watches,
    forms: BTreeMap<i64, Form>,
    /// The lowest ID that may be free for a watch whose request names none.
    next_id: i64,
    /// No watch has been requested on this stream yet.
    is_new: bool,
    unsent: VecDeque<WatchResponse>,
}

/// The options and auth context of one watch.
struct Form {
    /// Events after this revision include `prev_kv`. etcd omits it at the compacted revision, and Kubernetes relies on
    /// that.
    previous_after: Option<Revision>,
    in_fragments: bool,
    /// A separate context, so that a revoked permission ends only this watch.
    pass: Pass,
}

impl Open {
    fn answer(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.call.header(revision), watch_id, ..WatchResponse::default() }
    }

    fn end(&self, watch_id: i64) -> WatchResponse {
        WatchResponse { header: self.call.header_now(), watch_id, canceled: true, ..WatchResponse::default() }
    }

    async fn take(&mut self, request: WatchRequest) -> Answer<()> {
        if let Some(create) = request.create {
            let response = Box::pin(self.create(&create)).await?;
            self.unsent.push_back(response);
        } else if let Some(id) = request.cancel.map(|cancel| cancel.watch_id) {
            // This includes a watch that compaction has ended, whose ID stays in use until the client cancels it.
            self.watches.remove(id);
            let was_there = self.forms.remove(&id).is_some();
            self.unsent.extend(was_there.then(|| self.end(id)));
        } else if request.progress.is_some() {
            self.watches.ask_progress();
        }
        Ok(())
    }

    async fn create(&mut self, create: &Create) -> Answer<WatchResponse> {
        let refusal = WatchResponse { created: true, ..self.end(NO_WATCH) };
        let refused = |why: &str| Ok(WatchResponse { cancel_reason: why.to_owned(), ..refusal });
        let keys = kv::keys(if create.key.is_empty() { &[0] } else { &create.key }, &create.range_end)?;
        let Ok(from) = u64::try_from(create.start_revision) else { return refused(errors::COMPACTED) };
        let pass = match self.admit(&keys).await {
            Ok(pass) => pass,
            Err(fault) => return refused(&self.reason(&fault)?),
        };
        if matches!(&keys, Keys::Range(start, Some(end)) if end <= start) {
            return refused("mvcc: watcher range is empty");
        }
        let id = match create.watch_id {
            0 => {
                let id = (self.next_id..i64::MAX).find(|id| !self.forms.contains_key(id)).unwrap_or_default();
                self.next_id = id + 1;
                id
            }
            id if self.forms.contains_key(&id) => {
                return refused("mvcc: duplicate watch ID provided on the WatchStream");
            }
            id => id,
        };
        let all = Wanted::all_of(&keys);
        let wanted = Wanted {
            from: (from > 0).then_some(Revision(from)),
            puts: !create.filters.contains(&0),
            deletes: !create.filters.contains(&1),
            progress: create.progress_notify,
            together: if create.fragment { FRAGMENTED_BYTES } else { all.together },
            ..all
        };
        // Reaching a limit of the node ends the whole stream. Clients retry that, but not the rejection of one watch.
        let revision = self.watches.add(&self.call.caller(), id, wanted).await.said()?;
        let previous_after = create.prev_kv.then(|| floor(&self.call.app));
        self.forms.insert(id, Form { previous_after, in_fragments: create.fragment, pass });
        Ok(WatchResponse { created: true, ..self.answer(id, revision) })
    }

    fn tell(&mut self, told: Told) {
        match told {
            Told::Progress { id, revision } => {
                self.unsent.push_back(self.answer(id.unwrap_or(NO_WATCH), revision));
            }
            Told::Compacted { id, oldest } => {
                // The header has no revision, because a client that resumed from it would miss the events in between.
                let ended = WatchResponse { canceled: true, ..self.answer(id, Revision(0)) };
                self.unsent.push_back(WatchResponse { compact_revision: oldest.0.cast_signed(), ..ended });
            }
            Told::Events { id, events, revision } => {
                let Some(form) = self.forms.get(&id) else { return };
                let (mut response, mut bytes) = (self.answer(id, revision), 0);
                for (revision, happened) in &events {
                    let event = event(
                        *revision,
                        happened,
                        form.previous_after.is_some_and(|floor| *revision > floor),
                    );
                    if form.in_fragments {
                        // Allow 8 bytes for the event's tag and length, and 64 for the rest of the response.
                        let more = event.encoded_len() + 8;
                        if bytes > 0 && bytes + more + 64 > MESSAGE_BYTES {
                            let events = std::mem::take(&mut response.events);
                            self.unsent.push_back(WatchResponse {
                                events,
                                fragment: true,
                                ..response.clone()
                            });
                            bytes = 0;
                        }
                        bytes += more;
                    }
                    response.events.push(event);
                }
                self.unsent.push_back(response);
            }
        }
    }
}

fn event(
    revision: Revision,
    Happened { key, record, previous, .. }: &Happened,
    with_previous: bool,
) -> Event {
    let gone = || KeyValue {
        key: Bytes::copy_from_slice(key.name()),
        mod_revision: revision.0.cast_signed(),
        ..KeyValue::default()
    };
    let is_new = record.as_ref().is_some_and(|record| record.create_revision == revision);
    Event {
        kind: record.is_none().into(),
        kv: Some(record.as_ref().map_or_else(gone, |record| kv::key_value(key, record))),
        prev_kv: previous
            .as_ref()
            .filter(|_| with_previous && !is_new)
            .map(|record| kv::key_value(key, record)),
    }
}
