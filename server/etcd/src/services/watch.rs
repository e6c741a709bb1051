//! etcd's Watch service. Requests create and cancel watches, and the events of all of them share one response stream.

mod auth;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use coracle_app::auth::{AuthContext, RevocationWatcher};
use coracle_app::etcd::kv::compaction_floor;
use coracle_app::etcd::watch::{EtcdWatchUpdate, WatchSet, WatcherOptions};
use coracle_store::etcd::EtcdKeyRange;
use coracle_store::{Event as Happened, Revision};
use futures::{Stream, StreamExt, stream};
use prost::Message;

use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::services::kv;
use crate::wire::MESSAGE_BYTES;
use crate::wire::kv::KeyValue;
use crate::wire::watch::{Event, WatchCreateRequest, WatchRequest, WatchResponse};

pub use auth::reject_unauthenticated;

/// The watch ID in a response that applies to all watches, or to a watch that was not created.
const NO_WATCH: i64 = -1;
/// Bytes of changes that are batched for a client that accepts fragmented responses.
const FRAGMENTED_BYTES: usize = 16 * 1024 * 1024;

pub fn watch(
    call: EtcdCall,
    requests: impl Stream<Item = GrpcResult<WatchRequest>> + Send + Unpin,
) -> GrpcResult<impl Stream<Item = GrpcResult<WatchResponse>> + Send> {
    let progress_interval = call.app.config.etcd_progress_interval.as_duration();
    let watches = WatchSet::open(&call.app, Some(progress_interval)).or_status()?;
    let revocation_watcher =
        (!call.auth.is_anonymous()).then(|| RevocationWatcher::new(&call.app, call.auth.clone()));

    let state = EtcdWatchStream {
        call,
        revocation_watcher,
        watches,
        options: BTreeMap::new(),
        next_id: 0,
        is_new: true,
        unsent: VecDeque::new(),
    };

    Ok(stream::try_unfold((state, requests.fuse()), |(mut state, mut requests)| async move {
        loop {
            if let Some(response) = state.unsent.pop_front() {
                // A policy change is visible in the state before its watchers are woken, so each response is checked
                // too.
                if response.events.is_empty() || state.recheck_watch(response.watch_id)? {
                    return Ok(Some((response, (state, requests))));
                }
                continue;
            }

            let due = poll_fn(|context| {
                state.revocation_watcher.as_mut().map_or(Poll::Pending, |it| it.poll_due(context))
            });
            // A client that has closed its request stream still receives responses.
            tokio::select! {
                biased;
                () = due => state.recheck_all_watches().await?,
                Some(request) = requests.next() => state.handle_request(request?).await?,
                update = state.watches.next() => state.queue_responses(update.or_status()?),
            }
        }
    }))
}

/// The state of one `Watch` stream.
struct EtcdWatchStream {
    call: EtcdCall,
    /// Signals when the permissions of the watches must be checked again. An anonymous caller needs only the stream's
    /// check.
    revocation_watcher: Option<RevocationWatcher>,
    watches: WatchSet,
    options: BTreeMap<i64, EtcdWatchOptions>,
    /// The lowest ID that may be free for a watch whose request names none.
    next_id: i64,
    /// No watch has been requested on this stream yet.
    is_new: bool,
    unsent: VecDeque<WatchResponse>,
}

/// The options and auth context of one watch.
struct EtcdWatchOptions {
    /// Events after this revision include `prev_kv`. etcd omits it at the compacted revision, and Kubernetes relies on
    /// that.
    previous_after: Option<Revision>,
    in_fragments: bool,
    /// A separate context, so that a revoked permission ends only this watch.
    auth: AuthContext,
}

impl EtcdWatchStream {
    fn response(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.call.header(revision), watch_id, ..WatchResponse::default() }
    }

    fn canceled_response(&self, watch_id: i64) -> WatchResponse {
        WatchResponse { header: self.call.header_now(), watch_id, canceled: true, ..WatchResponse::default() }
    }

    async fn handle_request(&mut self, request: WatchRequest) -> GrpcResult<()> {
        if let Some(create) = request.create {
            let response = Box::pin(self.create(&create)).await?;
            self.unsent.push_back(response);
        } else if let Some(id) = request.cancel.map(|cancel| cancel.watch_id) {
            // This includes a watch that compaction has ended, whose ID stays in use until the client cancels it.
            self.watches.remove(id);
            let was_there = self.options.remove(&id).is_some();
            self.unsent.extend(was_there.then(|| self.canceled_response(id)));
        } else if request.progress.is_some() {
            self.watches.request_progress();
        }
        Ok(())
    }

    async fn create(&mut self, create: &WatchCreateRequest) -> GrpcResult<WatchResponse> {
        let rejection = WatchResponse { created: true, ..self.canceled_response(NO_WATCH) };
        let refused = |why: &str| Ok(WatchResponse { cancel_reason: why.to_owned(), ..rejection });
        let keys = kv::keys(if create.key.is_empty() { &[0] } else { &create.key }, &create.range_end)?;
        let Ok(from) = u64::try_from(create.start_revision) else { return refused(errors::COMPACTED) };

        let from = if create.float_start_revision > 0.0 {
            before_rounding(from, coracle_app::etcd::epoch_start(&self.call.app))
        } else {
            from
        };
        let auth = match self.authorize_watch(&keys).await {
            Ok(auth) => auth,
            Err(error) => return refused(&self.cancel_reason(&error)?),
        };
        if matches!(&keys, EtcdKeyRange::Range(start, Some(end)) if end <= start) {
            return refused("mvcc: watcher range is empty");
        }

        let id = match create.watch_id {
            0 => {
                let id =
                    (self.next_id..i64::MAX).find(|id| !self.options.contains_key(id)).unwrap_or_default();
                self.next_id = id + 1;
                id
            }
            id if self.options.contains_key(&id) => {
                return refused("mvcc: duplicate watch ID provided on the WatchStream");
            }
            id => id,
        };

        let all = WatcherOptions::all_of(&keys);
        let wanted = WatcherOptions {
            from: (from > 0).then_some(Revision(from)),
            puts: !create.filters.contains(&0),
            deletes: !create.filters.contains(&1),
            progress: create.progress_notify,
            max_batch_bytes: if create.fragment { FRAGMENTED_BYTES } else { all.max_batch_bytes },
            ..all
        };

        // Reaching a limit of the node ends the whole stream. Clients retry that, but not the rejection of one watch.
        let revision = self.watches.add(&self.call.caller(), id, wanted).await.or_status()?;
        let previous_after = create.prev_kv.then(|| compaction_floor(&self.call.app));
        self.options.insert(id, EtcdWatchOptions { previous_after, in_fragments: create.fragment, auth });
        Ok(WatchResponse { created: true, ..self.response(id, revision) })
    }

    fn queue_responses(&mut self, update: EtcdWatchUpdate) {
        match update {
            EtcdWatchUpdate::Progress { id, revision } => {
                self.unsent.push_back(self.response(id.unwrap_or(NO_WATCH), revision));
            }
            EtcdWatchUpdate::Compacted { id, oldest } => {
                // The header has no revision, because a client that resumed from it would miss the events in between.
                let ended = WatchResponse { canceled: true, ..self.response(id, Revision(0)) };
                self.unsent.push_back(WatchResponse { compact_revision: oldest.0.cast_signed(), ..ended });
            }
            EtcdWatchUpdate::Events { id, events, revision } => {
                let Some(options) = self.options.get(&id) else { return };
                let mut response = self.response(id, revision);
                let mut bytes = 0;

                for (revision, happened) in &events {
                    let event = event(
                        *revision,
                        happened,
                        options.previous_after.is_some_and(|floor| *revision > floor),
                    );
                    if options.in_fragments {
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

/// The lowest revision of this epoch that a client may have meant by `sent`, if it prints numbers with 14 significant
/// digits, as Lua does. A watch from there may repeat events, but misses none.
fn before_rounding(sent: u64, epoch_start: Revision) -> u64 {
    let unit = 10_u64.pow(sent.checked_ilog10().unwrap_or(0).saturating_sub(13));
    match sent - unit / 2 {
        _ if unit == 1 || !sent.is_multiple_of(unit) => sent,
        lowest if sent < epoch_start.0 => lowest,
        lowest => lowest.max(epoch_start.0 + 1),
    }
}
