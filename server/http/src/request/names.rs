//! Validates and normalizes the names of objects and of their parts, such as a group and its members.

use std::collections::HashSet;

use coracle_api::Problem;
use coracle_api::name::fold;
use coracle_app::{App, Caller};
use coracle_store::limits;
use percent_encoding::percent_decode_str;

use crate::request::call::Context;
use crate::request::extract::FromPath;
use crate::request::guards;
use crate::response::problem::{HandlerResult, HttpError, bad_body, bad_query};

/// The normalized name of an object.
impl FromPath for String {
    fn from_path(call: &Context) -> HandlerResult<Self> {
        call.name(0)
    }
}

impl FromPath for Box<str> {
    fn from_path(call: &Context) -> HandlerResult<Self> {
        call.name(0).map(Into::into)
    }
}

impl Context {
    /// Returns the path's parameter at `index` as it was sent. A wildcard has the rest of the path.
    pub fn path_param(&self, index: usize) -> &str {
        let Some(&segment) = self.endpoint.path_params.get(index) else { return "" };
        let mut segments = self.uri.path().splitn(self.endpoint.path_segments, '/');
        segments.nth(segment).unwrap_or_default()
    }

    /// Returns the path's parameter at `index` as a normalized name. The first names the object, and the second one
    /// of its parts.
    pub fn name(&self, index: usize) -> HandlerResult<String> {
        let invalid = |detail: String| HttpError::from(Problem::invalid("path", "name", detail));
        let given = percent_decode_str(self.path_param(index)).decode_utf8();
        let given = given.map_err(|_| invalid("must be valid UTF-8".to_owned()))?;
        if fold(&given) == given {
            check_name(&given).map(|()| given.into_owned())
        } else if index == 0 {
            object(&self.state, self.endpoint.recipe, &given)
        } else {
            part(&self.state, self.endpoint.recipe, (&self.name(0)?, &given))
        }
        .map_err(invalid)
    }

    /// Normalizes the `id` of a participant in a barrier or latch.
    pub fn party_id(&self, object: &str, given: &str) -> HandlerResult<Box<str>> {
        let id = part(&self.state, self.endpoint.recipe, (object, given));
        Ok(id.map_err(|detail| bad_query("id", detail))?.into())
    }

    /// Normalizes names of parts of an object, without validating them.
    pub fn part_names(&self, object: &str, given: &[String]) -> Vec<String> {
        given.iter().map(|id| self.state.part_name(self.endpoint.recipe, (object, id))).collect()
    }

    /// Normalizes a prefix of names.
    pub fn name_prefix(&self, given: &str) -> String {
        self.state.name_prefix(self.endpoint.recipe, given)
    }

    /// Adds a guard so that the request claims this object and not another one whose name differs only in spelling.
    pub fn guard_spelling(&self, caller: &mut Caller, name: &str) -> HandlerResult<()> {
        let Some(guard) = self.state.unnormalized_name_guard(self.endpoint.recipe, name) else {
            return Ok(());
        };
        caller.guards.insert(0, guard);
        guards::check_count(&caller.guards)
    }
}

/// Validates and normalizes the name of an object of a resource type such as `locks`.
pub fn object(app: &App, family: &str, given: &str) -> Result<String, String> {
    object_in(Some(app), family, given)
}

/// Like [`object`]. Without a node, it does not know the objects that are stored under an unnormalized name.
pub fn object_in(app: Option<&App>, family: &str, given: &str) -> Result<String, String> {
    check_name(given)?;
    check_normalized(app.map_or_else(|| fold(given).into(), |app| app.object_name(family, given)))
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

/// Checks that a name is 1 to 512 bytes without control characters, and is not `.` or `..`, which URL libraries
/// resolve.
pub fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > limits::NAME_BYTES {
        Err(format!("must be 1 to {} bytes actual={}", limits::NAME_BYTES, name.len()))
    } else if name == "." || name == ".." {
        Err("must not be . or .., because URLs treat them as relative path segments".to_owned())
    } else if !name.bytes().all(|byte| matches!(byte, 0x20..0x7f)) && name.chars().any(char::is_control) {
        Err("must not contain control characters".to_owned())
    } else {
        Ok(())
    }
}

/// Checks that the body field `what` lists at most `most` valid and distinct names. Keeps their order.
pub fn check_names(what: &str, names: Vec<String>, most: usize) -> HandlerResult<Vec<Box<str>>> {
    let error = |detail: String| bad_body(format!("{what}: {detail}"));
    if names.len() > most {
        return Err(error(format!("must have at most {most} names actual={}", names.len())));
    }
    let mut seen = HashSet::with_capacity(names.len());
    for name in &names {
        check_name(name).map_err(error)?;
        if !seen.insert(name.as_str()) {
            return Err(error(format!("a name is listed twice name={name:?}")));
        }
    }
    Ok(names.into_iter().map(Into::into).collect())
}
