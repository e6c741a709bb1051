//! Serializes latches and the results of counting down.

use coracle_api as api;
use coracle_app::Done;
use coracle_app::latch::{Counted, Shown};
use coracle_recipes::latch::Latch;

use crate::say::wire;

pub fn latch(name: &str, shown: Shown) -> api::Latch {
    let Shown { latch: Latch { count, left }, missing, ttl } = shown;
    api::Latch { name: name.to_owned(), count, left, open: left == 0, missing, ttl: ttl.map(wire::span) }
}

pub fn counted(done: &Done<Counted>) -> api::CountedDown {
    let Counted { latch: Latch { count, left }, counted } = done.outcome;
    api::CountedDown { count, left, counted, revision: done.revision.0 }
}
