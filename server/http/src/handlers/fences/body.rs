//! Serializes fences and the results of checking a token.

use coracle_api as api;
use coracle_app::AppReply;
use coracle_app::resources::fence::FenceCheck;
use coracle_recipes::fence::Fence;

/// A resource that was never checked has token 0 and revision 0.
pub fn fence(name: &str, fence: Option<Fence>) -> api::Fence {
    let (token, revision) = fence.map_or((0, 0), |fence| (fence.token.0, fence.revision.0));
    api::Fence { name: name.to_owned(), token, mod_revision: revision }
}

pub fn passed(done: &AppReply<FenceCheck>) -> api::FencePassed {
    let FenceCheck { token, previous } = done.outcome;
    api::FencePassed { token: token.0, previous: previous.map(|it| it.0), revision: done.revision.0 }
}
