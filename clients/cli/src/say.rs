//! Messages for people.

/// `eprintln!` without its panic when standard error is closed: there may be a command to stop or a lock to give back.
macro_rules! say {
    ($($words:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!("{}\n", format_args!($($words)*)));
    }};
}
