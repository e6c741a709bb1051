//! Counts the frames of a stream towards its `limit`.

use crate::handlers::prelude::*;

/// How much a response may send while it catches up. It keeps each response short enough for a proxy to buffer.
const CATCH_UP_BYTES: usize = 1024 * 1024;

/// A flag that is also a header, which servers before 0.1.6 ignore instead of rejecting the request.
#[derive(Clone, Copy)]
pub struct CatchUp(bool);

impl QueryField for CatchUp {
    const KIND: Kind = Kind::Flag;

    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        if input.header_of(param).is_none() {
            return Ok(<bool as QueryField>::parse(param, input)?.map(Self));
        }
        let flag = <String as QueryField>::parse(param, input)?.map(|text| text.parse().map(Self));
        flag.transpose().map_err(|_| bad_query(param.name, "must be true or false"))
    }
}

/// What a stream may still send.
#[derive(Clone, Copy)]
pub struct FrameLimit {
    frames: Option<u64>,
    /// Until this is 0, the last frame is reserved for `synced`.
    catch_up_bytes: usize,
}

impl FrameLimit {
    pub(super) fn new(frames: Option<u64>, catch_up: Option<CatchUp>) -> Self {
        Self { frames, catch_up_bytes: if catch_up.is_some_and(|it| it.0) { CATCH_UP_BYTES } else { 0 } }
    }

    pub fn is_reached(self) -> bool {
        self.frames == Some(0)
    }

    pub fn count_frame(&mut self) {
        let reserved = u64::from(self.catch_up_bytes > 0);
        self.frames = self.frames.map(|left| left.saturating_sub(1).max(reserved));
    }

    pub fn count_bytes(&mut self, bytes: usize) {
        self.catch_up_bytes = self.catch_up_bytes.saturating_sub(bytes);
    }

    /// Call this before counting `synced`, or a heartbeat, which a client must not have to wait out.
    pub fn end_catch_up(&mut self) {
        self.catch_up_bytes = 0;
    }
}
