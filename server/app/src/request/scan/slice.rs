//! The part of a scan that runs under the state lock.

use std::sync::Arc;

use coracle_recipes::{self as recipes, survey};
use coracle_store::window::Miss;
use coracle_store::{ResourceType, Revision, Session, View};
use tokio::time::Instant;

use super::{ObjectScan, SLICE_TIME};
use crate::attention::{Assessment, Rules};
use crate::resources::session;

/// The maximum number of objects per acquisition of the state lock.
const SLICE_OBJECTS: usize = 2_000;

/// The objects that one read of the state examined.
pub(super) struct ScanSlice {
    pub objects: Vec<Examined>,
    /// Where the next slice starts, or `None` at the end. It may be a hidden session, so it must not reach the client.
    pub resume_after: Option<String>,
    pub revision: Revision,
}

pub(super) struct Examined {
    pub name: String,
    pub verdict: Verdict,
}

pub(super) enum Verdict {
    /// The name does not match, or only the leftovers of a deleted object have it.
    Excluded,
    /// The object matches a filter that does not ask for attention.
    Match,
    Assessed(Assessment),
    /// The topic takes further reads to assess.
    Topic(Rules),
    /// Only the leader can assess the session.
    Session(Arc<Session>),
}

impl ObjectScan<'_> {
    /// `rules` are given if the filter asks for attention.
    pub(super) fn read_slice(&self, view: View<'_>, rules: Option<&Rules>, after: Option<&str>) -> ScanSlice {
        // An object whose name is the prefix sorts first.
        let is_wanted = |name: &str| !self.filter.is_exact || name == self.prefix;
        if let Some(resource_type) = recipes::resource_type_by_name(self.family) {
            let objects = survey::objects(view, resource_type, self.prefix, after);
            let objects = objects.take_while(|it| is_wanted(&it.name));
            return collect(
                view,
                objects.map(|it| (Some(self.judge_object(view, rules, resource_type, &it)), it.name)),
            );
        }
        let sessions = session::with_prefix(view, self.prefix, after).map(|it| (it.id.to_string(), it));
        let sessions = sessions.take_while(|(id, _)| is_wanted(id)).map(|(id, session)| {
            let is_visible = self.read_filter.is_none_or(|filter| filter.allows_session(view, &session));
            (is_visible.then(|| self.judge_session(&id, &session)), id)
        });
        collect(view, sessions)
    }

    fn judge_object(
        &self,
        view: View<'_>,
        rules: Option<&Rules>,
        resource_type: ResourceType,
        object: &survey::SurveyedObject<'_>,
    ) -> Verdict {
        match rules {
            _ if !self.has_text(&object.name) || !object.exists() => Verdict::Excluded,
            None => Verdict::Match,
            Some(rules) if resource_type == recipes::topic::RESOURCE_TYPE => Verdict::Topic(*rules),
            Some(rules) => Verdict::Assessed(rules.assess(view, resource_type, object, self.read_filter)),
        }
    }

    fn judge_session(&self, id: &str, session: &Arc<Session>) -> Verdict {
        if !self.has_text(id) && !self.has_text(&session.name) {
            Verdict::Excluded
        } else if self.filter.attention {
            Verdict::Session(session.clone())
        } else {
            Verdict::Match
        }
    }

    fn has_text(&self, name: &str) -> bool {
        self.filter.contains.as_ref().is_none_or(|text| text.matches(name.as_bytes()))
    }
}

/// Takes named verdicts until the slice's time is up or the loaded rows end. A name without a verdict is hidden from
/// the client.
fn collect(view: View<'_>, verdicts: impl Iterator<Item = (Option<Verdict>, String)>) -> ScanSlice {
    let begun = Instant::now();
    let mut slice = ScanSlice { objects: Vec::new(), resume_after: None, revision: view.revision() };
    let read = Miss::catch(|| {
        for (number, (verdict, name)) in (1..).zip(verdicts) {
            slice.resume_after.get_or_insert_default().clone_from(&name);
            slice.objects.extend(verdict.map(|verdict| Examined { name, verdict }));
            if number == SLICE_OBJECTS || begun.elapsed() > SLICE_TIME {
                return;
            }
        }
        slice.resume_after = None;
    });
    match read {
        Err(miss) if slice.resume_after.is_none() => miss.abort(),
        _ => slice,
    }
}
