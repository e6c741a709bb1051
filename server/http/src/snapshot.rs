//! Handler for downloading a backup of the whole state.

use coracle_api::OCTET_STREAM;
use coracle_app::backup;
use http::{HeaderName, HeaderValue, header};

use crate::ask::call::Call;
use crate::door::message::{Body, Response};
use crate::say::problem::Answer;
use crate::say::respond;

const RAW_BYTES: HeaderName = HeaderName::from_static("coracle-raw-bytes");

/// `GET /v1/snapshot`: if an error occurs after the headers are sent, the response is aborted without its final chunk.
pub async fn save(mut call: Call) -> Answer {
    let freshness = call.reading()?;
    call.query.done()?;
    let backup = backup::open(&call.edge, &call.plain(), freshness).await?;
    let (revision, raw_bytes) = (backup.revision, backup.raw_bytes);
    let pieces = futures::stream::unfold(backup, |mut backup| async { Some((backup.next().await?, backup)) });
    let mut response = Response::new(Body::Streamed(axum::body::Body::from_stream(pieces)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(OCTET_STREAM));
    if let Ok(name) = HeaderValue::try_from(format!("attachment; filename=\"coracle-r{revision}.snap\"")) {
        headers.insert(header::CONTENT_DISPOSITION, name);
    }
    headers.insert(respond::REVISION, respond::number(revision.0));
    headers.insert(RAW_BYTES, respond::number(raw_bytes));
    respond::harmless(headers);
    Ok(response)
}
