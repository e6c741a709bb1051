//! The connection as variables, so that a `coracle` in a command that we run reaches the same cluster, as the same caller.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use crate::connection::Connection;

static HANDED_DOWN: OnceLock<Vec<(&str, Option<OsString>)>> = OnceLock::new();

/// Give this connection to every command that is run from now on.
pub fn hand_down(connection: &Connection) {
    // The command may change its directory.
    let file = |path: Option<&PathBuf>| std::path::absolute(path?).ok().map(OsString::from);
    let all = [
        ("CORACLE_URL", Some(connection.url.clone().into())),
        ("CORACLE_CACERT", file(connection.cacert.as_ref())),
        ("CORACLE_CERT", file(connection.cert.as_ref())),
        ("CORACLE_KEY", file(connection.cert.as_ref().and(connection.key.as_ref()))),
    ];
    // A token that we have passed over is not the command's either.
    let all = all.into_iter().filter(|(_, value)| value.is_some()).chain(connection.proof.variables());
    HANDED_DOWN.get_or_init(|| all.collect());
}

pub fn give_to(command: &mut Command) {
    for (name, value) in HANDED_DOWN.get().into_iter().flatten() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
}
