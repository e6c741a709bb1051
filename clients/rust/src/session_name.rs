//! Builds the default names of sessions.

const MAX_PROGRAM_CHARS: usize = 32;
const MAX_HOST_CHARS: usize = 64;
/// A character has up to four bytes, and servers accept 512.
const MAX_NAME_CHARS: usize = 128;

/// Returns `PROGRAM@HOST/PID PURPOSE`. With an empty `purpose`, that is the name that a session gets by default, such as
/// `billing@web-1/4711`.
///
/// The name is cut to 128 characters, and control characters become `?`. Other clients can read
/// it, so it includes neither the program's directory nor its arguments.
#[must_use]
pub fn default_session_name(purpose: &str) -> String {
    let path = std::path::PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let program = path.file_name().map_or("rust".into(), |name| name.to_string_lossy());
    let host = host_name();
    let pid = std::process::id();

    let name = format!("{program:.MAX_PROGRAM_CHARS$}@{host:.MAX_HOST_CHARS$}/{pid} {purpose}");
    name.trim_end().chars().take(MAX_NAME_CHARS).map(|it| if it.is_control() { '?' } else { it }).collect()
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_purpose_gives_a_valid_name() {
        assert!(default_session_name("").ends_with(&format!("/{}", std::process::id())));
        assert!(default_session_name("a\n\u{85}b").ends_with(" a??b"));
        assert!(default_session_name(&"🛶".repeat(500)).len() <= 512);
    }
}
