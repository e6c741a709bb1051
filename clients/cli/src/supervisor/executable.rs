//! Locates this program's executable, so that it can be started again as a child.

use std::path::{Path, PathBuf};

/// The path that this process was started from. Call it early: after an upgrade, Linux returns a nonexistent path.
pub fn installed() -> PathBuf {
    // Without /proc, `argv[0]` still works, because this process changes neither its directory nor PATH.
    std::env::current_exe().unwrap_or_else(|_| std::env::args_os().next().unwrap_or_default().into())
}

/// A path to the running executable. Where `/proc` exists, it works even after the file was replaced or removed.
pub(super) fn running() -> PathBuf {
    let link = Path::new("/proc/self/exe");
    if link.exists() { link.to_owned() } else { installed() }
}
