//! Serializes latches and the results of counting down.

use coracle_api as api;
use coracle_app::AppReply;
use coracle_app::resources::latch::{LatchCountedDown, LatchSnapshot};
use coracle_recipes::latch::Latch;

use crate::response::wire;

pub fn latch(name: &str, snapshot: LatchSnapshot) -> api::Latch {
    let LatchSnapshot { latch: Latch { count, left }, missing, ttl } = snapshot;
    api::Latch { name: name.to_owned(), count, left, open: left == 0, missing, ttl: ttl.map(wire::span) }
}

pub fn counted(done: &AppReply<LatchCountedDown>) -> api::CountedDown {
    let LatchCountedDown { latch: Latch { count, left }, counted } = done.outcome;
    api::CountedDown { count, left, counted, revision: done.revision.0 }
}
