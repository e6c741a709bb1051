//! Generic handlers that read, list and watch the objects of a recipe, given a description of its resource type.

use coracle_api::{SessionId as Id, Span};
use coracle_app::ApiError;
use coracle_app::request::objects::{self, ObjectAtRevision, ObjectReader};
use coracle_store::SessionId;
use http::StatusCode;
use serde::Serialize;

use crate::handlers::shared::filter::{self, FILTER_PARAMS, ListFilter};
use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::{json, respond, values};

/// Describes how to read the objects of one resource type and convert them from `T` to the JSON body `B`.
pub struct ResourceReader<T: 'static, B> {
    pub resource: &'static ObjectReader<T>,
    /// Converts a named object to its JSON representation.
    pub to_json: fn(&str, T) -> B,
    /// Returns the sessions in a body whose `valid_for` must be filled in.
    pub sessions: Option<fn(&mut B) -> Vec<SessionValidityField<'_>>>,
}

/// A session ID, and the response field that gives its remaining validity.
pub type SessionValidityField<'a> = (Id, &'a mut Option<Span>);

impl<T: Send + 'static, B: Serialize + Send + 'static> ResourceReader<T, B> {
    /// `GET /v1/{family}/{name}`: reads or watches one object. `absent` builds the error if it does not exist.
    pub async fn get_one(
        &'static self,
        mut call: HttpCall,
        absent: impl FnOnce(&str) -> ApiError,
    ) -> HandlerResult {
        let name = call.name(NAME_SEGMENT)?;
        let selection = self.resource.selection(&name)?;
        if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
            return watch::open(call, watch_params, self.watch_scope(Some(name), String::new())?).await;
        }
        if let Some(revision) = call.prepare_read(selection).await? {
            return Ok(respond::not_modified(revision));
        }
        self.object_response(&call, &name, absent).await
    }

    /// Builds the response for one object. The node must already be fresh enough for the read.
    pub async fn object_response(
        &'static self,
        call: &HttpCall,
        name: &str,
        absent: impl FnOnce(&str) -> ApiError,
    ) -> HandlerResult {
        let ObjectAtRevision { value: shown, revision, is_large: is_crowd } =
            call.state.read_object(self.resource, name).await?;
        let Some(shown) = shown else { return Err(absent(name).at_revision(revision).into()) };
        let mut bodies = [(self.to_json)(name, shown)];
        self.fill_in_validity(call, &mut bodies).await;
        let json = move || respond::json(StatusCode::OK, revision, &bodies[0]);
        // Serialize a large object off the async runtime.
        Ok(if is_crowd { objects::aside(values::bind(json)).await } else { json() })
    }

    /// `GET /v1/{family}`
    pub async fn list(&'static self, mut call: HttpCall) -> HandlerResult {
        let prefix = call.prefix()?.unwrap_or_default();
        if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
            filter::reject_with_watch(&call, FILTER_PARAMS)?;
            return watch::open(call, watch_params, self.watch_scope(None, prefix)?).await;
        }
        let (filter, pagination) = ListFilter::parse(&mut call, self.resource.recipe, &prefix)?;
        if let Some(unchanged) =
            pagination.prepare_read(&mut call, self.resource.selection_under(&prefix)?).await?
        {
            return Ok(unchanged);
        }
        if let Some(count) = filter.count(&call, &pagination).await? {
            return Ok(count);
        }
        let all = self.resource.lister(None, prefix, self.to_json);
        let mut page = filter.page(&call, pagination, all, json::size).await?;
        self.fill_in_validity(&call, &mut page.items).await;
        Ok(page.into_response())
    }

    /// Builds the watch scope for one object, or for all objects whose names start with `prefix`.
    pub fn watch_scope(
        &'static self,
        name: Option<String>,
        prefix: String,
    ) -> HandlerResult<watch::HttpWatchScope> {
        let selection = self.resource.selection(name.as_deref().unwrap_or_default())?;
        let write_event = watch::object_event_writer(name.clone(), prefix.clone());
        Ok(watch::HttpWatchScope::objects(
            selection,
            self.resource.lister(name, prefix, self.to_json),
            write_event,
        ))
    }

    /// Fills in the `valid_for` of every session in the bodies.
    async fn fill_in_validity(&self, call: &HttpCall, bodies: &mut [B]) {
        let Some(sessions) = self.sessions else { return };
        let mut sessions: Vec<_> = bodies.iter_mut().flat_map(sessions).collect();
        let ids: Vec<_> = sessions.iter().map(|(id, _)| SessionId(id.value())).collect();
        let valid = call.state.remaining_ttls(&ids).await;
        for ((_, valid_for), left) in sessions.iter_mut().zip(valid) {
            **valid_for = left.map(Span::from);
        }
    }
}

/// Parses the `prefix=` of a bulk delete. An empty prefix requires `all=true`.
pub fn prefix_to_delete(call: &mut HttpCall) -> HandlerResult<String> {
    let all = call.query.flag("all")?.unwrap_or(false);
    match call.prefix()? {
        Some(prefix) if !prefix.is_empty() || all => Ok(prefix),
        None if all => Ok(String::new()),
        Some(_) => Err(bad_query("all", "an empty prefix deletes everything; add all=true to confirm")),
        None => Err(bad_query("prefix", "required")),
    }
}
