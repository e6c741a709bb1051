//! Implements `hold=true` for all resource types: a stream of frames that keeps a session alive while the connection is
//! open.

use std::sync::Weak;
use std::time::Duration;

use coracle_api::HoldFrame;
use coracle_app::AdmissionSlot;
use coracle_app::auth::{AuthContext, UsageKind};
use coracle_app::calendar::instant;
use coracle_app::claim::WaitPosition;
use coracle_app::stream::hold::{HoldOptions, HoldStream, HoldStreamFrame, HoldTarget};
use serde::Serialize;

use crate::handlers::prelude::*;
use crate::request::lifetime::Hold;
use crate::response::frame::{self, FrameBuffer};
use crate::response::{json, wire};
use crate::socket::{ClientPresence, ClientSocket};

/// A hold stream that starts once its claim is made. Its stream slot and format are fixed before anything is proposed.
pub struct PreparedHold {
    pub hold: HoldOptions,
    pub client: HoldClient,
    pub slot: AdmissionSlot,
}

/// The client that reads a hold stream, and the format that it requested.
pub struct HoldClient {
    sse: bool,
    socket: Weak<ClientSocket>,
    auth: AuthContext,
    idle_timeout: Duration,
}

/// Reserves a stream slot if a hold is requested, so that this cannot fail after the claim is made.
pub fn prepare(call: &Context, hold: Option<Hold>) -> HandlerResult<Option<PreparedHold>> {
    hold.map(|hold| reserve(call, hold)).transpose()
}

pub fn reserve(call: &Context, Hold { options, sse }: Hold) -> HandlerResult<PreparedHold> {
    let idle_timeout = call.state.config.idle_timeout.as_duration();
    let client =
        HoldClient { sse, socket: call.client.socket.clone(), auth: call.auth.clone(), idle_timeout };
    call.auth.count_usage(&call.state, UsageKind::Stream)?;

    let slot = if call.endpoint.is_limit_exempt() {
        call.state.admit_renewal_stream()
    } else {
        call.state.admit_stream()
    }?;
    call.client.mark_renewing();
    Ok(PreparedHold { hold: options, client, slot })
}

/// Like [`prepare`], for a stream of message deliveries. Returns `None` without a `hold`.
pub fn prepare_deliveries(
    call: &Context,
    hold: Option<Hold>,
    raw: bool,
    acks: bool,
) -> HandlerResult<Option<PreparedHold>> {
    let Some(hold) = hold else { return Ok(None) };
    if raw {
        return Err(bad_query("format", "raw cannot be combined with hold"));
    }
    if acks {
        let detail = "cannot be combined with hold; acknowledge messages in separate requests";
        return Err(bad_query("acks", detail));
    }
    reserve(call, hold).map(Some)
}

/// Turns a hold stream into a response. `own` writes the frames that are specific to the resource type.
pub fn response<H: HoldTarget>(
    client: HoldClient,
    revision: Revision,
    mut stream: HoldStream<H>,
    own: impl Fn(&mut FrameBuffer, H::Update) + Send + Copy + 'static,
) -> UntypedReply {
    let HoldClient { sse, socket, auth, idle_timeout } = client;
    stream.set_client_probe(ClientPresence::holding(socket, stream.ttl().as_duration(), idle_timeout));
    let session = stream.session();
    stream.set_auth(auth);

    let frames = futures::stream::unfold(
        (stream, FrameBuffer::new(sse)),
        move |(mut stream, mut frames)| async move {
            while frames.is_empty() {
                for frame in stream.next().await? {
                    write_frame(&mut frames, session, frame, own);
                }
            }
            Some((frames.take(), (stream, frames)))
        },
    );
    frame::response(sse, revision, frames)
}

/// Writes a [`HoldFrame::Delivered`] whose items have the fields that the frozen type lacks.
pub fn write_delivered(
    frames: &mut FrameBuffer,
    session: SessionId,
    items: &[impl Serialize],
    gap: Option<api::Gap>,
) {
    let body = frames.begin("delivered", None);
    json::session_field(body, Some(session));
    json::list_field(body, "items", items.iter());
    if let Some(gap) = gap {
        json::field(body, "gap");
        json::to_json(body, &gap);
    }
    frames.end();
}

fn write_frame<T>(
    frames: &mut FrameBuffer,
    session: SessionId,
    frame: HoldStreamFrame<T>,
    own: impl Fn(&mut FrameBuffer, T),
) {
    let session = wire::session(session);
    let (kind, frame) = match frame {
        HoldStreamFrame::Resource(update) => return own(frames, update),
        HoldStreamFrame::Error(error) => return frames.error(&HttpError::from(error).0),
        HoldStreamFrame::Opened { ttl, valid_for } => {
            ("opened", HoldFrame::Opened { session, ttl, valid_for })
        }
        HoldStreamFrame::Waiting(WaitPosition { position, blockers, .. }) => {
            let blockers = blockers.iter().map(wire::blocker).collect();
            ("waiting", HoldFrame::Waiting { position, blockers })
        }
        HoldStreamFrame::Acquired { token, mode, valid_for } => {
            let mode = mode.map(wire::mode);
            let granted = api::Granted { mode, ..api::Granted::new(session, token.0, valid_for) };
            ("acquired", HoldFrame::Acquired(granted))
        }
        HoldStreamFrame::Held { valid_for } => ("held", HoldFrame::Held { valid_for }),
        HoldStreamFrame::Overdue(since) => ("overdue", HoldFrame::Overdue { since: instant(since) }),
        HoldStreamFrame::Lost { reason, detail } => ("lost", HoldFrame::Lost { reason, detail }),
        HoldStreamFrame::Bye(why) => ("bye", HoldFrame::Bye { reason: why.into() }),
    };
    frames.object(kind, &frame);
}
