//! The file that keeps a rejected data directory out of consensus for good (`docs/internals/design/membership.md`).
//!
//! A supervisor restarts a node that has stopped itself, and the member that found the fault may then be down. So the node
//! records the rejection before it exits. The file's existence is what counts, because a full disk may not take its text.

use std::io;
use std::path::Path;

use super::data_dir::REJECTED;
use crate::runtime::files;

/// Why a data directory must never vote again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejectionKind {
    /// Its member was removed from the cluster.
    Removed,
    /// It lacks entries or votes that its member has acknowledged.
    Outdated,
    /// It is a copy, or its history differs from the cluster's. It may have data that the cluster lacks.
    Conflicting,
}

const NAMES: [(RejectionKind, &str); 3] = [
    (RejectionKind::Removed, "removed"),
    (RejectionKind::Outdated, "outdated"),
    (RejectionKind::Conflicting, "conflicting"),
];

/// A rejection and its explanation. The file has the kind on its first line, and then the cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryRejection {
    pub kind: RejectionKind,
    pub cause: String,
}

impl DirectoryRejection {
    /// Returns the rejection that the directory records, if any.
    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        match files::read_text(&*files::current(), &data.join(REJECTED)) {
            Ok(text) => Ok(Some(Self::parse(&text))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn parse(text: &str) -> Self {
        let known = text.split_once('\n').and_then(|(name, cause)| {
            let (kind, _) = NAMES.iter().find(|(_, known)| *known == name.trim())?;
            Some(Self { kind: *kind, cause: cause.trim().to_owned() })
        });
        known.unwrap_or_else(|| Self {
            kind: RejectionKind::Conflicting,
            cause: "this data directory was rejected at an earlier start; see the log of that time"
                .to_owned(),
        })
    }

    /// Returns the contents of the file.
    pub fn text(&self) -> String {
        format!("{}\n{}\n", NAMES[self.kind as usize].1, self.cause)
    }

    /// Returns the reason with which the node stops, at each start.
    pub fn message(&self, data: &Path) -> String {
        let automatic = match self.kind {
            RejectionKind::Removed | RejectionKind::Outdated => ", or add --auto-replace",
            RejectionKind::Conflicting => "",
        };
        format!(
            "{}. This data directory never votes again. To join as a new member, run `coracle reset --data {}` and start with --join{automatic}. To create a cluster from its data, use `coracle recover`",
            self.cause,
            data.display()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::data_dir::write_marker;

    #[test]
    fn a_rejection_is_read_back_even_without_its_text() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(DirectoryRejection::read(data.path()).unwrap(), None);
        for (kind, _) in NAMES {
            let rejection = DirectoryRejection { kind, cause: "a cause".into() };
            write_marker(data.path(), REJECTED, &rejection.text()).unwrap();
            assert_eq!(DirectoryRejection::read(data.path()).unwrap(), Some(rejection));
        }
        for text in ["", "outd", "a later kind\na cause\n"] {
            assert_eq!(DirectoryRejection::parse(text).kind, RejectionKind::Conflicting);
        }
    }
}
