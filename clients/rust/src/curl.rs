//! Formats a request as a one-line curl command for a POSIX shell. The line ends with curl's arguments, so that more
//! can be appended.

use std::fmt::Write as _;

/// The largest body that is passed as an argument. Linux limits an argument to 128 KiB, but `printf` is a shell builtin
/// and has no such limit.
const ARGUMENT_BYTES: usize = 64 * 1024;

#[must_use]
pub fn line(method: &str, url: &str, headers: &[(&str, &str)], body: Option<&[u8]>) -> String {
    let mut line = String::from("curl");
    if url.split(['?', '&']).any(|parameter| matches!(parameter, "watch=true" | "hold=true")) {
        line.push_str(" -N");
    }
    if method != "GET" {
        let _ = write!(line, " -X {method}");
    }
    let _ = write!(line, " {}", quote(url));

    for (name, value) in headers {
        // `name:` would tell curl to leave the header out.
        let header = if value.trim().is_empty() { format!("{name};") } else { format!("{name}: {value}") };
        let _ = write!(line, " -H {}", quote(&header));
    }

    let Some(body) = body else { return line };
    match str::from_utf8(body) {
        // A terminal would act on a pasted tab or carriage return.
        Ok(text) if text.len() <= ARGUMENT_BYTES && !text.contains(char::is_control) => {
            format!("{line} --data-raw {}", quote(text))
        }
        _ => format!("printf '{}' | {line} --data-binary @-", printf_format(body)),
    }
}

/// Returns a placeholder for a shell variable in a JSON body. It is unambiguous because names and rules cannot contain
/// control characters.
pub(crate) fn variable(name: &str) -> String {
    format!("\u{1}{name}\u{1}")
}

/// Returns a `printf` command that prints `json` with its [variables](variable) expanded, or `None` if it has none.
pub(crate) fn with_variables(json: &[u8]) -> Option<String> {
    let parts: Vec<&str> = str::from_utf8(json).ok()?.split(r"\u0001").collect();
    let texts: Vec<_> = parts.iter().step_by(2).map(|text| printf_format(text.as_bytes())).collect();
    let names: Vec<_> = parts.iter().skip(1).step_by(2).collect();
    let is_name = |name: &&&str| name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let values = names.iter().map(|name| format!(r#""${{{name}:?}}""#)).collect::<Vec<_>>().join(" ");
    (!names.is_empty() && names.iter().all(is_name))
        .then(|| format!("printf '{}' {values}", texts.join("%s")))
}

/// Rewrites a command that pipes in its body so that it reads the body from `file` instead.
#[must_use]
pub fn from_file(line: &str, file: &str) -> Option<String> {
    let (_, curl) = line.strip_prefix("printf '")?.split_once("' | ")?;
    Some(format!("{}{}", curl.strip_suffix("@-")?, quote(&format!("@{file}"))))
}

/// Returns a `printf` format that prints these bytes. It consists of printable ASCII other than `'`.
fn printf_format(bytes: &[u8]) -> String {
    let mut format = String::with_capacity(bytes.len());
    for &byte in bytes {
        let is_special = b"'%\\".contains(&byte) || (byte == b'-' && format.is_empty());
        match byte {
            b'\n' => format.push_str(r"\n"),
            b' '..=b'~' if !is_special => format.push(byte.into()),
            _ => _ = write!(format, "\\{byte:03o}"),
        }
    }
    format
}

/// Quotes `word` as a single argument for a POSIX shell.
#[must_use]
pub fn quote(word: &str) -> String {
    if !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._/:%@=,+".contains(&b)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Percent-encodes `name` as one path segment or query value.
#[must_use]
pub fn escape(name: &str) -> String {
    crate::escape::escape(name.as_bytes())
}
