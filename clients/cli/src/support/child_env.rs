//! Passes the connection options to child commands as environment variables, so that a nested `coracle` reaches the
//! same cluster with the same credentials.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use crate::support::connection::Connection;

static CHILD_VARIABLES: OnceLock<Vec<(&str, Option<OsString>)>> = OnceLock::new();

/// Records `connection` for all child commands that are started from now on. Only the first call has an effect.
pub fn record_connection(connection: &Connection) {
    // Use absolute paths, because the child may change its working directory.
    let file = |path: Option<&PathBuf>| std::path::absolute(path?).ok().map(OsString::from);
    let all = [
        ("CORACLE_URL", Some(connection.url.clone().into())),
        ("CORACLE_CACERT", file(connection.cacert.as_ref())),
        ("CORACLE_CERT", file(connection.cert.as_ref())),
        ("CORACLE_KEY", file(connection.cert.as_ref().and(connection.key.as_ref()))),
    ];
    // Unused credential variables are removed, so that the child does not use a token that this process ignored.
    let all = all.into_iter().filter(|(_, value)| value.is_some()).chain(connection.credentials.variables());
    CHILD_VARIABLES.get_or_init(|| all.collect());
}

/// Sets the recorded variables on `command`.
pub fn apply_to(command: &mut Command) {
    for (name, value) in CHILD_VARIABLES.get().into_iter().flatten() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
}
