//! Generic handlers that read, list and watch the objects of a recipe, given a description of its resource type.

use coracle_api::{SessionId as Id, Span};
use coracle_app::Fault;
use coracle_app::look::{self, Family, One};
use coracle_store::SessionId;
use http::StatusCode;
use serde::Serialize;

use crate::ask::call::Call;
use crate::forms::list::Listing;
use crate::forms::watch;
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

/// Describes how to read the objects of one resource type and convert them from `T` to the JSON body `B`.
pub struct Objects<T: 'static, B> {
    pub family: &'static Family<T>,
    /// Converts a named object to its JSON representation.
    pub say: fn(&str, T) -> B,
    /// Returns the sessions in a body whose `valid_for` must be filled in.
    pub sessions: Option<fn(&mut B) -> Vec<Session<'_>>>,
}

/// A session ID, and the response field that gives its remaining validity.
pub type Session<'a> = (Id, &'a mut Option<Span>);

/// Index of the object's name segment in `/v1/{family}/{name}`.
pub const NAME: usize = 2;

impl<T: Send + 'static, B: Serialize + Send + 'static> Objects<T, B> {
    /// `GET /v1/{family}/{name}`: reads or watches one object. `absent` builds the error if it does not exist.
    pub async fn one(&'static self, mut call: Call, absent: impl FnOnce(&str) -> Fault) -> Answer {
        let name = call.name(NAME)?;
        let selection = self.family.selection(&name)?;
        if let Some(watching) = watch::asked(&mut call)? {
            return watch::open(call, watching, self.scope(Some(name), String::new())?).await;
        }
        if let Some(revision) = call.ready(selection).await? {
            return Ok(respond::not_modified(revision));
        }
        self.answer(&call, &name, absent).await
    }

    /// Builds the response for one object. The node must already be fresh enough for the read.
    pub async fn answer(
        &'static self,
        call: &Call,
        name: &str,
        absent: impl FnOnce(&str) -> Fault,
    ) -> Answer {
        let One { shown, revision, is_crowd } = call.edge.one(self.family, name).await?;
        let Some(shown) = shown else { return Err(absent(name).at_revision(revision).into()) };
        let mut said = [(self.say)(name, shown)];
        self.fill_in(call, &mut said).await;
        let json = move || respond::json(StatusCode::OK, revision, &said[0]);
        // Serialize a large object off the async runtime.
        Ok(if is_crowd { look::aside(json).await } else { json() })
    }

    /// `GET /v1/{family}`
    pub async fn list(&'static self, mut call: Call) -> Answer {
        let prefix = call.prefix()?.unwrap_or_default();
        if let Some(watching) = watch::asked(&mut call)? {
            return watch::open(call, watching, self.scope(None, prefix)?).await;
        }
        let listing = Listing::of(&mut call, &[self.family.recipe.as_bytes(), prefix.as_bytes()])?;
        if let Some(unchanged) = listing.ready(&mut call, self.family.selection_under(&prefix)?).await? {
            return Ok(unchanged);
        }
        let mut page = listing.page(&call, &self.family.many(None, prefix, self.say)).await?;
        self.fill_in(&call, &mut page.items).await;
        Ok(page.answer())
    }

    /// Builds the watch scope for one object, or for all objects whose names start with `prefix`.
    pub fn scope(&'static self, name: Option<String>, prefix: String) -> Answer<watch::Scope> {
        let selection = self.family.selection(name.as_deref().unwrap_or_default())?;
        let told = watch::named(name.clone(), prefix.clone());
        Ok(watch::Scope::family(selection, self.family.many(name, prefix, self.say), told))
    }

    /// Fills in the `valid_for` of every session in the bodies.
    async fn fill_in(&self, call: &Call, said: &mut [B]) {
        let Some(sessions) = self.sessions else { return };
        let mut sessions: Vec<_> = said.iter_mut().flat_map(sessions).collect();
        let ids: Vec<_> = sessions.iter().map(|(id, _)| SessionId(id.value())).collect();
        let valid = call.edge.validity(&ids).await;
        for ((_, valid_for), left) in sessions.iter_mut().zip(valid) {
            **valid_for = left.map(Span::from);
        }
    }
}

/// Parses the `prefix=` of a bulk delete. An empty prefix requires `all=true`.
pub fn prefix_to_delete(call: &mut Call) -> Answer<String> {
    let all = call.query.flag("all")?.unwrap_or(false);
    match call.prefix()? {
        Some(prefix) if !prefix.is_empty() || all => Ok(prefix),
        None if all => Ok(String::new()),
        Some(_) => Err(bad_query("all", "an empty prefix deletes everything; add all=true to confirm")),
        None => Err(bad_query("prefix", "required")),
    }
}
