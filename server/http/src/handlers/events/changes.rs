//! Handler for `/v1/changes`, which streams the names of the objects that change.

use std::collections::BTreeSet;

use coracle_api::ChangedNames;
use coracle_app::stream::changes::{ChangesFrame, ChangesRequest};

use super::FilterParams;
use crate::handlers::prelude::*;
use crate::handlers::shared::watch::{self, StreamParams};
use crate::response::frame::{self, FrameBuffer};
use crate::response::{json, wire};

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/changes", stream, Authenticated)
            .summary("Stream the names of the objects that change.")
            .description(
                "Changes are combined into at most one frame per interval. The first change after a quiet \
                 period is sent at once. After a `gap`, any object may have changed.",
            )
            .streams::<api::ChangesFrame>(""),
    ]
}

pub const INTERVAL_MIN: Span = Span::from_millis_saturating(50);
pub const INTERVAL_MAX: Span = Span::from_millis_saturating(60_000);
const INTERVAL_DEFAULT: Span = Span::from_millis_saturating(500);
const MAX_SESSIONS: usize = 200;

params! {
    /// The response is always a stream, so `watch` has no effect.
    struct ChangesParams {
        filter: FilterParams,
        /// Include only these sessions and what is attached to them: up to 200 IDs, separated by commas. A frame then
        /// lists all of them that have changed, and never sets `many` for sessions.
        sessions: Option<String> = param().example("7587d8aa00000001").header("Coracle-Sessions", "7587d8aa00000001"),
        /// The shortest time between two `changed` frames. Defaults to 500ms.
        interval: Option<Span> = duration(INTERVAL_MIN, INTERVAL_MAX),
        _watch: bool = watch::WATCH,
        after: Option<watch::After> = watch::AFTER,
        stream: StreamParams,
    }
}

async fn stream(
    QueryParams(params): QueryParams<ChangesParams>,
    mut call: Call,
) -> HandlerResult<UntypedReply> {
    let ChangesParams { filter, sessions, interval, after, stream, .. } = params;
    let sessions = sessions.as_deref().map(parse_sessions).transpose()?;
    let interval = interval.unwrap_or(INTERVAL_DEFAULT);
    let after = after.map(|after| after.revision);
    let heartbeat = stream.heartbeat();
    let sse = stream.format.is_sse();
    let StreamParams { limit, freshness, .. } = stream;

    let filter = filter.authorize(&mut call).await?;
    let request =
        ChangesRequest { filter, sessions, after, interval: interval.as_duration(), heartbeat, freshness };
    let (revision, stream) = call.state.watch_changes(&call.plain_caller(), request).await?;

    let feed = (call.state.clone(), stream, FrameBuffer::new(sse), limit);
    let pieces = futures::stream::unfold(Some(feed), |feed| async move {
        let (state, mut stream, mut frames, left) = feed?;
        let frame = stream.next().await?;
        let is_last = matches!(frame, ChangesFrame::Bye(..));
        let after = write(&mut frames, frame);
        let left = left.map(|left| left - 1);
        if left == Some(0) && !is_last {
            frames.bye("limit", Some(after));
        }
        state.metrics.frames_sent(1);
        Some((frames.take(), (left != Some(0)).then_some((state, stream, frames, left))))
    });
    Ok(frame::response(sse, revision, pieces))
}

fn parse_sessions(text: &str) -> HandlerResult<BTreeSet<SessionId>> {
    let sessions: Option<BTreeSet<SessionId>> = text.split(',').map(|id| id.trim().parse().ok()).collect();
    sessions.filter(|sessions| sessions.len() <= MAX_SESSIONS).ok_or_else(|| {
        bad_query("sessions", format!("must be 1 to {MAX_SESSIONS} session IDs, separated by commas"))
    })
}

/// Appends a frame, and returns the revision after which a client resumes once it has read the frame.
fn write(frames: &mut FrameBuffer, frame: ChangesFrame) -> Revision {
    let (ChangesFrame::Synced(after)
    | ChangesFrame::Changed(after, _)
    | ChangesFrame::Progress(after)
    | ChangesFrame::Gap { to: after, .. }
    | ChangesFrame::Bye(_, after)) = frame;

    match frame {
        ChangesFrame::Synced(_) => frames.mark("synced", after),
        ChangesFrame::Progress(_) => frames.mark("progress", after),
        ChangesFrame::Gap { from, to } => frames.gap(from, to),
        ChangesFrame::Bye(why, _) => frames.bye(wire::bye_reason(why), Some(after)),
        ChangesFrame::Changed(_, changes) => {
            let body = frames.begin("changed", Some(after));
            json::number_field(body, "revision", after.0);
            json::list_field(body, "changes", changes.into_iter().map(changed_names));
            frames.end();
        }
    }
    after
}

fn changed_names((family, names): (&str, Option<Vec<String>>)) -> ChangedNames {
    let mut changed = ChangedNames::default();
    family.clone_into(&mut changed.family);
    changed.many = names.is_none();
    changed.names = names.unwrap_or_default();
    changed
}
