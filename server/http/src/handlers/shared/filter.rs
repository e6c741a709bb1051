//! Parses and applies the parameters that filter and count a list: `contains`, `attention` and `count_only`.

use coracle_app::request::objects::{ListNames, ObjectLister, ReadObject};
use coracle_app::request::scan::{ObjectFilter, ObjectScan, ScanResult};
use coracle_app::request::text_filter::TextFilter;
use coracle_store::{View, limits};

use crate::handlers::prelude::*;
use crate::handlers::shared::list::{ListCount, ListPage, PageParams, Pagination};

pub const CONTAINS: Param =
    text(0, limits::NAME_BYTES).example("deploy").not_for_watch().check(|text| match text.len() {
        0..=limits::NAME_BYTES => Ok(()),
        length => Err(format!("must be at most {} bytes length={length}", limits::NAME_BYTES)),
    });
pub const COUNT_ONLY: Param = param().not_for_watch().description(
    "Return `count` instead of the items. If there is a `next_cursor`, the count is partial: add the counts of the \
     following pages. Not for a watch.",
);

params! {
    /// An endpoint has `attention` if it describes which objects that selects.
    struct FilterParams {
        /// Include only names that contain this text, ignoring case. A filtered page can be short or empty, so follow
        /// `next_cursor` until it is null. Not for a watch.
        contains: Option<TextFilter> = CONTAINS,
        count_only: bool = COUNT_ONLY,
        attention: bool = param().not_for_watch().when(|input| input.call.endpoint.operation.accepts("attention")),
    }
}

/// Empty text is no filter.
impl QueryField for TextFilter {
    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        Ok(String::parse(param, input)?.filter(|text| !text.is_empty()).map(|text| Self::new(&text)))
    }
}

/// The objects that a request lists or counts.
pub struct ListFilter {
    family: &'static str,
    prefix: String,
    filter: ObjectFilter,
    count_only: bool,
}

impl ListFilter {
    /// Selects a page of sessions or of a recipe's objects.
    pub fn new(
        family: &'static str,
        prefix: &str,
        FilterParams { contains, count_only, attention }: FilterParams,
        page: PageParams,
    ) -> HandlerResult<(Self, Pagination)> {
        let filter = ObjectFilter { contains, attention, is_exact: false };
        let this = Self { family, prefix: prefix.to_owned(), filter, count_only };
        let flags = [u8::from(attention), u8::from(count_only)];
        let mut parts = vec![family.as_bytes(), prefix.as_bytes()];
        // An unfiltered list has the same cursors on nodes of all versions.
        if this.needs_scan() {
            parts.extend([this.filter.contains.as_ref().map_or(&[][..], TextFilter::as_bytes), &flags]);
        }
        let pagination = Pagination::new(page, &parts)?;
        Ok((this, pagination))
    }

    fn needs_scan(&self) -> bool {
        self.count_only || self.filter.attention || self.filter.contains.is_some()
    }

    /// Returns the result of `count_only=true`, or `None` if the request is for a page. The node must already be
    /// fresh enough for the read.
    pub async fn count(&self, call: &Context, pagination: &Pagination) -> HandlerResult<Option<ListCount>> {
        if !self.count_only {
            return Ok(None);
        }
        let found = self.scan(call, pagination, usize::MAX).await?;
        let next_cursor = pagination.next_cursor(found.revision, found.resume_after.map(String::into_bytes));
        Ok(Some(ListCount {
            count: found.names.len() as u64,
            scanned: found.scanned,
            next_cursor,
            revision: found.revision,
        }))
    }

    /// Reads a page of the objects of `all` that pass the filter. `size` estimates an item's bytes.
    pub async fn page<T>(
        &self,
        call: &Context,
        mut pagination: Pagination,
        all: ObjectLister<impl ListNames, impl ReadObject<T>>,
        size: fn(&T) -> usize,
    ) -> HandlerResult<ListPage<T>> {
        let mut found = None;
        if self.needs_scan() {
            let matches = self.scan(call, &pagination, pagination.limit).await?;
            // Read a first page at the revision at which its objects were selected.
            pagination.at = Some(matches.revision);
            found = Some(matches);
        }

        let names = |view: View<'_>, after: Option<&str>, limit| match &found {
            Some(ScanResult { names, .. }) => {
                let first = names.partition_point(|name| Some(name.as_str()) <= after);
                names[first..].iter().take(limit).cloned().collect()
            }
            None => (all.names)(view, after, limit),
        };
        let lister = ObjectLister { names, read: &all.read, scanned_recipe: all.scanned_recipe };
        let mut page = pagination.page_sized(call, &lister, size).await?;

        if let Some(ScanResult { scanned, resume_after, .. }) = found {
            // A page that grew too large for all matches already has a cursor, which leads to the rest of them.
            let after_scan = pagination.next_cursor(page.revision, resume_after.map(String::into_bytes));
            page.next_cursor = page.next_cursor.or(after_scan);
            page.scanned = Some(scanned);
        }
        Ok(page)
    }

    async fn scan(&self, call: &Context, pagination: &Pagination, limit: usize) -> HandlerResult<ScanResult> {
        let read_filter = call.auth.read_filter();
        let scan = ObjectScan {
            family: self.family,
            prefix: &self.prefix,
            filter: &self.filter,
            read_filter: Some(&read_filter),
            after: pagination.after_name()?,
            at: pagination.pinned_revision(),
            limit,
        };
        scan.run(&call.state).await.map_err(|error| pagination.history_error(error))
    }
}
