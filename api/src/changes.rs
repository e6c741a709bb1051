//! The frames of `GET /v1/changes`, a stream that reports which objects changed, but not how.

use serde::{Deserialize, Serialize};

use crate::{ByeReason, Problem};

/// One frame of `GET /v1/changes`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum ChangesFrame {
    /// The first frame. The stream reports the changes after `revision`.
    #[non_exhaustive]
    Synced {
        /// The requested `after`, or else the current revision.
        revision: u64,
    },
    /// Objects have changed since the previous frame. Read them again with `min_revision` set to `revision`.
    #[non_exhaustive]
    Changed {
        /// All changes up to this revision have been reported.
        revision: u64,
        /// One entry for each resource type that has changed.
        changes: Vec<ChangedNames>,
    },
    /// There are no further changes up to `revision`.
    #[non_exhaustive]
    Progress {
        /// All changes up to this revision have been reported.
        revision: u64,
    },
    /// The changes in a range of revisions are unknown, so any object may have changed.
    #[non_exhaustive]
    Gap {
        /// The revision before the range.
        from: u64,
        /// The last revision of the range. The stream continues after it.
        to: u64,
    },
    /// The server ends the stream. Resume on another node.
    #[non_exhaustive]
    Bye {
        /// Why the stream ends.
        reason: ByeReason,
        /// The revision to resume after.
        revision: u64,
    },
    /// The stream ends with an error.
    #[non_exhaustive]
    Error {
        /// The error.
        problem: Problem,
    },
    /// A frame type that this version does not know. Ignore it.
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// The objects of one resource type that have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ChangedNames {
    /// The resource type, such as `kv`, `sessions` or `locks`.
    pub family: String,
    /// Up to 100 names in byte order: keys for `kv`, and IDs for `sessions`. Absent if `many` is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// True if more than 100 objects have changed, or a key that is not valid UTF-8 or is longer than 1,024 bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub many: bool,
}
