//! Validates and normalizes the names of objects and of their parts, such as a group and its members.

use coracle_api::Problem;
use coracle_api::ValueEncoding;
use coracle_api::name::fold;
use coracle_app::App;
use coracle_recipes::RECIPE_NAMES;
use percent_encoding::percent_decode_str;

use crate::request::call::{Handler, HandlerFuture, HttpCall, check_name};
use crate::response::problem::{HandlerResult, HttpError, bad_query};
use crate::response::{legacy, values};

/// Index of the object's name segment in `/v1/{family}/{name}`.
pub const NAME_SEGMENT: usize = 2;

impl HttpCall {
    fn segment(&self, index: usize) -> &str {
        self.uri.path().split('/').nth(index + 1).unwrap_or_default()
    }

    fn resource_type(&self) -> &str {
        self.segment(NAME_SEGMENT - 1)
    }

    /// Returns the path segment at `index` as a normalized name. The segment at [`NAME_SEGMENT`] names the object, and
    /// later ones name its parts.
    pub fn name(&self, index: usize) -> HandlerResult<String> {
        let invalid = |detail: String| HttpError::from(Problem::invalid("path", "name", detail));
        let given = percent_decode_str(self.segment(index)).decode_utf8();
        let given = given.map_err(|_| invalid("must be valid UTF-8".to_owned()))?;
        if fold(&given) == given {
            check_name(&given).map(|()| given.into_owned())
        } else if index == NAME_SEGMENT {
            object(&self.state, self.resource_type(), &given)
        } else {
            part(&self.state, self.resource_type(), (&self.name(NAME_SEGMENT)?, &given))
        }
        .map_err(invalid)
    }

    /// Parses `id=`, which names a participant of the barrier or latch in the path.
    pub fn party_id(&mut self) -> HandlerResult<Option<Box<str>>> {
        let Some(given) = self.query.text("id")? else { return Ok(None) };
        let id = part(&self.state, self.resource_type(), (&self.name(NAME_SEGMENT)?, &given));
        Ok(Some(id.map_err(|detail| bad_query("id", detail))?.into()))
    }

    /// Normalizes names of parts of the object in the path, without validating them.
    pub fn part_names(&self, given: &[String]) -> HandlerResult<Vec<String>> {
        let object = self.name(NAME_SEGMENT)?;
        Ok(given.iter().map(|id| self.state.part_name(self.resource_type(), (&object, id))).collect())
    }

    /// Parses and normalizes `prefix=` for the resource type in the path.
    pub fn prefix(&mut self) -> HandlerResult<Option<String>> {
        Ok(self.query.text("prefix")?.map(|given| self.state.name_prefix(self.resource_type(), &given)))
    }

    /// Adds a guard so that the request claims this object and not another one whose name differs only in spelling.
    pub fn guard_spelling(&mut self, family: &str, name: &str) {
        self.implied_guards.extend(self.state.unnormalized_name_guard(family, name));
        if legacy::is_legacy_client(&self.headers) {
            self.note_alias(name, &percent_decode_str(self.segment(NAME_SEGMENT)).decode_utf8_lossy());
        }
    }

    /// Records the spelling that a legacy client has `given`, because the client will look for its claim under that
    /// name.
    pub fn note_alias(&self, name: &str, given: &str) {
        if given != name && fold(given) == name && legacy::is_legacy_client(&self.headers) {
            self.state.aliases.record(name, given);
        }
    }

    /// Calls the handler with the requested value encoding, and converts the response if the client is a legacy one.
    pub fn dispatch(self, handler: &'static Handler) -> HandlerFuture {
        let is_former = legacy::is_legacy_client(&self.headers);
        let answer = match self.values {
            ValueEncoding::Inline => self.dispatch_when_spelling_known(handler),
            encoding => values::with_encoding(encoding, self.dispatch_when_spelling_known(handler)),
        };
        if is_former {
            return Box::pin(async move { answer.await.map(legacy::adapt_response) });
        }
        answer
    }

    /// Calls the handler. A write whose name may need normalizing first waits until a freshly started node knows the
    /// spelling.
    fn dispatch_when_spelling_known(self, handler: &'static Handler) -> HandlerFuture {
        let is_plain = self.method.is_safe() || self.uri.path().bytes().all(|it| it != b'%' && it.is_ascii());
        if is_plain || !RECIPE_NAMES.contains(&self.resource_type()) {
            return handler(self);
        }
        Box::pin(async move {
            self.state.sync_normalization_level(self.deadline).await?;
            handler(self).await
        })
    }
}

/// Validates and normalizes the name of an object of a resource type such as `locks`.
pub fn object(app: &App, family: &str, given: &str) -> Result<String, String> {
    check_name(given)?;
    check_normalized(app.object_name(family, given))
}

/// Validates and normalizes the name of a part of an object.
pub fn part(app: &App, family: &str, (object, given): (&str, &str)) -> Result<String, String> {
    check_name(given)?;
    check_normalized(app.part_name(family, (object, given)))
}

fn check_normalized(name: String) -> Result<String, String> {
    if name.is_empty() {
        return Err("must not consist only of whitespace and invisible characters".to_owned());
    }
    check_name(&name).map(|()| name)
}
