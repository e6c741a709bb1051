//! Parses and applies the parameters that filter and count a list: `contains`, `attention` and `count_only`.

use coracle_api as api;
use coracle_app::request::objects::{ListNames, ObjectLister, ReadObject};
use coracle_app::request::scan::{self, ObjectFilter, ObjectScan, ScanResult};
use coracle_app::request::text_filter::TextFilter;
use coracle_store::{View, limits};
use http::StatusCode;

use crate::handlers::shared::list::{ListPage, Pagination};
use crate::message::Response;
use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

/// The parameters that [`ListFilter::parse`] reads.
pub const FILTER_PARAMS: &[&str] = &["contains", "attention", "count_only"];

/// Parses `contains`. Empty text is no filter.
pub fn contains(call: &mut HttpCall) -> HandlerResult<Option<TextFilter>> {
    let text = call.query.text("contains")?.unwrap_or_default();
    if text.len() > limits::NAME_BYTES {
        let detail = format!("must be at most {} bytes length={}", limits::NAME_BYTES, text.len());
        return Err(bad_query("contains", detail));
    }
    Ok((!text.is_empty()).then(|| TextFilter::new(&text)))
}

/// Fails if a watch request has one of these parameters, which only a list supports.
pub fn reject_with_watch(call: &HttpCall, names: &[&str]) -> HandlerResult<()> {
    match names.iter().find(|name| call.query.has(&[name])) {
        Some(name) => Err(bad_query(
            name,
            "cannot be combined with a watch; watch without it, or repeat the list with wait and after",
        )),
        None => Ok(()),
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
    /// Parses the filters of a list of sessions or of a recipe's objects, and then its pagination.
    pub fn parse(
        call: &mut HttpCall,
        family: &'static str,
        prefix: &str,
    ) -> HandlerResult<(Self, Pagination)> {
        let contains = contains(call)?;
        let attention = scan::has_attention_filter(family) && call.query.flag("attention")?.unwrap_or(false);
        let count_only = call.query.flag("count_only")?.unwrap_or(false);
        let this = Self {
            family,
            prefix: prefix.to_owned(),
            filter: ObjectFilter { contains, attention, is_exact: false },
            count_only,
        };
        let flags = [u8::from(attention), u8::from(count_only)];
        let mut parts = vec![family.as_bytes(), prefix.as_bytes()];
        // An unfiltered list has the same cursors on nodes of all versions.
        if this.needs_scan() {
            parts.extend([this.filter.contains.as_ref().map_or(&[][..], TextFilter::as_bytes), &flags]);
        }
        let pagination = Pagination::parse(call, &parts)?;
        Ok((this, pagination))
    }

    fn needs_scan(&self) -> bool {
        self.count_only || self.filter.attention || self.filter.contains.is_some()
    }

    /// Returns the response to `count_only=true`, or `None` if the request is for a page. The node must already be
    /// fresh enough for the read.
    pub async fn count(&self, call: &HttpCall, pagination: &Pagination) -> HandlerResult<Option<Response>> {
        if !self.count_only {
            return Ok(None);
        }
        let found = self.scan(call, pagination, usize::MAX).await?;
        let next_cursor = pagination.next_cursor(found.revision, found.resume_after.map(String::into_bytes));
        let mut page = api::PageV2::<()>::new(Vec::new(), next_cursor, found.revision.0);
        (page.count, page.scanned) = (Some(found.names.len() as u64), Some(found.scanned));
        Ok(Some(respond::json(StatusCode::OK, found.revision, &page)))
    }

    /// Reads a page of the objects of `all` that pass the filter. `size` estimates an item's bytes.
    pub async fn page<T>(
        &self,
        call: &HttpCall,
        mut pagination: Pagination,
        all: ObjectLister<impl ListNames, impl ReadObject<T>>,
        size: fn(&T) -> usize,
    ) -> HandlerResult<ListPage<T>> {
        let mut found = None;
        if self.needs_scan() {
            let matches = self.scan(call, &pagination, pagination.limit).await?;
            pagination.pin(matches.revision);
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
            (page.next_cursor, page.scanned) = (page.next_cursor.or(after_scan), Some(scanned));
        }
        Ok(page)
    }

    async fn scan(
        &self,
        call: &HttpCall,
        pagination: &Pagination,
        limit: usize,
    ) -> HandlerResult<ScanResult> {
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
