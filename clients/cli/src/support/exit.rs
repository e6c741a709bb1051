//! Defines the exit codes, and the error type that all commands return.

use std::fmt;
use std::io::Write;
use std::process::ExitCode;

use coracle_client::Error;
use coracle_client::api::ErrorCode;

pub const ERROR: u8 = 1;
pub const USAGE: u8 = 2;
pub const NOT_FOUND: u8 = 3;
/// A condition failed, a claim was not granted, or a rate limit denied a take.
pub const CONDITION_FAILED: u8 = 4;
/// No node responded, or none can serve the request.
pub const UNAVAILABLE: u8 = 5;
/// Authentication failed, or no role permits the request.
pub const NOT_ALLOWED: u8 = 6;
pub const WAIT_TIMED_OUT: u8 = 124;
pub const CLAIM_LOST: u8 = 125;
/// This code and the next two have the same meaning as in a shell.
pub const NOT_EXECUTABLE: u8 = 126;
pub const NO_SUCH_COMMAND: u8 = 127;
pub const INTERRUPTED: u8 = 130;

/// Why a command ends early, which determines its message and exit code.
#[derive(Debug)]
pub enum Failure {
    /// A request failed.
    Client(Error),
    /// The arguments are invalid. Exits with [`USAGE`].
    Usage(String),
    /// Any other error, with its message. Exits with [`ERROR`].
    Other(String),
    /// A message with a specific exit code.
    Coded(u8, String),
    /// Only an exit code; any message has already been printed.
    Exit(u8),
}

impl Failure {
    /// The usage error for `--stale` on a command that writes.
    pub fn stale_write() -> Self {
        Failure::Usage("--stale applies only to reads, and this command writes".into())
    }

    pub fn code(&self) -> u8 {
        match self {
            Failure::Client(error) => exit_code(error),
            Failure::Usage(_) => USAGE,
            Failure::Other(_) => ERROR,
            Failure::Coded(code, _) | Failure::Exit(code) => *code,
        }
    }

    /// Prints the message, if any, and returns the exit code.
    pub fn report(self) -> ExitCode {
        match &self {
            // Ignore write errors: a reader that closed the pipe does not want the output.
            Failure::Client(Error::Shown(line)) => drop(writeln!(std::io::stdout(), "{line}")),
            Failure::Client(error) => report!("coracle: {error}"),
            Failure::Usage(text) | Failure::Other(text) | Failure::Coded(_, text) => {
                report!("coracle: {text}");
            }
            Failure::Exit(_) => {}
        }
        ExitCode::from(self.code())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Client(error) => write!(f, "{error}"),
            Failure::Usage(text) | Failure::Other(text) | Failure::Coded(_, text) => f.write_str(text),
            Failure::Exit(code) => write!(f, "failed with exit code {code}"),
        }
    }
}

/// Maps a client error to its exit code.
pub fn exit_code(error: &Error) -> u8 {
    match error {
        Error::Problem(problem) => match problem.status {
            401 | 403
                if matches!(
                    problem.error_code(),
                    ErrorCode::Unauthenticated | ErrorCode::PermissionDenied
                ) =>
            {
                NOT_ALLOWED
            }
            404 => NOT_FOUND,
            409 | 412 => CONDITION_FAILED,
            429 | 502 | 503 | 504 => UNAVAILABLE,
            _ => ERROR,
        },
        Error::Unreachable { .. } => UNAVAILABLE,
        Error::Invalid(_) => USAGE,
        Error::NotAcquired { .. } => WAIT_TIMED_OUT,
        Error::SessionLost(_) | Error::ClaimLost { .. } => CLAIM_LOST,
        Error::Shown(_) => 0,
        _ => ERROR,
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Client(error)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        // The reader closed the pipe, as `head` does. That is not an error.
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            return Failure::Exit(0);
        }
        Failure::Other(error.to_string())
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        if error.io_error_kind() == Some(std::io::ErrorKind::BrokenPipe) {
            return Failure::Exit(0);
        }
        Failure::Other(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use coracle_client::LossReason;
    use coracle_client::api::{Effect, ErrorCode, Problem};

    use super::*;

    #[test]
    fn a_failure_displays_only_its_message() {
        assert_eq!(Failure::Usage("no key given".into()).to_string(), "no key given");
        let error = || Error::Invalid("bad URL".into());
        assert_eq!(Failure::Client(error()).to_string(), error().to_string());
    }

    #[test]
    fn every_kind_of_error_has_its_code() {
        for (code, exit) in [
            (ErrorCode::KeyNotFound, 3),
            (ErrorCode::SessionNotFound, 3),
            (ErrorCode::LockHeld, 4),
            (ErrorCode::RevisionMismatch, 4),
            (ErrorCode::FenceStale, 4),
            (ErrorCode::NoLeader, 5),
            (ErrorCode::CommitTimeout, 5),
            (ErrorCode::RateLimited, 5),
            (ErrorCode::Unauthenticated, 6),
            (ErrorCode::PermissionDenied, 6),
            (ErrorCode::InvalidArgument, 1),
            (ErrorCode::TooLarge, 1),
            (ErrorCode::Compacted, 1),
            (ErrorCode::Internal, 1),
            (ErrorCode::QuotaExceeded, 1),
            (ErrorCode::DiskFull, 1),
        ] {
            assert_eq!(exit_code(&Error::from(Problem::from_code(code, ""))), exit, "{code}");
        }
        for code in [ErrorCode::RateNotFound, ErrorCode::ScheduleNotFound] {
            assert_eq!(exit_code(&Error::from(Problem::from_code(code, ""))), 3, "{code}");
        }
        let unreachable = Error::Unreachable { detail: String::new(), effect: Effect::None };
        assert_eq!(exit_code(&unreachable), 5);
        assert_eq!(exit_code(&Error::Invalid(String::new())), 2);
        assert_eq!(exit_code(&Error::Tls(String::new())), 1);
        assert_eq!(exit_code(&Error::NotAcquired { name: String::new(), position: 1 }), 124);
        assert_eq!(exit_code(&Error::SessionLost(LossReason::Expired)), 125);
        assert_eq!(exit_code(&Error::ClaimLost { name: String::new(), reason: LossReason::Expired }), 125);
        assert_eq!(Failure::Usage(String::new()).code(), 2);
        assert_eq!(Failure::Exit(77).code(), 77);
        assert_eq!(Failure::from(std::io::Error::from(std::io::ErrorKind::BrokenPipe)).code(), 0);
    }
}
