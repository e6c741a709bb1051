//! The part of a scan that runs under the state lock.

use std::sync::Arc;

use coracle_recipes::{self as recipes, survey};
use coracle_store::window::Miss;
use coracle_store::{ResourceType, Revision, Session, View};
use tokio::time::Instant;

use super::{ObjectScan, SLICE_TIME};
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
    /// The object matches, except that it needs no attention.
    NoAttention,
    Match,
    /// The topic matches if it needs attention, which takes further reads to decide.
    Topic,
    /// The session matches if it needs attention, which the leader decides.
    Session(Arc<Session>),
}

impl Verdict {
    pub fn of(needs_attention: bool) -> Self {
        if needs_attention { Self::Match } else { Self::NoAttention }
    }
}

impl ObjectScan<'_> {
    pub(super) fn read_slice(&self, view: View<'_>, after: Option<&str>) -> ScanSlice {
        if let Some(resource_type) = recipes::resource_type_by_name(self.family) {
            let objects = survey::objects(view, resource_type, self.prefix, after);
            return collect(view, objects.map(|it| (Some(self.judge_object(resource_type, &it)), it.name)));
        }
        let sessions = session::with_prefix(view, self.prefix, after).map(|session| {
            let id = session.id.to_string();
            let is_visible = self.read_filter.is_none_or(|filter| filter.allows_session(view, &session));
            (is_visible.then(|| self.judge_session(&id, &session)), id)
        });
        collect(view, sessions)
    }

    fn judge_object(&self, resource_type: ResourceType, object: &survey::SurveyedObject<'_>) -> Verdict {
        if !self.has_text(&object.name) || !object.exists() {
            Verdict::Excluded
        } else if !self.filter.attention {
            Verdict::Match
        } else if resource_type == recipes::topic::RESOURCE_TYPE {
            Verdict::Topic
        } else {
            let may_read_queue = |name: &str| self.read_filter.is_none_or(|filter| filter.allows_queue(name));
            Verdict::of(object.needs_attention(may_read_queue))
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
