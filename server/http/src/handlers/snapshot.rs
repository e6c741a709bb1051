//! Handler for downloading a backup of the whole state.

use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use axum::body::Body;
use coracle_api::OCTET_STREAM;
use coracle_app::cluster::backup;
use coracle_store::auth::Privilege;
use http::{HeaderName, HeaderValue};

use crate::handlers::prelude::*;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/snapshot", save, Permission::Privilege(Privilege::Backup))
            .summary("Download a backup of the whole state at one revision.")
            .description(
                "The backup is created while it is sent. `Coracle-Revision` is its revision, and \
                 `Coracle-Raw-Bytes` is its approximate uncompressed size. An interrupted download is not a \
                 valid backup; check the file with `coracle snapshot verify`.",
            )
            .audited(Audit::Always)
            .responds(200, Content::File)
            .problems(&[ErrorCode::TooManyStreams, ErrorCode::DiskFull]),
    ]
}

const RAW_BYTES: HeaderName = HeaderName::from_static("coracle-raw-bytes");

/// If an error occurs after the headers are sent, the response is aborted without its final chunk.
async fn save(QueryParams(freshness): QueryParams<Freshness>, call: Call) -> HandlerResult {
    let backup = backup::open(&call.state, &call.plain_caller(), freshness).await?;
    let revision = backup.revision;
    let raw_bytes = backup.raw_bytes;
    let pieces = futures::stream::try_unfold((backup, call.state.app.clone()), |(mut backup, app)| async {
        let piece = backup.next().await;
        if piece.is_none() {
            let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            app.backups.last_download.store(now, Ordering::Relaxed);
        }
        piece.transpose().map(|piece| piece.map(|piece| (piece, (backup, app))))
    });

    let mut response = Response::new(Body::from_stream(pieces));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(OCTET_STREAM));
    if let Ok(name) = HeaderValue::try_from(format!("attachment; filename=\"coracle-r{revision}.snap\"")) {
        headers.insert(header::CONTENT_DISPOSITION, name);
    }
    headers.insert(respond::REVISION, respond::number(revision.0));
    headers.insert(RAW_BYTES, respond::number(raw_bytes));
    respond::add_sandbox_headers(headers);
    Ok(response)
}
