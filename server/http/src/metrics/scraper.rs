//! Decides which names a scrape of the metrics port may see.

use std::fs::File;

use coracle_api::auth::Secret;
use coracle_app::App;
use coracle_app::auth::{ReadFilter, admin};
use http::{HeaderMap, header};

/// A scrape with the token of `--metrics-token-file` sees all names. One with another token is served like an anonymous
/// one, so that a rotation of the token sets off no alert. The file is read each time, so it needs no reload.
pub fn read_filter(app: &App, headers: &HeaderMap) -> ReadFilter {
    let authorization =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    let given = authorization.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));

    if let Some((file, (_, given))) = app.config.metrics_token_file.as_ref().zip(given) {
        match File::open(file).and_then(Secret::read_token) {
            // Comparing digests takes a time that reveals nothing about the token.
            Ok(token) if admin::digest(&token) == admin::digest(&Secret(given.trim().to_owned())) => {
                return ReadFilter::everything();
            }
            Ok(_) => tracing::warn!(
                "a scrape has a token that differs from --metrics-token-file, so it is anonymous"
            ),
            Err(error) => {
                tracing::warn!(%error, path = Secret::path_for_message(file), "cannot read --metrics-token-file");
            }
        }
    }
    ReadFilter::for_anonymous(app)
}
