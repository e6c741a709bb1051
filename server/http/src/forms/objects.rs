//! ① ⑦ The objects of a recipe: read one, read all in pages, or follow them, from one description of the family.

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

/// How the objects of a family are read over HTTP.
pub struct Objects<T: 'static, B> {
    pub family: &'static Family<T>,
    /// One of them in JSON.
    pub say: fn(&str, T) -> B,
    /// The sessions named in it: each is told with how long it is good for.
    pub sessions: Option<fn(&mut B) -> Vec<Session<'_>>>,
}

/// A session, and the member of the answer that says how long it is good for.
pub type Session<'a> = (Id, &'a mut Option<Span>);

/// Where the name of the object is in `/v1/{family}/{name}`.
pub const NAME: usize = 2;

impl<T: Send + 'static, B: Serialize + Send + 'static> Objects<T, B> {
    /// `GET /v1/{family}/{name}`: the object, or what `absent` says of its name.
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

    /// The answer with one object, once this node is where it may look.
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
        // What is much is written aside.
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

    /// One object or those whose names start with `prefix`, followed.
    pub fn scope(&'static self, name: Option<String>, prefix: String) -> Answer<watch::Scope> {
        let selection = self.family.selection(name.as_deref().unwrap_or_default())?;
        let told = watch::named(name.clone(), prefix.clone());
        Ok(watch::Scope::family(selection, self.family.many(name, prefix, self.say), told))
    }

    /// Fill in how long sessions are good for.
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

/// `prefix=`: which objects of a family to delete. All of them only with `all=true`.
pub fn prefix_to_delete(call: &mut Call) -> Answer<String> {
    let all = call.query.flag("all")?.unwrap_or(false);
    match call.prefix()? {
        Some(prefix) if !prefix.is_empty() || all => Ok(prefix),
        None if all => Ok(String::new()),
        Some(_) => Err(bad_query("all", "to delete all of them say all=true")),
        None => Err(bad_query("prefix", "required")),
    }
}
