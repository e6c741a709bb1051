//! Validates and normalizes a node's base URL. Input that a URL parser would silently interpret as a different address
//! is rejected.

use url::{Host, Url};

use crate::Error;

/// The path segments that can follow `/v1/` on a node. Any other path may be a proxy's prefix.
const RESOURCE_TYPES: &str = "kv txn sessions locks semaphores elections queues topics services barriers latches counters groups fences rates schedules events cluster members limits auth";
const ROOT_PATHS: &str = "v1 docs livez readyz metrics version openapi.json";

/// Normalizes `text` to a base URL such as `http://host:port`, without a trailing slash. The default scheme is `http`.
pub(crate) fn base_url(text: &str) -> Result<String, Error> {
    let authority = text.split_once("://").map_or(text, |(_, rest)| rest).split('/').next();
    if authority.is_some_and(|it| it.contains('@')) {
        // Do not quote the URL, because it may contain a password.
        return Err(Error::Invalid(
            "the URL must not contain a user or password; use --user (`password` in Rust)".to_owned(),
        ));
    }

    let invalid = |reason: &str| Error::Invalid(format!("{reason} url={text:?}"));
    let malformed = |reason: &str| {
        invalid(&format!("{reason}: expected comma-separated URLs such as http://127.0.0.1:7070"))
    };

    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    if let Ok(port) = rest.trim_matches([':', '/']).parse::<u16>()
        && !rest.starts_with("::")
    {
        return Err(invalid(&format!("the URL has a port but no host: use {scheme}://127.0.0.1:{port}")));
    }
    let url = Url::parse(&format!("{scheme}://{rest}")).map_err(|error| malformed(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(malformed("the scheme is not http or https"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("the URL must not have a query or fragment"));
    }
    if !has_valid_host(&url, rest) {
        return Err(malformed("invalid host"));
    }

    let path: Vec<&str> = url.path().split('/').filter(|segment| !segment.is_empty()).collect();
    if let Some(call) = api_path_start(&path) {
        let base = format!("{}/{}", url.origin().ascii_serialization(), path[..call].join("/"));
        return Err(invalid(&format!(
            "a node's base URL must end before /{}: use {}",
            path[call],
            base.trim_end_matches('/')
        )));
    }

    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// Checks the host of `url` against `rest`, which is the text that was given after the scheme.
fn has_valid_host(url: &Url, rest: &str) -> bool {
    let is_valid_host = match url.host() {
        // The parser would read `10.0.1` as 10.0.0.1, and `010.0.0.1` as 8.0.0.1.
        Some(Host::Ipv4(ip)) => ip.is_loopback() || ip.is_unspecified() || rest.contains(&ip.to_string()),
        Some(Host::Domain("http" | "https")) => url.port().is_some(),
        Some(Host::Domain(name)) => !name.contains([';', '"', '\'', '$', '{', '=', '*']),
        host => host.is_some(),
    };
    is_valid_host && !rest.starts_with('/') && !rest.contains("://")
}

/// Returns the index of the segment at which one of the API's own paths begins.
fn api_path_start(path: &[&str]) -> Option<usize> {
    let is_among = |words: &str, word: &str| words.split(' ').any(|one| one == word);
    match *path {
        [page] if is_among(ROOT_PATHS, page) => Some(0),
        ["v1", family, ..] if is_among(RESOURCE_TYPES, family) => Some(0),
        _ => path.windows(2).position(|pair| pair == ["v1", "kv"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_prefixes_and_short_forms() {
        assert_eq!(base_url("127.1:7070").unwrap(), "http://127.0.0.1:7070");
        for good in [
            "https://h:1/sub",
            "http://[::1]:1",
            "http://10.0.0.1",
            "http://h/api/v1/namespaces/a/proxy",
            "http://h/v1/coracle",
        ] {
            assert_eq!(base_url(&format!("{good}/")).unwrap(), good);
        }
    }

    #[test]
    fn rejects_ambiguous_urls() {
        for bad in [
            "",
            "ftp://h",
            "http://",
            "http://u@h",
            "http://h/?q",
            "not a url",
            "10.0.1:7070",
            "010.0.0.1",
            "70700",
            "http:/h:1",
            "http//h:1",
            "http://a/ http://b/",
            "${HOST}:1",
            "/run/socket",
        ] {
            assert!(base_url(bad).is_err(), "{bad}");
        }
        for (bad, right) in [
            ("7070", "http://127.0.0.1:7070"),
            (":7070", "http://127.0.0.1:7070"),
            ("h:1/v1/", "http://h:1"),
            ("http://h:1/v1/locks/a", "http://h:1"),
            ("https://h/sub/v1/kv", "https://h/sub"),
        ] {
            let message = base_url(bad).unwrap_err().to_string();
            assert!(message.contains(&format!("use {right} ")), "{message}");
        }
    }
}
