//! Implements `--curl` for commands whose requests depend on earlier responses, by printing a one-line shell script.
//!
//! A script's lines are joined with spaces, so every command must end with `;`, and comments are not allowed. A script
//! can use `$url`, `call` (curl with the TLS files and credentials) and `header` (which reads `$tmp/head`). User input
//! reaches it only through quoted variables and arguments.

use std::ffi::OsStr;

use coracle_client::curl::quote;

use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::{curl, output};

pub const BENCH: &str = include_str!("bench.sh");
pub const EDIT: &str = include_str!("edit.sh");
pub const EXPORT: &str = include_str!("export.sh");
pub const HEALTH: &str = include_str!("health.sh");
pub const MEMBER: &str =
    concat!(include_str!("find.sh"), r#"call -X "$method" "$url/v1/members/$id$action";"#);
pub const REPLACE: &str = concat!(include_str!("find.sh"), include_str!("replace.sh"));
pub const ROLE: &str = include_str!("role.sh");
pub const WORK: &str = include_str!("work.sh");

const HEADER: &str = r#"header() { grep -i "^$1:" "$tmp/head" | cut -d ' ' -f 2- | tr -d '\r'; };"#;

/// Prints `script` as a subshell, preceded by its helper functions, `variables` and positional `arguments`.
pub fn show(
    connection: &Connection,
    script: &str,
    variables: &[(&str, &str)],
    arguments: &[String],
) -> Result<(), Failure> {
    let call = curl::add_connection_options(connection, "curl -fgsS".to_owned(), None);
    let url = quote(connection.client()?.endpoint());

    let mut parts = vec![format!("call() {{ {call} \"$@\"; }}; url={url};")];
    parts.extend(variables.iter().map(|(name, value)| format!("{name}={};", quote(value))));
    if !arguments.is_empty() {
        let words: Vec<String> = arguments.iter().map(String::as_str).map(quote).collect();
        parts.push(format!("set -- {};", words.join(" ")));
    }
    if script.contains("$(header ") {
        parts.push(HEADER.to_owned());
    }
    parts.extend(script.lines().map(|line| line.trim().to_owned()));

    output::value(format!("({})\n", parts.join(" ")).as_bytes())
}

/// Converts an argument to text for a script. Fails if it is not UTF-8.
pub fn text(word: &OsStr) -> Result<&str, Failure> {
    word.to_str()
        .ok_or_else(|| Failure::Usage("there is no curl command for arguments that are not UTF-8".into()))
}
