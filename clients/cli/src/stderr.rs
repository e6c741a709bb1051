//! Defines the macro that prints messages to standard error.

/// Like `eprintln!`, but does not panic if standard error is closed: the process may still have to stop a command or
/// release a lock.
macro_rules! report {
    ($($words:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!("{}\n", format_args!($($words)*)));
    }};
}
