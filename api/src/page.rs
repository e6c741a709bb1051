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

/// One page of a list, at one revision.
// Unlike `Page`, this is for the lists that have filters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "{T}Page"))]
#[non_exhaustive]
pub struct ResultPage<T> {
    /// The items of this page. A filtered page can be short or empty even if it is not the last one.
    pub items: Vec<T>,
    /// The number of matching objects among those scanned. Only present with `count_only`. If there is a `next_cursor`,
    /// add the counts of the following pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The number of objects that were examined for this page. Only present with a filter or `count_only`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scanned: Option<u64>,
    /// An opaque cursor for the next page, or null on the last page. All pages are read at the first page's revision.
    #[serde(default = "none")]
    pub next_cursor: Option<String>,
    /// The revision at which all pages of this list are read.
    pub revision: u64,
}

impl<T> ResultPage<T> {
    /// Creates a page of an unfiltered list.
    #[must_use]
    pub fn new(items: Vec<T>, next_cursor: Option<String>, revision: u64) -> Self {
        Self { items, count: None, scanned: None, next_cursor, revision }
    }
}

// A plain `#[serde(default)]` would require `T: Default`.
fn none() -> Option<String> {
    None
}
