//! Handler for downloading a backup of the whole state.

use coracle_api::OCTET_STREAM;
use coracle_app::cluster::backup;
use http::{HeaderName, HeaderValue, header};

use crate::message::{Body, Response};
use crate::request::call::HttpCall;
use crate::response::problem::HandlerResult;
use crate::response::respond;

const RAW_BYTES: HeaderName = HeaderName::from_static("coracle-raw-bytes");

/// `GET /v1/snapshot`: if an error occurs after the headers are sent, the response is aborted without its final chunk.
pub async fn save(mut call: HttpCall) -> HandlerResult {
    let freshness = call.freshness()?;
    call.query.finish()?;
    let backup = backup::open(&call.state, &call.plain_caller(), freshness).await?;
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
    respond::add_sandbox_headers(headers);
    Ok(response)
}
