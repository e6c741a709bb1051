//! Validates and normalizes the names of objects and of their parts, such as a group and its members.

use coracle_api::Problem;
use coracle_api::name::fold;
use coracle_app::App;
use coracle_recipes::FAMILIES;
use percent_encoding::percent_decode_str;

use crate::ask::call::{Call, check_name};
use crate::forms::objects::NAME;
use crate::routes::router::{Handled, Handler};
use crate::say::former;
use crate::say::problem::{Answer, Refused, bad_query};

impl Call {
    fn segment(&self, index: usize) -> &str {
        self.uri.path().split('/').nth(index + 1).unwrap_or_default()
    }

    fn family(&self) -> &str {
        self.segment(NAME - 1)
    }

    /// Returns the path segment at `index` as a normalized name. The segment at [`NAME_SEGMENT`] names the object, and
    /// later ones name its parts.
    pub fn name(&self, index: usize) -> Answer<String> {
        let invalid = |detail: String| Refused::from(Problem::invalid("path", "name", detail));
        let given = percent_decode_str(self.segment(index)).decode_utf8();
        let given = given.map_err(|_| invalid("must be valid UTF-8".to_owned()))?;
        if fold(&given) == given {
            check_name(&given).map(|()| given.into_owned())
        } else if index == NAME {
            object(&self.edge, self.family(), &given)
        } else {
            part(&self.edge, self.family(), (&self.name(NAME)?, &given))
        }
        .map_err(invalid)
    }

    /// Parses `id=`, which names a participant of the barrier or latch in the path.
    pub fn party(&mut self) -> Answer<Option<Box<str>>> {
        let Some(given) = self.query.text("id")? else { return Ok(None) };
        let id = part(&self.edge, self.family(), (&self.name(NAME)?, &given));
        Ok(Some(id.map_err(|detail| bad_query("id", detail))?.into()))
    }

    /// Normalizes names of parts of the object in the path, without validating them.
    pub fn parts(&self, given: &[String]) -> Answer<Vec<String>> {
        let object = self.name(NAME)?;
        Ok(given.iter().map(|id| self.edge.part_name(self.family(), (&object, id))).collect())
    }

    /// Parses and normalizes `prefix=` for the resource type in the path.
    pub fn prefix(&mut self) -> Answer<Option<String>> {
        Ok(self.query.text("prefix")?.map(|given| self.edge.name_prefix(self.family(), &given)))
    }

    /// Adds a guard so that the request claims this object and not another one whose name differs only in spelling.
    pub fn claims(&mut self, family: &str, name: &str) {
        self.implied.extend(self.edge.spelling_guard(family, name));
        if former::asks(&self.headers) {
            self.note_alias(name, &percent_decode_str(self.segment(NAME)).decode_utf8_lossy());
        }
    }

    /// Records the spelling that a legacy client has `given`, because the client will look for its claim under that
    /// name.
    pub fn note_alias(&self, name: &str, given: &str) {
        if given != name && fold(given) == name && former::asks(&self.headers) {
            self.edge.aliases.note(name, given);
        }
    }

    /// Calls the handler, and converts the response if the client is a legacy one.
    pub fn hand_to(self, handler: &'static Handler) -> Handled {
        let is_former = former::asks(&self.headers);
        let answer = self.once_spelt(handler);
        if is_former {
            return Box::pin(async move { answer.await.map(former::answer) });
        }
        answer
    }

    /// Calls the handler. A write whose name may need normalizing first waits until a freshly started node knows the
    /// spelling.
    fn once_spelt(self, handler: &'static Handler) -> Handled {
        let is_plain = self.method.is_safe() || self.uri.path().bytes().all(|it| it != b'%' && it.is_ascii());
        if is_plain || !FAMILIES.contains(&self.family()) {
            return handler(self);
        }
        Box::pin(async move {
            self.edge.learn_spelling(self.deadline).await?;
            handler(self).await
        })
    }
}

/// Validates and normalizes the name of an object of a resource type such as `locks`.
pub fn object(app: &App, family: &str, given: &str) -> Result<String, String> {
    check_name(given)?;
    checked(app.object_name(family, given))
}

/// Validates and normalizes the name of a part of an object.
pub fn part(app: &App, family: &str, (object, given): (&str, &str)) -> Result<String, String> {
    check_name(given)?;
    checked(app.part_name(family, (object, given)))
}

fn checked(name: String) -> Result<String, String> {
    if name.is_empty() {
        return Err("must not consist only of whitespace and invisible characters".to_owned());
    }
    check_name(&name).map(|()| name)
}
