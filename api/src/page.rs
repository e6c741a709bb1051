//! The response body of paginated lists.

use serde::{Deserialize, Serialize};

/// One page of a list, at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "{T}Page"))]
pub struct Page<T> {
    /// The items of this page.
    pub items: Vec<T>,
    /// An opaque cursor for the next page, or null on the last page. All pages are read at the first page's revision.
    #[serde(default = "none")]
    pub next_cursor: Option<String>,
    /// The revision at which all pages of this list are read.
    pub revision: u64,
}

// A plain `#[serde(default)]` would require `T: Default`.
fn none() -> Option<String> {
    None
}
