//! Serves the web console: its page at `/`, and its files at `/console/`. They are public, and come from the binary
//! or from `--console-dir`.

use std::io::ErrorKind;

use axum::body::Body;
use bytes::Bytes;
use coracle_api::{OCTET_STREAM, Problem};
use http::{HeaderMap, HeaderValue};

use crate::handlers::prelude::*;
use crate::response::respond::HTML;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/console/{*file}", file, Public)
            .summary("Get a file of the web console.")
            .operation_id("console_file")
            .responds(200, Content::Text(respond::HTML))
            .responds(200, Content::Text(JAVASCRIPT))
            .responds(200, Content::Text(CSS))
            .urgency(Urgency::Exempt)
            .problems(&[ErrorCode::RouteNotFound]),
    ]
}

pub(super) const PAGE: &str = "index.html";

pub const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
pub const CSS: &str = "text/css; charset=utf-8";

/// The content security policy of every file, because a worker runs under the policy of its own script. `'self'` is safe
/// only because `middleware::browser` keeps stored values from being loaded as scripts or style sheets.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; worker-src 'self'; \
     img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types console-worker";

/// Marks a response as one of the console's own files, which are the only ones that a browser may run.
#[derive(Clone, Copy)]
pub struct ConsoleFile;

pub struct FileName(String);

impl FromPath for FileName {
    const PARAMS: &[Param] = &[pattern("^[A-Za-z0-9_./-]+$")
        .named("file")
        .description("The file's path within the console.")
        .example(PAGE)];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        let name = call.path_param(0);
        if is_plain_path(name) { Ok(Self(name.to_owned())) } else { Err(not_found(name)) }
    }
}

async fn file(
    PathParams(FileName(name)): PathParams<FileName>,
    headers: HeaderMap,
    call: Call,
) -> HandlerResult {
    serve(&call, &headers, &name).await
}

pub(super) async fn serve(call: &Context, headers: &HeaderMap, name: &str) -> HandlerResult {
    let content = match &call.state.config.console_dir {
        Some(folder) => read(folder, name).await?,
        None => Bytes::from_static((call.state.assets.console_file)(name).ok_or_else(|| not_found(name))?),
    };

    let etag = format!("\"{:016x}\"", xxhash_rust::xxh3::xxh3_64(&content));
    let mut response = Response::default();
    if headers.get_all(header::IF_NONE_MATCH).iter().any(|known| lists_etag(known, &etag)) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = Body::from(content);
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type(name)));
    }
    response.extensions_mut().insert(ConsoleFile);

    let headers = response.headers_mut();
    headers.extend(HeaderValue::try_from(etag).map(|etag| (header::ETAG, etag)));
    // The browser revalidates on every load, so it gets the new console as soon as the node is upgraded.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

async fn read(folder: &std::path::Path, name: &str) -> HandlerResult<Bytes> {
    tokio::fs::read(folder.join(name)).await.map(Bytes::from).map_err(|error| match error.kind() {
        ErrorKind::NotFound
        | ErrorKind::IsADirectory
        | ErrorKind::NotADirectory
        | ErrorKind::InvalidFilename => not_found(name),
        _ => Problem::from_code(
            ErrorCode::Internal,
            format!("cannot read a file in --console-dir: {error} file={name:?}"),
        )
        .into(),
    })
}

fn not_found(name: &str) -> HttpError {
    let detail = format!("the console has no such file; its page is at / file={name:?}");
    Problem::from_code(ErrorCode::RouteNotFound, detail).into()
}

/// Whether `name` is a relative path that stays within its folder, names no hidden file, and needs no escaping.
fn is_plain_path(name: &str) -> bool {
    name.split('/').all(|part| {
        !part.is_empty()
            && !part.starts_with('.')
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
    })
}

/// Whether an `If-None-Match` header matches `etag`. A proxy that compresses responses turns it into a weak one.
fn lists_etag(header: &HeaderValue, etag: &str) -> bool {
    let mut listed = header.to_str().unwrap_or_default().split(',').map(str::trim);
    listed.any(|it| it == "*" || it.trim_start_matches("W/") == etag)
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').unwrap_or_default().1 {
        "html" => HTML,
        "js" | "mjs" => JAVASCRIPT,
        "css" => CSS,
        "json" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        _ => OCTET_STREAM,
    }
}
