//! Keeps the superseded types for the pages of lists.

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::kv::kv_page_fields;
use crate::{Entry, Prefix};

// What these names in the shared fields mean in a frozen struct.
type ListedEntry = Entry;

kv_page_fields!({
    /// Superseded by `KvPage`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct KvList
});
same_schema!(KvList, crate::KvPage);

/// One page of a list, at one revision.
// Superseded by `ResultPage`. It keeps its own fields and schema, which describe the lists that have no filters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "{T}Page"))]
pub struct Page<T> {
    /// The items of this page.
    pub items: Vec<T>,
    /// An opaque cursor for the next page, or null on the last page. All pages are read at the first page's revision.
    #[serde(default = "crate::page::none")]
    pub next_cursor: Option<String>,
    /// The revision at which all pages of this list are read.
    pub revision: u64,
}
