//! A request as one line for a POSIX shell. The line ends with curl's arguments, so more can be appended.

use std::fmt::Write as _;

/// Linux passes no argument above 128 KiB to a program. `printf` is part of the shell, and has no such limit.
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
        _ => format!("printf '{}' | {line} --data-binary @-", format_of(body)),
    }
}

/// What stands in a JSON text for a variable of the shell. No name and no rule has a control character.
pub(crate) fn variable(name: &str) -> String {
    format!("\u{1}{name}\u{1}")
}

/// The command that prints JSON with the values of its [variables](variable), if it has any.
pub(crate) fn with_variables(json: &[u8]) -> Option<String> {
    let parts: Vec<&str> = str::from_utf8(json).ok()?.split(r"\u0001").collect();
    let texts: Vec<_> = parts.iter().step_by(2).map(|text| format_of(text.as_bytes())).collect();
    let names: Vec<_> = parts.iter().skip(1).step_by(2).collect();
    let is_name = |name: &&&str| name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let values = names.iter().map(|name| format!(r#""${{{name}:?}}""#)).collect::<Vec<_>>().join(" ");
    (!names.is_empty() && names.iter().all(is_name))
        .then(|| format!("printf '{}' {values}", texts.join("%s")))
}

/// A line that pipes its body in, with the file that holds the body in its place.
#[must_use]
pub fn from_file(line: &str, file: &str) -> Option<String> {
    let (_, curl) = line.strip_prefix("printf '")?.split_once("' | ")?;
    Some(format!("{}{}", curl.strip_suffix("@-")?, quote(&format!("@{file}"))))
}

/// The format for which `printf` writes these bytes: printable ASCII without `'`.
fn format_of(bytes: &[u8]) -> String {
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

/// One word for a POSIX shell.
#[must_use]
pub fn quote(word: &str) -> String {
    if !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._/:%@=,+".contains(&b)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// A name as one segment of a path, or as the value of a parameter.
#[must_use]
pub fn escape(name: &str) -> String {
    crate::escape::escape(name.as_bytes())
}
