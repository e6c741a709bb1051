//! Selects the allocator, and makes it return freed memory at once on a small node
//! (`docs/internals/design/http-api.md`).

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use coracle_host::memory;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// For how many milliseconds mimalloc keeps freed memory. With its default of 1,000, large writes leave 60 MiB unused.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";
/// From this much memory on, saving the page faults is worth that.
const AMPLE_BYTES: u64 = 1 << 30;

/// Executes this program again in the same process, if the allocator needs other settings. Without `unsafe`, only the
/// environment at the start can set them. Call it before reading any input, because a pipe can be read only once.
///
/// # Errors
/// The program cannot be executed. It can still continue with the default settings.
pub fn configure_allocator() -> io::Result<()> {
    if !keeps_too_much_memory() {
        return Ok(());
    }

    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    Err(Command::new(own_path(&name)?).arg0(name).args(arguments).env(PURGE_DELAY, "0").exec())
}

fn keeps_too_much_memory() -> bool {
    env::var_os(PURGE_DELAY).is_none() && memory::available().is_some_and(|bytes| bytes < AMPLE_BYTES)
}

/// Returns the path by which the program was started, because the process is named after a link such as `etcd`. There is
/// none if the dynamic loader was started instead.
fn own_path(name: &OsStr) -> io::Result<PathBuf> {
    let program = env::current_exe()?;
    let search_path = env::var_os("PATH").unwrap_or_default();
    let mut paths = env::split_paths(&search_path).chain([".".into()]).map(|folder| folder.join(name));
    let path = paths.find(|path| path.canonicalize().is_ok_and(|target| target == program));
    path.ok_or_else(|| io::Error::other("the program was not started by its own name"))
}
