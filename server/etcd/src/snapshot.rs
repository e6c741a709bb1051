//! `Maintenance.Snapshot`, which streams the keys and leases as a file that etcd can restore.
//!
//! See `docs/migration/import-from-etcd.md`.

use std::sync::Arc;
use std::time::Duration;

use coracle_app::etcd::dump::{self, Dump};
use coracle_etcd_file::{Contents, Entry, Lease, Snapshot};
use coracle_raft::world::aside;
use coracle_store::{Family, Key, Record};
use futures::{Stream, stream};
use tokio::sync::mpsc;
use tonic::Status;

use crate::call::{Answer, Call, Said};
use crate::wire::Nothing;
use crate::wire::cluster::SnapshotResponse;

pub async fn snapshot(call: Call, _: Nothing) -> Answer<impl Stream<Item = Answer<SnapshotResponse>>> {
    let (dump, place) = dump::take(&call.app, &call.caller()).await.said()?;
    let (header, patience) = (call.header(dump.revision), call.app.config.idle_timeout.as_duration());
    let (sender, receiver) = mpsc::channel(1);
    // A separate task, so that a stalled reader loses its slot and does not keep old values in memory.
    tokio::spawn(async move {
        let mut file = aside(move || Snapshot::new(contents(dump), entry)).await;
        tokio::select! {
            () = send(&mut file, &sender, patience) => {}
            () = call.app.drained() => {}
        }
        aside(move || drop((file, place))).await;
    });
    Ok(stream::try_unfold(receiver, move |mut receiver| {
        let header = header.clone();
        async move {
            let broken = || {
                Status::unavailable(
                    "coracle: the snapshot was aborted because the client stopped reading or the node is shutting down",
                )
            };
            let piece = receiver.recv().await.ok_or_else(broken)?;
            Ok(piece.map(|piece| (SnapshotResponse { header, ..piece }, receiver)))
        }
    }))
}

/// Sends the chunks of `file`, followed by `None` to mark a complete snapshot.
async fn send(file: &mut Snapshot, to: &mpsc::Sender<Option<SnapshotResponse>>, patience: Duration) {
    loop {
        let piece = file.next().map(|blob| SnapshotResponse {
            header: None,
            remaining_bytes: file.remaining(),
            blob: blob.into(),
        });
        let is_end = piece.is_none();
        if to.send_timeout(piece, patience).await.is_err() || is_end {
            return;
        }
        tokio::task::yield_now().await;
    }
}

fn contents(Dump { revision, keys, change, ttls }: Dump) -> Contents<(Key, Arc<Record>)> {
    let events = change.iter().flat_map(|change| &change.events);
    let deleted = events.filter(|event| event.key.family() == Family::KV && event.record.is_none());
    let leases = ttls
        .iter()
        .map(|(id, ttl)| Lease { id: id.0.cast_signed(), ttl: ttl.0.div_ceil(1000).cast_signed() });
    Contents {
        revision: revision.0.cast_signed(),
        keys,
        deleted: deleted.map(|event| event.key.name().to_vec()).collect(),
        leases: leases.collect(),
        has_users: false,
    }
}

fn entry((key, record): &(Key, Arc<Record>)) -> Entry<&[u8]> {
    Entry {
        key: key.name(),
        value: &record.value,
        create_revision: record.create_revision.0.cast_signed(),
        mod_revision: record.mod_revision.0.cast_signed(),
        version: record.version.cast_signed(),
        lease: record.session.map_or(0, |id| id.0.cast_signed()),
    }
}
