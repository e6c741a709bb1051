//! Where this program is, to start it again.

use std::path::{Path, PathBuf};

/// The file that we were started from. Ask early: after an upgrade Linux answers with a name that does not exist.
pub fn installed() -> PathBuf {
    // Without /proc, the name by which we were found finds us again: we change neither directory nor PATH.
    std::env::current_exe().unwrap_or_else(|_| std::env::args_os().next().unwrap_or_default().into())
}

/// The very build that runs, also if its file has been replaced or removed, where the system offers that.
pub(super) fn running() -> PathBuf {
    let link = Path::new("/proc/self/exe");
    if link.exists() { link.to_owned() } else { installed() }
}
