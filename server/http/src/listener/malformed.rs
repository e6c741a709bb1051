//! Explains why a request head could not be parsed. hyper rejects such a request with only a status code.

use coracle_api::{ErrorCode, Problem};
use http::uri::PathAndQuery;

use crate::listener::accept::HEAD_BYTES;

/// hyper's default limit on the number of headers. Changing it would cost an allocation per request.
const MAX_HEADERS: usize = 100;

/// Builds the problem for hyper's `status`. `head` holds the bytes received since the last response.
pub fn problem(status: u16, head: &[u8]) -> Problem {
    let mut lines = head.trim_ascii_start().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    let first = lines.next().unwrap_or_default();
    let headers = lines.take_while(|line| !line.is_empty()).count();
    let over = |limit: &str, max: usize| {
        let detail = format!("the request head exceeds a limit limit={limit} max={max}");
        Problem::from_code(ErrorCode::TooLarge, detail).with("limit", limit).with("max", max)
    };
    let mut problem = match status {
        431 if headers > MAX_HEADERS => over("headers", MAX_HEADERS),
        414 | 431 => over("head_bytes", HEAD_BYTES),
        _ => {
            let general = || "malformed HTTP request line or headers".to_owned();
            Problem::from_code(ErrorCode::InvalidArgument, unescaped_url_error(first).unwrap_or_else(general))
        }
    };
    problem.status = status;
    problem
}

/// Returns an error message about the first character in the request line's URL that must be escaped, if there is one.
fn unescaped_url_error(line: &[u8]) -> Option<String> {
    let start = line.iter().position(|byte| *byte == b' ')? + 1;
    let url = line.get(start..line.windows(6).rposition(|it| it == b" HTTP/")?)?;
    let query = url.iter().position(|byte| *byte == b'?').unwrap_or(url.len());
    let is_utf8 = std::str::from_utf8(url).is_ok();
    let is_taken = |at: usize, byte: u8| match byte {
        0x80.. => is_utf8,
        _ => PathAndQuery::try_from(&[b'/', if at > query { b'?' } else { b'/' }, byte][..]).is_ok(),
    };
    let (_, byte) = url.iter().copied().enumerate().find(|(at, byte)| !is_taken(*at, *byte))?;
    let name = match byte {
        b' ' => "a space".to_owned(),
        b'!'..=b'~' => format!("the character {}", char::from(byte)),
        0x80.. => format!("the byte {byte:#04x}, which is not UTF-8"),
        _ => "a control character".to_owned(),
    };
    Some(format!("the URL contains {name}; escape it as %{byte:02X}"))
}
