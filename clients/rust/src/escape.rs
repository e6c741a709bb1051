//! Percent-encodes arbitrary bytes for URLs and headers.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// All bytes except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Encodes `bytes` as one path segment or query value. `/` becomes `%2F`.
pub(crate) fn escape(bytes: &[u8]) -> String {
    percent_encode(bytes, RESERVED).to_string()
}

/// Returns the URL path of a key. Slashes stay unescaped, because some proxies reject `%2F`.
///
/// Returns `None` if the key must be sent as `?key=` instead: `.` and `..` segments are resolved even when escaped, and
/// proxies drop empty segments.
pub(crate) fn key_path(key: &[u8]) -> Option<String> {
    let mut path = String::from("/v1/kv");
    let folder = key.strip_suffix(b"/");
    for segment in folder.unwrap_or(key).split(|byte| *byte == b'/') {
        if matches!(segment, b"" | b"." | b"..") {
            return None;
        }
        path.push('/');
        path.extend(percent_encode(segment, RESERVED));
    }
    path.extend(folder.map(|_| '/'));
    Some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_survive_url_normalisation() {
        for key in [
            &b"app/color"[..],
            b"a\\..\\b",
            b"jobs/",
            b"%2e%2e",
            b".%2e",
            b"a b?c#d",
            b"\0\xff\n",
            b"..a",
            "\u{e4}\u{202e}".as_bytes(),
        ] {
            let path = key_path(key).unwrap();
            let url = url::Url::parse(&format!("http://h{path}")).unwrap();
            let segment = url.path().strip_prefix("/v1/kv/").unwrap_or_else(|| panic!("{url}"));
            assert!(!segment.contains("%2F"), "{url}");
            let back: Vec<u8> = percent_encoding::percent_decode_str(segment).collect();
            assert_eq!(back, key, "{url}");
        }
        for key in [&b""[..], b".", b"..", b"a/../b", b"/", b"x//y", b"a//"] {
            assert_eq!(key_path(key), None);
        }
    }
}
