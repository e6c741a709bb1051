//! `Maintenance.Snapshot`, which streams the keys and leases as a file that etcd can restore.
//!
//! See `docs/migration/import-from-etcd.md`.

use std::sync::Arc;
use std::time::Duration;

use coracle_app::etcd::VERSION;
use coracle_app::etcd::dump::{self, EtcdDump};
use coracle_etcd_file::{KeyEntry, Lease, SnapshotChunks, SnapshotContents};
use coracle_raft::runtime::run_blocking;
use coracle_store::{Key, Record, ResourceType};
use futures::{Stream, stream};
use tokio::sync::mpsc;
use tonic::Status;

use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::wire::EmptyMessage;
use crate::wire::cluster::SnapshotResponse;

pub async fn snapshot(
    call: EtcdCall,
    _: EmptyMessage,
) -> GrpcResult<impl Stream<Item = GrpcResult<SnapshotResponse>>> {
    let (dump, slot) = dump::take(&call.app, &call.caller()).await.or_status()?;
    let header = call.header(dump.revision);
    let timeout = call.app.config.idle_timeout.as_duration();

    let (sender, receiver) = mpsc::channel(1);
    // A separate task, so that a stalled reader loses its slot and does not keep old values in memory.
    tokio::spawn(async move {
        let mut file = run_blocking(move || SnapshotChunks::new(contents(dump), entry)).await;
        tokio::select! {
            () = send(&mut file, &sender, timeout) => {}
            () = call.app.drained() => {}
        }
        run_blocking(move || drop((file, slot))).await;
    });

    Ok(stream::try_unfold(receiver, move |mut receiver| {
        let header = header.clone();
        async move {
            let broken = || {
                Status::unavailable(
                    "coracle: the snapshot was aborted because the client stopped reading or the node is shutting down",
                )
            };
            let chunk = receiver.recv().await.ok_or_else(broken)?;
            Ok(chunk.map(|chunk| (SnapshotResponse { header, ..chunk }, receiver)))
        }
    }))
}

/// Sends the chunks of `file`, followed by `None` to mark a complete snapshot.
async fn send(file: &mut SnapshotChunks, to: &mpsc::Sender<Option<SnapshotResponse>>, timeout: Duration) {
    loop {
        let chunk = file.next().map(|blob| SnapshotResponse {
            header: None,
            remaining_bytes: file.remaining(),
            blob: blob.into(),
            version: VERSION.to_owned(),
        });
        let is_end = chunk.is_none();
        if to.send_timeout(chunk, timeout).await.is_err() || is_end {
            return;
        }
        tokio::task::yield_now().await;
    }
}

fn contents(EtcdDump { revision, keys, change, ttls }: EtcdDump) -> SnapshotContents<(Key, Arc<Record>)> {
    let events = change.iter().flat_map(|change| &change.events);
    let deleted =
        events.filter(|event| event.key.resource_type() == ResourceType::KV && event.record.is_none());
    let leases = ttls
        .iter()
        .map(|(id, ttl)| Lease { id: id.0.cast_signed(), ttl: ttl.0.div_ceil(1000).cast_signed() });
    SnapshotContents {
        revision: revision.0.cast_signed(),
        keys,
        deleted: deleted.map(|event| event.key.name().to_vec()).collect(),
        leases: leases.collect(),
        access: coracle_etcd_file::AccessControl::default(),
    }
}

fn entry((key, record): &(Key, Arc<Record>)) -> KeyEntry<&[u8]> {
    KeyEntry {
        key: key.name(),
        value: &record.value,
        create_revision: record.create_revision.0.cast_signed(),
        mod_revision: record.mod_revision.0.cast_signed(),
        version: record.version.cast_signed(),
        lease: record.session().map_or(0, |id| id.0.cast_signed()),
    }
}
